// A table with a caption, sortable columns and pages. Rows are identified by key. A cell is drawn again only if its
// content has changed.

import { h, keyed, refill, setAttribute, setText } from "./dom.js";
import { count } from "./format.js";
import { parameter, setParameters } from "./range.js";

const PAGE = 100;

/**
 * Each of `columns` has the fields `id`, `label`, `value(row)` (a text that changes with the content of the cell),
 * `cell(row)` (nodes or text), `order(a, b)` (only if the column is sortable) and `class`. The cells of the first
 * column are row headers. The ARIA roles are explicit, because narrow screens display rows as blocks, which removes
 * the implicit ones. The URL has the sort order in `sortParameter`, which must differ between the tables of a view.
 * `layout` is a further CSS class.
 */
export class Table {
  #columns;
  #key;
  #defaultOrder;
  #sortParameter;
  #page = 0;
  #rows = [];
  #body;
  #heads = new Map();
  #pager;
  #empty;
  #onRow;

  constructor({ caption, columns, key, order, rowClass, empty, sortParameter = "sort", layout = "" }) {
    this.#columns = columns;
    this.#key = key;
    this.#sortParameter = sortParameter;
    this.#defaultOrder = order ?? columns.find((column) => column.order)?.id;
    this.#onRow = rowClass ?? (() => "");
    this.#body = h("tbody", { role: "rowgroup" });
    const head = h("tr", { role: "row" }, columns.map((column) => this.#head(column)));
    this.caption = h("caption", { class: "visually-hidden" }, caption);
    this.#empty = h("p", { class: "empty" }, empty ?? "Nothing to show.");
    this.#pager = this.#makePager(caption);
    this.element = h(
      "div",
      { class: `table-frame ${layout}`.trim() },
      h(
        "table",
        { role: "table" },
        this.caption,
        h("thead", { role: "rowgroup" }, head),
        this.#body,
      ),
      this.#empty,
      this.#pager.element,
    );
  }

  #sorting() {
    const text = parameter(this.#sortParameter);
    const column = this.#columns.find(({ id, order }) => order && [id, `-${id}`].includes(text));
    return column ? { id: column.id, isReversed: text !== column.id } : { id: this.#defaultOrder, isReversed: false };
  }

  #head(column) {
    const cell = h("th", { role: "columnheader", scope: "col", class: column.class, "data-column": column.id });
    if (column.order) {
      const sort = () => {
        const { id, isReversed } = this.#sorting();
        setParameters({ [this.#sortParameter]: id === column.id && !isReversed ? `-${column.id}` : column.id });
        this.show(this.#rows);
      };
      cell.append(h("button", { type: "button", class: "sort", onclick: sort }, column.label));
    } else {
      cell.append(column.label);
    }
    this.#heads.set(column.id, cell);
    return cell;
  }

  #makePager(caption) {
    const turn = (by) => () => {
      this.#page += by;
      this.show(this.#rows);
      // A disabled button loses the focus.
      if (back.disabled || on.disabled) (back.disabled ? on : back).focus();
      this.element.scrollIntoView({ block: "nearest" });
    };
    const back = h("button", { type: "button", onclick: turn(-1) }, "Previous");
    const on = h("button", { type: "button", onclick: turn(1) }, "Next");
    const place = h("span", {});
    const element = h("nav", { class: "pager", "aria-label": `Pages: ${caption}` }, back, place, on);
    return { element, back, on, place };
  }

  /** Returns to the first page, for example after a new search. */
  reset() {
    this.#page = 0;
  }

  setEmpty(text) {
    setText(this.#empty, text);
  }

  show(rows) {
    this.#rows = rows;
    const sorting = this.#sorting();
    const column = this.#columns.find(({ id }) => id === sorting.id);
    const turn = sorting.isReversed ? -1 : 1;
    const sorted = column ? [...rows].sort((a, b) => turn * column.order(a, b)) : rows;
    for (const [id, cell] of this.#heads) {
      setAttribute(cell, "aria-sort", id !== sorting.id ? null : sorting.isReversed ? "descending" : "ascending");
    }
    const pages = Math.max(1, Math.ceil(sorted.length / PAGE));
    this.#page = Math.min(Math.max(0, this.#page), pages - 1);
    const first = this.#page * PAGE;
    const shown = sorted.slice(first, first + PAGE);
    keyed(this.#body, shown, this.#key, () => this.#makeRow(), (element, row) => this.#fill(element, row));
    this.#empty.hidden = rows.length > 0;
    this.#body.parentNode.hidden = rows.length === 0;
    const { element, back, on, place } = this.#pager;
    element.hidden = pages === 1;
    back.disabled = this.#page === 0;
    on.disabled = this.#page === pages - 1;
    setText(place, `${count(first + 1)} to ${count(first + shown.length)} of ${count(sorted.length)}`);
  }

  #makeRow() {
    const row = h("tr", { role: "row" });
    this.#columns.forEach((column, at) => {
      const header = at === 0 ? { scope: "row", role: "rowheader" } : { role: "cell" };
      row.append(h(at === 0 ? "th" : "td", { ...header, class: column.class, "data-label": column.label, "data-column": column.id }));
    });
    return row;
  }

  #fill(element, row) {
    setAttribute(element, "class", this.#onRow(row) || null);
    this.#columns.forEach((column, at) => {
      refill(element.children[at], column.value(row), () => column.cell(row));
    });
  }
}
