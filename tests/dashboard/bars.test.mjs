import assert from "node:assert/strict";
import { test } from "node:test";
import { barsOf } from "../../src/serve/api/ui/bars.js";
import { divide } from "../../src/serve/api/ui/spans.js";

const RANGE = { from: 0, to: 1000 };
// Instance a flaps, with an event each time. Instance b fails once, without an event.
const A_FLIPS_AT = Array.from({ length: 60 }, (_, i) => 200 + i * 5);
const B_FAILS_AT = 777;

function statusAt(id, at) {
  const isCritical = id === "a" ? A_FLIPS_AT.filter((flip) => flip <= at).length % 2 === 1 : at >= B_FAILS_AT;
  return isCritical ? "critical" : "passing";
}

function instanceAt(id, at) {
  const status = statusAt(id, at);
  return { node: "n", id, status, tags: [], returned: status === "passing", problem: status === "critical" };
}

/** The bars of both instances, if at most `budget` past states can be read. */
async function barsWithin(budget) {
  const entries = A_FLIPS_AT.map((at) => ({ at_unix_ms: at, event: "check-critical", node: "n", id: "a" }));
  let reads = 0;
  const spans = await divide(RANGE, entries, async (at) => {
    reads += 1;
    return reads <= budget ? { instances: [instanceAt("a", at), instanceAt("b", at)] } : null;
  });
  return barsOf({ ...RANGE, spans, entries }).instances;
}

for (const { budget, unread } of [
  { budget: 60, unread: ["a"] },
  { budget: 1000, unread: [] },
]) {
  test(`with ${budget} reads, a bar shows the instance's true status or is marked as unread`, async () => {
    const bars = await barsWithin(budget);

    assert.deepEqual(bars.map(({ name }) => name).sort(), ["a", "b"]);
    for (const { name, segments } of bars) {
      const hasUnread = segments.some(({ kind }) => kind === "unread");
      assert.equal(hasUnread, unread.includes(name), `whether ${name} has an unread segment`);
      for (let at = RANGE.from; at < RANGE.to; at += 1) {
        const { kind } = segments.find(({ from, to }) => from <= at && at < to);
        // A change without an event is located only approximately.
        if (kind === "unread" || Math.abs(at - B_FAILS_AT) <= 2) continue;
        assert.equal(kind, statusAt(name, at), `${name} is ${kind} at ${at}`);
      }
    }
  });
}
