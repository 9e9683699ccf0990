// Registers a service with this host's Shoal agent, and calls other services so that one bad host costs no request.
// Copy this file into your project. It needs Node.js 26 and no packages.
// Shoal's docs/any-language.md has examples and the rule.
import { AsyncLocalStorage } from "node:async_hooks";
import { spawnSync } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { isIP } from "node:net";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const socketPath = process.env.SHOAL_SOCKET || "/run/shoal/agent.sock";
const TRIES = 3;
const AVOID_MS = 10_000;
const FORGET_MS = 60_000;
// Error codes of Node, fetch, got, Postgres and MySQL, and the messages of libraries that have no code for this.
const NETWORK_ERRORS = [
  /^(ECONN[A-Z]+|EPIPE|ETIMEDOUT|E(HOST|NET)UNREACH|ENOTFOUND|EAI_AGAIN|ERR_STREAM_PREMATURE_CLOSE)$/,
  /^(UND_ERR_(SOCKET|\w+_TIMEOUT|RES_CONTENT_LENGTH_MISMATCH)|HPE_INVALID_EOF_STATE|ERR_HTTP_CONTENT_LENGTH_MISMATCH)$/,
  /^(08\w{3}|57P0[1-3]|PROTOCOL_CONNECTION_LOST)$/,
  /^(Connection terminated unexpectedly|Connection is closed\.|stream has been aborted)$/,
];

/** Throw this from a request that the instance is known not to have executed, such as after status 503. */
export class TryAnotherError extends Error {}

/** Asks the agent. A request in the background does not keep the process alive.
 * @param {string} method @param {string} path @param {{ body?: object, background?: boolean }} options */
async function api(method, path, { body, background }) {
  const signal = AbortSignal.timeout(10_000); // longer than a blocking query's wait
  const sent = httpRequest({ socketPath, method, path: `/v1/${path}`, signal, agent: false });
  sent.on("error", () => {}); // after the headers, reading the body reports the error
  if (background) sent.on("socket", (socket) => socket.unref());
  const [response] = await once(sent.end(JSON.stringify(body)), "response");
  const [status, content] = [response.statusCode, await text(response)];
  if (status !== 200) throw Object.assign(new Error(`${path}: ${content}`), { status });
  return { content, index: response.headers["x-consul-index"] };
}

/** Repeats `step` while `wanted`, and logs the start of each outage.
 * @param {() => number} pause in ms @param {() => Promise<unknown>} step */
async function repeat(pause, step, wanted = () => true) {
  for (let failing = false; wanted(); ) {
    await sleep(failing ? 250 : pause(), null, { ref: false });
    try {
      await step();
      failing = false;
    } catch (error) {
      if (!failing) console.error(`shoal: ${error}; retrying`);
      failing = true;
    }
  }
}

/** Keeps the instance NAME-PORT registered until SIGTERM, SIGINT or exit. Rejects if the first attempt fails.
 * @param {string} name @param {number} port */
export async function register(name, port) {
  const ID = `${name}-${port}`;
  const body = { ID, Name: name, Port: port, Check: { TTL: "10s", DeregisterCriticalServiceAfter: "1h" } };
  const pass = (background = true) => api("PUT", `agent/check/pass/service:${encodeURIComponent(ID)}`, { background });
  const add = (background = true) =>
    api("PUT", "agent/service/register", { body, background }).then(() => pass(background));
  await add(false);
  let registered = true;
  const heartbeat = async () => {
    if (!registered) return;
    // Status 404 means that the agent has lost the instance.
    await pass().catch((error) => (registered && error.status === 404 ? add() : Promise.reject(error)));
  };
  repeat(() => 1000, heartbeat);

  // An exiting process cannot wait for I/O, so a child process sends the request.
  const deregister = () => {
    const options = { socketPath, method: "PUT", path: `/v1/agent/service/deregister/${encodeURIComponent(ID)}` };
    const script = `require("http").request(${JSON.stringify(options)}, () => process.exit()).end()`;
    const env = { ...process.env, NODE_OPTIONS: "" };
    if (registered) spawnSync(process.execPath, ["-e", script], { timeout: 2000, env });
    registered = false;
  };
  process.once("exit", deregister);
  for (const signal of /** @type {const} */ (["SIGTERM", "SIGINT"])) {
    process.prependOnceListener(signal, () => {
      deregister();
      // If the application has a handler, that decides when to exit. Otherwise the signal has its default effect.
      if (process.listenerCount(signal) === 0) process.kill(process.pid, signal);
    });
  }
}

