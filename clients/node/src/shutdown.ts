// Ends the registrations of a program that does not close them itself, on SIGTERM, SIGINT and exit.
//
// A listener changes what a signal does, so this module restores the usual outcome. If the program handles the signal, its handler
// runs at once and decides when to exit. Otherwise the signal still kills the process, but only after the registrations are closed.

/** A registration that the agent may still have. */
export interface OpenRegistration {
  readonly id: string;
  close(): Promise<void>;
  /** Writes its release without waiting for the response. If that is impossible in a process that `isExiting`, it warns. */
  releaseNow(isExiting: boolean, missedAgents: Set<string>): void;
}

const SIGNALS = ["SIGTERM", "SIGINT"] as const;

const open = new Set<OpenRegistration>();

export function closeAtShutdown(registration: OpenRegistration): void {
  open.add(registration);
  if (open.size === 1) process.on("exit", releaseAtExit);
  for (const signal of SIGNALS) {
    // Libraries such as signal-exit act only if theirs is the last listener, so ours runs first and removes itself.
    if (!process.listeners(signal).includes(closeAll)) process.prependListener(signal, closeAll);
  }
}

export function noteClosed(registration: OpenRegistration): void {
  if (!open.delete(registration) || open.size) return;
  process.off("exit", releaseAtExit);
  for (const signal of SIGNALS) process.off(signal, closeAll);
}

/** Whether this process holds the instance. */
export function isRegistered(id: string): boolean {
  return open.values().some((registration) => registration.id === id);
}

function closeAll(signal: NodeJS.Signals): void {
  const hasHandler = process.listenerCount(signal) > 1;
  const closed = Promise.all(open.values().map((registration) => registration.close()));
  if (hasHandler) {
    // The handler may raise the signal again, which kills the process without an `exit` event. A drain would not do, because the
    // agent lists an instance that is never released for an hour.
    releaseAll(false);
  } else {
    // Ctrl-C reaches the child of `npm start` or `node --watch` twice. Without any listener, the repetition would kill the process.
    const ignore = (): void => {};
    process.on(signal, ignore);
    void closed.then(() => process.off(signal, ignore).kill(process.pid, signal));
  }
  process.off(signal, closeAll);
}

function releaseAtExit(): void {
  releaseAll(true);
}

function releaseAll(isExiting: boolean): void {
  const missedAgents = new Set<string>();
  for (const registration of open) registration.releaseNow(isExiting, missedAgents);
}
