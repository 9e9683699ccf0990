// The health of a whole service. The agent computes it, and this module only gives it words and a colour.

import { fold } from "./format.js";
import { tally } from "./routing.js";

/** @import { ReturnedCounts } from "./routing.js" */
/** @import { Store } from "./store.js" */

/**
 * `HealthReport` of model/service_health.rs.
 * @typedef {object} HealthReport
 * @property {string} service
 * @property {string} health
 * @property {string} reason
 * @property {number} since_unix_ms
 * @property {boolean} single_writer
 * @property {boolean} drained
 * @property {Crash[]} [crashes] Those that are not yet replaced or dismissed.
 */

/** @typedef {{ node: string, id: string, cause: string, since_unix_ms: number }} Crash */

/**
 * @typedef {object} ServiceHealth
 * @property {string} status The status whose symbol and colour it has, or `unknown`.
 * @property {string} words
 * @property {ReturnedCounts | null} counts `null` if the page lacks the instances or their routing.
 * @property {HealthReport} [report] Only if the service is not healthy, or has a single writer.
 */

/** @type {Map<string, { words: string, status: string }>} */
export const HEALTHS = new Map([
  ["healthy", { words: "healthy", status: "passing" }],
  ["degraded", { words: "degraded", status: "warning" }],
  ["standby", { words: "on a standby", status: "warning" }],
  ["last_resort", { words: "on a last resort", status: "warning" }],
  ["conflict", { words: "in conflict", status: "critical" }],
  ["unavailable", { words: "unavailable", status: "critical" }],
  ["vanished", { words: "vanished", status: "critical" }],
]);

/** @type {ServiceHealth} */
export const UNKNOWN_HEALTH = { status: "unknown", words: "unknown", counts: null };

/** @param {HealthReport | undefined} report */
export function crashedCount(report) {
  return report?.crashes?.length ?? 0;
}

/**
 * The number of a service's crashed instances that are no longer registered, and so are missing from all other counts.
 * @param {Store} store
 * @param {HealthReport | undefined} report
 */
export function unregisteredCount(store, report) {
  return (report?.crashes ?? []).filter(({ node, id }) => !store.instances.has(`${fold(node)}\u0000${id}`)).length;
}

/** @param {Store} store */
export function crashedTotal(store) {
  return [...(store.healths?.values() ?? [])].reduce((sum, report) => sum + crashedCount(report), 0);
}

/**
 * @param {Store} store
 * @param {string} name
 */
function countsOf(store, name) {
  const service = store.services.get(fold(name));
  return service ? tally(service.instances.values()) : null;
}

/**
 * @param {Store} store
 * @param {HealthReport} report
 * @returns {ServiceHealth}
 */
function ofReport(store, report) {
  const { words, status } = HEALTHS.get(report.health) ?? { words: report.health, status: "warning" };
  const counts = countsOf(store, report.service);
  if (!report.drained) return { words, status, counts, report };
  return { words: report.health === "vanished" ? "down in maintenance" : words, status: "maintenance", counts, report };
}

/**
 * The services that are not healthy.
 * @param {Store} store
 * @returns {(ServiceHealth & { report: HealthReport })[]}
 */
export function unhealthyServices(store) {
  return [...(store.healths?.values() ?? [])].filter(({ health }) => health !== "healthy").map((report) => ({ ...ofReport(store, report), report }));
}

/**
 * While the agent's view is in doubt, no service counts as healthy.
 * @param {Store} store
 * @param {string} name
 * @returns {ServiceHealth}
 */
export function serviceHealth(store, name) {
  const report = store.healths?.get(fold(name));
  if (report && (report.health !== "healthy" || store.doubt === null)) return ofReport(store, report);
  if (!store.ready || store.healths === null || store.doubt !== null) return { ...UNKNOWN_HEALTH, counts: countsOf(store, name) };
  if (!store.services.has(fold(name))) return store.large ? UNKNOWN_HEALTH : { ...UNKNOWN_HEALTH, status: "critical", words: "not registered" };
  return { status: "passing", words: "healthy", counts: countsOf(store, name) };
}
