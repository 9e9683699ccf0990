// Releases a holder from a process that is about to end, and therefore cannot wait for I/O.
//
// Node writes to an open socket at once, but needs its event loop to connect, and to send a request of `node:http`. So a registration
// keeps a connection open for its release. It cannot share the heartbeats' connection, because the agent ignores further requests
// once it has failed to deliver a response.
import { spawnSync } from "node:child_process";
import type { Socket } from "node:net";
import type { AgentConnection, AgentRequest, AgentTransport } from "./transport.ts";

/** A process that ends within this time after a restart of the agent may have no connection yet. */
const RECONNECT_PAUSE_MS = 50;
const CHILD_WAIT_MS_MAX = 2000;
/** Sends the request in its input, and fails unless the agent confirms it. */
const CHILD = `
  const { to, request } = JSON.parse(process.getBuiltinModule("node:fs").readFileSync(0));
  const socket = process.getBuiltinModule("node:net").connect(to);
  process.exitCode = 1;
  socket.once("data", (response) => process.exit(Number(!String(response).startsWith("HTTP/1.1 200")))).write(request);`;

/** Call `open` with the first claim, and `close` once the holder is released. */
export class GoodbyeConnection {
  #socket: Socket | undefined;
  #reconnection: NodeJS.Timeout | undefined;
  #request = "";
  #to: AgentConnection["to"] | undefined;
  #isClosed = false;

  /** Resolves once the first attempt has succeeded or failed. Until `close`, it reconnects whenever the connection ends. */
  open(agent: AgentTransport, release: AgentRequest): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const reconnect = (): void => {
      resolve();
      if (!this.#isClosed) this.#reconnection = setTimeout(() => this.open(agent, release), RECONNECT_PAUSE_MS).unref();
    };
    try {
      const { socket, to, textOf } = agent.connect();
      this.#to = to;
      this.#socket = socket.on("error", () => {}).on("close", reconnect);
      // The agent's HTTP server cancels a request if EOF follows it directly. An extra empty line is valid (RFC 9112, section 2.2).
      this.#request = `${textOf(release)}\r\n`;
      // Only the first attempt keeps the process alive, until its response.
      if (this.#reconnection) socket.unref();
      socket.once("data", () => socket.unref()).once("data", () => resolve());
      // A stopping agent would wait for the first request of an unused connection.
      socket.write(textOf({ path: "/v1/shoal/holders" }));
    } catch {
      reconnect();
    }
    return promise;
  }

  /** Writes the release, and returns whether the kernel has accepted it. */
  send(): boolean {
    if (!this.#socket?.writable || this.#socket.connecting) return false;
    this.#socket.write(this.#request);
    return !this.#socket.errored;
  }

  /**
   * The last resort of an exiting process whose connection has ended, as when the agent has restarted during synchronous work. Only
   * another process can still connect. Returns whether the agent has confirmed the release. Each child blocks the program, so
   * `missed` collects the agents that need no further try in this round of releases.
   */
  sendFromChild(missed: Set<string>): boolean {
    const agent = JSON.stringify(this.#to);
    if (!this.#to || missed.has(agent) || process.getBuiltinModule("node:sea").isSea()) return false;
    const input = JSON.stringify({ to: this.#to, request: this.#request });
    // The program's NODE_OPTIONS would load its instrumentation again, and its directory may have been deleted.
    const env = { ...process.env, NODE_OPTIONS: "", ELECTRON_RUN_AS_NODE: "1" };
    try {
      const { status } = spawnSync(process.execPath, ["-e", CHILD], { input, env, cwd: "/", timeout: CHILD_WAIT_MS_MAX });
      if (status !== 0) missed.add(agent);
      return status === 0;
    } catch {
      // The permission model forbids child processes.
      return false;
    }
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#reconnection);
    this.#socket?.destroy();
  }
}
