// What the agent knows about the instances of a service.
import { joinAddress } from "./address.ts";
import { quoted } from "./arguments.ts";

/** The latest result of a health check. */
export interface Check {
  readonly id: string;
  readonly status: "passing" | "warning" | "critical";
  /** What the check reported last, or the reason for a maintenance. */
  readonly output: string;
}

/** One instance of a service. */
export interface Instance {
  /** The name of the host that it runs on. */
  readonly node: string;
  /** Unique on its node. */
  readonly id: string;
  /** `HOST:PORT`, with brackets around an IPv6 address. */
  readonly address: string;
  readonly host: string;
  /** 0 if it was registered without a port. */
  readonly port: number;
  readonly tags: readonly string[];
  readonly meta: Readonly<Record<string, string>>;
  /** Its share of traffic at its current status, relative to other instances. */
  readonly weight: number;
  /** The worst status among its checks and its node's. */
  readonly status: Check["status"] | "maintenance";
  readonly checks: readonly Check[];
  /** Whether callers may use it. A warning does not forbid that. */
  readonly isUsable: boolean;
  /** Above 0 if a better instance is usable, because this one is a standby, in another zone, or on a silent host. */
  readonly rank: number;
  /** Whether an instance with a lower priority number is usable. */
  readonly isStandby: boolean;
}

/** What differs from the previous list. */
export interface Change {
  /** All instances after this change, healthy or not. */
  readonly instances: readonly Instance[];
  /** The addresses that get the traffic after this change. */
  readonly addresses: readonly string[];
  readonly added: readonly Instance[];
  /** Their new state. A check's output alone is no change. */
  readonly changed: readonly Instance[];
  /** Their last state. */
  readonly removed: readonly Instance[];
}

/** An entry of `GET /v1/health/service/NAME?ranked`. @internal */
export interface HealthEntry {
  Node: { Node: string; Address: string };
  Service: {
    ID: string;
    Address: string;
    Port: number;
    Tags: string[] | null;
    Meta: Record<string, string> | null;
    Weights: { Passing: number; Warning: number };
  };
  Checks: { CheckID: string; Status: Check["status"]; Output: string; Notes: string }[];
  /** Only usable instances have a rank. */
  Rank?: number;
  Weight?: number;
  LeftOut?: string;
}

/** Returns the request for the instances of a service with their ranks. @internal */
export function rankedPath(name: string, tag: string | undefined): string {
  return `/v1/health/service/${quoted("the name", name)}?ranked${tag === undefined ? "" : `&tag=${quoted("tag", tag)}`}`;
}

function worstOf(checks: readonly Check[]): Instance["status"] {
  if (checks.some(({ id }) => id === "_node_maintenance" || id.startsWith("_service_maintenance:"))) return "maintenance";
  if (checks.some(({ status }) => status === "critical")) return "critical";
  return checks.some(({ status }) => status === "warning") ? "warning" : "passing";
}

/** @internal */
export function readInstance({ Node, Service, Checks, Rank, Weight, LeftOut }: HealthEntry): Instance {
  const host = Service.Address || Node.Address;
  const checks = Checks.map((check) => ({ id: check.CheckID, status: check.Status, output: check.Output || check.Notes }));
  const status = worstOf(checks);
  return {
    node: Node.Node,
    id: Service.ID,
    address: joinAddress(host, Service.Port),
    host,
    port: Service.Port,
    tags: Service.Tags ?? [],
    meta: Service.Meta ?? {},
    weight: Weight ?? (status === "warning" ? Service.Weights.Warning : Service.Weights.Passing),
    status,
    checks,
    isUsable: Rank !== undefined,
    rank: Rank ?? 0,
    isStandby: LeftOut === "standby",
  };
}

/** Returns the instances that differ, or `undefined` if none does. @internal */
export function compare(before: readonly Instance[], after: readonly Instance[]): Omit<Change, "instances" | "addresses"> | undefined {
  const keyOf = ({ node, id }: Instance): string => `${node}\n${id}`;
  const stateOf = (instance: Instance): string => JSON.stringify({ ...instance, checks: undefined });
  const left = new Map(before.map((instance) => [keyOf(instance), instance]));
  const added: Instance[] = [];
  const changed: Instance[] = [];
  for (const instance of after) {
    const known = left.get(keyOf(instance));
    left.delete(keyOf(instance));
    if (!known) added.push(instance);
    else if (known !== instance && stateOf(known) !== stateOf(instance)) changed.push(instance);
  }
  return added.length + changed.length + left.size ? { added, changed, removed: [...left.values()] } : undefined;
}
