// The view of who depends on what: a map, a list of services with their dependents, and a table of all edges. Some callers,
// such as monitors, look up nearly every service, so their edges are folded unless the reader asks for them.

import { CallerSurvey } from "./callers.js";
import { DependencyDiagram } from "./diagram.js";
import { h, setText } from "./dom.js";
import { byName, count, hasWords, plural, searchable, searchWords, since } from "./format.js";
import { DependencyGraph, isThroughProxy, source, target, vertexOf } from "./graph.js";
import { ImpactList } from "./impact.js";
import { link } from "./instances.js";
import { parameter, setParameters } from "./range.js";
import { Table } from "./table.js";

/** @import { Column, Coverage } from "./callers.js" */
/** @import { Edge, Vertex } from "./graph.js" */
/** @import { Store } from "./store.js" */

/** A map with more is not readable, and its layout blocks the page. The lists have all of them. */
const BOXES_MAX = 120;
const EDGES_MAX = 300;
const LEGEND = "Arrows lead from callers to services; a dashed arrow means that the lookup returned no instance. Square boxes are hosts with a proxy, or with callers whose service is unknown. Drag to pan, and Ctrl-scroll to zoom.";
const phone = matchMedia("(max-width: 640px)");

/** @param {DependencyGraph} graph */
function isTooLarge({ vertices, edges }) {
  return vertices.size > BOXES_MAX || edges.length > EDGES_MAX;
}

/** @type {Column<Edge>[]} */
const COLUMNS = [
  { id: "from", label: "Caller", value: (it) => `${source(it).key} ${isThroughProxy(it)}`, cell: (it) => [link(it.from_host ? "members" : "services", it.from), it.from_host && h("span", { class: "tag" }, "host"), isThroughProxy(it) && h("span", { class: "tag" }, "proxy"), it.broad && h("span", { class: "tag" }, "looks up nearly every service")], order: (a, b) => byName(a.from, b.from) || byName(a.service, b.service) },
  { id: "to", label: "Depends on", value: (it) => target(it).key, cell: (it) => (it.cluster === null ? link("services", it.service) : `${it.service} in ${it.cluster}`), order: (a, b) => byName(a.service, b.service) || byName(a.from, b.from) },
  { id: "hosts", label: "Hosts", class: "number-cell", value: (it) => it.hosts, cell: (it) => count(it.hosts), order: (a, b) => b.hosts - a.hosts },
  { id: "interfaces", label: "Interfaces", value: (it) => it.interfaces.join(), cell: (it) => it.interfaces.join(", ") },
  { id: "last", label: "Last", class: "tight", value: (it) => it.last_unix_ms, cell: (it) => since(it.last_unix_ms), order: (a, b) => b.last_unix_ms - a.last_unix_ms },
  { id: "returned", label: "Last lookup found any", class: "tight", value: (it) => it.returned, cell: (it) => (it.returned ? "yes" : "no") },
];

