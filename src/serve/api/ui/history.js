// Requests to the agent's history. Each one can read the whole history from disk, so refreshes are paced.

import { cluster, getJson, Refused } from "./api.js";

/**
 * `HistoryEntry` of history/event.rs. `subject` and `text` are for people, and are never parsed.
 * @typedef {object} Entry
 * @property {number} at_unix_ms
 * @property {string} event
 * @property {string} subject
 * @property {string} text
 * @property {string | null} node
 * @property {string | null} service
 * @property {string | null} [id]
 * @property {string | null} [check]
 * @property {number | null} [until_unix_ms]
 * @property {string | null} [status]
 * @property {string | null} [reason]
 * @property {string | null} [detail]
 * @property {string | null} [by]
 * @property {boolean} [late]
 * @property {number} [count] The number of events that a folded line stands for.
 * @property {string} [tone] Only in the live feed.
 */

/**
 * `RoutingRow` of history/state.rs.
 * @typedef {object} PastInstance
 * @property {string} node
 * @property {string} id
 * @property {string} address
 * @property {number} port
 * @property {string[]} tags
 * @property {string} status
 * @property {string | null} reason
 * @property {boolean} returned
 * @property {string} verdict
 * @property {string | null} label
 * @property {boolean} problem
 * @property {string | null} why
 * @property {number} priority
 * @property {number} weight
 */

/** @typedef {{ at_unix_ms: number, instances: PastInstance[] | null, health?: string, not_covered: string | null, gap: Entry | null }} PastInstances */

export const ENTRIES_MAX = 5000;
const PATIENCE_MS = 20000;
/** The pause after a refresh is a multiple of its duration, within these bounds. */
const PAUSE = { factor: 3, minMs: 1500, maxMs: 15000 };
/** A gap opens, and a period moves on, without any change in the catalog. */
const IDLE_REFRESH_MS = 10000;
const HISTORY_OFF = 409;
const NOT_COVERED = new Map([
  ["too-old", "the history does not go back that far"],
  ["damaged", "the records are damaged"],
  ["too-large", "the history had no room for this service"],
]);

/**
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {AbortSignal} signal
 */
async function request(path, query, signal) {
  if (cluster() !== null) throw new Refused(HISTORY_OFF, "an agent has the history of its own cluster only");
  const options = { patience: PATIENCE_MS, signal };
  return getJson(`${path}?${new URLSearchParams(query)}`, options);
}

/**
 * @param {Record<string, string>} query
 * @param {AbortSignal} signal
 * @returns {Promise<Entry[]>} Oldest first.
 */
export function fetchEntries(query, signal) {
  return request("/v1/shoal/history", { limit: String(ENTRIES_MAX), ...query }, signal);
}

/**
 * @param {string} service
 * @param {number | "now"} at
 * @param {AbortSignal} signal
 * @returns {Promise<PastInstances>}
 */
export function fetchInstances(service, at, signal) {
  return request("/v1/shoal/history/instances", { service, at: String(at) }, signal);
}

/** @param {PastInstances} past */
export function whyNotCovered(past) {
  return past.gap?.text ?? NOT_COVERED.get(past.not_covered ?? "") ?? "the history does not cover this time";
}

/**
 * A result from the history that stays current. Call `restart` for each new question, `refresh` when its answer may have
 * changed, and `stop` when nobody looks.
 * @template Result
 */
export class HistoryQuery {
  /** @type {Result | null} `null` while it is loading. A failed refresh keeps the last result. */
  result = null;
  /** @type {string | null} */
  problem = null;
  /** Whether the agent has no history for the cluster on view. */
  isUnavailable = false;
  #load;
  #onResult;
  #run = new AbortController();
  #dueAt = 0;

  /**
   * @param {(signal: AbortSignal) => Promise<Result>} load
   * @param {() => void} onResult
   */
  constructor(load, onResult) {
    this.#load = load;
    this.#onResult = onResult;
  }

  stop() {
    this.#run.abort();
  }

  refresh() {
    this.#dueAt = 0;
  }

  async restart() {
    this.stop();
    this.#run = new AbortController();
    const { signal } = this.#run;
    this.result = null;
    this.problem = null;
    this.#dueAt = 0;
    this.#onResult();
    while (!signal.aborted) {
      const began = performance.now();
      if (began >= this.#dueAt && (!document.hidden || this.result === null)) {
        this.#dueAt = began + IDLE_REFRESH_MS;
        await this.#update(signal);
      }
      const pause = Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.factor * (performance.now() - began)));
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }

  /** @param {AbortSignal} signal */
  async #update(signal) {
    try {
      const result = await this.#load(signal);
      if (signal.aborted) return;
      this.result = result;
      this.problem = null;
      this.isUnavailable = false;
    } catch (error) {
      if (signal.aborted) return;
      this.problem = error instanceof Refused ? `No history: ${error.message}.` : "The history could not be loaded.";
      this.isUnavailable = error instanceof Refused && error.status === HISTORY_OFF;
      if (!(error instanceof Refused) || error.status === 403) this.refresh();
    }
    this.#onResult();
  }
}
