// Adds the markup that manual.css needs and mdBook does not generate.

/**
 * Copies each column's heading to its cells, because a phone shows rows as lists, without the table's header.
 * @param {HTMLTableElement} table
 */
function labelCells(table) {
  const [header, ...rows] = table.rows;
  for (const row of rows) {
    for (const cell of row.cells) {
      const label = header.cells[cell.cellIndex].textContent;
      if (label) cell.dataset.label = label;
    }
  }
  table.classList.add("labelled");
}

/**
 * Turns a part's title in the sidebar into a button. mdBook's own toggle is only a small arrow, which takes no focus.
 * @param {Element} title
 */
function makeToggle(title) {
  const part = title.closest("li");
  if (!part) return;
  const button = document.createElement("button");
  button.className = "part-toggle";
  button.textContent = title.textContent;
  const showState = () => button.setAttribute("aria-expanded", String(part.classList.contains("expanded")));
  button.addEventListener("click", () => part.classList.toggle("expanded"));
  // Clicks on the button and on the arrow both bubble up to the part.
  part.addEventListener("click", showState);
  showState();
  title.replaceWith(button);
}

document.querySelectorAll("table").forEach(labelCells);
document.querySelectorAll(".chapter > li > .chapter-link-wrapper > span").forEach(makeToggle);
