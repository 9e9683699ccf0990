// The history of one service or node, newest first. It comes from the agent's own history, so it goes back further than
// the list of events, and it is requested again when the subject changes.

import { cluster, getJson, Refused } from "./api.js";
import { eventTone } from "./changes.js";
import { h, icon, refill, setText } from "./dom.js";
import { clock, count, date, fold, reason, since } from "./format.js";

/**
 * `HistoryEntry` of history/event.rs.
 * @typedef {object} Entry
 * @property {string} at
 * @property {number} at_unix_ms
 * @property {number | null} until_unix_ms
 * @property {string} event
 * @property {string} subject
 * @property {string} text
 * @property {string | null} node
 * @property {string | null} status
 * @property {string | null} detail
 * @property {string | null} by
 * @property {boolean} late
 */

const ICONS = { good: "passing", warn: "warning", bad: "critical", quiet: "note" };
const RANGES = [
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["", "All"],
];
/** Events that one request reads, and lines that the page shows at first. */
const EVENTS_MAX = 5000;
const PAGE = 30;
/** Minimum time between two requests. Each one reads the whole history. */
const REFRESH_EVERY_MS = 1500;

/**
 * @param {Entry} entry
 * @returns {HTMLElement}
 */
function item(entry) {
  /** @type {keyof typeof ICONS} */
  const tone = eventTone(entry.event, entry.status);
  const hasEnd = entry.until_unix_ms !== null && Math.abs(entry.until_unix_ms - entry.at_unix_ms) >= 1000;
  return h(
    "li",
    { class: `event is-${tone}` },
    h("time", { datetime: entry.at, title: `${date(entry.at_unix_ms)} ${clock(entry.at_unix_ms)}` }, since(entry.at_unix_ms)),
    h("span", { class: "event-mark" }, icon(ICONS[tone]), h("span", { class: "visually-hidden" }, tone === "bad" ? "problem: " : tone === "warn" ? "warning: " : "")),
    h(
      "span",
      { class: "event-text" },
      entry.subject && h("strong", {}, entry.subject),
      entry.node !== null && entry.node !== entry.subject && h("span", { class: "muted" }, ` on ${entry.node}`),
      ` ${entry.text}`,
      hasEnd && ` (until ${since(entry.until_unix_ms)})`,
      entry.late && " (may have happened earlier)",
      entry.by !== null && h("span", { class: "muted" }, `, by ${entry.by}`),
      entry.detail !== null && `: ${reason(entry.detail)}`,
    ),
  );
}

export class Timeline {
  #kind;
  /** @type {string | null} */
  #name = null;
  #range = "24h";
  #limit = PAGE;
  /** @type {Entry[] | null} Newest first; `null` while they are loading. */
  #entries = null;
  /** @type {string | null} */
  #problem = null;
  /** Counts the subjects and ranges, so that a late response for an earlier one is dropped. */
  #question = 0;
  #isBusy = false;
  #isStale = false;
  /** @type {HTMLElement} */
  #list = h("ol", { class: "events", reversed: true, "aria-label": "Timeline, newest first" });
  /** @type {HTMLElement} */
  #note = h("p", { class: "empty" });
  /** @type {HTMLElement} */
  #more = h("button", { type: "button", class: "more", onclick: () => {
    this.#limit += 5 * PAGE;
    this.#show();
  } });

  /** @param {"service" | "node"} kind */
  constructor(kind) {
    this.#kind = kind;
    /** @param {Event & { target: HTMLSelectElement }} event */
    const change = (event) => {
      this.#range = event.target.value;
      this.#restart();
    };
    const options = RANGES.map(([value, text]) => h("option", { value, selected: value === this.#range }, text));
    const head = h("div", { class: "timeline-head" }, h("h3", {}, "Timeline"), h("select", { "aria-label": "Range of the timeline", onchange: change }, options));
    /** @type {HTMLElement} */
    this.element = h("section", { class: "timeline", hidden: true, "aria-label": "Timeline" }, head, this.#list, this.#note, this.#more);
  }

  /**
   * Shows the history of this service or node, or nothing for `null`.
   * @param {string | null} name
   */
  open(name) {
    this.element.hidden = name === null;
    if (name === this.#name) return;
    this.#name = name;
    this.#restart();
  }

  /**
   * Refreshes the list if a change can concern it. `null` stands for any change.
   * @param {{ node: string, service?: string | null } | null} change
   */
  notice(change) {
    if (this.#name === null) return;
    const isOfOther = this.#kind === "node" ? change && fold(change.node) !== fold(this.#name) : change?.service && change.service !== fold(this.#name);
    if (!isOfOther) this.#refresh();
  }

  #restart() {
    this.#question += 1;
    [this.#entries, this.#problem, this.#limit] = [null, null, PAGE];
    this.#show();
    this.#load();
  }

  async #refresh() {
    this.#isStale = true;
    if (this.#isBusy) return;
    this.#isBusy = true;
    while (this.#isStale && this.#name !== null) {
      this.#isStale = false;
      await this.#load();
      await new Promise((resolve) => setTimeout(resolve, REFRESH_EVERY_MS));
    }
    this.#isBusy = false;
  }

  async #load() {
    if (this.#name === null) return;
    const question = this.#question;
    /** @type {[Entry[] | null, string | null]} */
    let [entries, problem] = [null, "An agent has the history of its own cluster only."];
    try {
      const query = new URLSearchParams({ [this.#kind]: this.#name, since: this.#range, limit: String(EVENTS_MAX), fold: "" });
      if (cluster() === null) [entries, problem] = [(await getJson(`/v1/shoal/history?${query}`)).reverse(), null];
    } catch (error) {
      problem = error instanceof Refused ? `No timeline: ${error.message}` : "The timeline could not be loaded.";
    }
    if (question !== this.#question) return;
    [this.#entries, this.#problem] = [entries ?? this.#entries, problem];
    this.#show();
  }

  #show() {
    const all = this.#entries ?? [];
    const shown = all.slice(0, this.#limit);
    refill(this.#list, JSON.stringify(shown), () => shown.map(item));
    const note = this.#problem ?? (this.#entries === null ? "Loading …" : all.length === 0 ? "Nothing happened in this time." : "");
    this.#note.hidden = note === "";
    setText(this.#note, note);
    this.#more.hidden = all.length <= this.#limit;
    setText(this.#more, `Show more of ${count(all.length)}`);
  }
}
