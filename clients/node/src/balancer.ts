// A list of instances that follows a service, for programs that choose one for each request.
import { addAbortListener, EventEmitter } from "node:events";
import { invalid, milliseconds } from "./arguments.ts";
import { type Change, compare, type Instance } from "./catalog.ts";
import type { Choices } from "./choices.ts";
import { AccessDeniedError, InvalidArgumentError, ShoalError } from "./errors.ts";
import { classify, recordConnections, type TryRecord } from "./failures.ts";
import { ServiceFollower } from "./follower.ts";
import type { AgentTransport } from "./transport.ts";

const TRIES_MAX = 3;
const AVOID_MS = 10_000;
/** An address that no call has tried for this long after its avoidance is forgotten. */
const FORGET_MS = 60_000;

/** The options of `call`. */
export interface CallOptions {
  /** The limit for each try, in milliseconds. Your function must obey it, by using its signal. */
  timeout: number;
  /** The request is safe to repeat. Otherwise it is retried only if it is known not to have been sent. */
  idempotent?: boolean | undefined;
  /** If the primaries fail, use a standby before lookups do. That suits a cache, but not a database. */
  standby?: boolean | undefined;
  /** Cancels the call, without a retry and without counting against the instance. */
  signal?: AbortSignal | undefined;
}

/** Addresses, each until a deadline. */
class AvoidedAddresses {
  readonly #until = new Map<string, number>();

  has(address: string): boolean {
    const until = this.#until.get(address);
    return until !== undefined && until > performance.now();
  }

  /** Avoids an address again if it was avoided lately, and returns whether it was. */
  renew(address: string, duration: number): boolean {
    const isKnown = this.#until.has(address);
    if (isKnown) this.#until.set(address, performance.now() + duration);
    return isKnown;
  }

  add(address: string, duration: number): void {
    const now = performance.now();
    for (const [known, until] of this.#until) if (until < now - FORGET_MS) this.#until.delete(known);
    this.#until.set(address, now + duration);
  }

  delete(address: string): void {
    this.#until.delete(address);
  }
}

/** The signal of one try, which follows a timeout and the caller's signal until the timeout or `release`. */
class TryDeadline {
  readonly #controller = new AbortController();
  readonly #timer: NodeJS.Timeout;
  readonly #link: Disposable | undefined;
  readonly signal = this.#controller.signal;
  hasExpired = false;

  constructor(timeout: number, cancelled: AbortSignal | undefined) {
    // `AbortSignal.timeout` would leave a timer and a finalizer for each call, which make every garbage collection slow.
    this.#timer = setTimeout(() => this.#expire(), timeout).unref();
    // Node keeps a result of `AbortSignal.any` while it has a listener, so the request must not get one. Listening to a shared
    // signal directly would take time in proportion to its listeners.
    this.#link = cancelled && addAbortListener(AbortSignal.any([cancelled]), () => this.#controller.abort(cancelled.reason));
  }

  #expire(): void {
    this.hasExpired = true;
    this.release();
    this.#controller.abort(new DOMException("The operation was aborted due to timeout", "TimeoutError"));
  }

  release(): void {
    clearTimeout(this.#timer);
    this.#link?.[Symbol.dispose]();
  }
}

/** The lists that have had a listener, which may be all that refers to them. */
const listened = new Set<Balancer>();

/**
 * The instances of one service, which stay current until the list is closed or dropped. Its methods read from memory. While the agent
 * is away, the last list stays. It does not keep the process alive.
 */
export class Balancer extends EventEmitter<{ change: [change: Change] }> implements Disposable, AsyncDisposable {
  readonly #name: string;
  readonly #tag: string | undefined;
  readonly #closing = new AbortController();
  readonly #avoided = new AvoidedAddresses();
  /** `choose` ignores the failures of `call`, because they would send its caller to a standby. */
  readonly #failed = new AvoidedAddresses();
  /** The latest error, until the first list has arrived. */
  #known: Choices | ShoalError = new ShoalError("no lookup was made");

