// Places the boxes and arrows of the dependency map, with callers to the left of what they look up. dagre computes the layout,
// and this module adapts it to the shape of the frame.

import { Graph, layout } from "./dagre.min.js";

/** @typedef {{ x: number, y: number }} Point */
/** @typedef {{ width: number, height: number }} Size */
/** @typedef {Point & Size} Box `x` and `y` are its middle. */
/** @typedef {{ from: number, to: number }} Link Indexes of boxes. dagre uses IDs as keys of plain objects, so it gets no names. */
/** @typedef {Size & { boxes: Box[], waypoints: Point[][] }} Plan */

const READABLE_SCALE = 0.8;
const STAGGER_MAX = 5;
/** No further layout is tried after this time, because each blocks the page. */
const SEARCH_MAX_MS = 1000;
const STRETCH_MAX = 1.6;
const ARROWHEAD = 7;

/**
 * @param {Size[]} sizes
 * @param {Link[]} links
 * @param {number} stagger Boxes that call nothing are spread over this many columns, as by Graphviz's `unflatten`.
 * @returns {Plan}
 */
function runDagre(sizes, links, stagger) {
  /** @type {any} The minified library has no types. */
  const graph = new Graph();
  graph.setGraph({ rankdir: "LR", nodesep: 8, edgesep: 2, ranksep: 48, marginx: 14, marginy: 14 });
  for (const [index, size] of sizes.entries()) graph.setNode(`v${index}`, { ...size });
  const callers = new Set(links.map(({ from }) => from));
  for (const { from, to } of links) graph.setEdge(`v${from}`, `v${to}`, { minlen: callers.has(to) ? 1 : 1 + (to % stagger) });
  layout(graph);
  const { width, height } = graph.graph();
  return { width, height, boxes: sizes.map((_, index) => graph.node(`v${index}`)), waypoints: links.map(({ from, to }) => graph.edge(`v${from}`, `v${to}`).points) };
}

/**
 * A path that is level within each column and bends only between columns, so that it never runs behind a box.
 * @param {Box} from
 * @param {Box} to
 * @param {Point[]} waypoints
 * @param {Map<number, number>} columns The width of each column, by its middle.
 */
function route(from, to, waypoints, columns) {
  const direction = Math.sign(to.x - from.x);
  // An arrow that leads back must not merge with those that leave its target.
  const drop = direction < 0 ? ARROWHEAD : 0;
  /** @param {Point} point */
  const half = (point) => (direction * (columns.get(point.x) ?? 0)) / 2;
  let last = { x: from.x, y: from.y + drop };
  let path = `M${from.x + (direction * from.width) / 2} ${last.y}`;
  for (const point of [...waypoints.filter(({ x }) => columns.has(x) && x !== from.x && x !== to.x), { x: to.x, y: to.y + drop }]) {
    const exit = last.x + half(last);
    const entry = point.x - half(point) - direction * ARROWHEAD;
    const middle = (exit + entry) / 2;
    path += `H${exit}C${middle} ${last.y} ${middle} ${point.y} ${entry} ${point.y}`;
    last = point;
  }
  return `${path}H${to.x - (direction * to.width) / 2}`;
}

/**
 * @param {Size[]} sizes
 * @param {Link[]} links
 * @param {Size} frame
 * @returns {Size & { boxes: Box[], paths: string[] }} In the order of `sizes` and `links`.
 */
export function arrange(sizes, links, frame) {
  /** @param {Size} size */
  const scaleOf = ({ width, height }) => Math.min(frame.width / width, frame.height / height);
  const deadline = performance.now() + SEARCH_MAX_MS;
  let best = runDagre(sizes, links, 1);
  // A few hosts that call many services would make one tall column.
  for (let stagger = STAGGER_MAX; stagger > 1 && scaleOf(best) < READABLE_SCALE && performance.now() < deadline; stagger -= 1) {
    const plan = runDagre(sizes, links, stagger);
    if (scaleOf(plan) > scaleOf(best)) best = plan;
  }
  // Spare width goes between the columns, where it separates the arrows.
  const stretch = Math.min(STRETCH_MAX, frame.width / (best.width * scaleOf(best)));
  const boxes = best.boxes.map((box) => ({ ...box, x: box.x * stretch }));
  /** @type {Map<number, number>} */
  const columns = new Map();
  for (const { x, width } of boxes) columns.set(x, Math.max(width, columns.get(x) ?? 0));
  const paths = links.map(({ from, to }, index) => route(boxes[from], boxes[to], best.waypoints[index].map(({ x, y }) => ({ x: x * stretch, y })), columns));
  return { width: best.width * stretch, height: best.height, boxes, paths };
}
