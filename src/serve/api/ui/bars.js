// Turns the past of a service into the bars of its state timeline: one for what callers got, and one for each instance.

import { byName, endpoint, fold, plural, reason } from "./format.js";
import { HEALTHS } from "./health.js";
import { whyNotCovered } from "./history.js";
import { statusOf } from "./routing.js";
import { isOfHealth } from "./spans.js";

/** @import { PastInstance, PastInstances } from "./history.js" */
/** @import { Interval } from "./range.js" */
/** @import { ServicePast, Span } from "./spans.js" */

/**
 * `kind` selects the colour. Neighbours with the same `signature` are merged.
 * @typedef {{ kind: string, label: string, details: string[], signature: string }} BarState
 */
/** @typedef {Interval & BarState} Segment */
/** @typedef {{ name: string, node: string, segments: Segment[] }} Bar */

const NAMES_MAX = 2;
/** @type {BarState} */
const UNREAD = { kind: "unread", label: "many changes", details: ["Zoom in, or select a moment."], signature: "unread" };
/** @type {BarState} */
const LOADING = { kind: "loading", label: "loading …", details: [], signature: "loading" };
/** @type {BarState} */
const SWITCHED_OFF = { kind: "maintenance", label: "down in maintenance", details: [], signature: "switched off" };

/** @param {{ node: string | null, id?: string | null }} instance */
function keyOf({ node, id }) {
  return `${fold(node)}\u0000${id ?? ""}`;
}

/**
 * @param {string} why
 * @returns {BarState}
 */
function unknown(why) {
  return { kind: "unknown", label: `unknown: ${why}`, details: [], signature: why };
}

/**
 * @param {PastInstance} instance
 * @param {PastInstances | null} past
 * @returns {BarState}
 */
function instanceState(instance, past) {
  const { status, returned, problem, priority, weight, tags } = instance;
  let kind = statusOf(instance);
  let label = instance.label ?? status;
  if (!returned && (status === "passing" || status === "warning")) {
    kind = problem ? "avoided" : "excluded";
  } else if (status === "passing" && (problem || instance.reason)) {
    kind = "doubtful";
  } else if (status === "passing" && past?.health === "standby") {
    kind = "standby";
  }
  if (priority > 0 && !instance.reason) label += `, priority ${priority}`;
  if (instance.reason) label += `: ${reason(instance.reason)}`;
  const facts = [endpoint(instance.address, instance.port), `priority ${priority}`, `weight ${weight}`, ...tags];
  const details = [instance.returned ? "Returned to callers" : `Not returned: ${instance.why}`, facts.join(" · ")];
  return { kind, label, details, signature: JSON.stringify([kind, instance]) };
}

/**
 * A vanished service has no instance that could show its maintenance, so only its last event does.
 * @param {ServicePast} past
 * @param {Span} span
 */
function hasVanishedInMaintenance({ entries, earlierHealth }, { from, past }) {
  if (past?.health !== "vanished") return false;
  const last = entries.findLast((entry) => isOfHealth(entry) && entry.at_unix_ms <= from) ?? earlierHealth;
  return last?.reason === "maintenance";
}

/**
 * An agent that was cut off still knows what its own callers got, but not whether those instances worked.
 * @param {Span} span
 * @param {BarState} unread
 * @returns {BarState | null} `null` while the service does not exist, which is no outage.
 */
function lookupState({ past, gap }, unread) {
  if (past === null) return gap ? unknown(gap.text) : unread;
  if (past.instances === null) return unknown(whyNotCovered(past));
  if (past.instances.length === 0 && past.health === undefined) return null;
  const returned = past.instances.filter((instance) => instance.returned);
  // Versions before 0.4.0 recorded no health.
  const health = HEALTHS.get(past.health ?? "") ?? { words: "", status: returned.length > 0 ? "passing" : "critical" };
  let kind = past.health === "standby" ? "standby" : health.status;
  if (past.instances.length > 0 && past.instances.every(({ status }) => status === "maintenance")) kind = "maintenance";
  if (gap && returned.length > 0) kind = "unknown";
  const names = returned.length > NAMES_MAX ? plural(returned.length, "instance") : returned.map(({ id, node }) => `${id} on ${node}`).join(", ");
  const label = [past.health !== "healthy" && health.words, names].filter(Boolean).join(": ") || "nothing";
  return { kind, label, details: gap ? [gap.text] : [], signature: `${kind} ${label} ${returned.map(keyOf)}` };
}

/**
 * @param {Bar} bar
 * @param {Interval} interval
 * @param {BarState} state
 */
function extend({ segments }, { from, to }, state) {
  const last = segments.at(-1);
  if (last?.to === from && last.signature === state.signature) last.to = to;
  else segments.push({ ...state, from, to });
}

/** @param {Span[]} spans */
function mergeUnread(spans) {
  /** @type {Span[]} */
  const merged = [];
  for (const span of spans) {
    const last = merged.at(-1);
    if (last?.past === null && span.past === null && last.gap === span.gap) last.to = span.to;
    else merged.push({ ...span });
  }
  return merged;
}

/**
 * @param {ServicePast} past
 * @returns {{ lookups: Bar, instances: Bar[] }}
 */
export function barsOf(past) {
  const spans = mergeUnread(past.spans);
  const unread = past.isPartial ? LOADING : UNREAD;
  const states = spans.map((span) => new Map(span.past?.instances?.map((instance) => [keyOf(instance), instanceState(instance, span.past)])));
  /** @type {Bar} */
  const lookups = { name: "Callers got", node: "", segments: [] };
  /** @type {Map<string, Bar>} */
  const bars = new Map();
  for (const { node, id } of [...past.entries, ...spans.flatMap((span) => span.past?.instances ?? [])]) {
    if (node && id) bars.set(keyOf({ node, id }), { name: id, node, segments: [] });
  }
  for (const [index, span] of spans.entries()) {
    const ofLookups = hasVanishedInMaintenance(past, span) ? SWITCHED_OFF : lookupState(span, unread);
    if (ofLookups) extend(lookups, span, ofLookups);
    const changed = new Set(past.entries.filter(({ at_unix_ms: at }) => span.from <= at && at < span.to).map(keyOf));
    for (const [key, bar] of bars) {
      let state = states[index].get(key);
      if (span.gap) {
        state = unknown(span.gap.text);
      } else if (span.past === null) {
        // One flapping instance must not blur the others, which had no event and are the same on both sides.
        const before = states[index - 1]?.get(key);
        const isSame = spans[index - 1]?.past?.instances && before?.signature === states[index + 1]?.get(key)?.signature;
        state = isSame && !changed.has(key) && !changed.has(keyOf({ node: bar.node })) ? before : unread;
      } else if (span.past.instances === null) {
        state = ofLookups ?? undefined;
      }
      if (state) extend(bar, span, state);
    }
  }
  return { lookups, instances: [...bars.values()].sort((a, b) => byName(a.name, b.name) || byName(a.node, b.node)) };
}
