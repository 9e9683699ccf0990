import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { InvalidArgumentError, NoAgentError, UnknownServiceError } from "shoal-directory";
import { eventually, put, seeded, shoal, startHost, watchProcess } from "./support.ts";

const statuses = async (client) => (await client.instances("web")).map(({ status }) => status);
/** A process does not wait for the response to its last request. Without that request, the instance would stay for an hour. */
const released = (client) => eventually(async () => assert.deepEqual(await statuses(client), []));

/** Runs a program that registers, and then runs `after`. */
async function startProgram(t, host, { before = "", after = "", options = "{}", address = host.socket, flags = [] }) {
  const script = `import { register } from ${JSON.stringify(import.meta.resolve("shoal-directory"))};
    const alive = setInterval(() => {}, 1000);
    ${before};
    const registration = await register("web", 80, ${options});
    ${after};
    console.log("ready");`;
  const env = { ...process.env, SHOAL_SOCKET: address };
  const program = watchProcess(spawn(process.execPath, [...flags, "--input-type=module", "-e", script], { env }));
  t.after(() => program.child.kill("SIGKILL"));
  await eventually(() => assert.equal(program.output(), "ready\n"));
  return program;
}

test("options reach the agent, and closing drains before it releases", async (t) => {
  const { client, warnings } = await startHost(t);
  const options = { address: "192.0.2.1", tags: ["v2"], meta: { team: "shop" }, weight: 3, id: "blue" };
  const registration = await client.register("web", "80", options);
  const [{ id, address, tags, meta, weight }] = await client.instances("web");
  assert.deepEqual({ id, address, tags, meta, weight }, { ...options, address: "192.0.2.1:80" });

  const began = performance.now();
  const closed = registration.close();

  await eventually(async () => assert.deepEqual(await statuses(client), ["maintenance"]));
  await Promise.all([closed, registration.close()]);
  assert.ok(performance.now() - began >= 990);
  assert.deepEqual([await statuses(client), warnings], [[], []]);
  assert.deepEqual(["SIGTERM", "SIGINT"].map((signal) => process.listeners(signal).filter(({ name }) => name === "closeAll")), [[], []]);
});

test("a failing check, a signal and the end of a block take an instance out", async (t) => {
  const { client } = await startHost(t);
  const stop = new AbortController();
  {
    await using _ = await client.register("web", 80, { checks: [{ TCP: "127.0.0.1:9", Interval: "1s" }] });
    const other = await client.register("web", 81, { signal: stop.signal });
    assert.deepEqual([other.id, (await client.resolve("web")).map((address) => address.slice(-2))], ["web-81", ["81"]]);
    stop.abort();
  }
  await eventually(async () => assert.deepEqual(await statuses(client), []));
});

test("registering fails without an agent, or with a value that the agent refuses", async (t) => {
  const { host, client } = await startHost(t);
  await assert.rejects(client.register("web", 80, { checks: [{ HTTP: "nonsense" }] }), InvalidArgumentError);
  await host.killAgent();
  await assert.rejects(client.register("web", 80), NoAgentError);
});

test("heartbeats outlast the agent, and a drain outlasts the program", async (t) => {
  const { host, client, warnings } = await startHost(t);
  const first = await client.register("web", 80, { ttl: 1000 });
  await host.killAgent();
  await eventually(() => assert.match(warnings.join(), /heartbeats for web-80 are failing/));
  await host.startAgent();
  await eventually(() => assert.equal(warnings[1], "heartbeats for web-80 have recovered"));
  await fetch(`http://${host.http}/v1/agent/service/maintenance/web-80?enable=true`, { method: "PUT" });
  await first.close();

  await using _ = await client.register("web", 80);

  assert.deepEqual(await statuses(client), ["maintenance"]);
});

test("a deregistered instance stays out until a new holder registers it", async (t) => {
  const { host, client, warnings } = await startHost(t);
  await using _first = await client.register("web", 80);
  await using _second = await client.register("web", 80);

  await shoal(host, "deregister", "web-80");

  await eventually(() => assert.deepEqual(warnings, Array(2).fill("web-80 was deregistered, and will not be registered again")));
  assert.deepEqual(await statuses(client), []);
  await using _third = await client.register("web", 80);
  assert.deepEqual(await statuses(client), ["passing"]);
});

test("a registration leaves another instance of its service alone", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, 79, { ID: "web" });
  const registrations = await Promise.all([80, 81].map((port) => client.register("web", port)));
  assert.equal((await client.resolve("web")).length, 3);

  await Promise.all(registrations.map(({ close }) => close()));

  assert.deepEqual(await client.resolve("web"), ["127.0.0.1:79"]);
});

test("a killed predecessor does not keep a closed instance in lookups", async (t) => {
  const { host, client } = await startHost(t);
  const killed = await startProgram(t, host, { options: "{ ttl: 600_000 }" });
  killed.child.kill("SIGKILL");
  await killed.ended;

  await (await client.register("web", 80)).close();

  assert.deepEqual(await client.resolve("web"), []);
});

