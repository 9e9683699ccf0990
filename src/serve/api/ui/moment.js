// What callers on the agent's host got for a service at one moment, and the events that led there.

import { h, icon, setText } from "./dom.js";
import { EntryList } from "./entries.js";
import { byName, clock, count, endpoint, plural, reason, since } from "./format.js";
import { badge } from "./header.js";
import { HEALTHS } from "./health.js";
import { fetchInstances, HistoryQuery, whyNotCovered } from "./history.js";
import { address, link } from "./instances.js";
import { returnedText, statusOf } from "./routing.js";
import { Table } from "./table.js";

/** @import { Column } from "./callers.js" */
/** @import { Entry, PastInstance, PastInstances } from "./history.js" */

const EVENTS_SHOWN = 4;
const value = JSON.stringify;

/** @type {Column<PastInstance>[]} */
const COLUMNS = [
  { id: "id", label: "Instance", class: "mono", value, cell: (row) => [row.id, h("span", { class: "place" }, `priority ${row.priority}, weight ${row.weight}`)] },
  { id: "status", label: "Status", class: "tight", value, cell: (row) => badge(statusOf(row)) },
  { id: "returned", label: "Returned", value, cell: (row) => h("span", { title: row.why }, returnedText(row)), order: (a, b) => Number(b.returned) - Number(a.returned) || byName(a.id, b.id) },
  { id: "node", label: "Node", class: "clip", value, cell: (row) => link("members", row.node) },
  { id: "address", label: "Address", class: "mono clip", value, cell: (row) => address(endpoint(row.address, row.port)) },
  { id: "why", label: "Check", class: "wide", value, cell: (row) => h("span", {}, reason(row.reason ?? "–")) },
];

export class Moment {
  #service = "";
  #at = 0;
  /** @type {HistoryQuery<PastInstances>} */
  #query = new HistoryQuery((signal) => fetchInstances(this.#service, this.#at, signal), () => this.#show());
  #heading = h("strong", { role: "status" });
  #caveat = h("p", { class: "moment-caveat" });
  #events = new EntryList(EVENTS_SHOWN);
  #before = h("div", {}, h("h4", {}, "Events up to this moment"), this.#events.element);
  #table = new Table({
    caption: "Instances at the selected moment",
    columns: COLUMNS,
    /** @param {PastInstance} row */
    key: (row) => JSON.stringify([row.node, row.id]),
    order: "returned",
    layout: "instance-rows",
    sortParameter: "moment-sort",
    rowClass: undefined,
    empty: "The agent knew of no instance.",
  });

  /** @param {() => void} onClose */
  constructor(onClose) {
    const close = h("button", { type: "button", class: "round", "aria-label": "Close this moment", onclick: onClose }, icon("close"));
    /** @type {HTMLElement} */
    this.element = h("div", { class: "moment", hidden: true }, h("div", { class: "moment-head" }, this.#heading, close), this.#caveat, this.#table.element, this.#before);
  }

  /**
   * @param {string} service
   * @param {number | null} at `null` closes it.
   */
  open(service, at) {
    this.element.hidden = at === null;
    if (at === null) return this.#query.stop();
    this.#service = service;
    this.#at = at;
    this.#query.restart();
  }

  /** @param {Entry[]} entries The events of the service, oldest first. */
  showEvents(entries) {
    const earlier = entries.filter((entry) => entry.at_unix_ms <= this.#at).slice(-EVENTS_SHOWN);
    this.#before.hidden = earlier.length === 0;
    this.#events.show(earlier.reverse(), "");
  }

  #show() {
    const { result, problem } = this.#query;
    const time = `At ${since(this.#at)}${clock(this.#at).slice(8)}`;
    const isLoading = result === null && problem === null;
    // The old table keeps its space meanwhile, so that the page does not jump.
    this.element.setAttribute("aria-busy", String(isLoading));
    if (isLoading) return setText(this.#heading, `${time} …`);
    const instances = result?.instances ?? null;
    this.#table.element.hidden = instances === null;
    this.#table.show(instances ?? []);
    if (instances === null) {
      setText(this.#heading, `${time}, what callers got is unknown`);
      setText(this.#caveat, result === null ? problem : whyNotCovered(result));
    } else {
      const returned = instances.filter((instance) => instance.returned).length;
      const health = HEALTHS.get(result?.health ?? "");
      setText(this.#heading, `${time}, callers on this host got ${count(returned)} of ${plural(instances.length, "instance")}${health ? ` (${health.words})` : ""}`);
      setText(this.#caveat, result?.gap ? `The agent's view may have been stale (${result.gap.text}).` : "");
    }
  }
}