  private constructor(name: string, tag: string | undefined) {
    super();
    this.#name = name;
    this.#tag = tag;
    this.call = this.call.bind(this);
    (this as EventEmitter).on("newListener", () => this.#closing.signal.aborted || listened.add(this));
  }

  /** @internal */
  static async start(agent: AgentTransport, name: string, path: string, tag?: string, signal?: AbortSignal): Promise<Balancer> {
    const balancer = new Balancer(name, tag);
    const ended = signal ? AbortSignal.any([signal, balancer.#closing.signal]) : balancer.#closing.signal;
    const follower = new ServiceFollower(agent, name, path, ended);
    try {
      balancer.#known = (await follower.next(false)) ?? balancer.#known;
    } catch (error) {
      const isLasting = error instanceof AccessDeniedError || error instanceof InvalidArgumentError;
      if (isLasting || !(error instanceof ShoalError)) throw error;
      balancer.#known = error;
      follower.noteFailure(error);
    }
    void Balancer.#keepCurrent(new WeakRef(balancer), follower, ended);
    return balancer;
  }

  static async #keepCurrent(held: WeakRef<Balancer>, follower: ServiceFollower, ended: AbortSignal): Promise<void> {
    // A variable of this function would keep the list from being dropped.
    const deliver = (next: Choices | ShoalError | undefined): boolean => {
      const balancer = held.deref();
      if (!balancer || ended.aborted) return false;
      if (next instanceof ShoalError) follower.noteFailure(next);
      if (next) balancer.#update(next);
      return true;
    };
    while (deliver(await follower.next(true).catch((error: ShoalError) => error)));
    held.deref()?.close();
  }

  #update(next: Choices | ShoalError): void {
    const before = this.#known;
    if (next instanceof ShoalError) {
      if (before instanceof ShoalError) this.#known = next;
      return;
    }
    this.#known = next;
    const difference = this.listenerCount("change") && compare(before instanceof ShoalError ? [] : before.instances, next.instances);
    // A listener that throws must not end the updates.
    if (difference) process.nextTick(() => this.emit("change", { instances: next.instances, addresses: next.addresses, ...difference }));
  }

  #choices(): Choices {
    const known = this.#known;
    if (!(known instanceof ShoalError)) return known;
    const Kind = known.constructor as typeof ShoalError;
    throw new Kind(`the instances of ${this.#name} are not known yet: ${known.message}`, { cause: known });
  }

  /** All instances, healthy or not. Empty until the agent has responded. */
  get instances(): Instance[] {
    return this.#known instanceof ShoalError ? [] : [...this.#known.instances];
  }

  /** The addresses that get the traffic, which are the best healthy instances. Empty until the agent has responded. */
  get addresses(): string[] {
    return this.#known instanceof ShoalError ? [] : this.#known.addresses;
  }

  /**
   * Returns the address of one healthy instance, at random by weight. One that you have passed to `avoid` is chosen only if there is no
   * other. The failures of `call` do not count, because they would send you to a standby.
   */
  choose(): string {
    const choices = this.#choices();
    const address = choices.pick((candidate) => Number(this.#avoided.has(candidate)), true);
    if (!address) throw choices.lack(this.#name, this.#tag);
    return address;
  }

  /** Leaves out an instance for some milliseconds, even in favour of a standby, because a request to it has failed. */
  avoid(address: string, duration: number = AVOID_MS): void {
    this.#avoided.add(address, milliseconds("the duration", duration, 0));
  }

  /**
   * Resolves with the result of `request` for one instance, and tries others if that instance fails.
   *
   * `request` makes one request, reads its response, and obeys the signal. After a network error or a timeout, calls avoid the instance
   * for 10 s, and then until one trial call succeeds. There are three tries at most, and the last one's error is thrown as it is. Other
   * errors, such as for an HTTP status, are thrown at once.
   */
  async call<Result>(
    request: (address: string, signal: AbortSignal) => Result | PromiseLike<Result>,
    options: CallOptions,
  ): Promise<Result> {
    if (typeof request !== "function") throw invalid("the request", request, "a function");
    const timeout = milliseconds("timeout", options?.timeout, 1);
    const { idempotent, standby = false, signal: cancelled } = options;
    const tried: string[] = [];
    const doubt = (address: string): number =>
      2 * tried.filter((other) => other === address).length + Number(this.#failed.has(address) || this.#avoided.has(address));
    for (let lastError: unknown; ; ) {
      cancelled?.throwIfAborted();
      const choices = this.#choices();
      const address = tried.length < TRIES_MAX && choices.pick(doubt, standby);
      if (!address) throw tried.length ? lastError : choices.lack(this.#name, this.#tag);
      tried.push(address);
      // One call tries a failed instance, and keeps the others away. A request that began before the failure of another does not
      // prove a recovery.
      const isTrial = this.#failed.renew(address, Math.max(AVOID_MS, timeout));
      const record: TryRecord = { address, hasConnected: false };
      const deadline = new TryDeadline(timeout, cancelled);
      const { signal } = deadline;
      try {
        const result = await (idempotent ? request(address, signal) : recordConnections(record, () => request(address, signal)));
        if (isTrial) this.#failed.delete(address);
        // An object may have a body that is read after the call, and that must not hang either.
        if (typeof result !== "object") deadline.release();
        return result;
      } catch (error) {
        if (cancelled?.aborted && !deadline.hasExpired) throw error;
        const kind = classify(error, record, deadline.hasExpired);
        if (kind === "unrelated") {
          if (isTrial) this.#failed.delete(address);
          throw error;
        }
        this.#failed.add(address, AVOID_MS);
        if (kind !== "unsent" && !idempotent) throw error;
        lastError = error;
      }
    }
  }

  /** Stops following the service. The last list stays. */
  close(): void {
    this.#closing.abort();
    listened.delete(this);
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }
}
