// Reads one version of a service's instances after another, with blocking queries.
import { setTimeout as sleep } from "node:timers/promises";
import { type HealthEntry, type Instance, readInstance } from "./catalog.ts";
import { Choices } from "./choices.ts";
import { messageOf } from "./errors.ts";
import { type AgentTransport, parse } from "./transport.ts";

/** Changes within this time share one request. */
const PAUSE_MS = 5;
/** After a change, the pause grows with the list, so that a deployment cannot take the application's core. */
const PAUSE_MS_PER_INSTANCE = 0.1;
const RETRY_PAUSE_MS = 250;
/** This cannot occur inside a JSON string, where quotes are escaped, and no nested object of an entry begins so. */
const ENTRY_START = '{"Node":{';

export class ServiceFollower {
  readonly #agent: AgentTransport;
  readonly #name: string;
  readonly #path: string;
  readonly #signal: AbortSignal | undefined;
  /** 0 unless the last request has succeeded. */
  #index = "0";
  #pause = 0;
  #body: string | undefined;
  #parsed = new Map<string, Instance>();
  #hasWarned = false;

  constructor(agent: AgentTransport, name: string, path: string, signal: AbortSignal | undefined) {
    this.#agent = agent;
    this.#name = name;
    this.#path = `${path}&wait=${Math.ceil(agent.timeout / 2)}ms&index=`;
    this.#signal = signal;
  }

  /** Waits for the next version, but not for long. Resolves with `undefined` if there is none. */
  async next(isBackground: boolean): Promise<Choices | undefined> {
    // A signal would make each pause several times as expensive.
    if (this.#pause) await sleep(this.#pause, null, { ref: !isBackground });
    const before = this.#index;
    this.#index = "0";
    this.#pause = RETRY_PAUSE_MS;
    const response = await this.#agent.send({ path: this.#path + before, signal: this.#signal, isBackground, isBlocking: true });
    const instances = this.#body === response.body ? undefined : this.#read(response.body);
    this.#body = response.body;
    this.#index = String(response.headers["x-consul-index"] ?? 0);
    if (this.#index !== "0") this.#pause = PAUSE_MS + (before === "0" ? 0 : PAUSE_MS_PER_INSTANCE * (instances?.length ?? 0));
    if (this.#hasWarned) this.#agent.warn(`the instances of ${this.#name} are current again`);
    this.#hasWarned = false;
    return instances && new Choices(instances);
  }

  /** Parses only the entries that differ from the last version's. */
  #read(body: string): Instance[] {
    const [head = "", ...entries] = body.split(ENTRY_START);
    if (!entries.length || head !== "[") return parse(body, (all: HealthEntry[]) => all.map(readInstance));
    const parsed = new Map<string, Instance>();
    const instances = entries.map((entry) => {
      // Each entry ends with the list's comma or bracket.
      const text = entry.slice(0, entry.lastIndexOf("}") + 1);
      const instance = this.#parsed.get(text) ?? parse(ENTRY_START + text, readInstance);
      parsed.set(text, instance);
      return instance;
    });
    this.#parsed = parsed;
    return instances;
  }

  /** Warns once in each outage. */
  noteFailure(error: unknown): void {
    const effect = this.#body ? "keeping the last known instances" : "it has no instance until the agent responds";
    if (!this.#hasWarned) this.#agent.warn(`cannot follow ${this.#name}; ${effect}: ${messageOf(error)}`);
    this.#hasWarned = true;
  }
}
