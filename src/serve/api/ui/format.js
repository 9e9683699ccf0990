// Formats numbers, times and names for display.

const UNITS = [
  [86400, "d"],
  [3600, "h"],
  [60, "min"],
];

/** `0 s`, `59 s`, `3 min`, `5 h`, `12 d`. */
export function duration(seconds) {
  if (seconds === null || seconds === undefined || !Number.isFinite(seconds)) return "–";
  for (const [size, unit] of UNITS) {
    if (seconds >= size) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${Math.max(0, Math.floor(seconds))} s`;
}

/** A short time with a suitable unit: `180 µs`, `2.4 ms`, `1.20 s`. */
export function shortTime(seconds) {
  if (seconds === null || seconds === undefined || !Number.isFinite(seconds)) return "–";
  const ms = seconds * 1000;
  // A round trip that starts and ends in the same turn of the agent's loop is measured as 0.
  if (ms === 0) return "< 0.1 ms";
  if (ms < 1) return `${Math.round(ms * 1000)} µs`;
  if (ms < 10) return `${Number(ms.toFixed(1))} ms`;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  return seconds < 10 ? `${Number(seconds.toFixed(2))} s` : duration(seconds);
}

export function count(n) {
  return Number.isFinite(n) ? Math.round(n).toLocaleString("en") : "–";
}

/** A rate or another number that can be below 1: `0`, `0.4`, `12`, `15k`. */
export function figure(n) {
  if (n === null || n === undefined || !Number.isFinite(n)) return "–";
  if (n === 0) return "0";
  if (n < 10) return n.toFixed(1);
  if (n < 10000) return String(Math.round(n));
  return n < 1e7 ? `${Math.round(n / 1000)}k` : `${(n / 1e6).toFixed(1)}M`;
}

/** A fraction as `<0.1 %`, `4.8 %` or `33 %`. Only the whole is `100 %`. */
export function percent(fraction) {
  const value = fraction * 100;
  if (value > 0 && value < 0.1) return "<0.1 %";
  if (value > 99.9 && value < 100) return ">99.9 %";
  return `${Number(value.toFixed(value < 10 || value > 99 ? 1 : 0))} %`;
}

export function bytes(n) {
  if (n === null || n === undefined || !Number.isFinite(n)) return "–";
  if (n < 1000) return `${Math.round(n)} B`;
  return n < 1e6 ? `${(n / 1000).toFixed(1)} kB` : `${(n / 1e6).toFixed(1)} MB`;
}

export function plural(n, one, many = `${one}s`) {
  return `${count(n)} ${n === 1 ? one : many}`;
}

const pad = (n, width = 2) => String(n).padStart(width, "0");

/** The local time of day, to the millisecond. */
export function clock(ms) {
  const at = new Date(ms);
  return `${pad(at.getHours())}:${pad(at.getMinutes())}:${pad(at.getSeconds())}.${pad(at.getMilliseconds(), 3)}`;
}

export function date(ms) {
  const at = new Date(ms);
  return `${at.getFullYear()}-${pad(at.getMonth() + 1)}-${pad(at.getDate())}`;
}

/** A time in the past: the time of day, preceded by the date unless it is today. */
export function since(ms) {
  const time = clock(ms).slice(0, 8);
  return date(ms) === date(Date.now()) ? time : `${date(ms)} ${time}`;
}

/** Maximum number of characters of a check's output in a table. */
const REASON_MAX = 200;

/** How the outputs of `serfHealth` begin, which has Consul's words, and the state of the host as the rest of the page names it. */
const HOST_STATES = [
  ["Agent not live or unreachable", "host failed"],
  ["Agent not reachable, answers", "host failed, but the port answers"],
  ["Agent not reachable", "host failed"],
  ["Agent alive again, but it keeps failing", "host failed and flapping"],
  ["Agent alive and reachable, but flapping: answers", "host flapping: lookups"],
  ["Agent alive and reachable", "host alive"],
  ["Agent restarting", "host restarting"],
];

/** The output of a check, with the page's name for the state of a host. */
export function withHostState(output) {
  const [start, words] = HOST_STATES.find(([start]) => output.startsWith(start)) ?? ["", ""];
  return words + output.slice(start.length);
}

/**
 * The output of a check in one line: first the result, then the request. A long output is shortened in the middle,
 * because errors are usually at the end.
 */
export function reason(output) {
  const line = withHostState(output).trim().replace(/\s+/g, " ");
  const [, asked, outcome, said] = /^HTTP (\S+ \S+): (.*?) Output: ?(.*)$/.exec(line) ?? /^(\w+ "\S+:\/\/\S+"): (.*)()$/.exec(line) ?? [];
  if (asked === undefined) return line.length <= REASON_MAX ? line : `${line.slice(0, REASON_MAX / 4)}… ${line.slice((-REASON_MAX * 3) / 4)}`;
  const told = said ? `${outcome}: ${said.length <= REASON_MAX ? said : `…${said.slice(-REASON_MAX)}`}` : outcome;
  return `${told} (${asked})`;
}

/** The form of a name that is equal for all spellings that Shoal treats as the same name. */
export function fold(name) {
  return String(name).toLowerCase();
}

/** The form of a text in which searches look: without case and accents. */
export function searchable(text) {
  return fold(text).normalize("NFD").replace(/[\u0300-\u036f]/g, "");
}

/** The words of a search. */
export function searchWords(query) {
  return searchable(query).split(/\s+/).filter((word) => word !== "");
}

/** Whether a `searchable` text contains all of the `searchWords`. */
export function hasWords(text, words) {
  return words.every((word) => text.includes(word));
}

/** An address with its port, in the notation of URLs. */
export function endpoint(address, port) {
  if (!address) return port ? `:${port}` : "–";
  const host = address.includes(":") ? `[${address}]` : address;
  return port ? `${host}:${port}` : address;
}

/** Sorts names with numbers by value: `web-2` comes before `web-10`. */
const collator = new Intl.Collator("en", { numeric: true, sensitivity: "base" });

export function byName(a, b) {
  return collator.compare(a, b) || (a < b ? -1 : a > b ? 1 : 0);
}
