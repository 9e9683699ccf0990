// The health of a whole service, on which the summary and the dependency map must agree.

import { fold } from "./format.js";
import { healthOf, tally } from "./store.js";

/** @import { Store } from "./store.js" */

/**
 * @typedef {object} ServiceHealth
 * @property {string} status A health, or `unknown`. A service without instances is critical.
 * @property {number} usable Healthy instances on hosts that respond.
 * @property {number} all
 * @property {boolean} isLastResort Lookups return only instances whose agent has failed.
 */

/** @type {ServiceHealth} */
export const UNKNOWN_HEALTH = { status: "unknown", usable: 0, all: 0, isLastResort: false };

/**
 * @param {Store} store
 * @param {string} name
 * @returns {ServiceHealth}
 */
export function serviceHealth(store, name) {
  if (!store.ready || store.large) return UNKNOWN_HEALTH;
  const instances = store.present(store.services.get(fold(name))?.instances ?? []);
  if (instances.length === 0) return store.doubt === null ? { ...UNKNOWN_HEALTH, status: "critical" } : UNKNOWN_HEALTH;
  const counts = tally(instances);
  const lastResorts = instances.filter((instance) => instance.isLastResort).length;
  const avoided = instances.filter((instance) => store.isAvoided(instance)).length;
  const usable = counts.passing + counts.warning - lastResorts - avoided;
  let status = healthOf(counts);
  if (status === "passing" && avoided > 0) status = "warning";
  if (status === "passing" && store.doubt !== null) return UNKNOWN_HEALTH;
  return { status, usable, all: counts.all, isLastResort: lastResorts > 0 && usable === 0 };
}