test("a service can send its own heartbeats", async (t) => {
  const { client } = await startHost(t);
  await client.registerService("web", "http://[::1]/path", { ttl: 1000 });
  await eventually(async () => assert.deepEqual(await statuses(client), ["critical"]));
  await client.sendHeartbeat("web");
  assert.deepEqual(await client.resolve("web"), ["[::1]:80"]);
  await client.deregisterService("web");
  await assert.rejects(client.sendHeartbeat("web"), UnknownServiceError);
});

test("a port is in lookups exactly while one of its holders is open", async (t) => {
  const { host, client } = await startHost(t);
  const draw = seeded(7);
  const open = [];
  const closing = [];
  for (let step = 0; step < 80; step++) {
    const port = 80 + draw(3);
    if (draw(2)) open.push({ port, registration: await client.register("web", port) });
    else closing.push(open.splice(draw(open.length), 1)[0]?.registration.close());
    if (!draw(30)) await host.restartAgent();
    const expected = new Set(open.map(({ port }) => `${host.ip}:${port}`));
    await eventually(async () => {
      const found = new Set(await client.resolve("web"));
      assert.ok(found.isSupersetOf(expected), `step ${step} lacks an instance`);
      assert.deepEqual(found, expected, `step ${step}`);
    });
  }
  await Promise.all([...closing, ...open.map(({ registration }) => registration.close())]);
  assert.deepEqual(await statuses(client), []);
});

test("holders that close during a restart of the agent repeat the release that it refuses", async (t) => {
  const { host, client, warnings } = await startHost(t);
  const open = [];
  for (let port = 80; port < 120; port++) open.push(await client.register("web", port));
  // The releases follow the drain of a second, and some of them meet the agent's shutdown.
  const closing = open.map((registration, number) => sleep(3 * number).then(registration.close));
  await sleep(1050);
  await host.restartAgent();
  await Promise.all(closing);
  assert.doesNotMatch(warnings.join("\n"), /shutting down/);
});

// Each program's handler, and how the program ends. `null` means by the signal.
const ENDINGS = {
  "no handler": ["", null],
  "a handler that closes": ["process.once(SIGNAL, () => registration.close().then(() => clearInterval(alive)))", 0],
  "a handler that only stops its work": ["process.on(SIGNAL, () => clearInterval(alive))", 0],
  "a handler that exits": ["process.on(SIGNAL, () => process.exit(3))", 3],
  "a handler that throws": ["process.on(SIGNAL, () => { throw new Error() })", 1],
  "a handler that raises the signal again": ["process.once(SIGNAL, () => process.kill(process.pid, SIGNAL))", null],
  "a handler that raises it by number, and expects to die at once": [
    `process.once(SIGNAL, (_, number) => {
      (0, process.kill)(process.pid, number);
      process.exit(4);
    })`,
    null,
  ],
  "a handler that exits from a deleted directory": [
    `const { mkdtempSync, rmdirSync } = await import("node:fs");
    process.chdir(mkdtempSync((await import("node:os")).tmpdir() + "/shoal-node-"));
    rmdirSync(process.cwd());
    process.on(SIGNAL, () => process.exit(3))`,
    3,
  ],
  "a handler that raises it later": ["process.once(SIGNAL, () => setImmediate(() => process.kill(process.pid, SIGNAL)))", null],
  "a handler that acts only if it is alone": [
    `process.on(SIGNAL, function own() {
      if (process.listenerCount(SIGNAL) === 1) process.off(SIGNAL, own).kill(process.pid, SIGNAL);
    })`,
    null,
  ],
};

describe("a signal deregisters, and the process ends as it would without the package", { concurrency: 4 }, () => {
  for (const [number, [name, [handler, status]]] of Object.entries(ENDINGS).entries()) {
    for (const when of ["before", "after"]) {
      test(`${name}, ${when} registering`, async (t) => {
        const { host, client } = await startHost(t);
        const signal = ["SIGTERM", "SIGINT"][(number + when.length) % 2];
        const program = await startProgram(t, host, { [when]: handler.replaceAll("SIGNAL", `"${signal}"`) });

        program.child.kill(signal);

        assert.equal(await program.ended, status ?? signal, program.output());
        await released(client);
      });
    }
  }
});

describe("an agent that is frozen while the process ends releases the instance afterwards", { concurrency: 2 }, () => {
  for (const name of ["a handler that exits", "a handler that throws", "a handler that raises the signal again"]) {
    for (const transport of ["Unix socket", "TCP"]) {
      test(`${name}, over ${transport}`, async (t) => {
        const { host, client } = await startHost(t);
        const [handler, status] = ENDINGS[name];
        const address = transport === "TCP" ? `tcp://${host.http}` : host.socket;
        const program = await startProgram(t, host, { address, after: handler.replaceAll("SIGNAL", '"SIGTERM"') });
        await host.hang();

        program.child.kill();

        assert.equal(await program.ended, status ?? "SIGTERM");
        assert.doesNotMatch(program.output(), /shoal:/);
        await host.resume();
        await released(client);
      });
    }
  }
});

test("a close that has given up on a hung agent takes effect when the agent continues", async (t) => {
  const { host, client } = await startHost(t);
  const registration = await client.register("web", 80);
  await host.hang();
  await registration.close();

  await host.resume();

  await released(client);
});

