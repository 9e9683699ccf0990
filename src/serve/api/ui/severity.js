// Which statuses are worse than others, and which need attention.

/** @type {Record<string, number>} */
const SEVERITY = { critical: 3, failed: 3, warning: 2, suspect: 2, maintenance: 1, passing: 0, alive: 0, left: -1 };

/**
 * The rank of a status. The worst one has the highest rank.
 * @param {string} status
 * @returns {number}
 */
export function severity(status) {
  return SEVERITY[status] ?? 0;
}

/**
 * Whether an instance needs attention. Its status stands in until the agent's verdict arrives.
 * @param {{routing?: {problem?: boolean} | null, status: string}} instance
 * @returns {boolean}
 */
export function hasProblem({ routing, status }) {
  return routing?.problem ?? severity(status) >= severity("warning");
}
