// A frame in which a drawing can be zoomed and panned by mouse, touch or keyboard. The drawing fits it until it is moved.

import { h, svg } from "./dom.js";

const FIT_SCALE_MAX = 1.2;
const SCALE_MAX = 3;
const ZOOM_STEP = 1.3;
const PAN_STEP_PX = 60;
const DRAG_MIN_PX = 4;

export class Viewport {
  #size = { width: 1, height: 1 };
  /** @type {{ x: number, y: number, scale: number } | null} `null` while the drawing is fitted. */
  #moved = null;
  /** @type {Map<number, PointerEvent>} The last event of each pointer that is pressed. */
  #pointers = new Map();
  #layer = svg("g", { class: "viewport-layer" });
  /** @type {SVGElement} */
  #canvas;

  /** @param {string} label */
  constructor(label) {
    this.#canvas = svg("svg", { tabindex: "0", role: "img", "aria-label": label }, this.#layer);
    const buttons = h(
      "div",
      { class: "buttons" },
      h("button", { type: "button", class: "round", "aria-label": "Zoom in", onclick: () => this.#zoom(ZOOM_STEP) }, "+"),
      h("button", { type: "button", class: "round", "aria-label": "Zoom out", onclick: () => this.#zoom(1 / ZOOM_STEP) }, "−"),
      h("button", { type: "button", class: "fit", onclick: () => this.#fit() }, "Fit"),
    );
    /** @type {HTMLElement} */
    this.element = h("div", { class: "viewport" }, this.#canvas, buttons);
    this.#canvas.addEventListener("wheel", (event) => this.#onWheel(event), { passive: false });
    this.#canvas.addEventListener("keydown", (event) => this.#onKey(event));
    this.#canvas.addEventListener("dragstart", (event) => event.preventDefault());
    this.#canvas.addEventListener("pointerdown", (event) => event.button === 0 && this.#pointers.set(event.pointerId, event));
    this.#canvas.addEventListener("pointermove", (event) => this.#onMove(event));
    this.#canvas.addEventListener("pointerup", (event) => this.#pointers.delete(event.pointerId));
    this.#canvas.addEventListener("pointerleave", (event) => this.#pointers.delete(event.pointerId));
    new ResizeObserver(() => this.#apply()).observe(this.element);
  }

  /**
   * @param {SVGElement[]} drawing
   * @param {{ width: number, height: number }} size
   */
  show(drawing, size) {
    this.#layer.replaceChildren(...drawing);
    this.#size = size;
    this.#fit();
  }

  #fit() {
    this.#moved = null;
    this.#apply();
  }

  #fitted() {
    const { clientWidth, clientHeight } = this.element;
    const { width, height } = this.#size;
    const scale = Math.min(FIT_SCALE_MAX, clientWidth / width, clientHeight / height);
    return { x: (clientWidth - width * scale) / 2, y: (clientHeight - height * scale) / 2, scale };
  }

  #apply() {
    const { x, y, scale } = this.#moved ?? this.#fitted();
    this.#layer.setAttribute("transform", `translate(${x} ${y}) scale(${scale})`);
  }

  /**
   * @param {number} right
   * @param {number} down
   */
  #pan(right, down) {
    const { x, y, scale } = this.#moved ?? this.#fitted();
    this.#moved = { x: x + right, y: y + down, scale };
    this.#apply();
  }

  /**
   * @param {number} factor
   * @param {MouseEvent} [around] The point that stays in place; by default the middle.
   */
  #zoom(factor, around) {
    const frame = this.#canvas.getBoundingClientRect();
    const fixedX = around ? around.clientX - frame.left : frame.width / 2;
    const fixedY = around ? around.clientY - frame.top : frame.height / 2;
    const { x, y, scale } = this.#moved ?? this.#fitted();
    const next = Math.min(SCALE_MAX, scale * factor);
    if (next <= this.#fitted().scale) return this.#fit();
    this.#moved = { x: fixedX - ((fixedX - x) * next) / scale, y: fixedY - ((fixedY - y) * next) / scale, scale: next };
    this.#apply();
  }

  /** @param {WheelEvent} event */
  #onWheel(event) {
    // The wheel alone scrolls the page. Browsers report a pinch on a touchpad with Ctrl.
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    this.#zoom(ZOOM_STEP ** Math.max(-1, Math.min(1, -event.deltaY / 30)), event);
  }

  /** @param {PointerEvent} event */
  #onMove(event) {
    const last = this.#pointers.get(event.pointerId);
    if (!last) return;
    if (!this.#canvas.hasPointerCapture(event.pointerId) && distance(event, last) < DRAG_MIN_PX) return;
    // The capture also keeps the end of a drag from following a link.
    this.#canvas.setPointerCapture(event.pointerId);
    const other = [...this.#pointers.values()].find((pointer) => pointer !== last);
    if (other) this.#zoom(distance(event, other) / Math.max(1, distance(last, other)), other);
    else this.#pan(event.clientX - last.clientX, event.clientY - last.clientY);
    this.#pointers.set(event.pointerId, event);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === "ArrowLeft") this.#pan(PAN_STEP_PX, 0);
    else if (event.key === "ArrowRight") this.#pan(-PAN_STEP_PX, 0);
    else if (event.key === "ArrowUp") this.#pan(0, PAN_STEP_PX);
    else if (event.key === "ArrowDown") this.#pan(0, -PAN_STEP_PX);
    else if (event.key === "+") this.#zoom(ZOOM_STEP);
    else if (event.key === "-") this.#zoom(1 / ZOOM_STEP);
    else if (event.key === "0") this.#fit();
    else return;
    event.preventDefault();
  }
}

/**
 * @param {MouseEvent} a
 * @param {MouseEvent} b
 */
function distance(a, b) {
  return Math.hypot(a.clientX - b.clientX, a.clientY - b.clientY);
}
