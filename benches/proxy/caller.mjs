// The Node libraries. libraries.py describes the arguments and the output.
import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

/** @typedef {() => Promise<unknown>} Request */

/**
 * Imports a package whose types the repository's lints do not have.
 * @param {string} name
 */
const load = async (name) => (await import(name)).default;

// Without a listener, an `error` event ends the process. A failed request also rejects, and is recorded there.
const ignore = () => {};

/** @type {Record<string, (host: string, port: number) => Promise<Request>>} */
const libraries = {
  async ioredis(host, port) {
    const Redis = await load("ioredis");
    const client = new Redis(port, host).on("error", ignore);
    return () => client.get("key");
  },
  async "node-redis"(host, port) {
    const { createClient } = await load("redis");
    const client = createClient({ url: `redis://${host}:${port}` }).on("error", ignore);
    await client.connect();
    return () => client.get("key");
  },
  async "node-pg"(host, port) {
    const { Pool } = await load("pg");
    const pool = new Pool({ host, port, user: "postgres" }).on("error", ignore);
    return () => pool.query("SELECT 1");
  },
  async fetch(host, port) {
    return async () => (await fetch(`http://${host}:${port}/`)).text();
  },
  async "grpc-js"(host, port) {
    const grpc = await load("@grpc/grpc-js");
    const client = new grpc.Client(`${host}:${port}`, grpc.credentials.createInsecure());
    return () =>
      new Promise((resolve, reject) => {
        /** @param {Error | null} error */
        const done = (error) => (error ? reject(error) : resolve(null));
        client.makeUnaryRequest("/Echo/Echo", Buffer.from, Buffer.from, "hello", done);
      });
  },
};

/**
 * @param {string} worker
 * @param {Request} request
 * @param {number} tickMs
 */
async function work(worker, request, tickMs) {
  /** @param {string} event */
  const record = (event) => writeSync(1, `@ ${worker} ${Date.now()} ${event}\n`);
  for (;;) {
    await sleep(tickMs - (Date.now() % tickMs));
    record("start");
    try {
      await request();
      record("ok");
    } catch (error) {
      record(`error ${JSON.stringify(String(error))}`);
    }
  }
}

const [workers, tickMs, ...targets] = process.argv.slice(2);
for (const target of targets) {
  const [library, host, port] = target.split(",");
  const request = await libraries[library](host, Number(port));
  for (let number = 0; number < Number(workers); number++) {
    work(`${target} ${number}`, request, Number(tickMs));
  }
}
