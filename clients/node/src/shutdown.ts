// Ends the registrations of a program that does not close them itself, on SIGTERM, SIGINT and exit.
//
// A listener changes what a signal does, so this module restores the usual outcome. If the program handles the signal, its handler
// runs at once and decides when to exit. Otherwise the signal still kills the process, but only after the registrations are closed.
import type { RequestOptions } from "node:http";
import { Worker } from "node:worker_threads";

/** A registration that the agent may still have. */
export interface OpenRegistration {
  close(): Promise<void>;
  /** The request that releases it. */
  lastRequest(): RequestOptions;
  noteFailedRelease(error: unknown): void;
}

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
const EXIT_WAIT_MS_MAX = 2000;
/** Sends the requests. Its number becomes 1 if all have succeeded, and 2 otherwise. */
const RELEASER = `
  const { requests, outcome } = process.getBuiltinModule("node:worker_threads").workerData;
  const send = (options) => new Promise((resolve) => {
    const sent = process.getBuiltinModule("node:http").request({ ...options, agent: false });
    sent.on("response", ({ statusCode }) => resolve(statusCode === 200)).on("error", () => resolve(false)).end();
  });
  Promise.all(requests.map(send)).then((results) => {
    Atomics.store(outcome, 0, results.every(Boolean) ? 1 : 2);
    Atomics.notify(outcome, 0);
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

function closeAll(signal: NodeJS.Signals): void {
  let isFatal = process.listenerCount(signal) === 1;
  // A handler may end the process by sending it the signal again, before any request of ours could leave.
  const kill = process.kill;
  let isEmitting = true;
  process.kill = (pid, sent = "SIGTERM") => {
    if (!isEmitting || pid !== process.pid || sent !== signal) return kill.call(process, pid, sent);
    isFatal = true;
    return true;
  };
  // The signal can also come again later: Ctrl-C reaches the child of `npm start` twice. A `once` listener is gone by then.
  const noteRepetition = (): void => {
    isFatal ||= process.listenerCount(signal) === 1;
  };
  // Without any listener, even for a moment, that repetition would kill the process.
  if (isFatal) process.on(signal, noteRepetition);
  process.off(signal, closeAll);
  process.nextTick(async () => {
    isEmitting = false;
    process.kill = kill;
    if (!process.listeners(signal).includes(noteRepetition)) process.prependListener(signal, noteRepetition);
    await closed;
    process.off(signal, noteRepetition);
    if (isFatal) process.kill(process.pid, signal);
  });
  const closed = Promise.all([...open].map((registration) => registration.close()));
}

/** The event loop has ended, so another thread sends the requests. */
function releaseAll(): void {
  try {
    const requests = [...open].map((registration) => registration.lastRequest());
    const outcome = new Int32Array(new SharedArrayBuffer(4));
    // The program's flags would load its instrumentation again.
    new Worker(RELEASER, { eval: true, workerData: { requests, outcome }, execArgv: [], env: {} });
    Atomics.wait(outcome, 0, 0, EXIT_WAIT_MS_MAX);
    if (Atomics.load(outcome, 0) !== 1) throw new Error("the agent did not confirm it");
  } catch (error) {
    for (const registration of open) registration.noteFailedRelease(error);
  }
}
