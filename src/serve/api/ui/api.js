// Requests to the agent, with the user's token and a timeout.

const KEY = "shoal-token";
const PATIENCE_MS = 8000;
let kept = null;

/** The token, which is stored until the tab is closed. */
export function token() {
  try {
    return sessionStorage.getItem(KEY) ?? kept;
  } catch {
    return kept;
  }
}

export function setToken(text) {
  kept = text;
  try {
    if (text === null) sessionStorage.removeItem(KEY);
    else sessionStorage.setItem(KEY, text);
  } catch {
    // Without storage, the token is lost when the page is reloaded.
  }
}

/** Reads that can be about a linked cluster. */
const OF_CLUSTERS = /^\/v1\/(catalog\/(?!datacenters)|health\/|coordinate\/|shoal\/(members|routing|services|troubles|watch|changes))/;

/** The linked cluster that the page shows; `null` for the agent's own one. It precedes the `#`, so every link keeps it. */
export function cluster() {
  return new URLSearchParams(location.search).get("dc") || null;
}

/** The URL of the current view in another cluster. */
export function urlOfCluster(name) {
  const url = new URL(location.href);
  if (name === null) url.searchParams.delete("dc");
  else url.searchParams.set("dc", name);
  return url.href;
}

function located(path) {
  const name = cluster();
  if (name === null || !OF_CLUSTERS.test(path)) return path;
  return `${path}${path.includes("?") ? "&" : "?"}dc=${encodeURIComponent(name)}`;
}

/** Whether the text is valid in a header. */
export function isToken(text) {
  return /^[\x21-\x7e]{1,512}$/.test(text);
}

/** The agent answered with an error status. */
export class Refused extends Error {
  constructor(status, text) {
    super(text || `the agent answered ${status}`);
    this.status = status;
  }

  get wantsToken() {
    return this.status === 403 && this.message.includes("expected the token");
  }
}

/** Paths that need the right to list callers. All others need the right to read. */
const ABOUT_CALLERS = /^\/v1\/shoal\/(callers|refusals)/;
/**
 * The latest 403 for each right. The agent logs and counts denials for its operator, so the page does not repeat a request
 * that would be denied again.
 */
const denials = new Map();

/** Allows new attempts, after the user has entered a token or asked for one more try, or the agent has restarted. */
export function forgetDenials() {
  denials.clear();
}

/** Sends a request. Returns the response, or throws `Refused` if it is not a success. */
export async function ask(path, { headers = {}, signal } = {}) {
  const right = ABOUT_CALLERS.test(path) ? "callers" : "read";
  const denial = denials.get("read") ?? denials.get(right);
  if (denial) throw denial;
  const told = token();
  // The page only shows services, so it is not one of their callers.
  headers = { ...headers, "X-Shoal-Purpose": "monitor" };
  const response = await fetch(located(path), {
    headers: told === null ? headers : { ...headers, "X-Consul-Token": told },
    cache: "no-store",
    redirect: "error",
    signal,
  });
  if (!response.ok) {
    const text = (await response.text().catch(() => "")).trim().slice(0, 500);
    const refused = new Refused(response.status, text);
    // A late response says nothing about a token that was entered meanwhile.
    if (response.status === 403 && told === token()) denials.set(refused.wantsToken ? "read" : right, refused);
    throw refused;
  }
  return response;
}

export async function getJson(path, { patience = PATIENCE_MS, signal } = {}) {
  const limit = AbortSignal.timeout(patience);
  const response = await ask(path, { signal: signal ? AbortSignal.any([signal, limit]) : limit });
  return response.json();
}

/** Like `getJson`, and also returns the index for the next blocking query. */
export async function getIndexed(path, { patience, signal }) {
  const response = await ask(path, { signal: AbortSignal.any([signal, AbortSignal.timeout(patience)]) });
  return { index: Number(response.headers.get("x-consul-index")) || 0, body: await response.json() };
}
