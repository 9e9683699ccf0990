import assert from "node:assert/strict";
import { once } from "node:events";
import { symlinkSync } from "node:fs";
import { createServer } from "node:net";
import { join, relative } from "node:path";
import test from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import * as shoalPackage from "shoal-directory";
import { eventually, put, seeded, shoal, startHost, temporaryDirectory } from "./support.ts";

const { AgentTimeoutError, Client, InvalidArgumentError, NoAgentError, NoHealthyInstanceError, ShoalError, UnknownServiceError } =
  shoalPackage;

test("lookups filter by tag, and explain an empty result", async (t) => {
  const { host, client } = await startHost(t);
  await assert.rejects(client.choose("web"), UnknownServiceError);
  await put(host, 1, { Tags: ["a&b=c"], Address: "::1", Meta: { team: "shop" } });
  await put(host, 2, { Tags: ["down"], Check: { TTL: "1h" } });
  await put(host, 3, { Priority: 1 });

  assert.deepEqual(await client.resolve("web"), ["[::1]:1"]);
  assert.equal(await client.choose("web", { tag: "a&b=c" }), "[::1]:1");
  await assert.rejects(client.choose("web", { tag: "down" }), NoHealthyInstanceError);
  const all = (await client.instances("web")).toSorted((one, other) => one.port - other.port);
  assert.deepEqual(
    all.map(({ host, status, isUsable, isStandby, meta }) => [host, status, isUsable, isStandby, meta.team]),
    [
      ["::1", "passing", true, false, "shop"],
      ["127.0.0.1", "critical", false, false, undefined],
      ["127.0.0.1", "passing", true, true, undefined],
    ],
  );
});

test("an invalid argument is named", async () => {
  const client = new Client({ address: "/no/such/socket" });
  for (const [call, pattern] of [
    [() => client.resolve(""), /the name is ''/],
    [() => client.follow("web", { tags: ["v2"] }), /'tags': expected one of tag, signal/],
    [() => client.follow("web", "v2"), /expected an object/],
    [() => client.register("web", Number.NaN), /the port is NaN/],
    [() => client.register("web", undefined), /the port is undefined/],
    [() => client.register("web", { port: 80 }), /the port is { port: 80 }/],
    [() => client.register("web", 80, { ttl: 10 }), /ttl is 10: expected a number of milliseconds from 1000/],
    [() => client.register("web", 80, { tags: "v2" }), /expected an array/],
    [() => client.register("web", 80, { meta: { version: 2 } }), /meta.version is 2/],
    [() => client.register("web", 80, { checks: [{ TCP: "a:1", Interval: 5000 }] }), /Interval is 5000/],
    [() => client.registerService("web", "redis://cache"), /expected one such as/],
  ]) {
    await assert.rejects(call, (error) => error instanceof InvalidArgumentError && pattern.test(error.message));
  }
});

test("an address splits as it was joined", () => {
  const split = (address) => Object.values(shoalPackage.splitAddress(address));
  assert.deepEqual(["[::1]:80", "a.b:0", "https://a.b/c", "http://u:p@a.b:443/"].map(split), [
    ["::1", 80],
    ["a.b", 0],
    ["a.b", 443],
    ["a.b", 443],
  ]);
});

test("a server that is no agent gives a typed error", async (t) => {
  const directory = temporaryDirectory(t);
  const responses = [
    [undefined, AgentTimeoutError],
    ["", NoAgentError],
    ["SSH-2.0\r\n", ShoalError],
    ["HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[", NoAgentError],
    ["HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n[{}]", ShoalError],
  ];
  for (const [number, [response, expected]] of responses.entries()) {
    const address = join(directory, `${number}`);
    const server = createServer((socket) => socket.once("data", () => response === undefined || socket.end(response)));
    await once(server.listen(address), "listening");
    t.after(() => server.close());
    const timeout = response === undefined ? 100 : 10_000;
    await assert.rejects(new Client({ address, timeout }).instances("web"), { name: expected.name });
  }
});

test("a signal ends a lookup, a watch and a list", async (t) => {
  const { host, client } = await startHost(t);
  const stop = new AbortController();
  const changes = client.watch("web", { signal: stop.signal });
  const list = await client.follow("web", { signal: stop.signal });
  assert.deepEqual((await changes.next()).value.instances, []);
  await host.hang();
  const pending = [changes.next(), client.resolve("web", { signal: stop.signal })];

  stop.abort("enough");

  assert.deepEqual((await Promise.allSettled(pending)).map(({ reason }) => reason), ["enough", "enough"]);
  await host.resume();
  const other = await client.follow("web");
  await Promise.all([once(other, "change"), put(host, 1)]);
  assert.deepEqual(list.instances, []);
  other.close();
});

