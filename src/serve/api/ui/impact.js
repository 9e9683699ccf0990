// The list next to the dependency map, which replaces the map on a phone. It has all services, least healthy first, or what
// depends on the selected one.

import { h, icon, refill } from "./dom.js";
import { byName, count, hasWords, plural, searchable } from "./format.js";
import { isThroughProxy, source, target, vertexHealth, vertexOf } from "./graph.js";
import { link } from "./instances.js";
import { countsText, ratioText } from "./routing.js";
import { severity } from "./severity.js";

/** @import { DependencyGraph, Edge, Reached, Vertex } from "./graph.js" */
/** @import { ServiceHealth } from "./health.js" */
/** @import { Store } from "./store.js" */

/** @typedef {Vertex & ServiceHealth & { remark: string }} ImpactRow */

const ROWS_MAX = 200;

/** @param {ImpactRow} row */
function drawRow({ key, kind, name, status, words, counts, remark }) {
  const isKnown = status !== "unknown";
  const sum = [kind !== "service" && kind, remark, counts && ratioText(counts)].filter(Boolean).join(" · ");
  const mark = h("span", { class: "service-state" }, icon(isKnown ? status : "note"), h("span", { class: "visually-hidden" }, `${words}: `));
  return h("li", {}, h("a", { class: `service is-${status}`, href: `#/callers/${key}` }, mark, h("span", { class: "service-name" }, name), h("span", { class: "service-sum" }, sum)));
}

/**
 * @param {string} title
 * @param {ImpactRow[]} rows
 */
function drawGroup(title, rows) {
  const rest = rows.length > ROWS_MAX && h("p", { class: "muted" }, `and ${count(rows.length - ROWS_MAX)} more`);
  return h("div", { class: "impact-group" }, h("h3", {}, `${title} (${rows.length > 0 ? count(rows.length) : "none known"})`), h("ul", {}, rows.slice(0, ROWS_MAX).map(drawRow)), rest);
}

export class ImpactList {
  #store;
  /** @type {HTMLElement} */
  element = h("section", { class: "impact", tabindex: "-1", "aria-label": "Services and their dependents" });

  /** @param {Store} store */
  constructor(store) {
    this.#store = store;
  }

  /**
   * @param {DependencyGraph} graph
   * @param {Edge[]} folded
   * @param {string[]} words
   */
  showAll(graph, folded, words) {
    const registered = this.#store.serviceNames().map((name) => vertexOf("service", name));
    const vertices = new Map([...graph.vertices.values(), ...registered].map((vertex) => [vertex.key, vertex]));
    const hasFolded = new Set(folded.map((edge) => target(edge).key));
    const rows = [...vertices.values()].filter(({ kind, name }) => kind !== "host" && hasWords(searchable(name), words)).map((vertex) => this.#row(vertex));
    rows.sort((a, b) => severity(b.status) - severity(a.status) || byName(a.name, b.name));
    for (const row of rows.slice(0, ROWS_MAX)) {
      const { size } = graph.dependents(row);
      if (size > 0) row.remark = plural(size, "dependent");
      else if (hasFolded.has(row.key)) row.remark = "folded callers";
    }
    this.#fill(rows, () => [drawGroup("Services", rows)]);
  }

  /**
   * @param {DependencyGraph} graph
   * @param {Edge[]} folded
   * @param {Vertex} selected
   */
  showOne(graph, folded, selected) {
    /** @param {Map<string, Reached>} reached */
    const rowsOf = (reached) => [...reached.values()].map(({ vertex, distance }) => this.#row(vertex, distance > 1 ? "indirect" : ""));
    const dependents = rowsOf(graph.dependents(selected));
    const proxies = new Set(graph.edges.filter((edge) => isThroughProxy(edge) && target(edge).key === selected.key).map((edge) => source(edge).key));
    for (const row of dependents.filter(({ key }) => proxies.has(key))) row.remark = "proxy";
    const dependencies = rowsOf(graph.dependencies(selected)).sort((a, b) => severity(b.status) - severity(a.status));
    const broad = folded.filter((edge) => target(edge).key === selected.key).map((edge) => this.#row(source(edge)));
    const isBroad = folded.some((edge) => source(edge).key === selected.key);
    const row = this.#row(selected);
    this.#fill([row, dependents, dependencies, broad, isBroad], () => [
      h(
        "div",
        { class: "impact-head" },
        h("div", { class: "card-head" }, h("h3", {}, row.name), h("a", { class: "close", href: "#/callers", "aria-label": "Clear the selection" }, icon("close"))),
        row.status !== "unknown" && h("p", { class: `part is-${row.status}` }, icon(row.status), row.words, row.counts && `: ${countsText(row.counts)}`),
        isBroad && h("p", { class: "muted" }, "It looks up nearly every service, so those lookups are folded."),
        row.kind === "service" && link("services", row.name, "Instances and timeline"),
        row.kind === "host" && link("members", row.name, "Member details"),
      ),
      drawGroup("Dependents", dependents),
      broad.length > 0 && drawGroup("Callers that look up nearly every service", broad),
      drawGroup("Depends on", dependencies),
    ]);
  }

  /**
   * @param {Vertex} vertex
   * @returns {ImpactRow}
   */
  #row(vertex, remark = "") {
    return { ...vertex, ...vertexHealth(this.#store, vertex), remark };
  }

  /**
   * Redraws the list if `data` has changed. The focus stays on its link, or else in the list.
   * @param {unknown} data
   * @param {() => unknown[]} draw
   */
  #fill(data, draw) {
    const focused = this.element.querySelector("a:focus");
    refill(this.element, JSON.stringify(data), draw);
    if (focused === null || focused.isConnected) return;
    const same = [...this.element.querySelectorAll("a")].find((anchor) => anchor.getAttribute("href") === focused.getAttribute("href"));
    (same ?? this.element).focus();
  }
}