test("a handler's close waits for callers, although the instance is already released", async (t) => {
  const { host, client } = await startHost(t);
  const program = await startProgram(t, host, { after: "process.on('SIGTERM', () => registration.close().then(() => process.exit()))" });
  const began = performance.now();

  program.child.kill();

  assert.deepEqual([await program.ended, program.output(), await statuses(client)], [0, "ready\n", []]);
  assert.ok(performance.now() - began >= 990);
});

test("the release needs neither a child process nor a change to `process`", async (t) => {
  const { host, client } = await startHost(t);
  const before = "const kill = process._kill; process.on('SIGTERM', () => process.exit(process._kill === kill ? 0 : 1))";
  const program = await startProgram(t, host, { before, flags: ["--permission", "--allow-fs-read=*", "--allow-net", "--no-warnings"] });

  program.child.kill();

  assert.deepEqual([await program.ended, program.output()], [0, "ready\n"]);
  await released(client);
});

test("an exit releases the instance after an outage of the agent, and warns during one", async (t) => {
  const { host, client } = await startHost(t);
  const after = "process.on('SIGUSR2', () => setTimeout(() => process.exit(), 200))"; // a heartbeat can be the first to reconnect
  const [early, late] = await Promise.all(["early", "late"].map((id) => startProgram(t, host, { after, options: `{ id: "${id}" }` })));
  await host.killAgent();
  early.child.kill("SIGUSR2");
  await early.ended;
  await eventually(() => assert.match(late.output(), /are failing/));
  await host.startAgent();
  await eventually(() => assert.match(late.output(), /have recovered/));

  late.child.kill("SIGUSR2");

  await eventually(async () => assert.deepEqual((await client.instances("web")).map(({ id }) => id), ["early"]));
  assert.match(early.output(), /cannot deregister early/);
});

test("without an agent, one child process tries for all registrations, and another at the exit", async (t) => {
  const { host } = await startHost(t);
  const after = `for (let port = 1; port <= 5; port++) await register("many", port);
    let children = 0;
    process.getBuiltinModule("node:child_process").spawnSync = () => ({ status: ++children });
    process.getBuiltinModule("node:module").syncBuiltinESMExports();
    process.on("exit", () => console.log("in all:", children));
    process.on("SIGTERM", () => console.log("children:", children) ?? process.exit())`;
  const program = await startProgram(t, host, { after });
  await host.killAgent();

  program.child.kill();

  await program.ended;
  assert.match(program.output(), /^children: 1$/m);
  assert.match(program.output(), /^in all: 2$/m);
});

test("an exit releases the instance although the agent has restarted during synchronous work", async (t) => {
  const { host, client } = await startHost(t);
  const after = `const { readFileSync, writeSync } = await import("node:fs");
    writeSync(1, "ready\\n");
    readFileSync(0);
    process.exit()`;
  const program = await startProgram(t, host, { after });
  await host.killAgent();
  await host.startAgent();

  program.child.stdin.end();

  assert.deepEqual([await program.ended, program.output()], [0, "ready\n"]);
  await released(client);
});

test("further signals do not keep the instance registered", async (t) => {
  const { host, client } = await startHost(t);
  const program = await startProgram(t, host, {});

  // A watcher such as `node --watch` repeats Ctrl-C at once.
  for (const until = performance.now() + 200; performance.now() < until; await sleep(0)) {
    for (let count = 0; count < 5; count++) program.child.kill("SIGINT");
  }

  assert.deepEqual([await program.ended, await statuses(client)], ["SIGINT", []]);
});

test("a hung agent delays no handler, and not the end for long", async (t) => {
  const { host } = await startHost(t);
  const program = await startProgram(t, host, { after: "process.once('SIGTERM', () => console.log('handled') ?? clearInterval(alive))" });
  await host.hang();

  program.child.kill();

  assert.equal(await program.ended, 0);
  assert.match(program.output(), /^ready\nhandled\nshoal: cannot deregister web-80, so it turns critical instead: .* did not respond/);
});

test("a lookup keeps the process alive while heartbeats to a hung agent fill the pool", async (t) => {
  const { host } = await startHost(t);
  const after = `const { Client } = await import(${JSON.stringify(import.meta.resolve("shoal-directory"))});
    for (let port = 1; port <= 40; port++) await register("many", port, { ttl: 6000 });
    process.once("SIGUSR2", () => setTimeout(lookUp, 2500));
    function lookUp() {
      clearInterval(alive);
      new Client({ timeout: 100 }).instances("web").catch((error) => console.log(error.name) ?? process.kill(process.pid, "SIGKILL"));
    }`;
  const program = await startProgram(t, host, { after });
  await host.hang();

  program.child.kill("SIGUSR2");

  await eventually(() => assert.match(program.output(), /^AgentTimeoutError$/m));
});

test("a program that runs out of work exits, and its instance goes", async (t) => {
  const { host, client } = await startHost(t);
  const program = await startProgram(t, host, { after: "clearInterval(alive)" });
  assert.deepEqual([await program.ended, program.output()], [0, "ready\n"]);
  await released(client);
});
