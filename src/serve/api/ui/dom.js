// Creates elements from values. Data from the agent becomes text or attributes that cannot run code. No function here
// converts text to markup.

const SVG = "http://www.w3.org/2000/svg";

/** Characters that cannot be seen or that change the direction of text. Emoji and some scripts need a joiner. */
const HIDDEN = /(?![\t\n\r])(?:(?<![^\x00-\x7f])|(?![\u200c\u200d\ufe0e\ufe0f]))[\p{Cc}\p{Default_Ignorable_Code_Point}\u2028\u2029\u2800\ufff9-\ufffb]/gu;

/** Writes hidden characters as the commands do, so that two names that differ also look different. */
function visible(value) {
  return typeof value === "string" ? value.replace(HIDDEN, (c) => `\\u{${c.codePointAt(0).toString(16)}}`) : value;
}

function content(children) {
  return children.flat().filter((child) => child !== null && child !== undefined && child !== false).map(visible);
}

function put(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "class") element.setAttribute("class", value);
    else if (name === "title") element.setAttribute("title", visible(value));
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...content(children));
  return element;
}

export function h(tag, properties, ...children) {
  return put(document.createElement(tag), properties, children);
}

export function svg(tag, properties, ...children) {
  return put(document.createElementNS(SVG, tag), properties, children);
}

/** A symbol. Its meaning must also be in the text beside it. */
export function icon(name) {
  const picture = svg("svg", { class: `icon icon-${name}`, "aria-hidden": "true", viewBox: "0 0 16 16" });
  picture.append(svg("use", { href: `#i-${name}` }));
  return picture;
}

/** Sets the text only if it differs, to avoid needless announcements by screen readers and needless layout. */
export function setText(element, text) {
  const shown = visible(text);
  if (element.textContent !== shown) element.textContent = shown;
}

export function setAttribute(element, name, value) {
  if (value === null || value === undefined || value === false) element.removeAttribute(name);
  else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, String(value));
}

/**
 * Makes the children of `parent` match `items`, in their order. Children are identified by key, created with
 * `create(item)` and updated with `update(element, item)`. Unchanged children are not moved, so they keep focus and
 * selection.
 */
export function keyed(parent, items, key, create, update) {
  const known = parent.knownByKey ?? new Map();
  const next = new Map();
  for (const item of items) {
    const id = key(item);
    if (next.has(id)) continue;
    const element = known.get(id) ?? create(item);
    known.delete(id);
    next.set(id, element);
    update?.(element, item);
  }
  for (const element of known.values()) element.remove();
  let place = parent.firstChild;
  for (const element of next.values()) {
    if (element === place) place = place.nextSibling;
    else if (element.parentNode === parent && parent.moveBefore) parent.moveBefore(element, place);
    else parent.insertBefore(element, place);
  }
  parent.knownByKey = next;
}

/** Replaces the content of an element if `signature` differs from that of the last call. */
export function refill(element, signature, make) {
  if (element.filledWith === signature) return;
  element.filledWith = signature;
  element.replaceChildren(...content([make()]));
}

function adopt(old, fresh) {
  if (old.nodeName !== fresh.nodeName || old.dataset?.key !== fresh.dataset?.key) {
    old.replaceWith(fresh);
  } else if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else {
    for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) setAttribute(old, name, fresh.getAttribute(name));
    adoptChildren(old, fresh);
  }
}

function adoptChildren(parent, freshParent) {
  const old = [...parent.childNodes];
  const fresh = [...freshParent.childNodes];
  for (const [at, child] of fresh.entries()) {
    if (at < old.length) adopt(old[at], child);
    else parent.append(child);
  }
  for (const child of old.slice(fresh.length)) child.remove();
}

/**
 * Like `refill`, but changes the existing elements in place, so they keep their focus and scroll position. An element is
 * replaced if its `data-key` differs. The content must have no event listeners.
 */
export function patch(element, signature, make) {
  if (element.filledWith === signature) return;
  element.filledWith = signature;
  adoptChildren(element, h("div", {}, make()));
}
