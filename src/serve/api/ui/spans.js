// Divides a time range into spans in which the instances of a service did not change.
//
// Events say when something changed, and the agent is asked for the instances at those times. Replaying the events here would
// be cheaper, but would need a second copy of the routing rules. Some changes have no event, as while an agent catches up, so
// both ends of a span are compared, and a difference is found by bisection. The longest spans are read first. Those beyond the
// budget stay unread, and are never guessed.

import { fetchEntries, fetchInstances } from "./history.js";

/** @import { Entry, PastInstances } from "./history.js" */
/** @import { Interval, RangePicker } from "./range.js" */

/** @typedef {Interval & { past: PastInstances | null, gap?: Entry }} Span `past` is `null` if it is unread. */
/**
 * `isPartial` says that time ran out, so the unread spans are only not loaded yet. `earlierHealth` is the last event of the
 * service's health before the range, which is read only if the range begins with a vanished service.
 * @typedef {Interval & { spans: Span[], entries: Entry[], isPartial?: boolean, earlierHealth?: Entry }} ServicePast
 */

/** The budget for one range: points in time, and instances in all of them. */
const SAMPLES_MAX = 160;
const INSTANCES_MAX = 50000;
/** No request starts later than this. The next refresh continues from the cache. */
const READ_MAX_MS = 3000;
/** A read makes this many requests however slow they are. Both ends of a range move, so with fewer no refresh would get further. */
const REQUESTS_MIN = 8;
/** How long a service stays vanished. */
const VANISHED_MS = 3600000;
/** Bisection ends at one part in this many of the range. */
const RESOLUTION = 500;
/** The agent records routing within a second, so only older states are final. */
const FINAL_AFTER_MS = 2000;

/** @param {Entry} entry */
export function isOfHealth({ event }) {
  return event.startsWith("service-");
}

/**
 * A text that differs if a change is worth a bisection. The output of a check is not, because it can change all the time.
 * @param {PastInstances | null} past
 */
function stateSignature(past) {
  return JSON.stringify([past?.health, past?.instances?.map((instance) => ({ ...instance, reason: instance.reason !== null }))]);
}

/**
 * @param {Interval} range
 * @param {Entry[]} entries
 * @param {(at: number) => Promise<PastInstances | null>} sample Returns `null` beyond the budget.
 * @returns {Promise<Span[]>} In order, and without holes.
 */
export async function divide({ from, to }, entries, sample) {
  const times = entries.flatMap((entry) => [entry.at_unix_ms, entry.until_unix_ms ?? to]);
  const cuts = [...new Set([from, to, ...times])].filter((at) => from <= at && at <= to).sort((a, b) => a - b);
  const gaps = entries.filter(({ event }) => event === "gap");
  const listedFrom = entries.find(({ event }) => event === "history-truncated")?.at_unix_ms ?? from;
  const precision = Math.max(2, (to - from) / RESOLUTION);
  const pending = cuts.slice(1).map((end, index) => ({ from: cuts[index], to: end }));
  // The newest span comes first even if it is short, because it has the current state.
  const newest = pending.splice(-1);
  pending.sort((a, b) => a.to - a.from - (b.to - b.from)).push(...newest);
  /** @type {Span[]} */
  const spans = [];
  for (let span = pending.pop(); span; span = pending.pop()) {
    const start = span.from;
    const gap = gaps.find((entry) => entry.at_unix_ms <= start && start < (entry.until_unix_ms ?? Infinity));
    const last = start < listedFrom ? null : await sample(span.to - 1);
    // To the agent, the first millisecond of a gap is not yet part of it.
    const first = last !== null && span.to - start > precision ? await sample(start + 1) : last;
    if (first === null || stateSignature(first) === stateSignature(last)) {
      spans.push({ ...span, past: first, gap });
    } else {
      const middle = Math.floor((start + span.to) / 2);
      pending.push({ from: start, to: middle }, { from: middle, to: span.to });
    }
  }
  return spans.sort((a, b) => a.from - b.from);
}

/** Reads the past of one service. It keeps the samples of its last read, so a refresh requests only what is new. */
export class SpanReader {
  /** @type {Map<number, PastInstances>} */
  #cache = new Map();

  /** @param {string} service */
  constructor(service) {
    this.service = service;
  }

  /**
   * @param {RangePicker} range
   * @param {AbortSignal} signal
   * @returns {Promise<ServicePast>} The part of the range between the start of the history and now.
   */
  async read(range, signal) {
    // The browser's clock may differ from the agent's.
    const now = (await fetchInstances(this.service, "now", signal)).at_unix_ms;
    const wanted = range.interval(now);
    const entries = await fetchEntries({ service: this.service, since: String(wanted.from), until: String(wanted.to) }, signal);
    const start = entries.find(({ event }) => event === "history-begins" || (event === "history-truncated" && range.choice === "all"));
    const shown = { from: start?.at_unix_ms ?? wanted.from, to: Math.min(wanted.to, now) };
    const deadline = performance.now() + READ_MAX_MS;
    /** @type {Map<number, PastInstances>} */
    const samples = new Map();
    let instances = 0;
    let requests = 0;
    let isPartial = false;
    const spans = await divide(shown, entries, async (at) => {
      const known = samples.get(at) ?? this.#cache.get(at);
      if (samples.size >= SAMPLES_MAX || instances >= INSTANCES_MAX) return null;
      if (!known && requests >= REQUESTS_MIN && performance.now() > deadline) {
        isPartial = true;
        return null;
      }
      if (!known) requests += 1;
      const past = known ?? (await fetchInstances(this.service, at, signal));
      samples.set(at, past);
      instances += past.instances?.length ?? 0;
      return past;
    });
    this.#cache = new Map([...samples].filter(([at]) => at < now - FINAL_AFTER_MS));
    const vanished = spans.find(({ past }) => past?.health === "vanished");
    const hasVanishedEarlier = vanished && !entries.some((entry) => isOfHealth(entry) && entry.at_unix_ms <= vanished.from);
    const earlier = hasVanishedEarlier ? await fetchEntries({ service: this.service, since: String(Math.max(0, shown.from - VANISHED_MS)), until: String(shown.from) }, signal) : [];
    return { ...shown, spans, entries, isPartial, earlierHealth: earlier.findLast(isOfHealth) };
  }
}
