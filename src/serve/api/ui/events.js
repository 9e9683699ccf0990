// The events of the whole cluster, with a search and a time range. They come from the agent's history. The live feed comes
// from the stream of changes instead, so it also works for a linked cluster and with the history off.

import { predicate, subject } from "./changes.js";
import { h, icon, refill, setAttribute, setText } from "./dom.js";
import { EntryList, textOf, toneOf } from "./entries.js";
import { EVENTS_MAX } from "./feed.js";
import { count, hasWords, plural, searchable, searchWords } from "./format.js";
import { ENTRIES_MAX, fetchEntries, HistoryQuery } from "./history.js";
import { parameter, RangePicker, setParameters } from "./range.js";

/** @import { Entry } from "./history.js" */
/** @import { Store } from "./store.js" */

const KINDS = [
  ["member", "Members"],
  ["service", "Services"],
  ["check", "Checks"],
];
/** These events say what the list may lack, so no filter hides them. */
const COVERAGE_EVENTS = ["gap", "history-begins", "history-truncated"];

/** @param {Entry} entry */
function kindOf({ event }) {
  if (/^(check|maintenance|remote-drain)-/.test(event)) return "check";
  return /^(instance|service)-/.test(event) ? "service" : "member";
}

export class Events {
  #store;
  /** @type {{ entries: Entry[] | null, untilMs: number, eventCount: number } | null} What the page had when the list was paused. */
  #paused = null;
  /** A folded line hides names, so a search needs every event. */
  #isFolded = true;
  #range = new RangePicker("1h", () => this.#restart(), [["live", "Live feed"]]);
  /** @type {HistoryQuery<Entry[]>} */
  #history = new HistoryQuery(
    (signal) => fetchEntries(this.#isFolded ? { ...this.#range.query, fold: "" } : this.#range.query, signal),
    () => this.#show(),
  );
  #list = new EntryList(EVENTS_MAX);
  #search = h("input", { type: "search", id: "event-search", placeholder: "Service, node, output, user", autocomplete: "off", spellcheck: "false", oninput: () => this.#onSearch() });
  #kinds = new Map(KINDS.map(([kind]) => [kind, h("input", { type: "checkbox", id: `event-${kind}`, checked: true })]));
  #onlyProblems = h("input", { type: "checkbox", id: "event-trouble" });
  #pause = h("button", { type: "button", class: "pause", onclick: () => this.#togglePause() });
  #found = h("p", { class: "found" });

