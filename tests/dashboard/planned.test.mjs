// Planned work never looks like a failure, and the page tells what it has not loaded from what has changed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { barsOf } from "../../src/serve/api/ui/bars.js";
import { describe } from "../../src/serve/api/ui/changes.js";
import { textOf, toneOf } from "../../src/serve/api/ui/entries.js";
import { troubleOf } from "../../src/serve/api/ui/header.js";
import { nodeChecks, splitChecks } from "../../src/serve/api/ui/instances.js";
import { SpanReader } from "../../src/serve/api/ui/spans.js";
import { Store } from "../../src/serve/api/ui/store.js";

const member = (name, status, generation = 1) => ({ name, status, address: "a", generation, since_unix_ms: 100 });
const drain = (Node, notes = "kernel") => ({ Node, id: "_node_maintenance", type: "maintenance", status: "critical", notes });
const stateOf = (store, name) => store.stateOf(store.members.get(name)).word;

function storeWith(members, checks = []) {
  const store = new Store();
  store.setDoubt(null);
  store.takeSnapshot({ index: 1, members, instances: [], checks });
  return store;
}

function become(store, name, status, generation) {
  const event = status === "left" ? "member-left" : "member-returned";
  store.takeChange({ index: store.last + 1, node: name, kind: "member-changed", event, text: status, member: member(name, status, generation) });
}

test("a drained host that leaves is down in maintenance until it returns", () => {
  const store = storeWith([member("a", "alive"), member("b", "alive"), member("c", "alive")], [drain("a"), drain("c", "scale-in: night")]);

  for (const name of ["a", "b", "c"]) become(store, name, "left");

  assert.deepEqual(["a", "b", "c"].map((name) => stateOf(store, name)), ["down in maintenance", "left", "left"]);
  assert.deepEqual(nodeChecks(store, "a"), []);
  become(store, "a", "alive", 2);
  assert.equal(stateOf(store, "a"), "alive");
});

test("the drain of an earlier run does not explain a later leave", () => {
  const store = storeWith([member("a", "left")]);
  store.takeDeparture(store.unexplainedLeaves()[0], "kernel");
  assert.equal(stateOf(store, "a"), "down in maintenance");

  store.takeSnapshot({ index: 2, members: [member("a", "left", 2)], instances: [], checks: [] });

  assert.equal(stateOf(store, "a"), "left");
  assert.equal(store.unexplainedLeaves().length, 1);
});

test("a drain is not dated after the outage that followed it", () => {
  const store = storeWith([member("a", "failed"), member("b", "failed")], [{ ...drain("a"), since_unix_ms: 200 }, { ...drain("b"), since_unix_ms: 50 }]);

  assert.deepEqual(["a", "b"].map((name) => nodeChecks(store, name)[0].since), [0, 50]);
});

test("only an event that nobody asked for is a problem", () => {
  assert.equal(toneOf({ event: "check-critical", status: "critical", reason: "maintenance" }), "quiet");
  assert.equal(toneOf({ event: "check-critical", status: "critical", reason: null }), "bad");
  assert.equal(toneOf({ event: "service-unavailable", status: null, reason: "empty" }), "quiet");
  assert.equal(toneOf({ event: "service-unavailable", status: "vanished", reason: "empty" }), "bad");
  assert.equal(toneOf({ event: "gap", reason: "down" }), "quiet");
  assert.equal(toneOf({ event: "gap", reason: "crashed" }), "warn");
});

test("events name no internal check", () => {
  const text = "check _listener:stock was added, critical";
  const change = { event: "check-added", node: "a", text, check: { id: "_listener:stock", status: "critical" } };

  assert.equal(describe(change, false).text, "listener check was added, critical");
  assert.equal(textOf({ event: "check-added", check: "_listener:stock", text }), "listener check was added, critical");
});

test("a user's TTL check is not mistaken for the heartbeat of a command", () => {
  const ownOf = (...ids) => splitChecks({ id: "web", checks: new Map(ids.map((id) => [id, { id, type: "ttl" }])) }).own.map(({ id }) => id);

  assert.deepEqual(ownOf("_start:web:80", "service:web", "service:web:2"), ["service:web:2"]);
  assert.deepEqual(ownOf("service:web"), ["service:web"]);
});

test("a silent proxy is trouble unless its host is drained", () => {
  const store = storeWith([member("a", "alive"), member("b", "alive")], [drain("b")]);

  store.takeSilentProxies(["a", "b"].map((node) => ({ node, listen: "names" })));

  assert.deepEqual(troubleOf(store), ["1 silent proxy"]);
});

test("slow requests leave a quiet period as not loaded, until later reads have filled it", async (context) => {
  const entries = Array.from({ length: 20 }, (_, i) => ({ at_unix_ms: 40000 * (i + 1), event: "check-passing", node: "n", id: "a" }));
  const instances = [{ node: "n", id: "a", status: "passing", tags: [], returned: true }];
  let elapsedMs = 0;
  context.mock.method(performance, "now", () => elapsedMs);
  globalThis.location = { search: "" };
  context.mock.method(globalThis, "fetch", async (path) => {
    elapsedMs += 4000;
    return Response.json(path.includes("/instances") ? { at_unix_ms: 1000000 + elapsedMs, health: "healthy", instances } : entries);
  });
  const reader = new SpanReader("web");
  const range = { interval: (now) => ({ from: 0, to: now }) };
  const kinds = [];

  for (let read = 0; read < 8; read += 1) {
    const { lookups } = barsOf(await reader.read(range, new AbortController().signal));
    kinds.push([...new Set(lookups.segments.map(({ kind }) => kind))].sort().join());
  }

  assert.deepEqual([...new Set(kinds)], ["loading,passing", "passing"]);
});
