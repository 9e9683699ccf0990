// Draws the dependency map. Health and the selection only restyle the drawing, so nothing moves during an incident.

import { setAttribute, setText, svg } from "./dom.js";
import { source, target, vertexHealth } from "./graph.js";
import { arrange } from "./layout.js";
import { Viewport } from "./viewport.js";
import { countsText } from "./routing.js";

/** @import { DependencyGraph, Edge, Vertex } from "./graph.js" */
/** @import { Store } from "./store.js" */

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
    const vertices = [...graph.vertices.values()];
    const keys = [...graph.vertices.keys()];
    const labels = vertices.map(({ name }) => svg("text", { x: INSET.left, y: 17.5 }, shorten(name)));
    const sizes = labels.map((label) => ({ width: INSET.left + Math.ceil(ruler.measureText(label.textContent).width) + INSET.right, height: BOX_HEIGHT }));
    const links = graph.edges.map((edge) => ({ edge, from: keys.indexOf(source(edge).key), to: keys.indexOf(target(edge).key) })).filter(({ from, to }) => from !== to);
    const plan = arrange(sizes, links, { width: this.element.clientWidth || innerWidth, height: this.element.clientHeight || innerHeight });
    this.#boxes = vertices.map((vertex, index) => {
      const { x, y, width } = plan.boxes[index];
      const outline = svg("rect", { width, height: BOX_HEIGHT, rx: vertex.kind === "host" ? 2 : BOX_HEIGHT / 2 });
      const symbol = svg("use", { x: 7, y: 6, width: 14, height: 14 });
      return { vertex, element: svg("a", { tabindex: "-1", transform: `translate(${x - width / 2} ${y - BOX_HEIGHT / 2})` }, svg("title", {}), outline, symbol, labels[index]) };
    });
    this.#arrows = links.map(({ edge }, index) => {
      const title = svg("title", {}, `${edge.from} → ${edge.service}: ${edge.interfaces.join(", ")}`);
      return { edge, element: svg("path", { d: plan.paths[index] }, title) };
    });
    const parts = [...this.#arrows, ...this.#boxes].map(({ element }) => element);
    this.#viewport.show([arrowhead("arrow"), arrowhead("arrow-dependent"), ...parts], plan);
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
      const { status, words, counts } = vertexHealth(store, vertex);
      const isSelected = key === selected?.key;
      setAttribute(element, "class", `box is-${kind} is-${status} ${isSelected ? "is-selected" : relation(key, key)}`);
      setAttribute(element, "href", isSelected ? "#/callers" : `#/callers/${key}`);
      setAttribute(element.querySelector("use"), "href", `#i-${status === "unknown" ? "note" : status}`);
      const health = status === "unknown" ? "health unknown" : words + (counts ? `, ${countsText(counts)}` : "");
      setText(element.querySelector("title"), kind === "host" ? `programs on ${name}` : `${name}: ${health}`);
    }
    for (const { edge, element } of this.#arrows) {
      setAttribute(element, "class", `edge ${edge.returned ? "" : "is-empty"} ${relation(source(edge).key, target(edge).key)}`);
    }
  }
}
