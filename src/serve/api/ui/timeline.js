// The history of one service or node in a time range: its events, and for a service the states of its instances.

import { h } from "./dom.js";
import { EntryList } from "./entries.js";
import { fold } from "./format.js";
import { fetchEntries, HistoryQuery } from "./history.js";
import { RangePicker } from "./range.js";
import { StateTimeline } from "./states.js";

/** @import { Entry } from "./history.js" */

const PAGE = 15;

export class Timeline {
  #kind;
  /** @type {string | null} */
  #name = null;
  #range;
  #states;
  #list = new EntryList(PAGE);
  /** @type {HistoryQuery<Entry[]>} */
  #history = new HistoryQuery(
    (signal) => fetchEntries({ [this.#kind]: this.#name ?? "", ...this.#range.query, fold: "" }, signal),
    () => this.#show(),
  );

  /** @param {"service" | "node"} kind */
  constructor(kind) {
    this.#kind = kind;
    this.#range = new RangePicker(kind === "service" ? "1h" : "24h", () => this.#restart());
    this.#states = kind === "service" ? new StateTimeline(this.#range) : null;
    const head = h("div", { class: "timeline-head" }, h("h3", {}, "Timeline"), this.#range.element);
    /** @type {HTMLElement} */
    this.element = h("section", { class: "timeline", hidden: true, "aria-label": "Timeline" }, head, this.#states?.element, this.#list.element);
  }

  /**
   * Shows the history of this service or node, or nothing for `null`.
   * @param {string | null} name
   */
  open(name) {
    this.element.hidden = name === null;
    const isNewRange = name !== null && this.#range.readUrl();
    if (name !== this.#name || isNewRange) {
      this.#name = name;
      this.#restart();
    }
    if (name !== null) this.#states?.readUrl();
  }

  /**
   * Refreshes the timeline if a change can concern it. `null` stands for any change.
   * @param {{ node: string, service?: string | null } | null} change
   */
  notice(change) {
    if (this.#name === null) return;
    const isOfOther = this.#kind === "node" ? change && fold(change.node) !== fold(this.#name) : change?.service && change.service !== fold(this.#name);
    if (isOfOther) return;
    this.#history.refresh();
    this.#states?.refresh();
  }

  #restart() {
    if (this.#name === null) this.#history.stop();
    else this.#history.restart();
    this.#states?.open(this.#name);
  }

  #show() {
    const { result, problem } = this.#history;
    if (result === null) this.#list.show([], problem ?? "Loading …");
    else this.#list.show(result.toReversed(), problem ?? (result.length === 0 ? "No event was recorded in this range." : ""));
  }
}
