// Requests to the agent, and errors that say what to do when one fails.
//
// Connections are kept, because opening one costs Node more than the request does. While the agent restarts, a request is repeated
// if that is safe.
import { Agent as ConnectionPool, type IncomingHttpHeaders, request } from "node:http";
import { connect, type NetConnectOpts, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { joinAddress } from "./address.ts";
import {
  AccessDeniedError,
  AgentTimeoutError,
  InvalidArgumentError,
  messageOf,
  NoAgentError,
  ShoalError,
  UnknownServiceError,
} from "./errors.ts";
import { connectionTo, noAgentAt, type Route } from "./route.ts";

const RETRY_PAUSE_MS = 20;
const SHUTTING_DOWN = "the agent is shutting down";
/** A burst of lookups must not use up the agent's connections. Blocking queries have their own, because they would starve others. */
const pools = {
  brief: new ConnectionPool({ keepAlive: true, maxSockets: 32, maxFreeSockets: 2 }),
  blocking: new ConnectionPool({ keepAlive: true, maxFreeSockets: 16 }),
};
const REFUSALS: Record<number, typeof ShoalError> = {
  400: InvalidArgumentError,
  403: AccessDeniedError,
  404: UnknownServiceError,
  409: InvalidArgumentError,
};

export interface AgentRequest {
  method?: "PUT" | "DELETE";
  path: string;
  /** JSON. */
  body?: string;
  signal?: AbortSignal | undefined;
  /** A shorter time limit for the response, in milliseconds. */
  timeout?: number;
  /** The same for all attempts together, while the agent restarts. */
  totalTimeout?: number;
  /** The request does not keep the process alive. */
  isBackground?: boolean;
  isBlocking?: boolean;
}

export interface AgentConnection {
  socket: Socket;
  to: NetConnectOpts;
  /** Formats a request without a body. */
  textOf(wanted: AgentRequest): string;
}

export interface AgentResponse {
  headers: IncomingHttpHeaders;
  body: string;
}

export function asJson(value: unknown): string {
  try {
    return JSON.stringify(value);
  } catch (cause) {
    throw new InvalidArgumentError(`the options cannot be sent: ${messageOf(cause)}`, { cause });
  }
}

/** Returns what `read` makes of a response's body. */
export function parse<Json, Result>(body: string, read: (json: Json) => Result): Result {
  try {
    return read(JSON.parse(body));
  } catch (cause) {
    throw new ShoalError(`invalid response from a server that may not be an agent: ${messageOf(cause)}`, { cause });
  }
}

function explain(error: NodeJS.ErrnoException, address: string): ShoalError {
  if (error.code === "EACCES" || error.code === "EPERM") {
    const remedy = "run this program as that user, or set socket_group and socket_mode in the agent's configuration";
    return new AccessDeniedError(`${address} belongs to another user: ${remedy}`, { cause: error });
  }
  // The queue of a Unix socket is full.
  if (error.code === "EAGAIN") return new AgentTimeoutError(`the agent at ${address} accepts no connection`, { cause: error });
  if (error.code?.startsWith("HPE_")) {
    return new ShoalError(`invalid response from ${address}, which may not be an agent: ${error.message}`, { cause: error });
  }
  return noAgentAt(address, error);
}

/** The connection was idle, and the agent has closed it meanwhile. */
class StaleConnectionError extends NoAgentError {}

/** Only once the agent has gone is it known whether it will restart. */
class ShuttingDownError extends NoAgentError {}

/** Sends requests to one agent. */
export class AgentTransport {
  readonly #route: Route;
  readonly #headers: Record<string, string>;
  /** In milliseconds. */
  readonly timeout: number;
  readonly warn: (message: string) => void;

  constructor(route: Route, token: string, timeout: number, warn: (message: string) => void) {
    if (!/^[ -~]*$/.test(token)) throw new InvalidArgumentError("the token is invalid: expected visible ASCII characters");
    this.#route = route;
    this.#headers = token ? { authorization: `Bearer ${token}` } : {};
    this.timeout = timeout;
    this.warn = warn;
  }

  /** Opens a connection outside the pools. */
  connect(): AgentConnection {
    const agent = connectionTo(this.#route.address());
    const headers = { host: "host" in agent ? joinAddress(agent.host, agent.port) : "localhost", ...this.#headers };
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
    const to = "host" in agent ? { ...agent, noDelay: true } : { path: agent.socketPath };
    return { socket: connect(to), to, textOf: ({ method = "GET", path }) => `${method} ${path} HTTP/1.1\r\n${lines.join("")}\r\n` };
  }

  /** Resolves with a response of status 200. The agent treats each of our requests the same when it comes twice. */
  async send(wanted: AgentRequest): Promise<AgentResponse> {
    const deadline = performance.now() + Math.min(wanted.totalTimeout ?? Infinity, this.timeout);
    for (;;) {
      wanted.signal?.throwIfAborted();
      try {
        return await this.#exchange(wanted, Math.min(wanted.timeout ?? Infinity, Math.max(deadline - performance.now(), 1)));
      } catch (error) {
        if (!(error instanceof NoAgentError) || performance.now() + RETRY_PAUSE_MS > deadline) throw error;
        if (error instanceof StaleConnectionError) continue;
        if (!(error instanceof ShuttingDownError) && !this.#route.mayRetry()) throw error;
        await sleep(RETRY_PAUSE_MS, null, { ref: !wanted.isBackground });
      }
    }
  }

  #exchange(wanted: AgentRequest, timeout: number): Promise<AgentResponse> {
    const address = this.#route.address();
    const { method, path, signal, isBackground, isBlocking } = wanted;
    return new Promise((resolve, reject) => {
      const agent = isBlocking ? pools.blocking : pools.brief;
      const sent = request({ ...connectionTo(address), method, path, headers: this.#headers, agent });
      const finish = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
      };
      const fail = (error: unknown): void => {
        finish();
        reject(error);
        sent.destroy();
      };
      const abort = (): void => fail(signal?.reason);
      // A response can be waiting while the event loop is blocked. It is read before an immediate runs.
      const timer = setTimeout(() => {
        const late = (): void => fail(new AgentTimeoutError(`the agent at ${address} did not respond in ${Math.round(timeout)} ms`));
        setImmediate(late);
      }, timeout);
      // A request that waits for a place in the pool has no socket yet, so only this timer keeps the process alive.
      if (isBackground) timer.unref();
      signal?.addEventListener("abort", abort);
      sent.on("socket", (socket) => (isBackground ? socket.unref() : socket.ref()));
      sent.on("error", (error) => {
        const explained = explain(error, address);
        fail(sent.reusedSocket && explained instanceof NoAgentError ? new StaleConnectionError(explained.message) : explained);
      });
      sent.on("response", (response) => {
        this.#route.noteResponse(address);
        let body = "";
        response.setEncoding("utf8").on("data", (text: string) => {
          body += text;
        });
        response.on("error", (error) => fail(explain(error, address)));
        response.on("end", () => {
          finish();
          const status = response.statusCode ?? 0;
          if (status === 200) return resolve({ headers: response.headers, body });
          const message = body.trim() || `${sent.method} ${path}: status ${status}`;
          if (message === SHUTTING_DOWN) return reject(new ShuttingDownError(message));
          reject(new (REFUSALS[status] ?? ShoalError)(message));
        });
      });
      sent.end(wanted.body);
    });
  }
}
