// The benchmark's Node caller. See callers.py for its usage.
import { once } from "node:events";
import { Agent, get } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { follow } from "../../clients/node/src/index.ts";

const [name, connections, count, intervalMs] = process.argv.slice(2);
const agent = new Agent({ keepAlive: connections === "kept" });
const timeout = Number(process.env.TRY_TIMEOUT_MS);
const service = await follow(name);

/**
 * @param {string} address
 * @param {AbortSignal} signal
 * @returns {Promise<string>}
 */
function request(address, signal) {
  return new Promise((resolve, reject) => {
    get(`http://${address}/`, { agent, signal }, (response) => {
      text(response).then((body) => resolve(response.statusCode === 200 ? body : "failed"), reject);
    }).on("error", reject);
  });
}

/**
 * Returns the request's line of output.
 * @param {number} due when the request should have started, so that a late start is not hidden
 */
async function measure(due) {
  const body = await service.call(request, { timeout, idempotent: true }).catch((error) => {
    console.error(error);
    return "failed";
  });
  return `${((performance.now() - due) / 1000).toFixed(4)} ${body}\n`;
}

console.log("ready");
await once(process.stdin, "data");
const start = performance.now();
const interval = Number(intervalMs);
const lines = [];
for (let index = 0; index < Number(count); index++) {
  if (interval) {
    const due = start + index * interval;
    await sleep(Math.max(due - performance.now(), 0));
    lines.push(measure(due));
  } else {
    lines.push(await measure(performance.now()));
  }
}
process.stdout.write((await Promise.all(lines)).join(""), () => process.exit());
