// The page must not state more than the agent knows: about planned work, about times, and about lost services.

import assert from "node:assert/strict";
import { test } from "node:test";
import { barsOf } from "../../src/serve/api/ui/bars.js";
import { readCheck } from "../../src/serve/api/ui/changes.js";
import { textOf, toneOf } from "../../src/serve/api/ui/entries.js";
import { memberCounts, troubleOf } from "../../src/serve/api/ui/header.js";
import { mainCheck } from "../../src/serve/api/ui/instances.js";
import { parseTime } from "../../src/serve/api/ui/range.js";
import { ticksOf } from "../../src/serve/api/ui/states.js";
import { Store } from "../../src/serve/api/ui/store.js";

process.env.TZ = "Europe/Berlin";

const DRAIN = { id: "_node_maintenance", type: "maintenance", status: "critical", notes: "" };
const member = (name, status) => ({ name, status, address: "a", generation: 1 });
const became = (index, name, status) => ({ index, at_unix_ms: index, node: name, kind: "member-changed", event: `member-${status}`, text: status, member: member(name, status) });
const drainChange = (index, node, kind, event) => ({ index, at_unix_ms: index, node, kind, event, text: event, check: DRAIN, previous: null });
const lines = (store) => store.feed.events.map(({ subject, text, tone }) => `${subject} ${text}: ${tone}`);

function storeWith(members, drained = []) {
  const store = new Store();
  store.setLink("live");
  store.setDoubt(null);
  store.takeSnapshot({ index: 10, members, instances: [], checks: drained.map((Node) => ({ Node, ...DRAIN })) });
  return store;
}

test("a maintenance check is not critical", () => {
  assert.equal(readCheck(DRAIN).status, "maintenance");
  assert.equal(readCheck({ CheckID: "_service_maintenance:web", Type: "maintenance", Status: "critical" }).status, "maintenance");
});

test("a drained host that is switched off counts neither as failed nor as lost contact", () => {
  const store = storeWith([member("a", "alive"), member("b", "failed"), member("c", "suspect"), member("d", "alive")], ["b", "c", "d"]);

  assert.deepEqual(memberCounts(store), { alive: 2, suspect: 0, failed: 0, left: 0 });
  assert.deepEqual([...store.members.values()].map((each) => store.stateOf(each).word), ["alive", "down in maintenance", "down in maintenance", "in maintenance"]);
  assert.deepEqual(troubleOf(store), []);
});

test("the feed judges a failure by the maintenance at its time", () => {
  const store = storeWith([member("a", "failed"), member("b", "failed"), member("c", "alive")], ["a", "c"]);
  const earlier = [became(1, "a", "failed"), became(2, "b", "failed"), drainChange(3, "a", "check-changed", "maintenance-on"), drainChange(4, "b", "check-removed", "maintenance-off")];

  store.takeHistory(earlier, 10);
  store.takeChange(became(11, "c", "failed"));

  assert.deepEqual(lines(store).filter((line) => !line.includes("maintenance-")), ["c is down in maintenance: quiet", "b is down in maintenance: quiet", "a failed: bad"]);
});

test("recorded events that planned work explains are no problems", () => {
  const failure = { event: "member-failed", status: "failed", text: "was marked failed", count: 1 };

  assert.equal(toneOf(failure), "bad");
  assert.equal(toneOf({ ...failure, reason: "maintenance" }), "quiet");
  assert.equal(textOf({ ...failure, reason: "maintenance" }), "is down in maintenance");
  assert.equal(toneOf({ event: "service-unavailable", status: "unavailable", reason: "maintenance" }), "quiet");
  assert.equal(toneOf({ event: "instance-registered", status: "critical", reason: "starting" }), "quiet");
});

test("a timeline does not show a drained service as an outage", () => {
  const instances = [{ node: "n", id: "a", status: "maintenance", tags: [], returned: false, cause: "maintenance", label: "in maintenance", problem: false }];

  const { lookups } = barsOf({ from: 0, to: 1, entries: [], spans: [{ from: 0, to: 1, past: { health: "unavailable", instances } }] });

  assert.equal(lookups.segments[0].kind, "maintenance");
});

test("the last event of an agent's previous run does not stay the newest", () => {
  const store = storeWith([member("a", "alive")]);
  store.feed.noteRun({ node: "a", generation: 1 }, 1);
  store.takeChange(became(11, "a", "left"));

  store.feed.noteRun({ node: "a", generation: 2 }, 100);
  store.takeHistory([], 105);

  assert.deepEqual(store.feed.events.map(({ text }) => text), ["agent started", "left"]);
});

test("the tables are dated by the agent's last response, not by the timeout", (context) => {
  context.mock.timers.enable({ apis: ["Date"], now: 1000 });
  const store = storeWith([]);
  context.mock.timers.tick(2000);
  store.takeStatus({ view: { age_s: 0.1 } });

  context.mock.timers.tick(7000);
  store.setLink("broken");

  assert.equal(store.currentAt, 3000);
  assert.equal(store.viewAge(), 0.1);
  assert.ok(store.isStatusStale);
});

test("the axis stays on round local times when the clocks change", () => {
  const labels = (from, to, width) => ticksOf({ from: Date.parse(from), to: Date.parse(to) }, width).map(({ label }) => label);

  assert.deepEqual(labels("2026-10-23T12:00", "2026-10-28T12:00", 500), ["10-24", "10-25", "10-26", "10-27", "10-28"]);
  assert.deepEqual(labels("2026-10-24T17:00", "2026-10-26T03:00", 500), ["18:00", "10-25", "06:00", "12:00", "18:00", "10-26"]);
  assert.deepEqual(labels("2026-03-28T17:00", "2026-03-30T03:00", 500), ["18:00", "03-29", "06:00", "12:00", "18:00", "03-30"]);
});

test("the title and the totals include a service without instances that has crashed or vanished", () => {
  const store = storeWith([member("a", "alive")]);

  store.takeHealths([
    { service: "Batch", health: "vanished" },
    { service: "web", health: "unavailable", crashes: [{ node: "a", id: "web" }] },
  ]);

  assert.deepEqual(store.serviceNames(), ["Batch", "web"]);
  assert.deepEqual(troubleOf(store), ["1 vanished", "1 unavailable", "1 crashed"]);
});

test("a healthy command shows the user's check", () => {
  const [start, heartbeat, own] = [{ id: "_start:web:80", type: "ttl" }, { id: "service:web", type: "ttl" }, { id: "web-http", type: "http" }];

  assert.equal(mainCheck([start, heartbeat, own]), own);
  assert.equal(mainCheck([start, heartbeat]), heartbeat);
});

test("a time of day needs no leading zero", () => {
  assert.equal(parseTime("2026-12-24 7:14"), Date.parse("2026-12-24T07:14"));
  assert.equal(parseTime("7:14:05"), parseTime("07:14:05"));
  assert.ok(Number.isFinite(parseTime("7:14")));
  for (const text of ["7", "7:4", "25:00", ""]) assert.ok(Number.isNaN(parseTime(text)), text);
});
