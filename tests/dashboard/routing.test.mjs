import assert from "node:assert/strict";
import { test } from "node:test";
import { countsText, returnedText, tally } from "../../src/serve/api/ui/routing.js";
import { hasProblem } from "../../src/serve/api/ui/severity.js";
import { Store } from "../../src/serve/api/ui/store.js";

const instance = (id, status) => ({ node: "N1", status, service: { ID: id, Service: "web" }, checks: [] });
const row = (id, status, returned, label, problem) => ({ node: "n1", id, status, returned, label, problem, verdict: returned ? "usable" : "excluded" });

function storeWith(instances, members = []) {
  const store = new Store();
  store.takeSnapshot({ index: 1, members, instances, checks: [] });
  return store;
}

test("counts have the form of the agent's reasons, whatever the causes are", () => {
  const store = storeWith([instance("a", "passing"), instance("b", "warning"), instance("c", "passing"), instance("d", "passing")]);

  store.takeCauses([row("b", "warning", true, "with a warning", true), row("c", "passing", false, "in an eclipse", true), row("d", "passing", false, "in an eclipse", true)]);

  const instances = [...store.instances.values()];
  assert.equal(countsText(tally(instances)), "2 of 4 returned (1 with a warning), 2 in an eclipse");
  assert.deepEqual(instances.map(({ routing }) => returnedText(routing)), ["yes", "yes, with a warning", "no: in an eclipse", "no: in an eclipse"]);
  assert.deepEqual(instances.map(hasProblem), [false, true, true, true]);
});

test("a critical instance is red only if the agent calls it a problem", () => {
  const store = storeWith([instance("a", "critical"), instance("b", "critical")]);

  store.takeCauses([row("a", "critical", false, "not the writer", false), row("b", "critical", false, "critical", true)]);

  assert.deepEqual([...store.services.get("web").instances.values()].map(({ status }) => status), ["expected", "critical"]);
});

test("nothing is counted as returned before the agent has said so", () => {
  const store = storeWith([instance("a", "passing")]);
  assert.equal(tally(store.instances.values()), null);
  store.takeCauses([]);

  store.apply({ kind: "instance-changed", node: "N1", instance: instance("a", "critical") });

  assert.equal(tally(store.instances.values()), null);
  assert.deepEqual([...store.instances.values()].map(hasProblem), [true]);
});

test("a member is gone when the polled list says so", async () => {
  const failed = { name: "N1", status: "failed", generation: 1, gone: false };
  const store = storeWith([], [failed]);

  store.takeMembers([{ ...failed, gone: true }]);
  await new Promise((resolve) => store.listen(resolve));

  assert.deepEqual([...store.gone], ["n1"]);
});
