// The graph of dependencies, whose edges lead from callers to the services that they look up.

import { fold } from "./format.js";
import { serviceHealth, UNKNOWN_HEALTH } from "./health.js";

/** @import { Store } from "./store.js" */

/**
 * `DependencyEdge` of callers/report.rs.
 * @typedef {object} Edge
 * @property {string} from
 * @property {boolean} from_host
 * @property {string} service
 * @property {string | null} cluster
 * @property {number} hosts
 * @property {string[]} interfaces
 * @property {number} last_unix_ms
 * @property {boolean} returned
 * @property {boolean} broad It comes from a caller that looks up nearly every service.
 */

/**
 * `kind` is `service`, `host` (callers whose service is unknown), `query` (a prepared query) or `remote` (a service of a
 * linked cluster). `key` is also its path in the URL.
 * @typedef {{ key: string, kind: string, name: string }} Vertex
 */

/** @typedef {{ vertex: Vertex, distance: number }} Reached */

/**
 * @param {string} kind
 * @param {string} name
 * @returns {Vertex}
 */
export function vertexOf(kind, name) {
  return { key: `${kind}/${encodeURIComponent(fold(name))}`, kind, name };
}

/** @param {Edge} edge */
export function isThroughProxy({ interfaces }) {
  return interfaces.includes("proxy");
}

/** @param {Edge} edge */
export function source({ from, from_host: isHost }) {
  if (isHost) return vertexOf("host", from);
  return vertexOf(from.endsWith(".query") ? "query" : "service", from);
}

/** @param {Edge} edge */
export function target({ service, cluster }) {
  // A lookup with failover prefers the local service, so it depends on it.
  if (cluster !== null && cluster !== "any") return vertexOf("remote", `${service} in ${cluster}`);
  return vertexOf(service.endsWith(".query") ? "query" : "service", service);
}

/**
 * @param {Store} store
 * @param {Vertex} vertex
 */
export function vertexHealth(store, { kind, name }) {
  return kind === "service" ? serviceHealth(store, name) : UNKNOWN_HEALTH;
}

export class DependencyGraph {
  /** @type {Map<string, Vertex>} */
  vertices = new Map();
  /** @type {Map<string, Vertex[]>} */
  #callers = new Map();
  /** @type {Map<string, Vertex[]>} */
  #callees = new Map();

  /** @param {Edge[]} edges */
  constructor(edges) {
    this.edges = edges;
    for (const edge of edges) {
      this.#connect(this.#callees, source(edge), target(edge));
      this.#connect(this.#callers, target(edge), source(edge));
    }
  }

  /**
   * @param {Map<string, Vertex[]>} neighbours
   * @param {Vertex} from
   * @param {Vertex} to
   */
  #connect(neighbours, from, to) {
    this.vertices.set(from.key, from);
    if (!neighbours.has(from.key)) neighbours.set(from.key, []);
    neighbours.get(from.key)?.push(to);
  }

  /** @param {Vertex} vertex */
  dependents(vertex) {
    return reach(this.#callers, vertex);
  }

  /** @param {Vertex} vertex */
  dependencies(vertex) {
    return reach(this.#callees, vertex);
  }
}

/**
 * Everything that `start` leads to, by key and nearest first.
 * @param {Map<string, Vertex[]>} neighbours
 * @param {Vertex} start
 * @returns {Map<string, Reached>}
 */
function reach(neighbours, start) {
  const reached = new Map([[start.key, { vertex: start, distance: 0 }]]);
  for (const [key, { distance }] of reached) {
    for (const vertex of neighbours.get(key) ?? []) {
      if (!reached.has(vertex.key)) reached.set(vertex.key, { vertex, distance: distance + 1 });
    }
  }
  reached.delete(start.key);
  return reached;
}
