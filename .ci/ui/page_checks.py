"""What is evaluated inside the page."""


def withholds_all_clear(reason):
    """Whether the summary gives this reason for not knowing, and nothing claims that all is well."""
    return f"""document.querySelector('.tile-unavailable').innerText.includes({reason!r})
        && !document.querySelector('#summary .is-passing, #summary .is-alive')
        && !/No instance needs attention|Nothing is registered/.test(document.body.innerText)"""


# What has the focus, and whether that can be seen.
FOCUSED = """
(() => {
  const e = document.activeElement;
  const style = getComputedStyle(e);
  const ring = style.outlineStyle !== 'none' && parseFloat(style.outlineWidth) >= 2;
  return { what: `${e.tagName.toLowerCase()}.${e.className?.baseVal ?? e.className}#${e.id}`, ring: ring || e === document.body };
})()
"""

# Form fields without a label, tables without a caption.
NAMELESS = """
[...document.querySelectorAll('input, select')].filter((e) => e.labels.length === 0 && !e.getAttribute('aria-label')).map((e) => e.outerHTML)
  .concat([...document.querySelectorAll('table')].filter((t) => !t.caption?.textContent).map(() => 'a table without a caption'))
"""

# Headings that skip a level, identifiers that stand twice, header cells without a scope.
SHAPE = """
(() => {
  const wrong = [];
  let level = 0;
  for (const h of document.querySelectorAll('h1, h2, h3, h4')) {
    if (h.offsetParent === null) continue;
    const now = Number(h.tagName[1]);
    if (now > level + 1) wrong.push(`${h.tagName} after level ${level}: ${h.textContent}`);
    level = now;
  }
  const ids = [...document.querySelectorAll('[id]')].map((e) => e.id);
  wrong.push(...ids.filter((id, i) => ids.indexOf(id) !== i).map((id) => `twice: ${id}`));
  wrong.push(...[...document.querySelectorAll('th:not([scope])')].map((e) => `no scope: ${e.outerHTML}`));
  return wrong;
})()
"""

# Text that stands out too little from what is behind it (WCAG 2, 1.4.3), and the least contrast found.
CONTRAST = """
(() => {
  const canvas = document.createElement('canvas').getContext('2d', { willReadFrequently: true });
  const rgba = (colour) => {
    canvas.clearRect(0, 0, 1, 1);
    canvas.fillStyle = colour;
    canvas.fillRect(0, 0, 1, 1);
    const [r, g, b, a] = canvas.getImageData(0, 0, 1, 1).data;
    return [r, g, b, a / 255];
  };
  const over = (top, under) => [0, 1, 2].map((i) => top[i] * top[3] + under[i] * (1 - top[3])).concat(1);
  const ground = (e) => {
    const layers = [];
    for (; e; e = e.parentElement) layers.push(rgba(getComputedStyle(e).backgroundColor));
    return layers.reverse().reduce((under, layer) => over(layer, under), [255, 255, 255, 1]);
  };
  const light = (c) => {
    const [r, g, b] = c.slice(0, 3).map((v) => (v / 255 <= 0.04045 ? v / 255 / 12.92 : ((v / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  const poor = [];
  let least = 21;
  const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walk.nextNode()) {
    const e = walk.currentNode.parentElement;
    if (!walk.currentNode.textContent.trim() || !e.checkVisibility({ visibilityProperty: true })) continue;
    const style = getComputedStyle(e);
    if (style.clipPath !== 'none' || e.closest('.visually-hidden, button:disabled, noscript')) continue;
    const under = ground(e);
    const ink = over(rgba(e.namespaceURI.endsWith('svg') ? style.fill : style.color), under);
    const [a, b] = [light(ink), light(under)].sort((x, y) => y - x);
    const contrast = (a + 0.05) / (b + 0.05);
    least = Math.min(least, contrast);
    if (contrast < 4.5) poor.push(`${contrast.toFixed(2)} ${e.tagName}.${e.className?.baseVal ?? e.className}: ${e.textContent.slice(0, 40)}`);
  }
  return [poor.slice(0, 10), least];
})()
"""

# What Chromium logs for a request whose agent was killed, depending on how far the request had got.
AGENT_GONE = ("ERR_CONNECTION", "ERR_SOCKET_NOT_CONNECTED", "ERR_EMPTY_RESPONSE", "ERR_INCOMPLETE")
