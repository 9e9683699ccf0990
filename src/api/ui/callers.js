// Who looks up a service: the list on a service's page, and the request that the map of dependencies shares with it.
// Each request asks all members, so nothing here polls.

import { cluster, getJson, Refused } from "./api.js";
import { h, icon, refill, setText } from "./dom.js";
import { byName, count, since } from "./format.js";
import { link } from "./instances.js";
import { Table } from "./table.js";

const RANGES = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["", "Last 30 days"],
];
/** A reader who only passes through a page causes no request. */
const DELAY_MS = 250;
const PATIENCE_MS = 30000;

/** Requests a report about callers, and shows what it may have missed. `onReport` gets it, or `null` while there is none. */
export class CallerSurvey {
  #path = null;
  #range = "";
  #pending = null;
  #onReport;
  #status = h("p", { class: "muted", role: "status" });
  #notes = h("ul", { class: "caller-notes" });

  constructor(onReport) {
    this.#onReport = onReport;
    const change = (event) => {
      this.#range = event.target.value;
      this.#ask();
    };
    const options = RANGES.map(([value, text]) => h("option", { value, selected: value === this.#range }, text));
    this.controls = h(
      "div",
      { class: "caller-controls" },
      h("select", { "aria-label": "Period of the lookups", onchange: change }, options),
      h("button", { type: "button", onclick: () => this.#ask() }, "Ask again"),
    );
    this.coverage = h("div", { class: "caller-coverage" }, this.#status, this.#notes);
  }

  /** Asks with this path, which ends in `?` or `&`, or stops for `null`. */
  open(path) {
    if (path === this.#path) return;
    this.#path = path;
    this.#ask();
  }

  async #ask() {
    this.#pending?.abort();
    this.#pending = new AbortController();
    const { signal } = this.#pending;
    this.#show(null, "Asking all members …");
    if (this.#path === null) return;
    if (cluster() !== null) return this.#show(null, `Only an agent of ${cluster()} can ask the members there.`);
    await new Promise((resolve) => setTimeout(resolve, DELAY_MS));
    if (signal.aborted) return;
    try {
      const report = await getJson(`${this.#path}since=${this.#range}`, { patience: PATIENCE_MS, signal });
      const answered = `${count(report.members_answered)} of ${count(report.members_asked)} live members answered at ${since(report.at_unix_ms)}`;
      const limits = "A lookup is not a call, a DNS forwarder hides the program, and readers of the whole catalog are not seen.";
      if (!signal.aborted) this.#show(report, `${answered}; the result is ${report.complete ? "complete" : "incomplete"}. ${limits}`);
    } catch (error) {
      if (!signal.aborted) this.#show(null, error instanceof Refused ? error.message : "The agent did not answer.");
    }
  }

  #show(report, status) {
    const notes = report?.notes ?? [];
    setText(this.#status, status);
    refill(this.#notes, JSON.stringify(notes), () => notes.map((note) => h("li", {}, icon("warning"), note)));
    this.#onReport(report);
  }
}

function who({ address, uid, user, program, parent }) {
  if (address !== null) return address;
  if (uid === null) return "?";
  return `${program ?? "?"}${parent === null ? "" : ` from ${parent}`} (${user ?? `uid ${uid}`})`;
}

/** The callers of one service. */
export class ServiceCallers {
  #survey = new CallerSurvey((report) => this.#show(report));
  #zone = h("p", { class: "caller-zone" });
  #table = new Table({
    caption: "Callers",
    columns: [
      { id: "node", label: "Node", value: (it) => `${it.node} ${it.zone}`, cell: (it) => [link("members", it.node), it.zone && h("span", { class: "place" }, `zone ${it.zone}`)], order: (a, b) => byName(a.node, b.node) },
      { id: "caller", label: "Caller", class: "mono", value: who, cell: who, order: (a, b) => byName(who(a), who(b)) },
      { id: "service", label: "Its service", value: (it) => String(it.caller_service), cell: (it) => (it.caller_service === null ? "–" : link("services", it.caller_service)) },
      { id: "interface", label: "Interface", class: "tight", value: (it) => `${it.interface} ${it.cluster}`, cell: (it) => it.interface + (it.cluster === null ? "" : `, cluster ${it.cluster}`) },
      { id: "count", label: "Lookups", class: "number-cell", value: (it) => it.count, cell: (it) => count(it.count), order: (a, b) => b.count - a.count },
      { id: "last", label: "Last", class: "tight", value: (it) => `${it.watching} ${it.last_unix_ms}`, cell: (it) => (it.watching ? "now" : since(it.last_unix_ms)), order: (a, b) => b.last_unix_ms - a.last_unix_ms },
      { id: "returned", label: "Got instances", class: "tight", value: (it) => it.returned, cell: (it) => (it.returned ? "yes" : "no") },
    ],
    key: (it) => JSON.stringify([it.node, it.interface, it.cluster, it.address, it.uid, it.program, it.parent, it.caller_service]),
    order: "last",
  });

  constructor() {
    const head = h("div", { class: "timeline-head" }, h("h3", {}, "Callers"), this.#survey.controls);
    this.element = h("section", { class: "callers", hidden: true, "aria-label": "Callers" }, head, this.#zone, this.#table.element, this.#survey.coverage);
  }

  /** Shows the callers of this service, or nothing for `null`. */
  open(name) {
    this.element.hidden = name === null;
    this.#survey.open(name === null ? null : `/v1/shoal/callers?service=${encodeURIComponent(name)}&`);
  }

  #show(report) {
    const zone = report?.concentration?.text;
    this.#zone.hidden = zone === undefined;
    refill(this.#zone, zone ?? "", () => [icon("warning"), zone]);
    this.#table.element.hidden = report === null;
    this.#table.setEmpty(report?.complete ? "Nobody has looked it up." : "No lookup is known.");
    this.#table.show(report?.callers ?? []);
  }
}