test("a list starts without an agent, warns once, and keeps its instances in the next outage", async (t) => {
  const { host, client, warnings } = await startHost(t);
  await put(host, 1);
  await host.killAgent();

  using list = await client.follow("web");

  await assert.rejects(list.call(String, { timeout: 100 }), NoAgentError);
  const changed = once(list, "change");
  await host.startAgent();
  assert.deepEqual((await changed)[0].addresses, ["127.0.0.1:1"]);
  await host.killAgent();
  await eventually(() => assert.equal(warnings.length, 3));
  assert.match(warnings.join("\n"), /^cannot follow web; it has no instance.*\n.*current again\ncannot follow web; keeping the last/);
  assert.equal(list.choose(), "127.0.0.1:1");
});

test("an announced restart fails no lookup", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, 1);
  let isRestarting = true;
  const restarted = host.restartAgent().then(() => {
    isRestarting = false;
  });
  while (isRestarting) assert.deepEqual(await client.resolve("web"), ["127.0.0.1:1"]);
  await restarted;
});

test("an announced restart fails no lookup through symbolic links, which lead nowhere meanwhile", async (t) => {
  const { host } = await startHost(t);
  const directory = temporaryDirectory(t);
  symlinkSync(relative(directory, host.socket), join(directory, "inner"));
  symlinkSync(join(directory, "inner"), join(directory, "outer"));
  const client = new Client({ address: join(directory, "outer") });
  await put(host, 1);
  let isRestarting = true;
  const restarted = host.restartAgent().then(() => {
    isRestarting = false;
  });
  while (isRestarting) assert.deepEqual(await client.resolve("web"), ["127.0.0.1:1"]);
  await restarted;
});

test("a dropped list ends, unless it has a listener", async (t) => {
  const { host, client } = await startHost(t);
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc");
  const stop = new AbortController();
  t.after(() => stop.abort());
  const seen = [];
  const start = async () => {
    (await client.follow("web", { signal: stop.signal })).on("change", ({ addresses }) => seen.push(addresses));
    return new WeakRef(await client.follow("web"));
  };
  const dropped = await start();

  await eventually(() => {
    collect();
    assert.equal(dropped.deref(), undefined);
  });

  await put(host, 1);
  await eventually(() => assert.deepEqual(seen, [["127.0.0.1:1"]]));
});

test("the changes of a watch and of a list add up to what the agent has, also across its crashes", async (t) => {
  const { host, client } = await startHost(t);
  const stop = new AbortController();
  const copies = [new Map(), new Map()];
  const apply = (copy, { instances, added, changed, removed }) => {
    for (const { id } of removed) assert.ok(copy.delete(id));
    for (const instance of [...added, ...changed]) {
      assert.equal(copy.has(instance.id), changed.includes(instance));
      copy.set(instance.id, instance);
    }
    assert.equal(copy.size, instances.length);
  };
  (await client.follow("web", { signal: stop.signal })).on("change", (change) => apply(copies[0], change));
  const changes = client.watch("web", { signal: stop.signal });
  await changes.next();
  const watching = assert.rejects(async () => {
    for await (const change of changes) apply(copies[1], change);
  }, { name: "AbortError" });
  const summary = (instances) => [...instances].map(({ id, tags, status, isStandby }) => `${[id, tags, status, isStandby]}`).sort();

  const draw = seeded(1);
  for (let step = 0; step < 60; step++) {
    const port = 1 + draw(5);
    const kind = draw(20);
    if (kind < 12) await put(host, port, { Tags: [`v${draw(3)} ü{"Node":{}`], Priority: draw(2) });
    else if (kind < 17) await client.deregisterService(`${port}`).catch((error) => assert.ok(error instanceof UnknownServiceError));
    else if (kind < 19) await shoal(host, "maintenance", draw(2) ? "on" : "off", "--force").catch(() => {});
    else await host.killAgent().then(() => host.startAgent());
    if (draw(3)) continue;
    await eventually(async () => {
      const expected = summary(await client.instances("web"));
      assert.deepEqual(copies.map((copy) => summary(copy.values())), [expected, expected], `step ${step}`);
    });
  }
  stop.abort();
  await watching;
});
