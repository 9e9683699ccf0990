// The state timeline of a service: a bar for each instance over a time axis. A click or the arrow keys select a moment, and
// dragging zooms. To assistive technology, the plot is a slider over time.

import { barsOf } from "./bars.js";
import { h, refill, setAttribute, setText } from "./dom.js";
import { clock, count, date, duration, shortTime, since } from "./format.js";
import { HistoryQuery } from "./history.js";
import { Moment } from "./moment.js";
import { setParameters, timeParameter } from "./range.js";
import { SpanReader } from "./spans.js";

/** @import { Bar } from "./bars.js" */
/** @import { Interval, RangePicker } from "./range.js" */
/** @import { ServicePast } from "./spans.js" */

const PAGE = 20;
const DRAG_MIN_PX = 6;
const LABEL_MIN_PX = 44;
const TICK_MIN_PX = 84;
const DAY_S = 86400;
/** Every UTC offset is a multiple of this. */
const OFFSET_UNIT_MS = 15 * 60000;
const TICK_STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200];
const LEGEND = [
  ["passing", "passing"],
  ["standby", "on a standby"],
  ["doubtful", "returned despite a problem"],
  ["warning", "warning"],
  ["excluded", "usable, not returned"],
  ["expected", "excluded as expected"],
  ["avoided", "avoided for a problem"],
  ["critical", "critical"],
  ["maintenance", "maintenance"],
  ["unknown", "unknown"],
  ["unread", "many changes"],
  ["loading", "not loaded yet"],
];

/**
 * Round local times for an axis of this width in pixels. The UTC offset can change within the range.
 * @param {Interval} interval
 * @param {number} width
 */
export function ticksOf({ from, to }, width) {
  const least = ((to - from) / 1000) * (TICK_MIN_PX / Math.max(width, TICK_MIN_PX));
  const step = 1000 * (TICK_STEPS_S.find((seconds) => seconds >= least) ?? Math.ceil(least / DAY_S) * DAY_S);
  // A label at the very end would stick out of the chart.
  const end = to - (least * 1000) / 5;
  const ticks = [];
  if (step >= DAY_S * 1000) {
    const first = new Date(from - 1);
    for (let days = 1; ; days += step / (DAY_S * 1000)) {
      const at = new Date(first.getFullYear(), first.getMonth(), first.getDate() + days).getTime();
      if (at > end) return ticks;
      ticks.push({ at, label: date(at).slice(5) });
    }
  }
  const stride = Math.min(step, OFFSET_UNIT_MS);
  for (let at = Math.ceil(from / stride) * stride; at <= end; at += stride) {
    if ((at - new Date(at).getTimezoneOffset() * 60000) % step !== 0) continue;
    ticks.push({ at, label: date(at) === date(at - 1) ? clock(at).slice(0, step < 60000 ? 8 : 5) : date(at).slice(5) });
  }
  return ticks;
}

/**
 * Decides which bars come first if not all fit: those with a problem, then those that changed.
 * @param {Bar} bar
 */
function relevance({ segments }) {
  if (segments.some(({ kind }) => ["critical", "warning", "avoided", "doubtful", "maintenance"].includes(kind))) return 2;
  return segments.length > 1 ? 1 : 0;
}

