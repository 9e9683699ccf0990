// A map of which hosts and services depend on which services, and the same data as a list.

import { CallerSurvey } from "./callers.js";
import { h, setText, svg } from "./dom.js";
import { byName, count, fold, plural, since } from "./format.js";
import { link } from "./instances.js";
import { Table } from "./table.js";

/** A map with more is not readable. The list has all of them. */
const BOXES_MAX = 80;
const EDGES_MAX = 400;
const BOX = { width: 150, height: 28 };
const COLUMN = 230;
const ROW = { box: 42, lane: 10 };
const BEND = 36;
const MARGIN = 32;
const LABEL_MAX = 19;

const source = (edge) => `${edge.from_host ? "host" : "service"} ${edge.from}`;
const target = (edge) => (edge.cluster === null ? `service ${edge.service}` : `remote ${edge.service} in ${edge.cluster}`);

/**
 * Gives each box a column to the right of all its callers, except where a cycle forbids that, and a place near them. An edge
 * gets a lane of its own in each column that it passes, so that it never runs behind a box (Sugiyama et al. 1981).
 */
function arrange(edges) {
  const boxes = new Map();
  const box = (key) => boxes.get(key) ?? boxes.set(key, { key, callers: [], column: null, height: ROW.box }).get(key);
  for (const edge of edges) box(target(edge)).callers.push(box(source(edge)));
  const place = (it) => {
    if (it.column !== null) return it.column;
    // A caller that leads back here counts for nothing.
    it.column = -1;
    it.column = 1 + Math.max(-1, ...it.callers.map(place));
    return it.column;
  };
  const columns = [];
  for (const it of boxes.values()) (columns[place(it)] ??= []).push(it);
  for (const it of boxes.values()) it.callers = [];
  const routes = edges.map((edge) => {
    const [from, to] = [box(source(edge)), box(target(edge))];
    const isBack = to.column <= from.column;
    const [first, last] = isBack ? [to.column, from.column] : [from.column + 1, to.column - 1];
    const lanes = [];
    for (let column = first; column <= last; column += 1) {
      const lane = { key: "", callers: lanes.length > 0 ? [lanes.at(-1)] : isBack ? [] : [from], column, height: ROW.lane };
      columns[column].push(lane);
      lanes.push(lane);
    }
    if (!isBack) to.callers.push(lanes.at(-1) ?? from);
    return { edge, from, to, isBack, lanes: isBack ? lanes.reverse() : lanes };
  });
  const heightOf = (column) => column.reduce((sum, it) => sum + it.height, 0);
  const height = Math.max(...columns.map(heightOf));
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

export class Dependencies {
  #edges = null;
  #query = "";
  #survey = new CallerSurvey((report) => {
    this.#edges = report?.edges ?? null;
    this.#show();
  });
  #about = h("p", { class: "muted" });
  #frame = h("div", { class: "dependency-map", tabindex: "0", role: "img", "aria-label": "Map of dependencies. The list below has the same data." });
  #table = new Table({
    caption: "Dependencies",
    columns: [
      { id: "from", label: "Caller", value: source, cell: (it) => [link(it.from_host ? "members" : "services", it.from), it.from_host && h("span", { class: "tag" }, "host")], order: (a, b) => byName(a.from, b.from) || byName(a.service, b.service) },
      { id: "to", label: "Depends on", value: target, cell: (it) => (it.cluster === null ? link("services", it.service) : `${it.service} in ${it.cluster}`), order: (a, b) => byName(a.service, b.service) || byName(a.from, b.from) },
      { id: "hosts", label: "Hosts", class: "number-cell", value: (it) => it.hosts, cell: (it) => count(it.hosts), order: (a, b) => b.hosts - a.hosts },
      { id: "interfaces", label: "Interfaces", value: (it) => it.interfaces.join(), cell: (it) => it.interfaces.join(", ") },
      { id: "last", label: "Last", class: "tight", value: (it) => it.last_unix_ms, cell: (it) => since(it.last_unix_ms), order: (a, b) => b.last_unix_ms - a.last_unix_ms },
      { id: "returned", label: "Got instances", class: "tight", value: (it) => it.returned, cell: (it) => (it.returned ? "yes" : "no") },
    ],
    key: (it) => JSON.stringify([source(it), target(it)]),
    order: "from",
    empty: "No lookup is known.",
  });

  constructor() {
    const oninput = (event) => {
      this.#query = fold(event.target.value.trim());
      this.#table.reset();
      this.#show();
    };
    const search = h("input", { type: "search", id: "dependency-search", placeholder: "Service or host", autocomplete: "off", spellcheck: "false", oninput });
    const field = h("div", { class: "field" }, h("label", { for: "dependency-search" }, "Search"), search);
    const tools = h("div", { class: "tools", role: "search", "aria-label": "Dependencies" }, field, this.#survey.controls);
    this.element = h("section", { class: "dependencies", "aria-label": "Dependencies" }, h("h2", { tabindex: "-1" }, "Who depends on what"), tools, this.#survey.coverage, this.#frame, this.#about, this.#table.element);
  }

  open(_, focus) {
    if (focus) this.element.querySelector("h2").focus();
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
