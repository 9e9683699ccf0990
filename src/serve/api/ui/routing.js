// Words and colours for the agent's verdicts on instances. The set of causes is open, so nothing here names one.

import { count } from "./format.js";

/**
 * The verdict in a row of `/v1/shoal/routing` or of the history.
 * @typedef {object} Routing
 * @property {string} status
 * @property {boolean} returned
 * @property {string} verdict
 * @property {string | null} label
 * @property {boolean} problem
 */

/** @typedef {{ returned: boolean, label: string, tone: string, size: number }} CauseGroup */
/** @typedef {{ all: number, returned: number, groups: CauseGroup[] }} ReturnedCounts */

/** @type {Routing} An instance without a cause. */
export const FINE = { status: "passing", returned: true, verdict: "usable", label: null, problem: false };

/**
 * The status to show, which is `expected` for a critical instance that needs no attention.
 * @param {Routing} routing
 */
export function statusOf({ status, problem }) {
  return status === "critical" && !problem ? "expected" : status;
}

/**
 * The status whose symbol and colour a cause has.
 * @param {Routing} routing
 */
export function toneOf({ status, problem }) {
  if (problem) return status === "critical" ? "critical" : "warning";
  return status === "maintenance" ? "maintenance" : "expected";
}

/**
 * Whether callers get an instance, and its cause.
 * @param {Routing} routing
 */
export function returnedText({ returned, verdict, label }) {
  if (!returned) return `no: ${label}`;
  return ["yes", verdict === "last_resort" && "as a last resort", label].filter(Boolean).join(", ");
}

/**
 * Counts instances by their causes; `null` while the routing of any of them is unknown.
 * @param {Iterable<{ routing: Routing | null }>} instances
 * @returns {ReturnedCounts | null}
 */
export function tally(instances) {
  /** @type {Map<string, CauseGroup>} */
  const groups = new Map();
  const counts = { all: 0, returned: 0 };
  for (const { routing } of instances) {
    if (routing === null) return null;
    const { returned, label } = routing;
    counts.all += 1;
    counts.returned += Number(returned);
    if (label === null) continue;
    const key = `${returned} ${label}`;
    groups.set(key, { returned, label, tone: toneOf(routing), size: (groups.get(key)?.size ?? 0) + 1 });
  }
  return { ...counts, groups: [...groups.values()].sort((a, b) => a.label.localeCompare(b.label)) };
}

/** @param {ReturnedCounts} counts */
export function ratioText({ returned, all }) {
  return `${count(returned)} of ${count(all)} returned`;
}

/**
 * A group on its own, where no parentheses say whether it is returned.
 * @param {CauseGroup} group
 */
export function groupText({ size, returned, label }) {
  return `${count(size)} ${returned ? "returned " : ""}${label}`;
}

/**
 * Such as `2 of 4 returned (1 with a warning), 2 on standby`, like the agent's reasons.
 * @param {ReturnedCounts} counts
 */
export function countsText(counts) {
  const [troubled, others] = [true, false].map((returned) =>
    counts.groups.filter((group) => group.returned === returned).map(({ size, label }) => `${count(size)} ${label}`).join(", "),
  );
  return ratioText(counts) + (troubled && ` (${troubled})`) + (others && `, ${others}`);
}
