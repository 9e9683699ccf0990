/// <reference types="node" preserve="true" />
// A throwaway cluster for tests, with faults on request. It runs `shoal sandbox`, which needs Linux but not root.
//
// By default, all hosts share the machine's network, so a partition affects only the agents. With `isolate`, each host has its own
// network, and faults apply to the traffic of applications too.
import type { ChildProcess } from "node:child_process";
import { dirname, resolve } from "node:path";
import { createInterface } from "node:readline";
import { checkOptions } from "./arguments.ts";
import { post, SandboxError } from "./sandbox/control.ts";
import { Host, type HostDescription, type Hosts, namesOf } from "./sandbox/host.ts";
import { SandboxProcesses } from "./sandbox/processes.ts";
import { afterTest, type TestContext } from "./sandbox/runners.ts";

export { SandboxError, WaitTimeoutError } from "./sandbox/control.ts";
export type { Host, Hosts, WaitOptions } from "./sandbox/host.ts";
export type { TestContext } from "./sandbox/runners.ts";

/** The number of hosts, or their names. A name such as `"db:west"` puts the host into a zone. */
export type HostNames = number | readonly string[];

/** The hosts for these names. A list of names gives a tuple of the same length. */
export type HostsFor<Names extends HostNames> = Names extends readonly string[] ? { [At in keyof Names]: Host } : readonly Host[];

/** The options of a sandbox. */
export interface SandboxOptions<Names extends HostNames = HostNames> {
  /** The default is three hosts. */
  hosts?: Names;
  /**
   * The path of a `sandbox.toml`, instead of `hosts` and `configDirs`. Its commands start too, and the start waits until their services
   * are healthy. Its hosts are isolated, unless the file or `isolate: false` says otherwise.
   */
  file?: string | undefined;
  /** Gives each host its own network, without a route to the internet. The system must allow namespaces. */
  isolate?: boolean | undefined;
  /** The timings of failure detection. The default is `"local"`, and agents in production default to `"lan"`. */
  profile?: string | undefined;
  /** For some hosts' names, a directory with their definitions and settings, as in production. */
  configDirs?: Readonly<Record<string, string>> | undefined;
  /** Variables for all applications and script checks. `$SANDBOX_DISK` and `$SANDBOX_IP` stand for each host's own values. */
  env?: Readonly<Record<string, string>> | undefined;
  /** The path of Shoal's program. By default, `shoal` is looked for in `node_modules/.bin`, and then in `PATH`. */
  binary?: string | undefined;
}

/** What the probes of `underLoad` saw. */
export interface LoadResult {
  /** The number of probes that were sent. */
  probes: number;
  /** The failed probes. `atMs` counts from the start of the load. */
  failures: { atMs: number; error: string }[];
  /** The duration of the slowest probe. */
  slowestMs: number;
}

/** The line that `shoal sandbox` prints. */
interface SandboxDescription {
  control: string;
  hosts: HostDescription[];
  forwards?: { host: string; port: number; address: string }[];
}

type ThreeNames = readonly [string, string, string];

/** A line of output of one of the file's commands, which the sandbox writes to the agents' log. */
const COMMAND_LINE = /^\S+ +\|( |$)/;

/** Real agents on simulated hosts. They and their applications end with `close`, or with this process. */
export class Sandbox<Names extends HostNames = HostNames> implements AsyncDisposable {
  readonly hosts: HostsFor<Names>;
  /** The local address of each of the file's forwards, by its target, such as `"web:80"`. */
  readonly forwards: Readonly<Record<string, string>>;
  readonly #control: string;
  readonly #processes: SandboxProcesses;
  readonly #process: ChildProcess;

  private constructor(line: string, processes: SandboxProcesses, child: ChildProcess) {
    const { control, hosts, forwards = [] }: SandboxDescription = JSON.parse(line);
    this.hosts = hosts.map((host) => new Host(host, control, processes)) as unknown as HostsFor<Names>;
    this.forwards = Object.fromEntries(forwards.map(({ host, port, address }) => [`${host}:${port}`, address]));
    this.#control = control;
    this.#processes = processes;
    this.#process = child;
  }

  /** Starts the agents, and waits until they have formed a cluster. In a test, use `startSandbox`. */
  static async start<const Names extends HostNames = ThreeNames>(options: SandboxOptions<Names> = {}): Promise<Sandbox<Names>> {
    checkOptions(options, ["hosts", "file", "isolate", "profile", "configDirs", "env", "binary"]);
    const { hosts, file, isolate, profile = "local", configDirs = {}, env = {}, binary = "shoal" } = options;
    const command = [
      binary,
      "sandbox",
      ...(hosts === undefined ? [] : [`--hosts=${hosts}`]),
      ...(file === undefined ? [] : [resolve(file), "--format=json"]),
      `--profile=${profile}`,
      ...(isolate ? ["--isolate"] : []),
      ...(isolate === false && file !== undefined ? ["--no-isolate"] : []),
      ...Object.entries(configDirs).map(([host, directory]) => `--config-dir=${host}=${directory}`),
      ...Object.entries(env).map(([name, value]) => `--env=${name}=${value}`),
    ];
    const processes = new SandboxProcesses(binary.includes("/") ? dirname(resolve(binary)) : undefined);
    const child = processes.start("agents", command, {}, ["stderr"]);
    if (child.pid) {
      for await (const line of createInterface(child.stdout)) {
        child.stdout.resume();
        return new Sandbox(line, processes, child);
      }
    }
    await processes.reap();
    const log = processes.logs.get("agents")?.trim();
    if (child.pid) throw new SandboxError(`\`${command.join(" ")}\` failed:\n${log}`);
    throw new SandboxError(`cannot run the program ${binary} (${log}): install Shoal, or its package shoal-directory-bin`);
  }

