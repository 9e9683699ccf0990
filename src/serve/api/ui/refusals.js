// The requests that this agent has refused: a table, and a tab that exists only while the table has rows.

import { getJson, Refused } from "./api.js";
import { h, icon, refill } from "./dom.js";
import { byName, count, plural, since } from "./format.js";
import { badge } from "./header.js";
import { Table } from "./table.js";

/**
 * An entry of `/v1/shoal/refusals`. The callers chose its texts.
 * @typedef {object} Refusal
 * @property {string} kind
 * @property {string} caller
 * @property {string} method
 * @property {string} endpoint
 * @property {string} service
 * @property {number} status
 * @property {string} reason
 * @property {number} count
 * @property {number} first_unix_ms
 * @property {number} last_unix_ms
 */

/** @param {Refusal} refusal */
function request({ method, endpoint, service }) {
  return [`${method} ${endpoint}`, service !== "" && h("span", { class: "place" }, `service ${service}`)];
}

/** @param {Refusal} refusal */
function period({ first_unix_ms, last_unix_ms }) {
  const [first, last] = [since(first_unix_ms), since(last_unix_ms)];
  return [last, first !== last && h("span", { class: "place" }, `first ${first}`)];
}

/** @type {import("./callers.js").Column<Refusal>[]} */
const COLUMNS = [
  { id: "caller", label: "Caller", class: "mono", value: (row) => row.caller, cell: (row) => row.caller, order: (a, b) => byName(a.caller, b.caller) },
  { id: "request", label: "Request", class: "mono", value: (row) => `${row.method} ${row.endpoint} ${row.service}`, cell: request, order: (a, b) => byName(a.endpoint, b.endpoint) },
  { id: "response", label: "Response", class: "tight", value: (row) => `${row.status} ${row.kind}`, cell: (row) => badge("warning", `${row.status} ${row.kind}`), order: (a, b) => a.status - b.status },
  { id: "reason", label: "Reason", class: "refusal-reason", value: (row) => row.reason, cell: (row) => h("span", {}, row.reason) },
  { id: "count", label: "Count", class: "number-cell", value: (row) => row.count, cell: (row) => count(row.count), order: (a, b) => b.count - a.count },
  { id: "last", label: "Last", class: "tight", value: (row) => `${since(row.first_unix_ms)} ${since(row.last_unix_ms)}`, cell: period, order: (a, b) => b.last_unix_ms - a.last_unix_ms },
];

/** The view and its tab. Call `refresh` regularly, also while another view is open. */
export class Refusals {
  #tab = /** @type {HTMLElement} */ (document.getElementById("tab-refusals"));
  #heading = h("h2", { tabindex: "-1" }, "Refused requests");
  #table = new Table({
    caption: "Refused requests",
    columns: COLUMNS,
    /** @param {Refusal} row */
    key: (row) => JSON.stringify([row.kind, row.caller, row.method, row.endpoint, row.service, row.status, row.reason]),
    order: "last",
    rowClass: undefined,
    empty: "Loading …",
  });
  #rowCount = 0;
  #isOpen = false;
  #isAsking = false;

  constructor() {
    const scope = h("p", { class: "muted" }, "What this agent has refused in the last 24 hours. Other members keep their own lists.");
    /** @type {HTMLElement} */
    this.element = h("section", { class: "refusals", "aria-label": "Refused requests" }, this.#heading, scope, this.#table.element);
  }

  /** Without the right to list callers, only the first call sends a request, because api.js remembers the denial. */
  async refresh() {
    if (this.#isAsking) return;
    this.#isAsking = true;
    try {
      this.#show(await getJson("/v1/shoal/refusals"), "This agent has refused no request.");
    } catch (error) {
      // The header reports an agent that cannot be reached.
      if (error instanceof Refused) this.#show([], error.message);
    }
    this.#isAsking = false;
  }

  /**
   * @param {string[]} _path
   * @param {boolean} focus
   */
  open(_path, focus) {
    this.#isOpen = true;
    this.refresh();
    this.#showTab();
    if (focus) this.#heading.focus();
  }

  close() {
    this.#isOpen = false;
    this.#showTab();
  }

  update() {}

  /**
   * @param {Refusal[]} rows
   * @param {string} textIfEmpty
   */
  #show(rows, textIfEmpty) {
    this.#table.setEmpty(textIfEmpty);
    this.#table.show(rows);
    this.#rowCount = rows.length;
    this.#showTab();
  }

  #showTab() {
    const rows = this.#rowCount;
    this.#tab.hidden = rows === 0 && !this.#isOpen;
    refill(this.#tab.querySelector(".tab-count"), rows, () => [
      rows > 0 && h("span", { class: "trouble" }, icon("warning"), count(rows)),
      rows > 0 && h("span", { class: "visually-hidden" }, `, ${plural(rows, "kind")} of refused requests`),
    ]);
  }
}
