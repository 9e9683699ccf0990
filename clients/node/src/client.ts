// The calls of this package, for one agent.
import { joinAddress, splitAddress } from "./address.ts";
import { checkOptions, milliseconds, quoted } from "./arguments.ts";
import { Balancer } from "./balancer.ts";
import { type Change, type HealthEntry, type Instance, rankedPath, readInstance } from "./catalog.ts";
import { Choices } from "./choices.ts";
import { claimFor, type RegisterOptions, ttlCheck } from "./definition.ts";
import { UnknownServiceError } from "./errors.ts";
import { hasOnlyKilledHolders } from "./predecessors.ts";
import { Registration } from "./registration.ts";
import { Route } from "./route.ts";
import { AgentTransport, asJson, parse } from "./transport.ts";
import { changesOf } from "./watch.ts";

/** The options of a `Client`. */
export interface ClientOptions {
  /** The path of the agent's socket, or `tcp://HOST:PORT`. The default is `$SHOAL_SOCKET`, this user's agent, or the system's. */
  address?: string | undefined;
  /** For an agent that requires one over TCP. The default is `$SHOAL_HTTP_TOKEN`. */
  token?: string | undefined;
  /** How many milliseconds the agent may take for a response. The default is 10,000. */
  timeout?: number | undefined;
  /** Wait up to 2 s in every outage of the agent, and not only after an announced restart. */
  retryOutages?: boolean | undefined;
  /** Gets the warnings, such as about an agent's outage. By default, they go to standard error. */
  onWarning?: ((message: string) => void) | undefined;
}

/** The options of a call that makes requests to the agent. */
export interface AbortOptions {
  signal?: AbortSignal | undefined;
}

/** The options of a lookup. */
export interface LookupOptions extends AbortOptions {
  /** Only instances with this tag. */
  tag?: string | undefined;
}

/** A caller that chooses one instance prefers passing ones. */
const FOR_CHOICES = "&prefer=passing";

function lookupPath(name: string, options: LookupOptions): string {
  checkOptions(options, ["tag", "signal"]);
  return rankedPath(name, options.tag);
}

/** Talks to one agent. Each function of the package is the method of a client with the defaults. */
export class Client {
  readonly #options: ClientOptions;
  readonly #timeout: number;
  #route: Route | undefined;

  /** Prepares a client, without connecting yet. */
  constructor(options: ClientOptions = {}) {
    checkOptions(options, ["address", "token", "timeout", "retryOutages", "onWarning"]);
    this.#options = { ...options };
    this.#timeout = milliseconds("timeout", options.timeout ?? 10_000, 1);
  }

  /** The agent for the next call. Its default address follows from the environment of this moment. */
  #agent(): AgentTransport {
    const { address, token, retryOutages = false, onWarning } = this.#options;
    const route = new Route(address, retryOutages);
    if (this.#route?.own !== route.own || this.#route.isChosen !== route.isChosen) this.#route = route;
    // A handler that throws must not end the heartbeats.
    const warn = onWarning ? (text: string) => process.nextTick(onWarning, text) : (text: string) => console.error("shoal: %s", text);
    return new AgentTransport(this.#route, (token ?? process.env.SHOAL_HTTP_TOKEN ?? "").trim(), this.#timeout, warn);
  }

  /**
   * Registers an instance, and sends its heartbeats until it is closed, or until SIGTERM, SIGINT or the end of the process. Call it
   * once your server listens. It rejects if no agent responds.
   */
  async register(name: string, port: number, options: RegisterOptions = {}): Promise<Registration> {
    const agent = this.#agent();
    const claim = claimFor(name, port, options);
    return Registration.start(agent, claim, await hasOnlyKilledHolders(agent, claim.Service.ID, options.signal), options.signal);
  }

  /**
   * Registers the host and port of a URL, and sends no heartbeats. The service is critical once `sendHeartbeat` has not been called for
   * `ttl` milliseconds, and stays registered until `deregisterService`.
   */
  async registerService(name: string, url: string, options: AbortOptions & { ttl?: number | undefined } = {}): Promise<void> {
    checkOptions(options, ["ttl", "signal"]);
    const { host, port } = splitAddress(url);
    const body = asJson({ ID: name, Name: name, Address: host, Port: port, Checks: [ttlCheck(name, options.ttl)] });
    const path = "/v1/agent/service/register?replace-existing-checks=true";
    await this.#agent().send({ method: "PUT", path, body, signal: options.signal });
    // A check that was registered before still has its old status.
    await this.sendHeartbeat(name, options);
  }

  /** Reports that a service from `registerService` is alive. */
  async sendHeartbeat(name: string, { signal }: AbortOptions = {}): Promise<void> {
    const path = `/v1/agent/check/pass/service:${quoted("the name", name)}`;
    try {
      await this.#agent().send({ method: "PUT", path, signal });
    } catch (error) {
      if (!(error instanceof UnknownServiceError)) throw error;
      throw new UnknownServiceError(`${name} is not registered on this host, or has no TTL`);
    }
  }

  /** Deregisters a service of this host, by its name in `registerService` or by its ID. */
  async deregisterService(name: string, { signal }: AbortOptions = {}): Promise<void> {
    await this.#agent().send({ method: "PUT", path: `/v1/agent/service/deregister/${quoted("the name", name)}`, signal });
  }

  /** Resolves with the addresses of the best healthy instances, the nearest first. The list is empty if there are none. */
  async resolve(name: string, options: LookupOptions = {}): Promise<string[]> {
    checkOptions(options, ["tag", "signal"]);
    const { tag, signal } = options;
    const path = `/v1/shoal/resolve/${quoted("the name", name)}${tag === undefined ? "" : `?tag=${quoted("tag", tag)}`}`;
    const response = await this.#agent().send({ path, signal });
    return parse(response.body, (rows: { address: string; port: number }[]) => rows.map((row) => joinAddress(row.address, row.port)));
  }

  /** Resolves with the address of one healthy instance, at random by weight. */
  async choose(name: string, options: LookupOptions = {}): Promise<string> {
    const choices = new Choices(await this.#instances(lookupPath(name, options) + FOR_CHOICES, options));
    const address = choices.pick(() => 0, true);
    if (!address) throw choices.lack(name, options.tag);
    return address;
  }

  /** Resolves with all instances and their tags, metadata and checks, healthy or not, the nearest first. */
  async instances(name: string, options: LookupOptions = {}): Promise<Instance[]> {
    return this.#instances(`${lookupPath(name, options)}&near=_agent`, options);
  }

  async #instances(path: string, { signal }: AbortOptions): Promise<Instance[]> {
    const response = await this.#agent().send({ path, signal });
    return parse(response.body, (entries: HealthEntry[]) => entries.map(readInstance));
  }

  /**
   * Resolves with a list of instances that follows all changes, to choose one for each request. The signal closes it. If no agent
   * responds, it warns once and starts empty, and `call` and `choose` fail until the agent is back. A missing permission rejects.
   */
  async follow(name: string, options: LookupOptions = {}): Promise<Balancer> {
    return Balancer.start(this.#agent(), name, lookupPath(name, options) + FOR_CHOICES, options.tag, options.signal);
  }

  /**
   * Yields the instances of a service at once, and again after each change. It keeps the process alive until the loop ends or the
   * signal aborts it. After a restart of the agent, it continues with what has changed meanwhile.
   */
  watch(name: string, options: LookupOptions = {}): AsyncGenerator<Change, void> {
    return changesOf(this.#agent(), name, lookupPath(name, options) + FOR_CHOICES, options.signal);
  }
}
