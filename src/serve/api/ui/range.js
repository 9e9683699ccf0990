// The parameters of a view, and the picker for its time range: a period that ends now, or two fixed times. Searches, filters,
// sort orders and ranges live in the URL, after the view's path, so that a link or a reload shows the same.

import { h } from "./dom.js";
import { clock, date } from "./format.js";

const MINUTE_MS = 60000;
/** @type {[string, string, number][]} The name in the URL and in the API, the label, and the minutes. */
const PERIODS = [
  ["5m", "Last 5 minutes", 5],
  ["15m", "Last 15 minutes", 15],
  ["1h", "Last hour", 60],
  ["6h", "Last 6 hours", 360],
  ["24h", "Last 24 hours", 1440],
  ["7d", "Last 7 days", 10080],
  ["all", "Whole history", Infinity],
];
/** The API takes Unix milliseconds with 13 digits. */
const EARLIEST_MS = 1e12;
const LATEST_MS = 1e13 - 1;

/** @typedef {{ from: number, to: number }} Interval Unix milliseconds. */

/**
 * Reads a local time as `shoal history` prints it, with today as the default date. Returns `NaN` for anything else.
 * @param {string} text
 */
export function parseTime(text) {
  const [, day = date(Date.now()), hour = "", rest] = /^(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?)$/.exec(text.trim()) ?? [];
  const at = new Date(`${day}T${hour.padStart(2, "0")}${rest}`).getTime();
  return date(at) === day ? at : NaN;
}

function parameters() {
  return new URLSearchParams(location.hash.split("?")[1]);
}

/**
 * The text of a parameter of the URL, which is empty if the parameter is absent.
 * @param {string} name
 */
export function parameter(name) {
  return parameters().get(name) ?? "";
}

/**
 * Selects the option that a parameter names, or else the one with the empty value.
 * @param {HTMLSelectElement} select
 * @param {string} name
 */
export function selectFromUrl(select, name) {
  select.value = parameter(name);
  if (select.selectedIndex < 0) select.value = "";
}

/**
 * Adds the current parameters to a link within the same view. Fixed times and an expanded list stay only with their subject.
 * @param {string} hash
 */
export function withParameters(hash) {
  const [, view, subject] = location.hash.split("?")[0].split("/");
  const [, nextView, nextSubject] = hash.split("/");
  if (hash.includes("?") || nextView !== view) return hash;
  const query = parameters();
  for (const name of nextSubject === subject ? [] : ["from", "to", "at", "all"]) query.delete(name);
  return query.size > 0 ? `${hash}?${query}` : hash;
}

/**
 * The time in a parameter of the URL, or `null` if it has no valid one.
 * @param {string} name
 */
export function timeParameter(name) {
  const text = parameter(name);
  return /^[1-9]\d{12}$/.test(text) ? Number(text) : null;
}

/**
 * Sets parameters of the URL without navigating. `null` or an empty text removes one.
 * @param {Record<string, string | number | null>} values
 */
export function setParameters(values) {
  const query = parameters();
  for (const [name, value] of Object.entries(values)) {
    if (value === null || value === "") query.delete(name);
    else query.set(name, String(value));
  }
  const path = location.hash.split("?")[0] || "#/services";
  history.replaceState(null, "", path + (query.size > 0 ? `?${query}` : ""));
}

export class RangePicker {
  /** @type {Interval | null} */
  #fixed = null;
  #period;
  #initial;
  #onChange;
  /** @type {HTMLSelectElement} */
  #select = h("select", { "aria-label": "Time range", onchange: () => this.#choose() });
  /** @type {HTMLInputElement[]} */
  #inputs = ["From", "Until"].map((label) => h("input", { type: "text", placeholder: "YYYY-MM-DD HH:MM", autocomplete: "off", "aria-label": label, onchange: () => this.#readInputs() }));
  #problem = h("span", { class: "range-problem", role: "alert", hidden: true }, "Expected a start before the end, as YYYY-MM-DD HH:MM[:SS].");
  #custom = h("span", { class: "range-custom" }, this.#inputs, h("button", { type: "button", onclick: () => this.#set(null) }, "Reset"), this.#problem);
  /** @type {HTMLElement} */
  element = h("div", { class: "range" }, this.#custom, this.#select);

  /**
   * @param {string} period
   * @param {() => void} onChange
   * @param {[string, string][]} extras Further choices, with name and label.
   */
  constructor(period, onChange, extras = []) {
    this.#period = period;
    this.#initial = period;
    this.#onChange = onChange;
    this.#select.append(...[...extras, ...PERIODS, ["custom", "Custom range"]].map(([value, label]) => h("option", { value }, label)));
    this.#show();
  }

  get choice() {
    return this.#fixed === null ? this.#period : "custom";
  }

  /** The parameters for `/v1/shoal/history`. */
  get query() {
    if (this.#fixed !== null) return { since: String(this.#fixed.from), until: String(this.#fixed.to) };
    return { since: this.#period === "all" ? "" : this.#period, until: "" };
  }

  /**
   * @param {number} now
   * @returns {Interval}
   */
  interval(now) {
    const minutes = PERIODS.find(([name]) => name === this.#period)?.[2] ?? 60;
    return this.#fixed ?? { from: Math.max(EARLIEST_MS, now - minutes * MINUTE_MS), to: now };
  }

  /** Takes the range from the URL. Returns whether the range has changed. */
  readUrl() {
    const before = JSON.stringify(this.query);
    const from = timeParameter("from");
    const to = timeParameter("to");
    const period = parameters().get("range");
    this.#fixed = from !== null && to !== null && from < to ? { from, to } : null;
    this.#period = [...this.#select.options].find(({ value }) => value === period && value !== "custom")?.value ?? this.#initial;
    this.#writeUrl();
    this.#show();
    return before !== JSON.stringify(this.query);
  }

  /**
   * Fixes the range, widened to whole seconds.
   * @param {Interval} interval
   */
  zoom({ from, to }) {
    this.#set({ from: Math.max(EARLIEST_MS, Math.floor(from / 1000) * 1000), to: Math.min(LATEST_MS, Math.ceil(to / 1000) * 1000) });
  }

  #choose() {
    if (this.#select.value === "custom") return this.zoom(this.interval(Date.now()));
    this.#period = this.#select.value;
    this.#set(null);
  }

  #readInputs() {
    const [from, to] = this.#inputs.map((input) => parseTime(input.value));
    const isValid = EARLIEST_MS <= from && from < to && to <= LATEST_MS;
    this.#problem.hidden = isValid;
    if (isValid) this.#set({ from, to });
  }

  /** @param {Interval | null} fixed */
  #set(fixed) {
    this.#fixed = fixed;
    this.#writeUrl();
    this.#show();
    this.#onChange();
  }

  #writeUrl() {
    const range = this.#fixed === null && this.#period !== this.#initial ? this.#period : null;
    setParameters({ range, from: this.#fixed?.from ?? null, to: this.#fixed?.to ?? null });
  }

  #show() {
    this.#select.value = this.choice;
    this.#custom.hidden = this.#fixed === null;
    this.#problem.hidden = true;
    if (this.#fixed === null) return;
    for (const [index, at] of [this.#fixed.from, this.#fixed.to].entries()) {
      this.#inputs[index].value = `${date(at)} ${clock(at).slice(0, 8)}`;
    }
  }
}
