// A map of which hosts and services depend on which services, and the same data as a list.

import { CallerSurvey } from "./callers.js";
import { h, setText, svg } from "./dom.js";
import { byName, count, fold, plural, since } from "./format.js";
import { link } from "./instances.js";
import { Table } from "./table.js";

/** @import { Column, Coverage } from "./callers.js" */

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
 */

/**
 * A box or a lane in a column of the map. `x` is its left side and `y` its middle.
 * @typedef {{ key: string, callers: Slot[], column: number, height: number, x: number, y: number }} Slot
 */

/** @typedef {{ edge: Edge, from: Slot, to: Slot, isBack: boolean, lanes: Slot[] }} Route */

/** A map with more is not readable. The list has all of them. */
const BOXES_MAX = 80;
const EDGES_MAX = 400;
const BOX = { width: 150, height: 28 };
const COLUMN = 230;
const ROW = { box: 42, lane: 10 };
const BEND = 36;
const MARGIN = 32;
const LABEL_MAX = 19;

/** @param {Edge} edge */
const source = (edge) => `${edge.from_host ? "host" : "service"} ${edge.from}`;
/** @param {Edge} edge */
const target = (edge) => (edge.cluster === null ? `service ${edge.service}` : `remote ${edge.service} in ${edge.cluster}`);

/**
 * Gives each box a column to the right of all its callers, except where a cycle forbids that, and a place near them. An edge
 * gets a lane of its own in each column that it passes, so that it never runs behind a box (Sugiyama et al. 1981).
 * @param {Edge[]} edges
 * @returns {{ boxes: Map<string, Slot>, routes: Route[], width: number, height: number }}
 */
function arrange(edges) {
  /** @type {Map<string, Slot>} */
  const boxes = new Map();
  /** @param {string} key */
  const box = (key) => {
    const slot = boxes.get(key) ?? { key, callers: [], column: -1, height: ROW.box, x: 0, y: 0 };
    boxes.set(key, slot);
    return slot;
  };
  for (const edge of edges) box(target(edge)).callers.push(box(source(edge)));
  /** @type {Set<Slot>} */
  const visited = new Set();
  /** @type {(it: Slot) => number} */
  const place = (it) => {
    // A caller that leads back here counts for nothing, because the column is still -1.
    if (visited.has(it)) return it.column;
    visited.add(it);
    it.column = 1 + Math.max(-1, ...it.callers.map(place));
    return it.column;
  };
  /** @type {Slot[][]} */
  const columns = [];
  for (const it of boxes.values()) {
    const column = place(it);
    columns[column] ??= [];
    columns[column].push(it);
  }
  for (const it of boxes.values()) it.callers = [];
  const routes = edges.map((edge) => {
    const [from, to] = [box(source(edge)), box(target(edge))];
    const isBack = to.column <= from.column;
    const [first, last] = isBack ? [to.column, from.column] : [from.column + 1, to.column - 1];
    /** @type {Slot[]} */
    const lanes = [];
    for (let column = first; column <= last; column += 1) {
      const lane = { key: "", callers: lanes.length > 0 ? lanes.slice(-1) : isBack ? [] : [from], column, height: ROW.lane, x: 0, y: 0 };
      columns[column].push(lane);
      lanes.push(lane);
    }
    if (!isBack) to.callers.push(lanes.at(-1) ?? from);
    return { edge, from, to, isBack, lanes: isBack ? lanes.reverse() : lanes };
  });
  /** @param {Slot[]} column */
  const heightOf = (column) => column.reduce((sum, it) => sum + it.height, 0);
  const height = Math.max(...columns.map(heightOf));
  /** @param {Slot} it */
  const middle = (it) => it.callers.reduce((sum, caller) => sum + caller.y / it.callers.length, 0);
  for (const column of columns) {
    let top = (height - heightOf(column)) / 2;
    for (const it of column.sort((a, b) => middle(a) - middle(b) || byName(a.key, b.key))) {
      [it.x, it.y] = [MARGIN + it.column * COLUMN, MARGIN + top + it.height / 2];
      top += it.height;
    }
  }
  return { boxes, routes, width: 2 * MARGIN + (columns.length - 1) * COLUMN + BOX.width, height: 2 * MARGIN + height };
}

/**
 * @param {Route} route
 * @returns {SVGElement}
 */
function drawRoute({ edge, from, to, isBack, lanes }) {
  let [x, y, heading] = [from.x + BOX.width, from.y, 1];
  let d = `M${x} ${y}`;
  for (const it of [...lanes, to]) {
    const direction = isBack && it !== to ? -1 : 1;
    const [enter, leave] = direction > 0 ? [it.x, it.x + BOX.width] : [it.x + BOX.width, it.x];
    d += `C${x + BEND * heading} ${y} ${enter - BEND * direction} ${it.y} ${enter} ${it.y}${it === to ? "" : `H${leave}`}`;
    [x, y, heading] = [leave, it.y, direction];
  }
  const title = svg("title", {}, `${edge.from} → ${edge.service}: ${edge.interfaces.join(", ")}`);
  return svg("path", { d, class: edge.returned ? "edge" : "edge is-empty", "marker-end": "url(#arrow)" }, title);
}

/**
 * @param {Slot} it
 * @returns {SVGElement}
 */
