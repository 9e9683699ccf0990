// Which socket a client uses, and how long it waits for an agent that has gone away.
//
// The default follows from the environment by the same rules as in the agent, so that both agree without any configuration.
import { lstatSync, readlinkSync, type Stats, statSync } from "node:fs";
import { dirname, isAbsolute } from "node:path";
import { splitAddress } from "./address.ts";
import { AccessDeniedError, NoAgentError } from "./errors.ts";

const SYSTEM_SOCKET = "/run/shoal/agent.sock";
const OUTAGE_MS_MAX = 1800;
/** As in Linux. */
const SYMBOLIC_LINKS_MAX = 40;

/** Returns a variable without the quotes that some programs keep when they read variables from a file. */
function variable(name: string): string {
  return (process.env[name] ?? "").trim().replace(/^(["'])(.*)\1$/, "$2");
}

/** Like `lstatSync`, for a path that this user may not be allowed to see. */
function describe(path: string): Stats | undefined {
  try {
    return lstatSync(path, { throwIfNoEntry: false });
  } catch {
    return undefined;
  }
}

/** Node's permission model can hide a path at which the program may still connect. */
function mayExist(path: string): boolean {
  return process.permission?.has("fs.read", path) === false || describe(path) !== undefined;
}

/** Returns the options of `http.request` for the address of an agent. */
export function connectionTo(address: string): { socketPath: string } | { host: string; port: number } {
  return /^(tcp|http):\/\//.test(address) ? splitAddress(address) : { socketPath: address.replace(/^unix:/, "") };
}

export function noAgentAt(address: string, cause: Error): NoAgentError {
  const remedy = /^[^/]+:\d+$/.test(address)
    ? `expected the path of a socket, or tcp://${address}`
    : "start one on this host with `shoal agent`, or set SHOAL_SOCKET to the socket of a running one";
  // A mock of the network explains itself only in its message.
  const why = "syscall" in cause && "code" in cause ? cause.code : cause.message;
  return new NoAgentError(`no agent at ${address} (${why}): ${remedy}`, { cause });
}

function noSocketAt(path: string): NoAgentError {
  return noAgentAt(path, new Error("no such socket"));
}

/** Follows symbolic links. Unlike `realpathSync`, it does not need the last file, which a stopping agent removes at any moment. */
function finalTarget(path: string, links = 0): string {
  if (links === SYMBOLIC_LINKS_MAX || !describe(path)?.isSymbolicLink()) return path;
  const target = readlinkSync(path);
  return finalTarget(isAbsolute(target) ? target : `${dirname(path)}/${target}`, links + 1);
}

/** An agent writes to its socket's lock file when it stops for a restart. */
function isRestarting(address: string): boolean {
  try {
    const lock = statSync(`${finalTarget(address.replace(/^unix:/, ""))}.lock`);
    return lock.size > 0 && Math.abs(Date.now() - lock.mtimeMs) < OUTAGE_MS_MAX;
  } catch {
    return false;
  }
}

/** What a client remembers about its agent. */
export class Route {
  /** The path of a Unix socket, or `tcp://HOST:PORT`. */
  readonly own: string;
  /** Whether the user has named it, and therefore trusts whoever listens there. */
  readonly isChosen: boolean;
  readonly #retriesOutages: boolean;
  #answered: string | undefined;
  /** All requests share this deadline, so that a long outage fails fast. */
  #outageEnds: number | undefined;

  /** Without `given`, the address follows from the environment of this moment. */
  constructor(given: string | undefined, retriesOutages: boolean) {
    const chosen = given || variable("SHOAL_SOCKET");
    const user = process.geteuid?.() ?? 0;
    const runtime = variable("XDG_RUNTIME_DIR");
    const directory = runtime ? `${runtime}/shoal` : `${variable("TMPDIR") || "/tmp"}/shoal-${user}`;
    this.own = chosen || (user === 0 ? SYSTEM_SOCKET : `${directory}/agent.sock`);
    this.isChosen = Boolean(chosen);
    this.#retriesOutages = retriesOutages;
  }

  /** Returns where the next request goes: to this user's agent if there is one, and otherwise to the system's. */
  address(): string {
    if (this.isChosen || this.own === SYSTEM_SOCKET) return this.own;
    if (this.#answered === SYSTEM_SOCKET) return SYSTEM_SOCKET;
    // Below /tmp, anybody can create the default path before this user does. Node cannot ask who listens at a socket, but the
    // file belongs to the user who has bound it.
    const files = [describe(dirname(this.own)), describe(this.own)];
    const isStrangers = files.some((file) => file && file.uid !== 0 && file.uid !== process.geteuid?.());
    // A socket that refuses connections belongs to a crashed agent, whose cluster may differ from the system's.
    if (files.every(Boolean) && !isStrangers) return this.own;
    if (!this.#answered && !isStrangers && isRestarting(this.own)) throw noSocketAt(this.own);
    if (!this.#answered && mayExist(dirname(SYSTEM_SOCKET))) return SYSTEM_SOCKET;
    if (isStrangers) {
      const remedy = "if you trust that user, set SHOAL_SOCKET to it";
      throw new AccessDeniedError(`${this.own} belongs to another user, so nothing was sent: ${remedy}`);
    }
    throw noSocketAt(this.#answered ?? `${this.own} or ${SYSTEM_SOCKET}`);
  }

  /** Keeps to the first socket that responds. */
  noteResponse(address: string): void {
    this.#answered ??= address;
    this.#outageEnds = undefined;
  }

  /** Returns whether the agent may just be restarting. Otherwise the caller's fallback must not wait. */
  mayRetry(): boolean {
    if (this.#retriesOutages && this.#answered) {
      this.#outageEnds ??= performance.now() + OUTAGE_MS_MAX;
      return performance.now() < this.#outageEnds;
    }
    if (this.#answered) return isRestarting(this.#answered);
    return isRestarting(this.own) || (!this.isChosen && isRestarting(SYSTEM_SOCKET));
  }
}
