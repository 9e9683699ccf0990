// The tiles above every view, which answer an operator's first questions: what is down, what is degraded, which hosts are
// to blame, and what changed last. While the agent's view is in doubt, they name known problems but give no all-clear.

import { predicate, subject } from "./changes.js";
import { h, icon, refill } from "./dom.js";
import { byName, count, reason, since } from "./format.js";
import { crashedCount, crashedTotal, unhealthyServices } from "./health.js";
import { groupText, ratioText, tally } from "./routing.js";

/** @import { Store } from "./store.js" */

/**
 * A count, name or remark in a tile. Only one with a `status` has a symbol and a colour.
 * @typedef {{ text: string, status?: string, href?: string }} TilePart
 */

const NAMES_MAX = 3;
const TILES = /** @type {const} */ ([
  ["unavailable", "Unavailable services"],
  ["degraded", "Degraded services"],
  ["members", "Members"],
  ["instances", "Instances"],
  ["change", "Last change noticed"],
]);

/**
 * @param {string} view
 * @param {string} name
 * @param {string} status
 * @param {string} remark
 * @returns {TilePart}
 */
function named(view, name, status, remark = "") {
  return { text: remark ? `${name} (${remark})` : name, status, href: `#/${view}/${encodeURIComponent(name)}` };
}

/**
 * The first names, critical ones before others, and a link to the whole list.
 * @param {TilePart[]} names
 * @returns {TilePart[]}
 */
function shorten(names) {
  const sorted = names.toSorted((a, b) => Number(b.status === "critical") - Number(a.status === "critical") || byName(a.text, b.text));
  if (sorted.length <= NAMES_MAX) return sorted;
  return [...sorted.slice(0, NAMES_MAX), { text: `${count(sorted.length - NAMES_MAX)} more`, href: "#/services?all=1" }];
}

/**
 * @param {Store} store
 * @returns {{ unavailable: TilePart[], degraded: TilePart[] }}
 */
function serviceTiles(store) {
  /** @type {TilePart[]} */
  const unavailable = [];
  /** @type {TilePart[]} */
  const degraded = [];
  for (const { status, words, counts, report } of unhealthyServices(store)) {
    const crashed = crashedCount(report);
    const losses = [counts && counts.returned < counts.all && !report.single_writer && ratioText(counts), crashed > 0 && `${count(crashed)} crashed`];
    const remarks = new Map([
      ["degraded", losses.filter(Boolean).join(", ")],
      ["unavailable", report.drained ? "maintenance" : ""],
      ["vanished", report.drained ? "maintenance" : words],
    ]);
    (status === "warning" ? degraded : unavailable).push(named("services", report.service, status, remarks.get(report.health) ?? words));
  }
  const total = store.serviceNames().length;
  /** @param {TilePart[]} names */
  const verdict = (names) => {
    if (store.doubt !== null) return [...shorten(names), { text: `${names.length > 0 ? "Others unknown" : "Unknown"}: ${store.doubt}` }];
    if (names.length > 0) return shorten(names);
    if (store.healths === null || (store.large && !store.hasNames)) return [{ text: "Unknown" }];
    if (total === 0) return [{ text: "Nothing is registered" }];
    return [{ text: `None of ${count(total)}`, status: "passing" }];
  };
  return { unavailable: verdict(unavailable), degraded: verdict(degraded) };
}

/**
 * @param {Store} store
 * @returns {TilePart[]}
 */
function memberTile(store) {
  const members = [...store.members.values()].filter(({ key }) => !store.gone.has(key));
  const live = members.filter(({ status }) => status === "alive");
  /** @param {string} word */
  const inState = (word) => members.filter((member) => store.stateOf(member).word === word);
  /** @type {[string, string, { name: string }[]][]} */
  const groups = [
    ["failed", "failed", inState("failed")],
    ["suspect", "suspect", inState("suspect")],
    ["restarting", "suspect", inState("restarting")],
    ["silent", "suspect", inState("silent")],
    ["flapping", "suspect", live.filter(({ flapping, name }) => flapping && !store.isDrained(name))],
    ["in maintenance", "maintenance", inState("in maintenance")],
    ["down in maintenance", "maintenance", inState("down in maintenance")],
    ["left", "left", inState("left")],
  ];
  const parts = [healthyCount(store, `${count(live.length)} alive`, live.length > 0 ? "alive" : undefined)];
  for (const [word, status, group] of groups) {
    if (group.length === 0) continue;
    const names = group.map(({ name }) => name).sort(byName);
    const why = status === "maintenance" && names.length === 1 ? reason(store.drainReason(names[0])) : "";
    const text = `${count(names.length)} ${word}: ${names.slice(0, NAMES_MAX).join(", ")}${names.length > NAMES_MAX ? ", …" : ""}${why && ` (${why})`}`;
    parts.push({ text, status, href: names.length === 1 ? `#/members/${encodeURIComponent(names[0])}` : "#/members" });
  }
  if (store.gone.size > 0) parts.push({ text: `${count(store.gone.size)} gone`, status: "left" });
  return parts;
}

/**
 * @param {Store} store
 * @param {string} text
 * @param {string | undefined} status
 * @returns {TilePart}
 */
function healthyCount(store, text, status) {
  return store.doubt === null ? { text, status } : { text: `${text} when last seen` };
}

/**
 * @param {Store} store
 * @returns {TilePart[]}
 */
function instanceTile(store) {
  if (store.large) return [{ text: count(store.instanceCount()) }];
  const counts = tally(store.instances.values());
  if (counts === null) return [{ text: `${count(store.instances.size)} registered` }];
  const groups = [{ size: crashedTotal(store), label: "crashed", tone: "critical", returned: false }, ...counts.groups].filter(({ size }) => size > 0);
  const causes = groups.map((group) => ({ text: groupText(group), status: group.tone }));
  return [healthyCount(store, ratioText(counts), counts.returned > 0 ? "passing" : undefined), ...causes];
}

/**
 * @param {Store} store
 * @returns {TilePart[]}
 */
function changeTile(store) {
  const [event] = store.feed.events;
  return [event ? { text: `${since(event.at)} ${subject(event)} ${predicate(event)}`, href: "#/events" } : { text: "–" }];
}

/** @param {TilePart} part */
function drawPart({ text, status, href }) {
  return h(href ? "a" : "span", { class: status ? `part is-${status}` : "part muted", href, title: text }, status && icon(status), text);
}

export class Summary {
  #tiles = TILES.map(([name, label]) => ({ name, label, body: h("dd", {}, "…") }));

  /** @param {HTMLElement} list */
  constructor(list) {
    list.append(...this.#tiles.map(({ name, label, body }) => h("div", { class: `tile tile-${name}` }, h("dt", {}, label), body)));
  }

  /** For an agent that has a problem and has sent no catalog. */
  showUnknown() {
    for (const { body } of this.#tiles) refill(body, "unknown", () => drawPart({ text: "Unknown" }));
  }

  /** @param {Store} store */
  show(store) {
    const parts = { ...serviceTiles(store), members: memberTile(store), instances: instanceTile(store), change: changeTile(store) };
    for (const { name, body } of this.#tiles) {
      const hadFocus = body.contains(document.activeElement);
      refill(body, JSON.stringify(parts[name]), () => parts[name].map(drawPart));
      if (hadFocus && !body.contains(document.activeElement)) body.querySelector("a")?.focus();
    }
  }
}