export class Dependencies {
  #store;
  /** @type {Edge[] | null} */
  #edges = null;
  /** @type {Edge[]} */
  #folded = [];
  /** All edges that are not folded. */
  #graph = new DependencyGraph([]);
  /** @type {Vertex | null} */
  #selected = null;
  /** @type {CallerSurvey<Coverage & { edges: Edge[] }>} */
  #survey = new CallerSurvey((report) => {
    this.#edges = report?.edges ?? null;
    this.#show();
  });
  #diagram = new DependencyDiagram();
  #impact;
  #search = h("input", { type: "search", id: "dependency-search", "aria-label": "Search", placeholder: "Search for a service or host", autocomplete: "off", spellcheck: "false" });
  #unfold = h("input", { type: "checkbox", id: "dependency-broad", onchange: () => this.#onSearch() });
  #unfoldText = h("span", {});
  #unfoldChoice = h("label", { class: "choice" }, this.#unfold, this.#unfoldText);
  #instead = h("p", { class: "empty" });
  #results;
  #table = new Table({
    caption: "Dependencies",
    columns: COLUMNS,
    /** @param {Edge} edge */
    key: (edge) => JSON.stringify([source(edge).key, edge.service, edge.cluster, edge.broad]),
    order: "from",
    rowClass: undefined,
    empty: "No lookup is known.",
  });

  /** @param {Store} store */
  constructor(store) {
    this.#store = store;
    this.#impact = new ImpactList(store);
    this.#search.addEventListener("input", () => this.#onSearch());
    phone.addEventListener("change", () => this.#show());
    const tools = h("div", { class: "tools", role: "search", "aria-label": "Dependencies" }, h("h2", { tabindex: "-1" }, "Who depends on what"), this.#unfoldChoice, this.#search, this.#survey.controls);
    const panes = h("div", { class: "dependency-panes" }, h("div", { class: "dependency-map" }, this.#diagram.element, this.#instead), this.#impact.element);
    const table = h("details", {}, h("summary", {}, "Table of lookups"), this.#table.element);
    this.#results = h("div", {}, panes, h("p", { class: "found dependency-legend" }, LEGEND), table);
    /** @type {HTMLElement} */
    this.element = h("section", { class: "dependencies", "aria-label": "Dependencies" }, tools, this.#survey.coverage, this.#results);
  }

  /**
   * @param {string[]} parts The kind and the name of the selection.
   * @param {boolean} focus
   */
  open([kind, name], focus) {
    this.#search.value = parameter("q");
    this.#unfold.checked = parameter("proxies") !== "";
    this.#selected = name === undefined ? null : vertexOf(kind, name);
    if (focus && this.#edges === null) this.element.querySelector("h2")?.focus();
    this.#survey.open("/v1/shoal/callers/graph?");
    this.#show();
    this.#impact.element.scrollTop = 0;
  }

  close() {
    this.#survey.open(null);
  }

  /** @param {Set<string>} topics */
  update(topics) {
    if (topics.has("services") && this.#edges !== null) this.#showHealth();
  }

  #onSearch() {
    setParameters({ q: this.#search.value, proxies: this.#unfold.checked ? 1 : null });
    this.#table.reset();
    this.#show();
  }

  #show() {
    const broad = (this.#edges ?? []).filter((edge) => edge.broad);
    this.#unfoldChoice.hidden = broad.length === 0;
    setText(this.#unfoldText, `Show ${plural(new Set(broad.map((edge) => source(edge).key)).size, "caller that looks", "callers that look")} up nearly every service`);
    this.#results.hidden = this.#edges === null;
    if (this.#edges === null) return;
    this.#folded = this.#unfold.checked ? [] : broad;
    this.#graph = new DependencyGraph(this.#edges.filter((edge) => this.#unfold.checked || !edge.broad));
    const words = searchWords(this.#search.value);
    const matches = this.#graph.edges.filter((edge) => hasWords(searchable(`${edge.from} ${edge.service}`), words));
    const empty = `No ${words.length === 0 ? "" : "matching "}lookup is known${this.#folded.length > 0 ? ", not counting callers that look up nearly every service" : ""}.`;
    this.#table.setEmpty(empty);
    this.#table.show(matches);
    let drawn = new DependencyGraph(matches);
    if (this.#selected !== null && (words.length > 0 || isTooLarge(drawn))) drawn = this.#around(this.#selected);
    const isDrawable = drawn.edges.length > 0 && !isTooLarge(drawn);
    this.#diagram.element.hidden = !isDrawable;
    this.#instead.hidden = isDrawable;
    setText(this.#instead, drawn.edges.length === 0 ? empty : `${count(drawn.edges.length)} dependencies are too many for a map. Select or search for a service to see its dependencies.`);
    if (isDrawable && !phone.matches) this.#diagram.draw(drawn);
    this.#showHealth();
  }

  /**
   * The part of the graph with everything that depends on a vertex, and what the vertex itself looks up.
   * @param {Vertex} vertex
   */
  #around(vertex) {
    const upstream = new Set([vertex.key, ...this.#graph.dependents(vertex).keys()]);
    return new DependencyGraph(this.#graph.edges.filter((edge) => upstream.has(target(edge).key) || source(edge).key === vertex.key));
  }

  #showHealth() {
    this.#diagram.restyle(this.#store, this.#graph, this.#selected);
    if (this.#selected === null) this.#impact.showAll(this.#graph, this.#folded, searchWords(this.#search.value));
    else this.#impact.showOne(this.#graph, this.#folded, this.#selected);
  }
}
