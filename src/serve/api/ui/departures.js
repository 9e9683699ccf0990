// Finds out which members were drained when they left. A drain leaves the catalog with its node, so a page that did not see
// the leave has to ask the history.

import { fetchEntries } from "./history.js";

/** @import { Store } from "./store.js" */

/** Each member costs one query of the history, and a cluster that scales in has hundreds that have left. */
const MEMBERS_MAX = 30;
/** Few events follow the leave of a member that has not returned. */
const ENTRIES_MAX = 50;

/**
 * Call this after each snapshot. Without a history, the members just count as left.
 * @param {Store} store
 * @param {AbortSignal} signal
 */
export async function loadDepartures(store, signal) {
  const unexplained = store.unexplainedLeaves().sort((a, b) => b.since_unix_ms - a.since_unix_ms);
  for (const member of unexplained.slice(0, MEMBERS_MAX)) {
    const entries = await fetchEntries({ node: member.name, limit: String(ENTRIES_MAX) }, signal);
    const last = entries.findLast(({ event, service }) => event.startsWith("member-") || (event === "remote-drain-off" && !service));
    const wasDrained = last?.event === "member-left" && last.reason === "maintenance";
    store.takeDeparture(member, wasDrained ? (last.detail ?? "") : null);
  }
}