function drawBox(it) {
  const [kind, ...words] = it.key.split(" ");
  const [name, x, y] = [words.join(" "), it.x, it.y - BOX.height / 2];
  const label = [...name].length > LABEL_MAX ? `${[...name].slice(0, LABEL_MAX - 1).join("")}…` : name;
  const href = kind === "remote" ? null : `#/${kind === "host" ? "members" : "services"}/${encodeURIComponent(name)}`;
  return svg(
    "a",
    { href, class: `box is-${kind}`, tabindex: "-1" },
    svg("title", {}, kind === "host" ? `programs on ${name}` : name),
    svg("rect", { x, y, ...BOX, rx: kind === "host" ? 2 : 14 }),
    svg("text", { x: x + BOX.width / 2, y: y + 18 }, label),
  );
}

/** @type {Column<Edge>[]} */
const COLUMNS = [
  { id: "from", label: "Caller", value: source, cell: (it) => [link(it.from_host ? "members" : "services", it.from), it.from_host && h("span", { class: "tag" }, "host")], order: (a, b) => byName(a.from, b.from) || byName(a.service, b.service) },
  { id: "to", label: "Depends on", value: target, cell: (it) => (it.cluster === null ? link("services", it.service) : `${it.service} in ${it.cluster}`), order: (a, b) => byName(a.service, b.service) || byName(a.from, b.from) },
  { id: "hosts", label: "Hosts", class: "number-cell", value: (it) => it.hosts, cell: (it) => count(it.hosts), order: (a, b) => b.hosts - a.hosts },
  { id: "interfaces", label: "Interfaces", value: (it) => it.interfaces.join(), cell: (it) => it.interfaces.join(", ") },
  { id: "last", label: "Last", class: "tight", value: (it) => it.last_unix_ms, cell: (it) => since(it.last_unix_ms), order: (a, b) => b.last_unix_ms - a.last_unix_ms },
  { id: "returned", label: "Got instances", class: "tight", value: (it) => it.returned, cell: (it) => (it.returned ? "yes" : "no") },
];

export class Dependencies {
  /** @type {Edge[] | null} */
  #edges = null;
  #query = "";
  /** @type {CallerSurvey<Coverage & { edges: Edge[] }>} */
  #survey = new CallerSurvey((report) => {
    this.#edges = report?.edges ?? null;
    this.#show();
  });
  /** @type {HTMLElement} */
  #about = h("p", { class: "muted" });
  /** @type {HTMLElement} */
  #frame = h("div", { class: "dependency-map", tabindex: "0", role: "img", "aria-label": "Map of dependencies. The list below has the same data." });
  #table = new Table({
    caption: "Dependencies",
    columns: COLUMNS,
    /** @param {Edge} it */
    key: (it) => JSON.stringify([source(it), target(it)]),
    order: "from",
    rowClass: undefined,
    empty: "No lookup is known.",
  });

  constructor() {
    /** @param {Event & { target: HTMLInputElement }} event */
    const oninput = (event) => {
      this.#query = fold(event.target.value.trim());
      this.#table.reset();
      this.#show();
    };
    const search = h("input", { type: "search", id: "dependency-search", placeholder: "Service or host", autocomplete: "off", spellcheck: "false", oninput });
    const field = h("div", { class: "field" }, h("label", { for: "dependency-search" }, "Search"), search);
    const tools = h("div", { class: "tools", role: "search", "aria-label": "Dependencies" }, field, this.#survey.controls);
    /** @type {HTMLElement} */
    this.element = h("section", { class: "dependencies", "aria-label": "Dependencies" }, h("h2", { tabindex: "-1" }, "Who depends on what"), tools, this.#survey.coverage, this.#frame, this.#about, this.#table.element);
  }

  /**
   * @param {unknown} _
   * @param {boolean} focus
   */
  open(_, focus) {
    if (focus) this.element.querySelector("h2")?.focus();
    this.#survey.open("/v1/shoal/callers/graph?");
  }

  close() {
    this.#survey.open(null);
  }

  update() {}

  #show() {
    const edges = (this.#edges ?? []).filter((it) => fold(it.from).includes(this.#query) || it.service.includes(this.#query));
    this.#table.element.hidden = this.#edges === null;
    this.#table.show(edges);
    const size = new Set(edges.flatMap((it) => [source(it), target(it)])).size;
    const isDrawn = size > 0 && size <= BOXES_MAX && edges.length <= EDGES_MAX;
    const legend = "Round boxes are services. Square ones are hosts with callers whose service is unknown. A dashed arrow got no instance.";
    setText(this.#about, isDrawn ? legend : size === 0 ? "" : `${plural(edges.length, "dependency", "dependencies")} are too many for a map. Search for a host or service to see its neighbours.`);
    this.#frame.hidden = !isDrawn;
    if (!isDrawn) return this.#frame.replaceChildren();
    const { boxes, routes, width, height } = arrange(edges);
    const arrow = svg("marker", { id: "arrow", viewBox: "0 0 8 8", refX: 7, refY: 4, markerWidth: 6, markerHeight: 6, orient: "auto" }, svg("path", { d: "M0 0L8 4L0 8z" }));
    this.#frame.replaceChildren(svg("svg", { width, height }, arrow, routes.map(drawRoute), [...boxes.values()].map(drawBox)));
  }
}
