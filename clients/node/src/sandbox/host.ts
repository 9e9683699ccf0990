// One host of a sandbox, and its faults.
import type { ChildProcessWithoutNullStreams, SpawnOptionsWithoutStdio } from "node:child_process";
import { checkOptions, invalid, milliseconds } from "../arguments.ts";
import { type AbortOptions, Client } from "../client.ts";
import { post } from "./control.ts";
import type { SandboxProcesses } from "./processes.ts";

/** A host or its name, or a list of them. */
export type Hosts = Host | string | readonly (Host | string)[];

/** The options of `waitFor`. */
export interface WaitOptions extends AbortOptions {
  /** Exactly these hosts. With `[]`, there must be no instance. By default, any instance will do. */
  on?: Hosts | undefined;
  /** In milliseconds. The default is 15,000. */
  timeout?: number | undefined;
}

/** A host in the line that `shoal sandbox` prints. @internal */
export interface HostDescription {
  name: string;
  ip: string;
  socket: string;
  http: string;
  dns: string;
  env: Record<string, string>;
  exec: string[];
}

/** @internal */
export function namesOf(hosts: Hosts): string[] {
  return [hosts].flat().map(String);
}

/** One host of a sandbox. A fault resolves once it is in effect, which is before other hosts notice it. */
export class Host {
  readonly name: string;
  /**
   * The address at which other hosts reach it, which its applications find in `SANDBOX_IP`. Without `isolate`, they must listen at this
   * address. With `isolate`, they can listen at any, and the test reaches them only through `forward`.
   */
  readonly ip: string;
  /** Its agent's socket. */
  readonly socket: string;
  /** Where the test reaches its agent's HTTP API and dashboard, regardless of network faults. */
  readonly http: string;
  /** Where the test reaches its agent's DNS server, regardless of network faults. */
  readonly dns: string;
  /** The environment variables of its applications. */
  readonly env: Readonly<Record<string, string>>;
  /** A client of its agent. The client's warnings go to the sandbox's logs. */
  readonly client: Client;
  readonly #exec: readonly string[];
  readonly #control: string;
  readonly #processes: SandboxProcesses;

  /** @internal */
  constructor(description: HostDescription, control: string, processes: SandboxProcesses) {
    this.name = description.name;
    this.ip = description.ip;
    this.socket = description.socket;
    this.http = description.http;
    this.dns = description.dns;
    this.env = description.env;
    this.client = new Client({ address: this.socket, onWarning: (text) => processes.log(`${this.name}: client`, `${text}\n`) });
    this.#exec = description.exec;
    this.#control = `${control}/hosts/${this.name}`;
    this.#processes = processes;
  }

  toString(): string {
    return this.name;
  }

  /**
   * Starts an application, which freezes and dies with this host, and returns at once. The arguments are those of `spawn`, but `env`
   * adds variables. Its output goes to the sandbox's logs, and `kill` reaches the application.
   */
  run(program: string, words: readonly (string | number)[] = [], options: SpawnOptionsWithoutStdio = {}): ChildProcessWithoutNullStreams {
    if (!Array.isArray(words)) throw invalid("the second argument", words, 'an array, as in run("node", ["app.js"])');
    const command = [program, ...words.map(String)];
    return this.#processes.start(`${this.name}: ${command.join(" ")}`, [...this.#exec, ...command], options, ["stdout", "stderr"]);
  }

  /** Waits until this host's lookup returns the service, and resolves with its addresses. */
  async waitFor(service: string, options: WaitOptions = {}): Promise<string[]> {
    checkOptions(options, ["on", "timeout", "signal"]);
    const { on, timeout = 15_000, signal } = options;
    const wanted = { service, on: on === undefined ? null : namesOf(on), timeout_s: milliseconds("timeout", timeout, 0) / 1000 };
    return (await post(`${this.#control}/wait`, wanted, signal)).split("\n").filter(Boolean);
  }

  /**
   * Resolves with a local address whose TCP and UDP traffic goes from this host to a port of `to`, and meets the faults between them.
   * Connections are accepted locally, so a connect timeout appears as a read timeout, and a refusal as a reset. Needs `isolate` or a file.
   */
  forward(to: Host | string, port: number): Promise<string> {
    return post(`${this.#control}/forward`, { to: String(to), port });
  }

  async #cause(fault: string, body?: object): Promise<void> {
    await post(`${this.#control}/${fault}`, body);
  }

  /** Kills its agent and applications. With `isolate`, callers get no response. Otherwise their connections are refused. */
  powerOff(): Promise<void> {
    return this.#cause("power-off");
  }

  /** Boots it, which starts its agent and its commands from the file, but not the applications of `run`. */
  powerOn(): Promise<void> {
    return this.#cause("power-on");
  }

  /** Stops its commands with SIGTERM, starts those that the file has now, and waits for its services. */
  restart(): Promise<void> {
    return this.#cause("restart");
  }

  /** Suspends its agent and applications, like a paused virtual machine. With `isolate`, it drops all packets. */
  freeze(): Promise<void> {
    return this.#cause("freeze");
  }

  /** Suspends its agent and applications, while its kernel still accepts connections. */
  hang(): Promise<void> {
    return this.#cause("hang");
  }

  /** Lets it continue after `freeze` or `hang`. */
  resume(): Promise<void> {
    return this.#cause("resume");
  }

  /** Adds up to 60,000 milliseconds to each round trip with another host. `slow(0)` and `heal` end it. Needs `isolate`. */
  async slow(delay: number): Promise<void> {
    await this.#cause("slow", { delay_s: milliseconds("the delay", delay, 0) / 1000 });
  }

  /** Drops a share, from 0 to 1, of its packets to and from other hosts. `lose(0)` and `heal` end it. Needs `isolate`. */
  lose(share: number): Promise<void> {
    return this.#cause("lose", { share });
  }

  /** Kills its agent. Its applications keep running. */
  killAgent(): Promise<void> {
    return this.#cause("kill-agent");
  }

  /** Starts its killed agent. */
  startAgent(): Promise<void> {
    return this.#cause("start-agent");
  }

  /** Restarts its agent as an upgrade does. */
  restartAgent(): Promise<void> {
    return this.#cause("restart-agent");
  }
}
