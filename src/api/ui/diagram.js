// Draws the dependency map, with callers to the left of what they look up. dagre computes the layout. Health and the selection
// only restyle the drawing, so nothing moves during an incident.

import { Graph, layout } from "./dagre.min.js";
import { setAttribute, setText, svg } from "./dom.js";
import { source, target, vertexHealth } from "./graph.js";
import { Viewport } from "./viewport.js";

/** @import { DependencyGraph, Edge, Vertex } from "./graph.js" */
/** @import { Store } from "./store.js" */

/** @typedef {{ x: number, y: number }} Point */
/** @typedef {Point & { width: number }} Box `x` and `y` are its middle. */

const BOX_HEIGHT = 26;
/** Room for the symbol on the left of a name, and the padding on its right. */
const INSET = { left: 25, right: 10 };
const LABEL_MAX = 24;
/** The font of `.box text`. */
const FONT = "13px system-ui, sans-serif";

/**
 * Shortens a name in the middle, because long names often differ only at the end.
 * @param {string} name
 */
function shorten(name) {
  const letters = [...name];
  return letters.length <= LABEL_MAX ? name : `${letters.slice(0, LABEL_MAX / 2).join("")}…${letters.slice(1 - LABEL_MAX / 2).join("")}`;
}

/**
 * A path that is level within each column and bends only between columns, so that it never runs behind a box.
 * @param {Box} from
 * @param {Box} to
 * @param {Point[]} waypoints
 * @param {Map<number, number>} columns The width of each column, by its middle.
 */
function route(from, to, waypoints, columns) {
  const side = Math.sign(to.x - from.x) / 2;
  /** @param {Point} point */
  const half = (point) => side * (columns.get(point.x) ?? 0);
  let path = `M${from.x + side * from.width} ${from.y}`;
  /** @type {Point} */
  let last = from;
  for (const point of [...waypoints.filter(({ x }) => columns.has(x) && x !== from.x && x !== to.x), to]) {
    const exit = last.x + half(last);
    const entry = point.x - half(point) - side * 14;
    const middle = (exit + entry) / 2;
    path += `H${exit}C${middle} ${last.y} ${middle} ${point.y} ${entry} ${point.y}`;
    last = point;
  }
  return `${path}H${to.x - side * to.width}`;
}

/** @param {string} name */
function arrowhead(name) {
  const shape = { viewBox: "0 0 8 8", refX: 8, refY: 4, markerWidth: 7, markerHeight: 7, markerUnits: "userSpaceOnUse", orient: "auto" };
  return svg("marker", { id: name, ...shape }, svg("path", { d: "M0 0L8 4L0 8z" }));
}

export class DependencyDiagram {
  #viewport = new Viewport("Map of dependencies. The lists have the same data.");
  element = this.#viewport.element;
  #drawn = "";
  /** @type {{ vertex: Vertex, element: SVGElement }[]} */
  #boxes = [];
  /** @type {{ edge: Edge, element: SVGElement }[]} */
  #arrows = [];

  /** @param {DependencyGraph} graph */
  draw(graph) {
    const signature = JSON.stringify(graph.edges.map((edge) => [source(edge).key, target(edge).key, edge.returned, edge.interfaces]));
    if (signature === this.#drawn) return;
    this.#drawn = signature;
    const ruler = /** @type {CanvasRenderingContext2D} */ (document.createElement("canvas").getContext("2d"));
    ruler.font = FONT;
    // dagre uses IDs as keys of plain objects, so it gets numbers instead of names.
    const ids = new Map([...graph.vertices.keys()].map((key, index) => [key, `v${index}`]));
    /** @type {any} The minified library has no types. */
    const plan = new Graph();
    plan.setGraph({ rankdir: "LR", nodesep: 10, edgesep: 4, ranksep: 52, marginx: 14, marginy: 14 });
    for (const { key, name } of graph.vertices.values()) {
      const text = svg("text", { x: INSET.left, y: 17.5 }, shorten(name));
      plan.setNode(ids.get(key), { text, width: INSET.left + Math.ceil(ruler.measureText(text.textContent).width) + INSET.right, height: BOX_HEIGHT });
    }
    const links = graph.edges.map((edge) => ({ edge, from: ids.get(source(edge).key), to: ids.get(target(edge).key) })).filter(({ from, to }) => from !== to);
    for (const { from, to } of links) plan.setEdge(from, to, {});
    layout(plan);
    /** @type {Map<number, number>} */
    const columns = new Map();
    this.#boxes = [...graph.vertices.values()].map((vertex) => {
      const { x, y, width, text } = plan.node(ids.get(vertex.key));
      columns.set(x, Math.max(width, columns.get(x) ?? 0));
      const outline = svg("rect", { width, height: BOX_HEIGHT, rx: vertex.kind === "host" ? 2 : BOX_HEIGHT / 2 });
      const symbol = svg("use", { x: 7, y: 6, width: 14, height: 14 });
      return { vertex, element: svg("a", { tabindex: "-1", transform: `translate(${x - width / 2} ${y - BOX_HEIGHT / 2})` }, svg("title", {}), outline, symbol, text) };
    });
    this.#arrows = links.map(({ edge, from, to }) => {
      const title = svg("title", {}, `${edge.from} → ${edge.service}: ${edge.interfaces.join(", ")}`);
      return { edge, element: svg("path", { d: route(plan.node(from), plan.node(to), plan.edge(from, to).points, columns) }, title) };
    });
    const parts = [...this.#arrows, ...this.#boxes].map(({ element }) => element);
    this.#viewport.show([arrowhead("arrow"), arrowhead("arrow-dependent"), ...parts], plan.graph());
  }

  /**
   * Shows the current health, and highlights what depends on the selection.
   * @param {Store} store
   * @param {DependencyGraph} graph The whole graph, of which only a part may be drawn.
   * @param {Vertex | null} selected
   */
  restyle(store, graph, selected) {
    const upstream = new Set(selected && [selected.key, ...graph.dependents(selected).keys()]);
    const downstream = new Set(selected && [selected.key, ...graph.dependencies(selected).keys()]);
    /** @type {(from: string, to: string) => string} */
    const relation = (from, to) => {
      if (upstream.has(to)) return "is-dependent";
      return selected === null || downstream.has(from) ? "" : "is-unrelated";
    };
    for (const { vertex, element } of this.#boxes) {
      const { key, kind, name } = vertex;
      const { status, usable, all } = vertexHealth(store, vertex);
      const isSelected = key === selected?.key;
      setAttribute(element, "class", `box is-${kind} is-${status} ${isSelected ? "is-selected" : relation(key, key)}`);
      setAttribute(element, "href", isSelected ? "#/callers" : `#/callers/${key}`);
      setAttribute(element.querySelector("use"), "href", `#i-${status === "unknown" ? "note" : status}`);
      const health = status === "unknown" ? "health unknown" : `${usable} of ${all} instances usable`;
      setText(element.querySelector("title"), kind === "host" ? `programs on ${name}` : `${name}: ${health}`);
    }
    for (const { edge, element } of this.#arrows) {
      setAttribute(element, "class", `edge ${edge.returned ? "" : "is-empty"} ${relation(source(edge).key, target(edge).key)}`);
    }
  }
}
