// The shop under faults. test_shop.py has the same tests for Python.
import assert from "node:assert/strict";
import test from "node:test";
import { startSandbox } from "shoal-directory/sandbox";

const file = `${import.meta.dirname}/../sandbox.toml`;

/** The replicas that serve 30 requests for the front page. */
async function servingReplicas(shop) {
  const replicas = new Set();
  for (let request = 0; request < 30; request++) {
    const page = await fetch(`http://${shop.forwards["web:8080"]}/`);
    const text = await page.text();
    assert.equal(page.status, 200, text);
    replicas.add(text.trim().split(" ").at(-1));
  }
  return [...replicas].sort();
}

test("a rolling restart loses no request", async (t) => {
  const shop = await startSandbox(t, { file });
  const [web, a, b] = shop.hosts;
  const load = await shop.underLoad(async () => {
    for (const replica of [a, b]) {
      await replica.restart();
      await web.waitFor("stock", { on: [a, b] });
    }
  });
  assert.deepEqual(load.failures, []);
});

test("a replica serves again after a power cut", async (t) => {
  const shop = await startSandbox(t, { file });
  const [web, a, b] = shop.hosts;
  await a.powerOff();
  await web.waitFor("stock", { on: [b] });
  assert.deepEqual(await servingReplicas(shop), ["b"]);

  await a.powerOn();
  await web.waitFor("stock", { on: [a, b] });
  // If the proxy has tried the dead replica, it avoids that replica for 10 s.
  const deadline = Date.now() + 15_000;
  while (!(await servingReplicas(shop)).includes("a")) assert.ok(Date.now() < deadline, "a gets no requests");
});

test("a cut link to one replica fails no request", async (t) => {
  const shop = await startSandbox(t, { file });
  await shop.cut("web", "a");
  const load = await shop.underLoad(async () => assert.deepEqual(await servingReplicas(shop), ["b"]));
  assert.deepEqual(load.failures, []);
});