export class StateTimeline {
  #range;
  #reader = new SpanReader("");
  /** @type {HistoryQuery<ServicePast>} */
  #query = new HistoryQuery((signal) => this.#reader.read(this.#range, signal), () => this.#takeResult());
  /** @type {ServicePast | null} What is drawn. It stays while another range loads, so that the plot keeps the focus. */
  #past = null;
  /** @type {Bar[]} */
  #bars = [];
  #limit = PAGE;
  /** @type {number | null} */
  #selected = null;
  /** A link to a moment scrolls there once the bars are drawn, because a long table of instances can come first. */
  #wantsScroll = false;
  /** @type {number | null} Where the pointer was pressed, in pixels from the left of the window. */
  #pressedX = null;
  #moment = new Moment(() => {
    this.#select(null);
    this.#plot.focus();
  });
  #names = h("div", { class: "state-names" });
  #tracks = h("div", {});
  #axis = h("div", { class: "state-axis", "aria-hidden": "true" });
  #cursor = h("div", { class: "state-cursor", hidden: true });
  #brush = h("div", { class: "state-brush", hidden: true });
  #tooltip = h("div", { class: "state-tooltip", hidden: true });
  /** @type {HTMLElement} */
  #plot = h("div", { class: "state-plot", tabindex: "0", role: "slider", "aria-label": "Moment in the timeline" }, this.#tracks, this.#cursor, this.#brush, this.#tooltip);
  #legend = h("div", { class: "legend" });
  #more = h("button", { type: "button", class: "more" });
  #note = h("p", { class: "empty" });
  #chart;

  /** @param {RangePicker} range */
  constructor(range) {
    this.#range = range;
    /** @type {[string, string, () => void][]} */
    const actions = [
      ["‹", "Previous change", () => this.#step(-1)],
      ["›", "Next change", () => this.#step(1)],
      ["+", "Zoom in", () => this.#zoom(0.5)],
      ["−", "Zoom out", () => this.#zoom(2)],
    ];
    const buttons = actions.map(([text, title, onclick]) => h("button", { type: "button", class: "round", title, "aria-label": title, onclick }, text));
    const help = h("div", {}, this.#legend, h("p", { class: "found" }, "Times are when this agent noticed. Select a moment to see what callers without a tag or filter got. Drag to zoom."));
    const grid = h("div", { class: "state-grid" }, this.#names, this.#plot, this.#axis);
    this.#chart = h("div", { class: "state-chart" }, grid, this.#more, h("div", { class: "state-foot" }, help, h("div", { class: "buttons" }, buttons)));
    /** @type {HTMLElement} */
    this.element = h("div", { class: "states" }, this.#note, this.#chart, this.#moment.element);
    this.#more.addEventListener("click", () => {
      this.#limit *= 3;
      this.#draw();
      if (this.#more.hidden) this.#plot.focus({ preventScroll: true });
    });
    this.#plot.addEventListener("keydown", (event) => this.#onKey(event));
    this.#plot.addEventListener("pointerdown", (event) => {
      if (event.button !== 0) return;
      this.#pressedX = event.clientX;
      this.#plot.setPointerCapture(event.pointerId);
    });
    this.#plot.addEventListener("pointermove", (event) => this.#onMove(event));
    this.#plot.addEventListener("pointerup", (event) => this.#onRelease(event));
    this.#plot.addEventListener("pointerleave", () => this.#endGesture());
    addEventListener("resize", () => this.#draw());
  }

  /** @param {string | null} service `null` stops all requests. */
  open(service) {
    if (service !== this.#reader.service) {
      this.#reader = new SpanReader(service ?? "");
      this.#past = null;
      this.#limit = PAGE;
      this.#moment.open("", null);
    }
    if (service === null) this.#query.stop();
    else this.#query.restart();
  }

  readUrl() {
    this.#select(timeParameter("at"));
    this.#wantsScroll = this.#selected !== null;
  }

  refresh() {
    this.#query.refresh();
  }

  #takeResult() {
    const { result, problem, isUnavailable } = this.#query;
    if (result !== null || problem !== null) this.#past = result;
    if (result?.isPartial) this.#query.refresh();
    this.element.hidden = isUnavailable;
    this.#chart.hidden = !this.#past?.spans.length;
    setAttribute(this.#chart, "aria-busy", String(result === null));
    this.#note.hidden = problem === null && !this.#chart.hidden;
    setText(this.#note, problem ?? (result === null ? "Loading …" : "The history does not cover this range."));
    this.#draw();
  }

  #draw() {
    const past = this.#past;
    if (!past?.spans.length) return;
    const { lookups, instances } = barsOf(past);
    if (instances.length > PAGE) instances.sort((a, b) => relevance(b) - relevance(a));
    this.#bars = [lookups, ...instances.slice(0, this.#limit)];
    this.#more.hidden = instances.length <= this.#limit;
    setText(this.#more, `Show more of ${count(instances.length)} instances`);
    this.#names.replaceChildren(...this.#bars.map(({ name, node }) => h("div", {}, h("span", {}, name), node && h("span", { class: "muted" }, node))));
    const width = this.#plot.clientWidth;
    const labelMinMs = ((past.to - past.from) * LABEL_MIN_PX) / width;
    const tracks = this.#bars.map(({ segments }) =>
      segments.map(({ from, to, kind, label }) => this.#place(h("div", { class: `segment state-${kind}` }, to - from >= labelMinMs && label), from, to)),
    );
    // Long names wrap instead of being cut, because they may differ anywhere.
    const heights = [...this.#names.children].map((name) => name.getBoundingClientRect().height);
    this.#tracks.replaceChildren(...tracks.map((segments) => h("div", { class: "state-track" }, segments)));
    for (const [row, height] of heights.entries()) this.#tracks.children[row].style.height = `${height}px`;
    this.#axis.replaceChildren(...ticksOf(past, width).map(({ at, label }) => this.#place(h("span", {}, label), at, at)));
    const used = LEGEND.filter(([kind]) => this.#tracks.querySelector(`.state-${kind}`));
    refill(this.#legend, used.join(), () => used.map(([kind, text]) => h("span", {}, h("i", { class: `swatch state-${kind}` }), text)));
    this.#drawSelection();
    if (this.#wantsScroll) this.element.scrollIntoView({ block: "nearest" });
    this.#wantsScroll = false;
  }

  #drawSelection() {
    if (this.#past === null) return;
    const { from, to, entries } = this.#past;
    const at = this.#selected ?? to;
    this.#cursor.hidden = this.#selected === null || at < from || at > to;
    this.#place(this.#cursor, at, at);
    setAttribute(this.#plot, "aria-valuenow", Math.round((100 * (at - from)) / (to - from)));
    setAttribute(this.#plot, "aria-valuetext", since(at));
    this.#moment.showEvents(this.#cursor.hidden ? [] : entries);
  }

  /**
   * @param {HTMLElement} element
   * @param {number} start
   * @param {number} end
   */
  #place(element, start, end) {
    const { from, to } = this.#interval();
    element.style.left = `${(100 * (start - from)) / (to - from)}%`;
    element.style.width = `${(100 * (end - start)) / (to - from)}%`;
    return element;
  }

  /** @returns {Interval} */
  #interval() {
    return this.#past ?? { from: 0, to: 1 };
  }

  /** @param {number} x */
  #timeAt(x) {
    const { from, to } = this.#interval();
    const { left, width } = this.#plot.getBoundingClientRect();
    return Math.min(to - 1, Math.max(from, Math.round(from + ((x - left) / width) * (to - from))));
  }

  /** @param {number | null} at */
  #select(at) {
    this.#selected = at;
    setParameters({ at });
    this.#moment.open(this.#reader.service, at);
    this.#drawSelection();
  }

  /** @param {1 | -1} direction */
  #step(direction) {
    const starts = this.#bars.flatMap(({ segments }) => segments.map(({ from, kind }) => (kind === "unknown" ? from + 1 : from)));
    const changes = [...starts, ...(this.#past?.entries ?? []).filter(({ id }) => id).map((entry) => entry.at_unix_ms)].sort((a, b) => a - b);
    const current = this.#selected ?? -direction * Infinity;
    const next = direction > 0 ? changes.find((at) => at > current) : changes.findLast((at) => at < current);
    if (next !== undefined) this.#select(next);
  }

  /** @param {number} factor Of the length of the range. */
  #zoom(factor) {
    const { from, to } = this.#interval();
    const middle = this.#selected ?? (from + to) / 2;
    const half = ((to - from) * factor) / 2;
    this.#range.zoom({ from: middle - half, to: middle + half });
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === "ArrowLeft") this.#step(-1);
    else if (event.key === "ArrowRight") this.#step(1);
    else if (event.key === "Home") this.#select(this.#interval().from);
    else if (event.key === "End") this.#select(this.#interval().to);
    else if (event.key === "+") this.#zoom(0.5);
    else if (event.key === "-") this.#zoom(2);
    else if (event.key === "Escape" && this.#selected !== null) this.#select(null);
    else return;
    event.preventDefault();
    event.stopPropagation();
  }

  /** @param {PointerEvent} event */
  #onMove({ clientX, clientY }) {
    const at = this.#timeAt(clientX);
    const anchor = this.#timeAt(this.#pressedX ?? clientX);
    this.#place(this.#brush, Math.min(at, anchor), Math.max(at, anchor)).hidden = false;
    const { left, top, width } = this.#plot.getBoundingClientRect();
    const bar = this.#bars[[...this.#tracks.children].findIndex((track) => clientY < track.getBoundingClientRect().bottom)];
    const segment = bar?.segments.find(({ from, to }) => from <= at && at < to);
    this.#tooltip.hidden = !segment || this.#pressedX !== null;
    if (!segment) return;
    const seconds = (segment.to - segment.from) / 1000;
    this.#tooltip.replaceChildren(
      h("strong", {}, bar.node ? `${bar.name} on ${bar.node}` : bar.name),
      h("p", {}, h("i", { class: `swatch state-${segment.kind}` }), ` ${segment.label}`),
      ...segment.details.map((line) => h("p", { class: "muted" }, line)),
      h("p", { class: "muted" }, `${since(segment.from)} to ${since(segment.to)} (${seconds < 1 ? shortTime(seconds) : duration(seconds)})`),
    );
    this.#tooltip.style.left = `${Math.min(clientX - left + 12, width - this.#tooltip.offsetWidth)}px`;
    this.#tooltip.style.top = `${clientY - top - this.#tooltip.offsetHeight - 14}px`;
  }

  /** @param {PointerEvent} event */
  #onRelease({ clientX }) {
    const pressedX = this.#pressedX;
    this.#endGesture();
    if (pressedX === null) return;
    if (Math.abs(clientX - pressedX) < DRAG_MIN_PX) this.#select(this.#timeAt(clientX));
    else this.#range.zoom({ from: this.#timeAt(Math.min(clientX, pressedX)), to: this.#timeAt(Math.max(clientX, pressedX)) + 1 });
  }

  #endGesture() {
    this.#pressedX = null;
    this.#brush.hidden = true;
    this.#tooltip.hidden = true;
  }
}
