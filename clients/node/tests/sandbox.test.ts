import assert from "node:assert/strict";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import test from "node:test";
import { Sandbox, SandboxError, startSandbox, WaitTimeoutError } from "shoal-directory/sandbox";
import { watchProcess } from "./support.ts";

const SERVE = ["run", "web", "--port", 8080, "--", "node", "-e", "require('net').createServer((s) => s.end()).listen(8080, process.env.SANDBOX_IP)"];

test("each fault and its repair changes lookups", async (t) => {
  const sandbox = await startSandbox(t, { hosts: ["web", "a", "b"] });
  const [web, a, b] = sandbox.hosts;
  const servers = [a, b].map((host) => watchProcess(host.run("shoal", SERVE)));
  const faults = [
    [() => a.freeze(), () => a.resume()],
    [() => a.hang(), () => a.resume()],
    [() => a.killAgent(), () => a.startAgent()],
    [() => sandbox.partition(a), () => sandbox.heal()],
    [() => a.powerOff(), () => a.powerOn().then(() => a.run("shoal", SERVE))],
  ];
  for (const [cause, repair] of faults) {
    await web.waitFor("web", { on: [a, "b"], timeout: 60_000 });
    await cause();
    assert.deepEqual(await web.waitFor("web", { on: b }), [`${b.ip}:8080`]);
    await repair();
  }
  assert.equal(await servers[0].ended, 137);
  assert.match(await sandbox.report(), /freeze a.*power-off a/s);
});

test("errors name their cause", async () => {
  await assert.rejects(Sandbox.start({ binary: "no-such-shoal" }), /cannot run the program no-such-shoal.*shoal-directory-bin/);
  await assert.rejects(Sandbox.start({ profile: "nonsense" }), /failed:\n.*nonsense/);
  assert.throws(() => startSandbox({ hosts: 2 }), /expected the context of a test/);
  await using sandbox = await Sandbox.start({ hosts: 2 });
  const [a, b] = sandbox.hosts;
  await assert.rejects(a.waitFor("web", { timeout: 10 }), WaitTimeoutError);
  for (const fault of [() => sandbox.cut(a, b), () => a.slow(200), () => a.lose(0.5), () => a.forward(b, 80)]) {
    await assert.rejects(fault, (error) => error instanceof SandboxError && /isolate/.test(error.message));
  }
});

test("closing ends the applications, and keeps their output", async () => {
  const sandbox = await Sandbox.start({ hosts: ["a"], env: { ONE: "$SANDBOX_IP" } });
  const [host] = sandbox.hosts;
  const script = "echo $ONE $TWO; exec sleep 600";
  const { child, ended } = watchProcess(host.run("sh", ["-c", script], { env: { TWO: "2" } }));
  await new Promise((resolve) => child.stdout.once("data", resolve));

  await sandbox.close();

  assert.notEqual(await ended, 0);
  assert.equal(sandbox.logs()[`a: sh -c ${script}`].split("\n")[0], `${host.ip} 2`);
  await assert.rejects(host.powerOff(), /the sandbox has ended/);
});

test("a load fails once a restart has broken the application", async (t) => {
  using directory = mkdtempDisposableSync(`${tmpdir()}/shoal-`);
  const file = `${directory.path}/sandbox.toml`;
  const text = `
    probe = { on = "db", run = "grep -q up state" }
    hosts = [{ names = ["db"], run = ["echo up >state; exec shoal run db -- sleep 600"] }]`;
  writeFileSync(file, text);
  const sandbox = await startSandbox(t, { file, isolate: false });
  writeFileSync(file, text.replace("echo up", "echo down"));

  const load = await sandbox.underLoad(() => sandbox.host("db").restart());

  assert.ok(load.failures.length >= 10 && load.failures.length < load.probes && load.slowestMs > 0, JSON.stringify(load));
  await assert.rejects(sandbox.underLoad(() => sandbox.host("bd")), /there is no host bd: expected one of db/);
});
