// Turns the options of `register` into a service definition of the agent's API.
import { checkOptions, invalid, milliseconds, quoted } from "./arguments.ts";

/**
 * A check that the agent runs. It has the fields of `RegisterCheck` in Shoal's docs/reference/api-schemas.md, whose
 * durations are strings such as `"5s"`.
 */
export interface CheckDefinition {
  /** A URL that must respond with status 2xx. */
  HTTP?: string;
  /** A `HOST:PORT` that must accept connections. */
  TCP?: string;
  /** `HOST:PORT[/SERVICE]` of a gRPC health service. */
  GRPC?: string;
  Interval?: string;
  Timeout?: string;
  [field: string]: unknown;
}

/** The options of `register`. */
export interface RegisterOptions {
  /** An IP address or host name. The default is this host's address. */
  address?: string | undefined;
  /** Unique on this host. The default is `NAME-PORT`, or the name for a single writer, whose processes share one instance. */
  id?: string | undefined;
  tags?: readonly string[] | undefined;
  meta?: Readonly<Record<string, string>> | undefined;
  /** The share of traffic, relative to other instances. The default is the weight of a definition with the same ID, or else 1. */
  weight?: number | undefined;
  /** Above 0 for a standby, which lookups return only if no instance with a lower number is usable. */
  priority?: number | undefined;
  /** Callers get every instance of the service, whatever its zone and priority. */
  allInstances?: boolean | undefined;
  /** Callers get an instance of the service only while it is the only one that passes. */
  singleWriter?: boolean | undefined;
  /** The instance is critical after this many milliseconds without a heartbeat. The default is 10,000. */
  ttl?: number | undefined;
  /** Further checks, such as `{ HTTP: "http://127.0.0.1:8080/health", Interval: "5s" }`. */
  checks?: readonly CheckDefinition[] | undefined;
  /** Cancels the registration, or closes it later. */
  signal?: AbortSignal | undefined;
}

const OPTIONS = ["address", "id", "tags", "meta", "weight", "priority", "allInstances", "singleWriter", "ttl", "checks", "signal"];
const TTL_MS = 10_000;
/** The agent removes the instance of a program that has crashed once it has been critical for this time. */
const REMOVED_AFTER = "1h";

/** Describes the check that is critical after `ttl` milliseconds without a heartbeat. @internal */
export function ttlCheck(id: string, ttl: number = TTL_MS): CheckDefinition {
  return { CheckID: `service:${id}`, TTL: `${milliseconds("ttl", ttl, 1000)}ms`, Status: "passing" };
}

/** The fields of the API's `Claim` that never change. @internal */
export interface Claim {
  Service: { ID: string };
  SetsWeight: boolean;
  PID: number;
}

/** @internal */
export function claimFor(name: string, port: number, options: RegisterOptions): Claim {
  quoted("the name", name);
  // A string is what an environment variable holds.
  if (!/^\d{1,5}$/.test(String(port)) || port > 65_535) throw invalid("the port", port, "a number from 0 to 65535");
  checkOptions(options, OPTIONS);
  const { address = "", tags = [], weight, priority, checks = [] } = options;
  if (!Array.isArray(tags)) throw invalid("tags", tags, "an array of strings");
  if (!Array.isArray(checks)) throw invalid("checks", checks, "an array of objects");
  const meta = { ...options.meta };
  for (const [key, value] of Object.entries(meta)) {
    if (value !== undefined && typeof value !== "string") throw invalid(`meta.${key}`, value, "a string");
  }
  // The agent would read a number as nanoseconds.
  for (const [field, value] of checks.flatMap((check) => Object.entries(check ?? {}))) {
    if (/^(interval|timeout|ttl)$/i.test(field) && typeof value === "number") throw invalid(field, value, 'a string such as "5s"');
  }
  if (priority) meta["shoal-priority"] = String(priority);
  if (options.allInstances) meta["shoal-all-instances"] = "true";
  if (options.singleWriter) meta["shoal-single-writer"] = "true";
  if (weight !== undefined && !(Number(weight) >= 0)) throw invalid("weight", weight, "a number of at least 0");
  const id = options.id || (options.singleWriter ? name : `${name}-${port}`);
  const Service = {
    ID: id,
    Name: name,
    Address: address,
    Port: Number(port),
    Tags: tags,
    Meta: meta,
    Weights: { Passing: weight ?? 1, Warning: weight ?? 1 },
    Checks: [{ ...ttlCheck(id, options.ttl), DeregisterCriticalServiceAfter: REMOVED_AFTER }, ...checks],
  };
  return { Service, SetsWeight: weight !== undefined, PID: process.pid };
}
