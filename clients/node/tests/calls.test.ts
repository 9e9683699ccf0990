// tests/system/calls has the real libraries against every kind of failure.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import http2 from "node:http2";
import { text } from "node:stream/consumers";
import test from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { NoAgentError, TryAnotherError } from "shoal-directory";
import { eventually, put, seeded, startHost } from "./support.ts";

const withCode = (code, more = {}) => Object.assign(new Error("failed"), { code, ...more });

async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  t.after(() => server.closeAllConnections?.());
  return server.address().port;
}

test("each try follows the manual's rule", async (t) => {
  const { host, client } = await startHost(t);
  for (const port of [1, 2, 3, 4]) await put(host, port, { Priority: port === 4 ? 1 : 0 });
  const cyclic = new Error("cyclic");
  cyclic.cause = cyclic;
  const outcomes = {
    responds: () => [],
    unsent: (address) => [new TryAnotherError(), new Error("", { cause: withCode("", { syscall: "connect", message: `at ${address}` }) })],
    unanswered: () => [
      withCode("ECONNRESET"),
      withCode(14, { details: "unavailable" }),
      withCode(4, { details: "Deadline exceeded after 0.300s,remote_addr=127.0.0.1:1" }),
      withCode(1, { details: "Call cancelled" }),
      new AggregateError([withCode("ETIMEDOUT")]),
      withCode("CONNECTION_CLOSED"),
      withCode("ER_SOCKET_UNEXPECTED_CLOSE", { sqlState: "08S01" }),
      withCode(undefined, { name: "MongoNetworkError" }),
      withCode("ECONNREFUSED", { syscall: "connect", message: "at 10.0.0.1:80" }),
    ],
    unrelated: () => [null, "text", cyclic, withCode(14), withCode("ER_SELF_SIGNED", { sqlState: "08000" }), withCode("ER_NET_PACKET_TOO_LARGE", { sqlState: "08S01", errno: 1153 }), withCode("ER_SERVER_SSL_DISABLED", { sqlState: "08S01" }), withCode(4, { details: "the database is slow" }), new NoAgentError("", { cause: withCode("EPIPE") })],
  };
  for (let seed = 0; seed < 100; seed++) {
    const draw = seeded(seed);
    using list = await client.follow("web");
    const avoided = new Set();
    for (let number = 0; number < 8; number++) {
      const options = { timeout: 60_000, idempotent: draw(2) === 1, standby: draw(2) === 1 };
      const tries = [];
      const request = (address) => {
        const kind = Object.keys(outcomes)[draw(4)];
        const errors = outcomes[kind](address);
        tries.push({ address, kind, value: errors.length ? errors[draw(errors.length)] : address });
        if (errors.length) throw tries.at(-1).value;
        return address;
      };

      const result = await list.call(request, options).catch((error) => error);

      assert.equal(result, tries.at(-1).value);
      for (const [at, { address, kind }] of tries.entries()) {
        const candidates = [1, 2, 3, 4].slice(0, options.standby ? 4 : 3).map((port) => `127.0.0.1:${port}`);
        const cost = (other) =>
          100 * tries.slice(0, at).filter((earlier) => earlier.address === other).length + 10 * avoided.has(other) + other.endsWith("4");
        assert.ok(candidates.includes(address) && cost(address) === Math.min(...candidates.map(cost)), `seed ${seed}`);
        const isRetried = at < 2 && (kind === "unsent" || (kind === "unanswered" && options.idempotent));
        assert.equal(at < tries.length - 1, isRetried, `seed ${seed}`);
        if (kind === "unsent" || kind === "unanswered") avoided.add(address);
        else avoided.delete(address);
      }
    }
  }
});

test("choices follow the weights, and an avoided instance gives way to a standby", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, 1);
  await put(host, 2, { Weights: { Passing: 3, Warning: 1 } });
  await put(host, 3, { Priority: 1 });
  using list = await client.follow("web");

  const light = Array.from({ length: 10_000 }, () => list.choose()).filter((address) => address !== "127.0.0.1:2");

  assert.ok(Math.abs(light.length - 2500) < 300, `${light.length}`);
  assert.deepEqual(new Set(light), new Set(["127.0.0.1:1"]));
  for (const address of list.addresses) list.avoid(address);
  assert.equal(list.choose(), "127.0.0.1:3");
});

test("a timeout counts against the instance, but the caller's own signal does not", async (t) => {
  const { host, client } = await startHost(t);
  const hanging = createServer(() => {});
  await put(host, await listen(t, hanging));
  await put(host, await listen(t, createServer((_, response) => response.end("standby"))), { Priority: 1 });
  const { call } = await client.follow("web", { signal: t.signal });
  const get = async (address, signal) => (await fetch(`http://${address}/`, { signal })).text();
  const options = { timeout: 60_000, idempotent: true, standby: true };

  for (const _ of [1, 2]) {
    const stop = new AbortController();
    hanging.once("request", () => stop.abort());
    await assert.rejects(call(get, { ...options, signal: stop.signal }), { name: "AbortError" });
  }

  assert.equal(await call(get, { ...options, timeout: 1000 }), "standby");
  assert.equal(await call(get, options), "standby");
});

test("the timeout also covers a body that is read after the call", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, await listen(t, createServer((_, response) => response.write("part"))));
  using list = await client.follow("web");

  const get = (address, signal) => fetch(`http://${address}/`, { signal: AbortSignal.any([signal, t.signal]) });

  await assert.rejects(async () => (await list.call(get, { timeout: 1000 })).text(), { name: "TimeoutError" });
});

test("a shared signal keeps no finished try, although the request has left a listener", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, 1);
  using list = await client.follow("web");
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc");
  const signals = [];
  const request = (_, signal) => {
    signal.addEventListener("abort", () => {});
    return signals.push(new WeakRef(signal));
  };

  for (let count = 0; count < 100; count++) await list.call(request, { timeout: 600_000, signal: t.signal });

  await eventually(() => {
    collectGarbage();
    assert.ok(signals.filter((signal) => signal.deref()).length <= 1);
  });
});

test("the caller's signal also covers a body that is read after the call", async (t) => {
  const { host, client } = await startHost(t);
  await put(host, await listen(t, createServer((_, response) => response.write("part"))));
  using list = await client.follow("web");
  const stop = new AbortController();
  const response = await list.call((address, signal) => fetch(`http://${address}/`, { signal }), { timeout: 60_000, signal: stop.signal });

  stop.abort();

  await assert.rejects(response.text(), { name: "AbortError" });
});

test("a reset HTTP/2 stream is retried only if that is safe", async (t) => {
  const { host, client } = await startHost(t);
  const resetting = (stream) => stream.on("error", () => {}).close(http2.constants.NGHTTP2_INTERNAL_ERROR);
  await put(host, await listen(t, http2.createServer().on("stream", resetting)));
  await put(host, await listen(t, http2.createServer((_, response) => response.end("standby"))), { Priority: 1 });
  const get = (address, signal) => {
    const session = http2.connect(`http://${address}`);
    return text(session.request({}, { signal })).finally(() => session.close());
  };
  const call = async (idempotent) => {
    using list = await client.follow("web");
    return list.call(get, { timeout: 60_000, idempotent, standby: true }).catch((error) => error.code);
  };

  assert.deepEqual([await call(false), await call(true)], ["ERR_HTTP2_STREAM_ERROR", "standby"]);
});