/** Returns whether the error or a cause of it matches.
 * @param {any} error @param {(error: any) => boolean} test @returns {boolean} */
const causedBy = (error, test) => Boolean(error) && (test(error) || causedBy(error.cause ?? error.errors?.[0], test));
/** @param {any} error */
const isNetworkError = ({ code, message }) => NETWORK_ERRORS.some((known) => known.test(code) || known.test(message));
/** Returns whether the error is from connecting to this address. @param {any} error @param {string} address */
function isConnectError(error, address) {
  const [, host, port] = /^\[?(.*?)]?:(\d+)$/.exec(address.toLowerCase()) ?? [];
  // node-fetch keeps the address only in the message.
  const [syscall, message] = [error.syscall ?? error.erroredSysCall, `${error.message} `.toLowerCase()];
  if (syscall === "connect") return message.includes(isIP(host) ? ` ${host}:${port} ` : `:${port} `);
  if (syscall === "getaddrinfo") return message.includes(` ${host} `);
  return error.code === "UND_ERR_CONNECT_TIMEOUT";
}

// A library reports the same error for its first connection, for a redirect, and for its own retry of a request that was
// executed. So each try records whether it has had a connection, from the events of fetch, node:http and node:net.
/** @type {AsyncLocalStorage<() => void>} */
const onConnection = new AsyncLocalStorage();
const fetches = new WeakMap();
/** @type {Record<string, (event: any, report?: () => void) => unknown>} */
const observers = {
  "undici:request:create": ({ request }, report) => fetches.set(request, report),
  "undici:client:sendHeaders": ({ request }) => fetches.get(request)?.(),
  "http.client.request.start": ({ request: { socket } }, report) =>
    report && (socket.connecting ? socket.once("connect", report) : report()),
  "net.client.socket": ({ socket }, report) => report && socket.once("connect", report),
};
for (const [channel, observe] of Object.entries(observers)) {
  subscribe(channel, (event) => observe(event, onConnection.getStore()));
}

/** The instances of one rank. Each has the sum of the weights up to its own.
 * @typedef {{ address: string, weight: number, sum: number, standby: boolean }[]} Group */

/** Returns an address at random by weight. @param {Group} group */
function draw(group) {
  let [low, high] = [0, group.length - 1];
  for (const point = Math.random() * group[high].sum; low < high; ) {
    const middle = (low + high) >> 1;
    if (group[middle].sum > point) high = middle;
    else low = middle + 1;
  }
  return group[low].address;
}

/** @param {Group} group @param {Omit<Group[0], "sum">} instance */
function append(group, instance) {
  group.push({ ...instance, sum: (group.at(-1)?.sum ?? 0) + instance.weight });
  return group;
}

