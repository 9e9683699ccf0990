// The live feed: the latest events, from the stream of changes and from the agent's log of earlier changes.

import { describe, joins, merge, withCrash } from "./changes.js";
import { fold } from "./format.js";

/** @import { InitialContents } from "./changes.js" */
/** @import { Crash } from "./health.js" */

/** @typedef {{ index: number, isDrained?: boolean }} Change A `ShoalChange` of the API, and whether its node was in maintenance. */
/** @typedef {{ index: number, at: number, name: string, node: string, service: string | null, subject: string, text: string, count: number, ids?: string[], crashed?: string[] }} FeedEvent */

/** Maximum number of events. A further one replaces the oldest. */
export const EVENTS_MAX = 500;
/** Maximum time between a crash and the event of its deregistration, which may come from different clocks. */
const CRASH_SKEW_MS = 60000;

/** After each snapshot, call `awaitHistory` and later `takeHistory`. Call `takeChange` at any time. */
export class Feed {
  /** @type {FeedEvent[]} Newest first. */
  events = [];
  /** Total number of events, to count those that arrive during a pause. */
  eventCount = 0;
  /** Whether the events from before the page was opened have arrived. */
  hasEarlierEvents = false;
  /** @type {Change[] | null} Changes that wait for `takeHistory`, which decides whether they are events. */
  #heldChanges = null;
  /** @type {InitialContents | null} */
  #initialContents = null;
  /** @type {number | null} The run of the agent that the newest events are from. */
  #generation = null;
  #onChange;

  /** @param {() => void} onChange */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  /**
   * Returns the event for a change, or `null`.
   * @param {Change} change
   */
  takeChange(change) {
    if (this.#heldChanges !== null) {
      this.#heldChanges.push(change);
      if (this.#heldChanges.length > EVENTS_MAX) this.#heldChanges.shift();
      return null;
    }
    const event = this.#eventOf(change);
    if (!event) return null;
    if (joins(event, this.events[0])) {
      this.events[0] = merge(event, this.events[0]);
    } else {
      this.events.unshift(event);
      this.eventCount += 1;
      if (this.events.length > EVENTS_MAX) this.events.length = EVENTS_MAX;
    }
    this.#onChange();
    return event;
  }

  awaitHistory() {
    this.#heldChanges = [];
  }

  /**
   * Adds the events from before a snapshot.
   * @param {Change[]} changes Oldest first.
   * @param {number} upTo The index of the snapshot.
   * @param {InitialContents | null} initialContents
   */
  takeHistory(changes, upTo, initialContents = null) {
    this.#initialContents = initialContents;
    const known = this.events.reduce((most, event) => Math.max(most, event.index), 0);
    const floor = known > upTo ? 0 : known;
    /** @type {FeedEvent[]} */
    const earlier = [];
    for (const change of changes.filter(({ index }) => index <= upTo)) {
      const event = this.#eventOf(change);
      if (!event || change.index <= floor) continue;
      const last = earlier.at(-1);
      if (joins(event, last)) earlier[earlier.length - 1] = merge(event, last);
      else earlier.push(event);
    }
    const seen = new Set(this.events.map((event) => event.index));
    const all = [...this.events, ...earlier.filter((event) => !seen.has(event.index))];
    this.events = all.sort((a, b) => b.index - a.index).slice(0, EVENTS_MAX);
    const held = this.#heldChanges ?? [];
    this.#heldChanges = null;
    for (const change of held) this.takeChange(change);
    this.hasEarlierEvents = true;
    this.#onChange();
  }

  /**
   * Lists a restart of the agent, because the last event of its previous run would otherwise pass for the current state.
   * @param {{ node: string, generation: number }} status
   * @param {number} firstIndex The oldest known change of this run.
   */
  noteRun({ node, generation }, firstIndex) {
    if (this.#generation !== null && this.#generation !== generation) {
      const event = { index: firstIndex - 1, at: generation, name: "agent-started", node, service: null, subject: node, text: "agent started", count: 1, group: null };
      this.events.unshift(event);
    }
    this.#generation = generation;
  }

  /**
   * The stream reports a crash as a deregistration, and only the health of the service has its cause.
   * @param {Crash[]} crashes
   */
  markCrashes(crashes) {
    for (const crash of crashes) {
      // Only the newest match counts, because an older one can be a deployment of the same instance.
      const place = this.events.findIndex(
        ({ name, node, ids, at }) => name === "instance-deregistered" && fold(node) === fold(crash.node) && ids?.includes(crash.id) && Math.abs(at - crash.since_unix_ms) < CRASH_SKEW_MS,
      );
      if (place < 0 || this.events[place].crashed?.includes(crash.id)) continue;
      this.events[place] = withCrash(this.events[place], crash);
      this.#onChange();
    }
  }

  /** @param {Change} change */
  #eventOf(change) {
    return this.#initialContents?.includes(change) ? null : describe(change, change.isDrained);
  }
}
