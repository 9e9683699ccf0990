// Tells from an error whether a request has failed because of its instance, and whether it may have been executed.
//
// Libraries wrap the error of the socket in their own, so an error's causes count too.
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { ClientRequest } from "node:http";
import { isIP, type Socket } from "node:net";
import { ShoalError, TryAnotherError } from "./errors.ts";

/** `unsent`: the instance has not executed the request. `unanswered`: it may have. `unrelated`: it is not to blame. */
export type FailureKind = "unsent" | "unanswered" | "unrelated";

/** The fields that the errors of common libraries have. */
interface ErrorFields {
  name?: unknown;
  code?: unknown;
  message?: unknown;
  details?: unknown;
  syscall?: unknown;
  erroredSysCall?: unknown;
  cause?: unknown;
  errors?: unknown[];
}

const CAUSES_MAX = 10;
/** Families of error codes, and then the names and messages of errors that have no code. */
const BROKEN_CONNECTIONS = [
  /^(ECONN[A-Z]+|EPIPE|ETIMEDOUT|E(HOST|NET)(UNREACH|DOWN)|ENOTFOUND|EAI_AGAIN|ERR_STREAM_PREMATURE_CLOSE)$/,
  /^(UND_ERR_(SOCKET|\w+_TIMEOUT|RES_CONTENT_LENGTH_MISMATCH)|HPE_INVALID_EOF_STATE|ERR_HTTP_CONTENT_LENGTH_MISMATCH)$/,
  /^ERR_HTTP2_(ERROR|(STREAM|SESSION)_ERROR|STREAM_CANCEL|(GOAWAY|INVALID)_SESSION)$/,
  // Postgres and MySQL, and then mariadb, postgres.js and MongoDB. mariadb's SQL states also cover the caller's own mistakes.
  /^(08\w{3}|57P0[1-3]|PROTOCOL_CONNECTION_LOST)$/,
  /^ER_(SOCKET(_UNEXPECTED_CLOSE|_TIMEOUT)?|CONNECTION_TIMEOUT|CMD_CONNECTION_CLOSED|SERVER_SHUTDOWN)$/,
  /^(CONNECTION_CLOSED|CONNECT_TIMEOUT|MongoNetwork(Timeout)?Error|MongoPoolClearedError|PoolClearedOnNetworkError)$/,
  /^(HTTPParserError|MaxRetriesPerRequestError|HTTP\/2: .*)$/,
  /^(Connection terminated unexpectedly|Connection is closed\.|Socket closed unexpectedly|stream has been aborted)$/,
];
const GRPC_UNAVAILABLE = 14;
/** What grpc-js itself says about a reset stream, and about the caller's own deadline. */
const GRPC_TRANSPORT_DETAILS = /^(Received RST_STREAM|Call cancelled$|Deadline exceeded after )/;

function causesOf(error: unknown): ErrorFields[] {
  const causes: ErrorFields[] = [];
  for (let link = error; typeof link === "object" && link !== null && causes.length < CAUSES_MAX; ) {
    const fields: ErrorFields = link;
    causes.push(fields);
    link = fields.cause ?? fields.errors?.[0];
  }
  return causes;
}

function isBrokenConnection({ name, code, message, details }: ErrorFields): boolean {
  // Other libraries have numeric codes too.
  if (typeof code === "number" && (typeof details === "string" || name === "ConnectError")) {
    return code === GRPC_UNAVAILABLE || GRPC_TRANSPORT_DETAILS.test(String(details));
  }
  return [code, name, message].some((text) => typeof text === "string" && BROKEN_CONNECTIONS.some((known) => known.test(text)));
}

function isFromConnecting(error: ErrorFields, address: string): boolean {
  const [, host = "", port] = /^\[?(.*?)]?:(\d+)$/.exec(address.toLowerCase()) ?? [];
  // node-fetch keeps the address only in the message.
  const message = `${error.message} `.toLowerCase();
  switch (error.syscall ?? error.erroredSysCall) {
    case "connect":
      return message.includes(isIP(host) ? ` ${host}:${port} ` : `:${port} `);
    case "getaddrinfo":
      return message.includes(` ${host} `);
    default:
      return error.code === "UND_ERR_CONNECT_TIMEOUT";
  }
}

/** What is known about one try. */
export interface TryRecord {
  readonly address: string;
  hasConnected: boolean;
}

export function classify(error: unknown, { address, hasConnected }: TryRecord, isLate: boolean): FailureKind {
  const causes = causesOf(error);
  const own = causes.find((cause) => cause instanceof ShoalError);
  // Any other error of ours is about the agent or another service.
  if (own) return own instanceof TryAnotherError ? "unsent" : "unrelated";
  if (!hasConnected && causes.some((cause) => isFromConnecting(cause, address))) return "unsent";
  return isLate || causes.some(isBrokenConnection) ? "unanswered" : "unrelated";
}

let currentTry: AsyncLocalStorage<TryRecord> | undefined;

function observeConnections(): AsyncLocalStorage<TryRecord> {
  const storage = new AsyncLocalStorage<TryRecord>();
  const fetches = new WeakMap<object, TryRecord>();
  const note = (record: TryRecord | undefined): void => {
    if (record) record.hasConnected = true;
  };
  const observe = <Event>(channel: string, handle: (event: Event, record: TryRecord) => unknown): void =>
    subscribe(channel, (event) => {
      const record = storage.getStore();
      if (record) handle(event as Event, record);
    });
  observe<{ request: object }>("undici:request:create", ({ request }, record) => fetches.set(request, record));
  subscribe("undici:client:sendHeaders", (event) => note(fetches.get((event as { request: object }).request)));
  observe<{ request: ClientRequest }>("http.client.request.start", ({ request: { socket } }, record) =>
    socket?.connecting ? socket.once("connect", () => note(record)) : note(record),
  );
  observe<{ socket: Socket }>("net.client.socket", ({ socket }, record) => socket.once("connect", () => note(record)));
  return storage;
}

/**
 * Runs a try, and records whether it gets a connection from `fetch`, `node:http` or `node:net`. The error cannot tell, because a
 * library reports the same one for its first connection, for a redirect, and for its own retry of a request that was executed.
 */
export function recordConnections<Result>(record: TryRecord, send: () => Result): Result {
  currentTry ??= observeConnections();
  return currentTry.run(record, send);
}
