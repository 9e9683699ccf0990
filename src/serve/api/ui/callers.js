// Who looks up a service: the list on a service's page, and the request that the map of dependencies shares with it.
// Each request asks all members, so nothing here polls. Only a failed request is repeated.

import { cluster, forgetDenials, getJson, Refused } from "./api.js";
import { h, icon, refill, setText } from "./dom.js";
import { byName, count, plural, since } from "./format.js";
import { link } from "./instances.js";
import { ConnectionTable, proxyName } from "./proxies.js";
import { selectFromUrl, setParameters } from "./range.js";
import { Table } from "./table.js";

/**
 * `ListedCaller` of callers/report.rs.
 * @typedef {object} Caller
 * @property {string} node
 * @property {string | null} zone
 * @property {string | null} cluster
 * @property {string} interface
 * @property {string | null} address
 * @property {number | null} uid
 * @property {string | null} user
 * @property {string | null} program
 * @property {string | null} parent
 * @property {string | null} caller_service
 * @property {number} count
 * @property {number} last_unix_ms
 * @property {boolean} watching
 * @property {boolean} returned
 */

/**
 * The fields that all reports have: `CallerReport` of callers/report.rs.
 * @typedef {object} Coverage
 * @property {number} at_unix_ms
 * @property {number} members_asked
 * @property {number} members_answered
 * @property {boolean} complete
 * @property {string[]} notes
 * @property {string | null} caveat
 */

/** @typedef {Coverage & { callers: Caller[], concentration: { text: string } | null, connections?: import("./proxies.js").Connections[] }} ServiceReport */

/** @typedef {Node | string | false | null} Content */

/**
 * A column of a `Table`.
 * @template Row
 * @typedef {object} Column
 * @property {string} id
 * @property {string} label
 * @property {string} [class]
 * @property {(row: Row) => string | number | boolean} value
 * @property {(row: Row) => Content | Content[]} cell
 * @property {(a: Row, b: Row) => number} [order]
 */

const RANGES = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["", "Last 30 days"],
];
/** A reader who only passes through a page causes no request. */
const DELAY_MS = 250;
const PATIENCE_MS = 30000;
const RETRY_MS = 2000;
/** The agent records most requests that it refuses, so they are repeated less often. */
const REFUSED_RETRY_MS = 15000;

/**
 * Requests a report about callers, and shows what it may have missed. `onReport` gets it, or `null` while there is none.
 * @template {Coverage} Report
 */
export class CallerSurvey {
  /** @type {string | null} */
  #path = null;
  #range = "";
  /** @type {HTMLSelectElement} */
  #rangeChoice = h("select", { "aria-label": "Period of the lookups" }, RANGES.map(([value, text]) => h("option", { value }, text)));
  /** @type {AbortController | null} */
  #pending = null;
  #onReport;
  /** @type {HTMLElement} */
  #status = h("p", { class: "muted", role: "status" });
  /** @type {HTMLElement} */
  #notes = h("ul", { class: "caller-notes" });

