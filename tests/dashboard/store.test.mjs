import assert from "node:assert/strict";
import { test } from "node:test";
import { EVENTS_MAX } from "../../src/serve/api/ui/feed.js";
import { Store } from "../../src/serve/api/ui/store.js";

// The capitals in "N1" and "Web" are deliberate, because the store's keys ignore case.
function member(status) {
  const details = { tags: {}, generation: 1, address: "a", incarnation: 0, rtt_ms: null, version: "", held: false };
  return { name: "N1", status, ...details };
}

function instance(id, status) {
  const service = { ID: id, Service: "Web", Tags: [], Meta: {} };
  return { node: "N1", address: "x", port: 1, status, service, checks: [] };
}

const change = (index, fields) => ({ index, at_unix_ms: 1000, node: "N1", service: "web", ...fields });

const AGENT_CHECK_FAILS = {
  kind: "check-changed",
  event: "check-of-agent",
  previous: "passing",
  status: "critical",
  check: { id: "serfHealth", status: "critical", service_id: null },
};

/** A store that has seen a host with two instances fail, in the changes up to index 5. */
function storeAfterHostFailure() {
  const store = new Store();
  const instances = [instance("a", "passing"), instance("b", "passing")];
  store.takeSnapshot({ index: 1, members: [member("alive")], instances, checks: [] });
  store.takeChange(change(2, { kind: "member-changed", text: "failed", member: member("failed") }));
  store.takeChange(change(3, AGENT_CHECK_FAILS));
  store.takeChange(change(4, { kind: "instance-changed", text: "became critical", instance: instance("a", "critical") }));
  store.takeChange(change(5, { kind: "instance-changed", text: "became critical", instance: instance("b", "critical") }));
  return store;
}

test("a host's failure is one event for the host and one for all its instances", () => {
  const store = storeAfterHostFailure();

  const events = store.feed.events.map(({ subject, text, count }) => `${subject} ${text} ${count}`);
  assert.deepEqual(events, ["a became critical 2", "N1 failed 1"]);
  const statuses = [...store.services.get("web").instances.values()].map(({ status }) => status);
  assert.deepEqual(statuses, ["critical", "critical"]);
});

test("the feed of events is bounded", () => {
  const store = storeAfterHostFailure();

  for (let index = 6; index < 2000; index += 1) {
    store.takeChange(change(index, { kind: "member-changed", member: member(index % 2 ? "alive" : "failed") }));
  }

  assert.equal(store.feed.events.length, EVENTS_MAX);
});

test("a service is removed with its last instance", () => {
  const store = storeAfterHostFailure();

  store.takeChange(change(6, { kind: "instance-removed", instance: instance("a", null) }));
  store.takeChange(change(7, { kind: "instance-removed", instance: instance("b", null) }));

  assert.equal(store.services.size, 0);
  assert.equal(store.instances.size, 0);
  assert.equal(store.last, 7);
});

test("history from before the page loaded joins the live events in order, without duplicates", () => {
  const past = (index, fields) => change(index, { at_unix_ms: index * 1000, service: null, ...fields });
  const became = (index, status) => past(index, { kind: "member-changed", text: `${index} ${status}`, member: member(status) });
  const history = [
    became(1, "alive"),
    became(2, "suspect"),
    became(3, "failed"),
    past(4, AGENT_CHECK_FAILS),
    became(5, "alive"),
    became(6, "left"),
  ];
  const store = new Store();
  store.takeSnapshot({ index: 6, members: [member("left")], instances: [], checks: [] });
  store.takeChange(became(7, "alive"));

  store.takeHistory([...history, became(7, "alive")], 6);
  store.takeHistory(history, 6);

  const texts = store.feed.events.map(({ text }) => text);
  assert.deepEqual(texts, ["7 alive", "6 left", "5 alive", "3 failed", "2 suspect", "1 alive"]);
});

test("with a large catalog, only the instances of the open service are kept", () => {
  const [a, b] = [instance("a", "passing"), instance("b", "passing")];
  const store = new Store();
  store.large = true;
  store.takeSnapshot({ index: 1, members: [], instances: [], checks: [] });

  store.takeChange(change(2, { kind: "instance-added", instance: a }));
  assert.equal(store.instances.size, 0);
  assert.equal(store.feed.events.length, 1);

  store.takeSnapshot({ index: 1, service: "web", instances: [a, b] });
  store.apply(change(2, { kind: "instance-removed", instance: a }));
  store.takeSnapshot({ index: 3, members: [], instances: [], checks: [] });
  assert.equal(store.instances.size, 1);
  assert.equal(store.services.get("web").instances.size, 1);
});
