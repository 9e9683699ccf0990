// What the tests share. They run real agents, and need the program `shoal` in PATH or in node_modules/.bin.
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "shoal-directory";
import { startSandbox } from "shoal-directory/sandbox";

const PATIENCE_MS = 30_000;

/** Repeats a function until it no longer throws. */
export async function eventually(check) {
  for (const deadline = performance.now() + PATIENCE_MS; ; await sleep(10)) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
  }
}

export function temporaryDirectory(t) {
  const directory = mkdtempSync(join(tmpdir(), "shoal-node-"));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

/** One agent, and a client that collects its warnings. */
export async function startHost(t, options = {}) {
  const [host] = (await startSandbox(t, { hosts: 1 })).hosts;
  const warnings = [];
  return { host, warnings, client: new Client({ address: host.socket, onWarning: (text) => warnings.push(text), ...options }) };
}

/** Runs a command of Shoal on a host, and resolves with its output. */
export async function shoal(host, ...words) {
  const { output, ended } = watchProcess(host.run("shoal", words));
  if ((await ended) !== 0) throw new Error(`shoal ${words.join(" ")} has failed: ${output()}`);
  return output();
}

/** `ended` resolves with the exit status or the signal. */
export function watchProcess(child) {
  let text = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.on("data", (more) => {
      text += more;
    });
  }
  return { child, output: () => text, ended: once(child, "close").then(([status, signal]) => status ?? signal) };
}

/** Registers an instance whose ID and port are this number. */
export async function put(host, port, more = {}) {
  const body = JSON.stringify({ Name: "web", ID: `${port}`, Address: "127.0.0.1", Port: port, ...more });
  const response = await fetch(`http://${host.http}/v1/agent/service/register`, { method: "PUT", body });
  if (!response.ok) throw new Error(await response.text());
}

/** Returns a function that draws a whole number below its argument. */
export function seeded(seed) {
  let state = Math.imul(seed + 1, 0x9e3779b1) >>> 0;
  return (below) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * below);
  };
}