/** Returns a list whose groups stay current until it is dropped. @param {string} name */
async function watch(name) {
  const list = { groups: /** @type {Group[]} */ ([]) };
  const held = new WeakRef(list);
  let [index, pause] = ["0", 5];
  const update = async (background = true) => {
    const [path, before] = [`health/service/${encodeURIComponent(name)}?ranked&prefer=passing&wait=5s&index=`, index];
    index = "0"; // after a failure, ask without waiting
    const response = await api("GET", path + before, { background });
    const [entries, groups] = [JSON.parse(response.content), /** @type {Group[]} */ ([])];
    for (const { Node, Service, Rank, Weight, LeftOut } of entries) {
      if (Rank === undefined) continue; // only usable instances have a rank
      const host = Service.Address || Node.Address;
      const address = `${host.includes(":") ? `[${host}]` : host}:${Service.Port}`;
      groups[Rank] = append(groups[Rank] ?? [], { address, weight: Weight || 1e-9, standby: LeftOut === "standby" });
    }
    Object.assign(held.deref() ?? {}, { groups: groups.filter(Boolean) });
    // After a change, the pause grows with the list, so that a deployment cannot take the application's core.
    [index, pause] = [response.index, ["0", response.index].includes(before) ? 5 : 5 + entries.length / 5];
  };
  await update(false);
  const isHeld = () => Boolean(held.deref());
  repeat(() => pause, update, isHeld);
  return list;
}

/** Follows a service until the result is dropped, and keeps the last list while the agent is away.
 * Rejects if the first lookup fails. @param {string} name */
export async function follow(name) {
  const list = await watch(name);
  /** When each failed address is due for a trial. @type {Map<string, number>} */
  const failed = new Map();

  /** @param {string[]} tried @param {boolean} standby */
  function choose(tried, standby) {
    /** @param {string} address */
    const doubt = (address) =>
      2 * tried.filter((other) => other === address).length + +((failed.get(address) ?? 0) > performance.now());
    let best;
    for (const group of list.groups.filter(([first]) => standby || !first.standby)) {
      let address = draw(group);
      // Drawing again among the best after a miss gives each of those its exact share.
      if (doubt(address)) {
        const doubts = group.map((instance) => doubt(instance.address));
        const least = doubts.reduce((one, other) => Math.min(one, other));
        address = draw(group.filter((_, at) => doubts[at] === least).reduce(append, []));
      }
      if (!best || doubt(address) < doubt(best)) best = address;
      if (!doubt(best)) break;
    }
    return best;
  }

  return {
    /** Returns the result of `request` for one instance. After a network error or a timeout, avoids that instance, and
     * tries another if the request was not sent or is idempotent. Other errors are thrown at once.
     * @template T
     * @param {(address: string, signal: AbortSignal) => Promise<T>} request makes one request, and obeys the signal
     * @param {{ timeout: number, idempotent?: boolean, standby?: boolean }} options `timeout` is in ms, for each try */
    async call(request, { timeout, idempotent = false, standby = false }) {
      if (!(timeout > 0)) throw new RangeError(`timeout is ${timeout}: expected a positive number of milliseconds`);
      let lastError;
      for (const tried = []; tried.length < TRIES; ) {
        const address = choose(tried, standby);
        if (!address) break;
        tried.push(address);
        // One call tries a failed instance, and keeps the others away.
        const isTrial = failed.has(address);
        if (isTrial) failed.set(address, performance.now() + Math.max(AVOID_MS, timeout));
        const signal = AbortSignal.timeout(Math.ceil(timeout));
        let connected = false;
        const report = () => {
          connected = true;
        };
        try {
          const send = () => request(address, signal);
          const result = await (idempotent ? send() : onConnection.run(report, send));
          if (isTrial) failed.delete(address);
          return result;
        } catch (error) {
          const unsent =
            causedBy(error, (cause) => cause instanceof TryAnotherError) ||
            (!connected && causedBy(error, (cause) => isConnectError(cause, address)));
          if (!(unsent || signal.aborted || causedBy(error, isNetworkError))) {
            if (isTrial) failed.delete(address);
            throw error;
          }
          for (const [other, due] of failed) if (due < performance.now() - FORGET_MS) failed.delete(other);
          failed.set(address, performance.now() + AVOID_MS);
          if (!(unsent || idempotent)) throw error;
          lastError = error;
        }
      }
      throw lastError ?? new Error(`no instance of ${name} is usable: \`shoal services ${name}\` says why`);
    },
  };
}
