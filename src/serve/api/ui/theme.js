// Runs before the page is drawn. Otherwise it would first appear in the wrong colours.
(() => {
  const chosen = (() => {
    try {
      return localStorage.getItem("shoal-theme");
    } catch {
      return null;
    }
  })();
  if (chosen === "light" || chosen === "dark") document.documentElement.dataset.theme = chosen;
})();
