// The table of remote drains. The drain of an absent host changes no check, so the stream of changes cannot supply it.

import { cluster, getJson } from "./api.js";
import { h } from "./dom.js";
import { byName, fold, since } from "./format.js";
import { Table } from "./table.js";

/** @import { Store } from "./store.js" */

/**
 * An entry of `/v1/shoal/drains`. Operators chose its texts.
 * @typedef {{ id: string, node: string, service: string | null, reason: string, by: string, since_unix_ms: number }} RemoteDrain
 */

/** @typedef {RemoteDrain & { isAbsent: boolean }} DrainRow */

const REFRESH_MS = 2000;

/** @param {DrainRow} row */
function host({ node, isAbsent }) {
  return [h("a", { href: `#/members/${encodeURIComponent(node)}` }, node), isAbsent && h("span", { class: "tag" }, "not a member")];
}

/** @type {import("./callers.js").Column<DrainRow>[]} */
const COLUMNS = [
  { id: "node", label: "Host", value: (row) => `${row.node} ${row.isAbsent}`, cell: host, order: (a, b) => byName(a.node, b.node) },
  { id: "service", label: "Service", value: (row) => row.service ?? "", cell: (row) => h("span", { class: row.service === null && "muted" }, row.service ?? "whole host") },
  { id: "by", label: "By", value: (row) => row.by, cell: (row) => h("span", {}, row.by) },
  { id: "since", label: "Since", class: "tight", value: (row) => since(row.since_unix_ms), cell: (row) => since(row.since_unix_ms), order: (a, b) => a.since_unix_ms - b.since_unix_ms },
  { id: "reason", label: "Reason", value: (row) => row.reason, cell: (row) => h("span", {}, row.reason || "–") },
];

/** A section that is hidden while there is no drain. It polls between `open` and `close`. */
export class RemoteDrains {
  #store;
  #onChange;
  /** @type {RemoteDrain[]} */
  #drains = [];
  /** @type {number | undefined} */
  #timer;
  #table = new Table({ caption: "Remote drains", columns: COLUMNS, key: (/** @type {DrainRow} */ row) => row.id, order: "node", sortParameter: "drain-sort", rowClass: undefined, empty: "" });
  /** @type {HTMLElement} */
  element = h(
    "section",
    { class: "drains", hidden: true, "aria-label": "Remote drains" },
    h("h2", {}, "Remote drains"),
    h("p", { class: "muted" }, "Each lasts until ", h("code", {}, "shoal maintenance off --node HOST [--service SERVICE]"), "."),
    this.#table.element,
  );

  /**
   * @param {Store} store
   * @param {() => void} onChange
   */
  constructor(store, onChange) {
    this.#store = store;
    this.#onChange = onChange;
  }

  /**
   * When the oldest remote drain of a whole host was issued.
   * @param {string} host
   */
  sinceOf(host) {
    return this.#drains.find(({ node, service }) => service === null && fold(node) === fold(host))?.since_unix_ms;
  }

  /** Does nothing until the store has its members, so call it again when those change. */
  open() {
    if (!this.#store.ready || this.#timer !== undefined) return;
    // Drains do not cross links, so the agent knows only its own cluster's.
    if (cluster() !== null) return;
    this.#refresh();
    this.#timer = setInterval(() => document.hidden || this.#refresh(), REFRESH_MS);
  }

  close() {
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  async #refresh() {
    try {
      /** @type {RemoteDrain[]} */
      const drains = await getJson("/v1/shoal/drains");
      this.#table.show(drains.map((drain) => ({ ...drain, isAbsent: !this.#store.members.has(fold(drain.node)) })));
      this.element.hidden = drains.length === 0;
      this.#drains = drains;
      // After `close`, the callback would open this section again.
      if (this.#timer !== undefined) this.#onChange();
    } catch {
      // The header reports an agent that cannot be reached.
    }
  }
}
