import assert from "node:assert/strict";
import { test } from "node:test";
import { distance, project } from "../../src/serve/api/ui/projection.js";

// Five members whose eight-dimensional coordinates lie in one plane.
const PLACES = [[0, 0], [3, 0], [0, 4], [5, 5], [-2, 1]].map(([x, y], i) => ({
  name: `n${i}`,
  coord: { Vec: [x * 0.6, y, 0, x * 0.8, 0, 0, 0, 0], Height: 0, Adjustment: 0 },
}));

const separation = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);

function assertClose(actual, expected, what) {
  assert.ok(Math.abs(actual - expected) <= 1e-9, `${what} is ${actual}: expected ${expected}`);
}

test("coordinates that lie in a plane keep all their distances", () => {
  const { points, kept } = project(PLACES);

  assertClose(kept, 1, "the share that is kept");
  for (const [i, from] of PLACES.entries()) {
    for (const [j, to] of PLACES.entries()) {
      assertClose(separation(points[i], points[j]), distance(from.coord, to.coord), `${from.name} to ${to.name}`);
    }
  }
});

test("a projection keeps the orientation of the previous one", () => {
  const mirrored = new Map(project(PLACES).points.map(({ name, x, y }) => [name, { name, x: -y, y: -x }]));

  const { points } = project(PLACES, mirrored);

  for (const point of points) assertClose(separation(point, mirrored.get(point.name)), 0, `the move of ${point.name}`);
});

test("no members give no points", () => {
  assert.equal(project([]).points.length, 0);
});

test("a single member is centred", () => {
  assert.equal(Math.abs(project([PLACES[0]]).points[0].x), 0);
});
