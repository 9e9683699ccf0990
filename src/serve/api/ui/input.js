// The keys and links that work in the same way in every view.

import { withParameters } from "./range.js";

/**
 * @param {HTMLElement} main
 * @param {() => boolean} isFormOpen Whether the form for the token has the keyboard.
 * @param {() => void} showView Shows the view that the address names, without waiting for its event.
 */
export function handleKeysAndLinks(main, isFormOpen, showView) {
  /** @returns {HTMLElement | null} */
  const searchField = () => main.querySelector("input[type=search]");

  // Links within a view keep its parameters. The summary and the tabs are outside, so no old search hides what they lead to.
  main.addEventListener("click", (event) => {
    const hash = /** @type {Element} */ (event.target).closest("a")?.getAttribute("href");
    if (!hash || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    location.hash = withParameters(hash);
  });

  // `/` moves to the search field. Esc leaves it, or closes the details.
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || isFormOpen()) return;
    const { target } = event;
    const isTyping = target instanceof Element && target.closest("input, select, textarea") !== null;
    if (event.key === "/" && !isTyping) {
      event.preventDefault();
      if (!searchField()) {
        location.hash = "#/services";
        showView();
      }
      searchField()?.focus();
    } else if (event.key === "Escape" && target instanceof HTMLInputElement && target.type === "search") {
      event.preventDefault();
      target.value = "";
      target.dispatchEvent(new Event("input"));
      target.blur();
    } else if (event.key === "Escape" && !isTyping) {
      /** @type {HTMLElement | null} */
      const link = main.querySelector("a.close") ?? main.querySelector("[data-open] a.back");
      link?.click();
    }
  });

  document.getElementById("skip")?.addEventListener("click", (event) => {
    event.preventDefault();
    main.focus();
  });
}
