// A list of events, as the Events view and the timelines show it.

import { eventTone, SWITCH_OFF_TEXTS, withoutInternalName } from "./changes.js";
import { h, icon, keyed, setText } from "./dom.js";
import { clock, count, date, reason, since } from "./format.js";

/** @import { Entry } from "./history.js" */

/** The symbol of each tone, and its word for screen readers. */
const MARKS = new Map([
  ["good", ["passing", ""]],
  ["warn", ["warning", "warning: "]],
  ["bad", ["critical", "problem: "]],
]);
/** A link to a service shows this much time on both sides of the event. */
const CONTEXT_MS = 5 * 60000;

/** @param {Entry} entry */
function isCrash({ event, reason }) {
  return event === "instance-deregistered" && reason === "crashed";
}

/**
 * In an `instance-excluded` event the same reason is the cause of the exclusion, which its text already names.
 * @param {Entry} entry
 */
function isDuringMaintenance({ event, reason }) {
  return reason === "maintenance" && event !== "instance-excluded" && event !== "instance-included";
}

/**
 * Whether an operator has asked for what happened. A service that has no instance and no health was deregistered, because one that
 * has lost its last instance in any other way has vanished.
 * @param {Entry} entry
 */
function isPlanned(entry) {
  const { event, reason, status } = entry;
  return isDuringMaintenance(entry) || reason === "starting" || (reason === "empty" && !status) || (event === "gap" && reason === "down");
}

/**
 * What happened, in words.
 * @param {Entry} entry
 */
export function textOf(entry) {
  if (isCrash(entry)) return "crashed";
  // The text of a folded line has names, so it stays.
  const ofSwitchOff = isDuringMaintenance(entry) && (entry.count ?? 1) === 1 && SWITCH_OFF_TEXTS.get(entry.event);
  return ofSwitchOff || withoutInternalName(entry.text, entry.check);
}

/**
 * @param {Entry} entry
 * @returns {string}
 */
export function toneOf(entry) {
  if (isCrash(entry)) return "bad";
  if (isPlanned(entry)) return "quiet";
  return entry.tone ?? eventTone(entry.event, entry.status);
}

/** @param {Entry} entry */
function subjectLink({ subject, service, node, at_unix_ms: at }) {
  if (service) return h("a", { href: `#/services/${encodeURIComponent(service)}?from=${at - CONTEXT_MS}&to=${at + CONTEXT_MS}&at=${at}` }, subject);
  return node ? h("a", { href: `#/members/${encodeURIComponent(node)}` }, subject) : h("strong", {}, subject);
}

/**
 * @param {Entry} entry
 * @returns {HTMLElement}
 */
function drawEntry(entry) {
  const at = entry.at_unix_ms;
  const until = entry.until_unix_ms ?? at;
  const [symbol, word] = MARKS.get(toneOf(entry)) ?? ["note", ""];
  return h(
    "li",
    { class: `event is-${toneOf(entry)}` },
    h("time", { datetime: new Date(at).toISOString(), title: `${date(at)} ${clock(at)}` }, since(at) + clock(at).slice(8)),
    h("span", { class: "event-mark" }, icon(symbol), h("span", { class: "visually-hidden" }, word)),
    h(
      "span",
      { class: "event-text" },
      entry.subject && subjectLink(entry),
      entry.node && entry.node !== entry.subject && h("span", { class: "muted" }, ` on ${entry.node}`),
      ` ${textOf(entry)}`,
      Math.abs(until - at) >= 1000 && ` (until ${since(until)})`,
      entry.late && " (may have happened earlier)",
      entry.by && h("span", { class: "muted" }, `, by ${entry.by}`),
      entry.detail && `: ${reason(entry.detail)}`,
    ),
  );
}

export class EntryList {
  #page;
  #limit;
  /** @type {Entry[]} */
  #entries = [];
  #list = h("ol", { class: "events", reversed: true, "aria-label": "Events, newest first" });
  #note = h("p", { class: "empty" });
  #more = h("button", { type: "button", class: "more", hidden: true, onclick: () => this.#extend() });
  /** @type {HTMLElement} */
  element = h("div", {}, this.#note, this.#list, this.#more);

  /** @param {number} page The number of events that it shows at first. */
  constructor(page) {
    this.#page = page;
    this.#limit = page;
  }

  /**
   * @param {Entry[]} entries Newest first.
   * @param {string} note
   */
  show(entries, note) {
    if (entries.length === 0) this.#limit = this.#page;
    this.#entries = entries;
    this.#note.hidden = note === "";
    setText(this.#note, note);
    this.#draw();
  }

  #extend() {
    const shown = this.#list.children.length;
    this.#limit *= 3;
    this.#draw();
    const firstNew = this.#list.children[shown];
    firstNew?.setAttribute("tabindex", "-1");
    firstNew?.focus();
  }

  #draw() {
    keyed(this.#list, this.#entries.slice(0, this.#limit), JSON.stringify, drawEntry, undefined);
    this.#more.hidden = this.#entries.length <= this.#limit;
    setText(this.#more, `Show more of ${count(this.#entries.length)}`);
  }
}
