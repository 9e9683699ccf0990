import assert from "node:assert/strict";
import { test } from "node:test";
import { arrange } from "../../src/serve/api/ui/layout.js";

test("forty services that only hosts call do not form one tall column", () => {
  const frame = { width: 1100, height: 620 };
  const sizes = Array.from({ length: 44 }, () => ({ width: 100, height: 26 }));
  const links = Array.from({ length: 40 }, (_, i) => ({ from: Math.floor(i / 10), to: 4 + i }));

  const { width, height } = arrange(sizes, links, frame);

  const scale = Math.min(frame.width / width, frame.height / height);
  assert.ok(scale >= 0.7, `the map is ${width} by ${height}`);
});