  /** Returns the host with this name. */
  host(name: string): Host {
    const hosts: readonly Host[] = this.hosts;
    const found = hosts.find((host) => host.name === name);
    if (!found) throw new SandboxError(`there is no host ${name}: expected one of ${hosts.join(", ")}`);
    return found;
  }

  /**
   * Sends the file's probe ten times a second while `action` runs, and ten more times afterwards. A failed probe does not reject, so
   * assert on the result.
   */
  async underLoad(action: () => unknown): Promise<LoadResult> {
    await post(`${this.#control}/load/start`);
    try {
      await action();
    } catch (error) {
      await post(`${this.#control}/load/stop`).catch(() => {});
      throw error;
    }
    const text = await post(`${this.#control}/load/stop`);
    const result: { probes: number; failures: { at_s: number; error: string }[]; slowest_s: number } = JSON.parse(text);
    return {
      probes: result.probes,
      failures: result.failures.map(({ at_s, error }) => ({ atMs: Math.round(at_s * 1000), error })),
      slowestMs: Math.round(result.slowest_s * 1000),
    };
  }

  /** Cuts the traffic between these groups, and replaces any earlier partition. The remaining hosts form a group too. */
  async partition(...groups: Hosts[]): Promise<void> {
    await post(`${this.#control}/partition`, { groups: groups.map(namesOf) });
  }

  /** Drops all packets between two hosts, or with `oneWay` only those from `a` to `b`. Cuts add up until `heal`. Needs `isolate`. */
  async cut(a: Host | string, b: Host | string, options: { oneWay?: boolean | undefined } = {}): Promise<void> {
    checkOptions(options, ["oneWay"]);
    await post(`${this.#control}/cut`, { from: String(a), to: String(b), one_way: options.oneWay ?? false });
  }

  /** Ends all network faults: the partition, cuts, delays and packet loss. */
  async heal(): Promise<void> {
    await post(`${this.#control}/heal`);
  }

  /** Lets every host reach this TCP and UDP port of the test's `127.0.0.1`, and resolves with the address that they use. */
  expose(port: number): Promise<string> {
    return post(`${this.#control}/expose`, { port });
  }

  /** Resolves with the timeline, and after an empty line each host's state, active faults, applications and lookups. */
  report(): Promise<string> {
    return post(`${this.#control}/report`);
  }

  /**
   * Returns the last 100,000 characters of the output of the agents and of each application. The output of the file's commands is in the
   * agents' log, as `HOST | line`.
   */
  logs(): Record<string, string> {
    return Object.fromEntries(this.#processes.logs);
  }

  /** Ends all agents and applications. */
  async close(): Promise<void> {
    this.#process.kill();
    await this.#processes.reap();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** The timeline, the applications' output, the agents' warnings, and each host's state. */
async function explanation(sandbox: Sandbox): Promise<string> {
  const report = await sandbox.report().catch(() => "");
  const cut = report.lastIndexOf("\n\n");
  const { agents = "", ...applications } = sandbox.logs();
  const lines = agents.split("\n");
  const ofAgents = lines.filter((line) => !COMMAND_LINE.test(line));
  const sections = [
    ["timeline", report.slice(0, Math.max(cut, 0))],
    ["lookups", report.slice(cut + 1)],
    ["log of the commands", lines.filter((line) => COMMAND_LINE.test(line)).join("\n")],
    ...Object.entries(applications).map(([title, text]) => [`log of ${title}`, text]),
    // A sandbox that has ended has its report at the end of this log.
    ["log of the agents", ofAgents.filter((line) => !report || / (WARN|ERROR) /.test(line)).join("\n")],
  ];
  return sections.flatMap(([title, text]) => (text?.trim() ? `Shoal ${title}:\n${text.replace(/^\n+/, "").trimEnd()}\n` : [])).join("\n");
}

/**
 * Starts a sandbox that ends with a test of `node:test` or Vitest. A passing test prints nothing. A failed one shows the timeline of
 * faults, exits and lookups, and then the logs.
 */
export function startSandbox<const Names extends HostNames = ThreeNames>(
  test: TestContext,
  options: SandboxOptions<Names> = {},
): Promise<Sandbox<Names>> {
  // The hook comes first, because the test can time out while the sandbox starts.
  afterTest(test, async (show) => {
    const sandbox = await started.catch(() => undefined);
    if (sandbox) show?.(await explanation(sandbox as Sandbox));
    await sandbox?.close();
  });
  const started = Sandbox.start(options);
  return started;
}
