// Checks what callers pass, because plain JavaScript has no compiler to do that.
import { inspect } from "node:util";
import { InvalidArgumentError } from "./errors.ts";

/** Node's timers fire at once for a longer time. */
const MILLISECONDS_MAX = 2 ** 31 - 1;

export function invalid(what: string, value: unknown, expected: string): InvalidArgumentError {
  return new InvalidArgumentError(`${what} is ${inspect(value, { depth: 1 })}: expected ${expected}`);
}

/** Returns a duration in whole milliseconds. */
export function milliseconds(what: string, value: unknown, least: number): number {
  // A string is what an environment variable holds.
  const rounded = Math.ceil(typeof value === "string" ? Number(value) : (value as number));
  if (value !== null && rounded >= least && rounded <= MILLISECONDS_MAX) return rounded;
  throw invalid(what, value, `a number of milliseconds from ${least} to ${MILLISECONDS_MAX}`);
}

/** Encodes a name for a path or a query, so that it stays text whatever it contains. */
export function quoted(what: string, text: unknown): string {
  if (typeof text !== "string" || !text) throw invalid(what, text, "a string of at least one character");
  return encodeURIComponent(text.toWellFormed());
}

/** Rejects an option that is not known. A misspelt `tag` or `singleWriter` would send traffic to the wrong instance. */
export function checkOptions(options: unknown, known: readonly string[]): void {
  if (typeof options !== "object" || options === null || Array.isArray(options)) throw invalid("options", options, "an object");
  for (const key in options) {
    if (!known.includes(key)) throw invalid("an option", key, `one of ${known.join(", ")}`);
  }
}