  /** @param {(report: Report | null) => void} onReport */
  constructor(onReport) {
    this.#onReport = onReport;
    this.#rangeChoice.addEventListener("change", () => {
      setParameters({ lookups: this.#rangeChoice.value });
      this.open(this.#path);
    });
    const askAgain = () => {
      forgetDenials();
      this.#ask();
    };
    /** @type {HTMLElement} */
    this.controls = h(
      "div",
      { class: "caller-controls" },
      this.#rangeChoice,
      h("button", { type: "button", onclick: askAgain }, "Ask again"),
    );
    /** @type {HTMLElement} */
    this.coverage = h("div", { class: "caller-coverage" }, this.#status, this.#notes);
  }

  /**
   * Asks with this path, which ends in `?` or `&`, or stops for `null`.
   * @param {string | null} path
   */
  open(path) {
    selectFromUrl(this.#rangeChoice, "lookups");
    if (path === this.#path && this.#rangeChoice.value === this.#range) return;
    this.#range = this.#rangeChoice.value;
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
    let waitMs = DELAY_MS;
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, waitMs));
      if (signal.aborted) return;
      try {
        const options = { patience: PATIENCE_MS, signal };
        /** @type {Report} */
        const report = await getJson(`${this.#path}since=${this.#range}`, options);
        const answered = `${count(report.members_answered)} of ${plural(report.members_asked, "live member")} answered at ${since(report.at_unix_ms)}`;
        if (!signal.aborted) this.#show(report, `${answered}; the result is ${report.complete ? "complete" : "incomplete"}. ${report.caveat ?? ""}`);
        return;
      } catch (error) {
        if (signal.aborted) return;
        this.#show(null, error instanceof Refused ? error.message : "The agent did not answer. Trying again …");
        // api.js repeats a denial without a request, until a new token or a restart of the agent may have lifted it.
        waitMs = error instanceof Refused && error.status !== 403 ? REFUSED_RETRY_MS : RETRY_MS;
      }
    }
  }

  /**
   * @param {Report | null} report
   * @param {string} status
   */
  #show(report, status) {
    const notes = report?.notes ?? [];
    setText(this.#status, status);
    refill(this.#notes, JSON.stringify(notes), () => notes.map((note) => h("li", {}, icon("warning"), note)));
    this.#onReport(report);
  }
}

/** @param {Caller} caller */
function who({ address, uid, user, program, parent, interface: through }) {
  if (through === "alias") return "an alias check";
  if (through === "proxy") return proxyName(parent) + (uid === null ? "" : ` (${user ?? `uid ${uid}`})`);
  if (address !== null) return address;
  if (uid === null) return "?";
  return `${program ?? "?"}${parent === null ? "" : ` from ${parent}`} (${user ?? `uid ${uid}`})`;
}

/** @type {Column<Caller>[]} */
const COLUMNS = [
  { id: "node", label: "Node", value: (it) => `${it.node} ${it.zone}`, cell: (it) => [link("members", it.node), it.zone && h("span", { class: "place" }, `zone ${it.zone}`)], order: (a, b) => byName(a.node, b.node) },
  { id: "caller", label: "Caller", class: "mono", value: who, cell: who, order: (a, b) => byName(who(a), who(b)) },
  { id: "service", label: "Its service", value: (it) => String(it.caller_service), cell: (it) => (it.caller_service === null ? "–" : link("services", it.caller_service)) },
  { id: "interface", label: "Interface", class: "tight", value: (it) => `${it.interface} ${it.cluster}`, cell: (it) => it.interface + (it.cluster === null ? "" : `, cluster ${it.cluster}`) },
  { id: "count", label: "Lookups", class: "number-cell", value: (it) => it.count, cell: (it) => count(it.count), order: (a, b) => b.count - a.count },
  { id: "last", label: "Last", class: "tight", value: (it) => `${it.watching} ${it.last_unix_ms}`, cell: (it) => (it.watching ? "now" : since(it.last_unix_ms)), order: (a, b) => b.last_unix_ms - a.last_unix_ms },
  { id: "returned", label: "Last lookup found any", class: "tight", value: (it) => it.returned, cell: (it) => (it.returned ? "yes" : "no") },
];

/** The callers of one service. */
export class ServiceCallers {
  /** @type {CallerSurvey<ServiceReport>} */
  #survey = new CallerSurvey((report) => this.#show(report));
  /** @type {HTMLElement} */
  #zone = h("p", { class: "caller-zone" });
  #connections = new ConnectionTable();
  #mapLink = h("a", { class: "caller-map-link", href: "#/callers" }, "What depends on it");
  #table = new Table({
    caption: "Callers",
    columns: COLUMNS,
    /** @param {Caller} it */
    key: (it) => JSON.stringify([it.node, it.interface, it.cluster, it.address, it.uid, it.program, it.parent, it.caller_service]),
    order: "last",
    sortParameter: "caller-sort",
    rowClass: undefined,
    empty: undefined,
  });

  constructor() {
    const head = h("div", { class: "timeline-head" }, h("h3", {}, "Callers"), this.#mapLink, this.#survey.controls);
    /** @type {HTMLElement} */
    this.element = h("section", { class: "callers", hidden: true, "aria-label": "Callers" }, head, this.#zone, this.#table.element, this.#connections.element, this.#survey.coverage);
  }

  /**
   * Shows the callers of this service, or nothing for `null`.
   * @param {string | null} name
   */
  open(name) {
    this.element.hidden = name === null;
    this.#mapLink.href = `#/callers/service/${encodeURIComponent(name ?? "")}`;
    this.#survey.open(name === null ? null : `/v1/shoal/callers?service=${encodeURIComponent(name)}&`);
  }

  /** @param {ServiceReport | null} report */
  #show(report) {
    const zone = report?.concentration?.text;
    this.#zone.hidden = zone === undefined;
    refill(this.#zone, zone ?? "", () => [icon("warning"), zone]);
    this.#table.element.hidden = report === null;
    this.#table.setEmpty(report?.complete ? "Nobody has looked up this service." : "No lookup is known.");
    this.#table.show(report?.callers ?? []);
    this.#connections.show(report?.connections ?? []);
  }
}