  /** @param {Store} store */
  constructor(store) {
    this.#store = store;
    const field = h("div", { class: "field" }, h("label", { for: "event-search" }, "Search"), this.#search);
    /** @type {HTMLElement} */
    this.element = h(
      "section",
      { class: "events-view" },
      h("h2", { tabindex: "-1" }, "Events"),
      h("div", { class: "tools", role: "search", "aria-label": "Events" }, field, this.#range.element, this.#pause),
      h(
        "fieldset",
        { class: "choices", onchange: () => this.#onSearch() },
        h("legend", { class: "visually-hidden" }, "Show events of"),
        KINDS.map(([kind, text]) => h("label", { class: "choice" }, this.#kinds.get(kind), text)),
        h("label", { class: "choice" }, this.#onlyProblems, "Only problems"),
      ),
      this.#found,
      this.#list.element,
    );
  }

  /**
   * @param {unknown} _
   * @param {boolean} focus
   */
  open(_, focus) {
    if (focus) this.element.querySelector("h2")?.focus();
    this.#range.readUrl();
    this.#search.value = parameter("q");
    this.#isFolded = this.#search.value.trim() === "";
    this.#onlyProblems.checked = parameter("problems") !== "";
    for (const [kind, box] of this.#kinds) box.checked = !parameter("hide").split(",").includes(kind);
    this.#restart();
  }

  close() {
    this.#history.stop();
  }

  /** @param {Set<string>} topics */
  update(topics) {
    if (!topics.has("events")) return;
    this.#history.refresh();
    if (this.#isLive() || this.#paused !== null) this.#show();
  }

  #isLive() {
    return this.#range.choice === "live" || this.#history.isUnavailable;
  }

  #restart() {
    this.#paused = null;
    if (this.#range.choice === "live") this.#history.stop();
    else this.#history.restart();
    this.#show();
  }

  #onSearch() {
    const hidden = [...this.#kinds].filter(([, box]) => !box.checked).map(([kind]) => kind);
    setParameters({ q: this.#search.value, hide: hidden.join(), problems: this.#onlyProblems.checked ? 1 : null });
    const wasFolded = this.#isFolded;
    this.#isFolded = this.#search.value.trim() === "";
    if (wasFolded !== this.#isFolded && !this.#isLive()) {
      // A pause continues with the new result, up to the same time.
      if (this.#paused !== null) this.#paused.entries = null;
      this.#history.restart();
    }
    this.#show();
  }

  #togglePause() {
    const entries = this.#entries();
    const times = entries?.map((entry) => Math.max(entry.at_unix_ms, entry.until_unix_ms ?? 0)) ?? [Date.now()];
    this.#paused = this.#paused === null ? { entries, untilMs: Math.max(0, ...times), eventCount: this.#store.feed.eventCount } : null;
    this.#show();
  }

  /** @returns {Entry[] | null} The entries before the pause, or all without one. */
  #visibleEntries() {
    const paused = this.#paused;
    if (paused === null) return this.#entries();
    paused.entries ??= this.#entries()?.filter((entry) => entry.at_unix_ms <= paused.untilMs) ?? null;
    return paused.entries;
  }

  /** @returns {Entry[] | null} Newest first; `null` while they are loading. */
  #entries() {
    if (!this.#isLive()) return this.#history.result?.toReversed() ?? null;
    if (!this.#store.feed.hasEarlierEvents) return null;
    return this.#store.feed.events.map((event) => ({ ...event, event: event.name, at_unix_ms: event.at, subject: subject(event), text: predicate(event) }));
  }

  /**
   * @param {Entry} entry
   * @param {string[]} words
   */
  #matches(entry, words) {
    if (!this.#kinds.get(kindOf(entry)).checked) return false;
    if (this.#onlyProblems.checked && !["bad", "warn"].includes(toneOf(entry))) return false;
    const text = searchable([entry.subject, entry.service, entry.node, entry.event, textOf(entry), entry.detail, entry.by].join("\n"));
    return hasWords(text, words);
  }

  #show() {
    const isPaused = this.#paused !== null;
    const missed = this.#store.feed.eventCount - (this.#paused?.eventCount ?? this.#store.feed.eventCount);
    setAttribute(this.#pause, "aria-pressed", String(isPaused));
    refill(this.#pause, `${isPaused} ${missed}`, () => [icon(isPaused ? "play" : "pause"), isPaused ? "Continue" : "Pause", missed > 0 && ` (${count(missed)} new)`]);
    this.#range.element.hidden = this.#history.isUnavailable;
    const problem = this.#range.choice === "live" ? null : this.#history.problem;
    const entries = this.#visibleEntries();
    if (entries === null) {
      setText(this.#found, "");
      this.#list.show([], problem ?? "Loading …");
      return;
    }
    const words = searchWords(this.#search.value);
    const events = entries.filter(({ event }) => !COVERAGE_EVENTS.includes(event));
    const matches = new Set(events.filter((entry) => this.#matches(entry, words)));
    let found = `${matches.size < events.length ? `${count(matches.size)} of ` : ""}${plural(events.length, "event")}`;
    if (this.#isLive()) found += ` in the live feed, which keeps the latest ${EVENTS_MAX}`;
    found += ". Times are when this agent noticed";
    if (entries.some(({ event }) => event === "history-truncated")) found += `. Only the newest ${count(ENTRIES_MAX)} were read: narrow the range`;
    setText(this.#found, problem === null ? found : `${found}. ${problem}`);
    const shown = entries.filter((entry) => matches.has(entry) || COVERAGE_EVENTS.includes(entry.event));
    this.#list.show(shown, matches.size > 0 ? "" : "No recorded event matches.");
  }
}
