// Ends the registrations of a program that does not close them itself, on SIGTERM, SIGINT and exit.
//
// A listener changes what a signal does, so this module restores the usual outcome. If the program handles the signal, its handler
// runs at once and decides when to exit. Otherwise the signal still kills the process, but only after the registrations are closed.
import { spawnSync } from "node:child_process";
import type { RequestOptions } from "node:http";
import { constants } from "node:os";

/** A registration that the agent may still have. */
export interface OpenRegistration {
  readonly id: string;
  close(): Promise<void>;
  /** The request that releases it. */
  lastRequest(): RequestOptions;
  noteFailedRelease(error: unknown): void;
}

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
const EXIT_WAIT_MS_MAX = 2000;
/** Sends the requests in its input, and fails if one does. */
const RELEASER = `
  let input = "";
  process.stdin.on("data", (text) => (input += text)).on("end", () => {
    for (const options of JSON.parse(input)) {
      const sent = process.getBuiltinModule("node:http").request({ ...options, agent: false });
      sent.on("response", (response) => (process.exitCode ||= Number(response.resume().statusCode !== 200))).end();
    }
  });`;

const open = new Set<OpenRegistration>();

export function closeAtShutdown(registration: OpenRegistration): void {
  open.add(registration);
  if (open.size === 1) process.on("exit", releaseAll);
  for (const signal of SIGNALS) {
    // Libraries such as signal-exit act only if theirs is the last listener, so ours runs first and removes itself.
    if (!process.listeners(signal).includes(closeAll)) process.prependListener(signal, closeAll);
  }
}

export function noteClosed(registration: OpenRegistration): void {
  if (!open.delete(registration) || open.size) return;
  process.off("exit", releaseAll);
  for (const signal of SIGNALS) process.off(signal, closeAll);
}

/** Whether this process holds the instance. */
export function isRegistered(id: string): boolean {
  return open.values().some((registration) => registration.id === id);
}

function closeAll(signal: NodeJS.Signals): void {
  const hasHandler = process.listenerCount(signal) > 1;
  const closed = Promise.all(open.values().map((registration) => registration.close()));
  // Ctrl-C reaches the child of `npm start` or `node --watch` twice. A handler that has removed itself expects to die of that.
  const noteRepetition = (): void => {
    if (hasHandler && process.listenerCount(signal) === 1) process.kill(process.pid, signal);
  };
  // Without any listener, even for a moment, a repetition would kill the process.
  if (!hasHandler) process.on(signal, noteRepetition);
  process.off(signal, closeAll);
  const stopWatching = beforeOwnKill(noteRepetition);
  process.nextTick(async () => {
    if (hasHandler) process.prependListener(signal, noteRepetition);
    await closed;
    stopWatching();
    process.off(signal, noteRepetition);
    if (!hasHandler) process.kill(process.pid, signal);
  });
}

/**
 * A handler may end the process by sending it a signal, before any request of ours could leave. Until the returned function is called,
 * the registrations are released first. Every form of `process.kill` ends in `process._kill`, which Node keeps for such wrappers.
 */
function beforeOwnKill(ownListener: () => void): () => void {
  const internals = process as unknown as { _kill(pid: number, signal: number): number };
  const kill = internals._kill;
  let isWatching = true;
  const wrapper = (pid: number, number: number): number => {
    const name = [...SIGNALS, "SIGKILL" as const].find((known) => constants.signals[known] === number);
    const isFatal = name && process.listeners(name).every((listener) => listener === ownListener);
    if (isWatching && isFatal && [0, process.pid].includes(Math.abs(pid))) {
      releaseAll();
      process.off(name, ownListener);
    }
    return kill.call(process, pid, number);
  };
  internals._kill = wrapper;
  return () => {
    isWatching = false;
    if (internals._kill === wrapper) internals._kill = kill;
  };
}

/** The process is about to end and cannot wait for I/O, so a child sends the requests. */
function releaseAll(): void {
  if (!open.size) return;
  try {
    if (process.getBuiltinModule("node:sea").isSea()) throw new Error("a single executable has to call close");
    const input = JSON.stringify([...open].map((registration) => registration.lastRequest()));
    // The program's NODE_OPTIONS would load its instrumentation again, and its directory may have been deleted.
    const env = { ...process.env, NODE_OPTIONS: "", ELECTRON_RUN_AS_NODE: "1" };
    const { error, status } = spawnSync(process.execPath, ["-e", RELEASER], { input, env, cwd: "/", timeout: EXIT_WAIT_MS_MAX });
    if (status !== 0) throw error ?? new Error("the agent did not confirm it");
  } catch (error) {
    for (const registration of open) registration.noteFailedRelease(error);
  }
}
