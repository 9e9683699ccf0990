import assert from "node:assert/strict";
import { test } from "node:test";
import { quantile, steps } from "../../src/serve/api/ui/charts.js";

const HISTOGRAM = { count: 10, sum_s: 1, buckets: [{ le_s: 0.001, count: 5 }, { le_s: 0.01, count: 8 }] };

test("a quantile is the upper bound of its bucket", () => {
  assert.deepEqual(quantile(HISTOGRAM, 0.5), { seconds: 0.001, beyond: false });
  assert.deepEqual(quantile(HISTOGRAM, 0.6), { seconds: 0.01, beyond: false });
});

test("a quantile above the last bucket is marked as beyond it", () => {
  assert.deepEqual(quantile(HISTOGRAM, 0.9), { seconds: 0.01, beyond: true });
});

test("an empty histogram has no quantile", () => {
  assert.equal(quantile({ count: 0, buckets: [] }, 0.5), null);
});

test("cumulative buckets become counts per step, including the overflow", () => {
  assert.deepEqual(steps(HISTOGRAM).map(({ n }) => n), [5, 3, 2]);
});
