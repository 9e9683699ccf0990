// What the proxies report: who is connected to each instance of a service, and which proxies have gone silent.

import { h } from "./dom.js";
import { byName, count, since } from "./format.js";
import { badge } from "./header.js";
import { link } from "./instances.js";
import { Table } from "./table.js";

/** @import { Column } from "./callers.js" */

/**
 * An entry of `connections` in `/v1/shoal/callers`: one instance, as one proxy has used it.
 * @typedef {object} Connections
 * @property {string} instance_node
 * @property {string} instance_id
 * @property {string} address Empty for the callers that reached no instance.
 * @property {string} state
 * @property {string | null} node `null` if no proxy has connected to the instance.
 * @property {string | null} proxy
 * @property {string[]} users
 * @property {boolean} silent
 * @property {number} open
 * @property {number} opened
 * @property {number} failed_attempts
 * @property {number} server_resets
 * @property {Record<string, number>} proxy_resets
 * @property {number | null} last_error_unix_ms
 */

/** @typedef {{ node: string, listen: string }} SilentProxy */

/** @param {string | null} listen `names`, or the address of the proxy. */
export function proxyName(listen) {
  if (listen === "names") return "proxy of names";
  return listen ? `proxy at ${listen}` : "proxy";
}

/**
 * An item of "Needs attention".
 * @param {SilentProxy & { status: string }} proxy
 */
export function silentProxyItem({ node, listen, status }) {
  const text = `The ${proxyName(listen)} has died or hangs${status === "maintenance" ? ", during maintenance" : ""}.`;
  return h("li", { class: `cause is-${status}` }, h("span", { class: "cause-head" }, badge(status, "silent proxy"), link("members", node), h("span", {}, text)));
}

/** @param {string} keyword */
function inWords(keyword) {
  return keyword.replaceAll("_", " ");
}

/** @param {Connections} row */
function instanceCell({ instance_id: id, instance_node: node, address }) {
  if (address === "") return h("span", { class: "muted" }, "no instance");
  return [h("span", {}, id || address), id !== "" && h("span", { class: "place" }, `on ${node}, ${address}`)];
}

/** @param {Connections} row */
function fromCell({ node, proxy, silent }) {
  if (node === null) return "–";
  return [link("members", node), h("span", { class: "place" }, proxyName(proxy)), silent && badge("warning", "silent: old numbers")];
}

/** @param {Connections} row */
function resetsText(row) {
  const causes = Object.entries(row.proxy_resets).filter(([, resets]) => resets > 0);
  return causes.map(([cause, resets]) => `${count(resets)} ${inWords(cause)}`).join(", ") || "0";
}

/**
 * @param {Connections} a
 * @param {Connections} b
 */
function byInstance(a, b) {
  return Number(a.address === "") - Number(b.address === "") || byName(a.instance_id, b.instance_id) || byName(a.instance_node, b.instance_node) || byName(a.node ?? "", b.node ?? "");
}

/**
 * @param {"open" | "opened" | "failed_attempts" | "server_resets"} id
 * @param {string} label
 * @returns {Column<Connections>}
 */
function counter(id, label) {
  return { id, label, class: "number-cell", value: (row) => row[id], cell: (row) => count(row[id]), order: (a, b) => b[id] - a[id] || byInstance(a, b) };
}

/** @type {Column<Connections>[]} */
const COLUMNS = [
  { id: "instance", label: "Instance", class: "mono", value: (row) => row.address, cell: instanceCell, order: byInstance },
  { id: "state", label: "State", value: (row) => row.state, cell: (row) => (row.address === "" ? "–" : inWords(row.state)) },
  { id: "from", label: "From", value: (row) => row.silent, cell: fromCell, order: (a, b) => byName(a.node ?? "", b.node ?? "") || byInstance(a, b) },
  counter("open", "Open"),
  counter("opened", "Total"),
  counter("failed_attempts", "Failed"),
  counter("server_resets", "Server resets"),
  { id: "proxy_resets", label: "Proxy resets", value: resetsText, cell: resetsText },
  {
    id: "error",
    label: "Last error",
    value: (row) => row.last_error_unix_ms ?? 0,
    cell: (row) => (row.last_error_unix_ms ? since(row.last_error_unix_ms) : "–"),
    order: (a, b) => (b.last_error_unix_ms ?? 0) - (a.last_error_unix_ms ?? 0) || byInstance(a, b),
  },
  { id: "users", label: "Users", value: (row) => row.users.join(), cell: (row) => row.users.join(", ") || "–" },
];

/** The connections through proxies to one service. It is hidden if no proxy has used the service. */
export class ConnectionTable {
  #table = new Table({
    caption: "Connections through proxies",
    columns: COLUMNS,
    /** @param {Connections} row */
    key: (row) => JSON.stringify([row.instance_node, row.instance_id, row.address, row.node, row.proxy]),
    order: "instance",
    sortParameter: "connection-sort",
    rowClass: undefined,
    empty: undefined,
  });
  /** @type {HTMLElement} */
  element = h("div", { class: "connections", hidden: true }, h("h4", {}, "Connections through proxies"), this.#table.element);

  /** @param {Connections[]} rows */
  show(rows) {
    this.element.hidden = rows.length === 0;
    this.#table.show(rows);
  }
}
