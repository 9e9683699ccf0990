// Keeps an instance registered by repeating a claim, as one of its holders. The agent decides whether the claim counts.
import { randomInt } from "node:crypto";
import { addAbortListener } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { Claim } from "./definition.ts";
import { AccessDeniedError, InvalidArgumentError, messageOf, NoAgentError, ShoalError, UnknownServiceError } from "./errors.ts";
import { GoodbyeConnection } from "./goodbye.ts";
import { closeAtShutdown, noteClosed, type OpenRegistration } from "./shutdown.ts";
import { type AgentRequest, type AgentTransport, asJson, parse } from "./transport.ts";

/** One heartbeat may be late, and another may be lost. */
const HEARTBEATS_PER_TTL = 3;
/** The longest pause between heartbeats, so that an agent that has lost its state soon has the instance again. */
const PAUSE_MS_MAX = 1000;
const RETRY_PAUSE_MS = 250;
/** How long callers get to notice that the instance has left lookups. */
const DRAIN_MS = 1000;
/** How long each of the two requests of `close` waits for an agent that does not respond, and for one that restarts. */
const CLOSE_LIMITS = { timeout: 1000, totalTimeout: 3000 };

/** The API's `Standing`. */
interface ClaimStanding {
  Receipt: { ID: string; Dismissed: string | null };
  TTLSeconds: number;
  Maintenance: string | null;
}

/**
 * A registered instance. It sends heartbeats, which do not keep the process alive, and survives restarts of the agent. Several
 * processes can hold one instance, such as the workers of `node:cluster`. An instance that somebody deregisters stays so.
 */
export class Registration implements AsyncDisposable {
  readonly #agent: AgentTransport;
  readonly #claim: Claim;
  readonly #release: AgentRequest = { method: "DELETE", path: `/v1/shoal/holders/${randomInt(1, 2 ** 48)}` };
  readonly #atShutdown: OpenRegistration;
  readonly #goodbye = new GoodbyeConnection();
  #id: string;
  #standing: ClaimStanding | undefined;
  #isFailing = false;
  #hasWrittenRelease = false;
  #closed: Promise<void> | undefined;
  #abortListener: Disposable | undefined;

  private constructor(agent: AgentTransport, claim: Claim) {
    const id = claim.Service.ID;
    this.#agent = agent;
    this.#id = id;
    this.#claim = JSON.parse(asJson(claim));
    this.#atShutdown = {
      id,
      close: () => this.close(),
      releaseNow: (isExiting, missedAgents) => {
        if (this.#goodbye.send()) this.#hasWrittenRelease = true;
        this.#hasWrittenRelease ||= this.#goodbye.sendFromChild(missedAgents);
        if (isExiting && !this.#hasWrittenRelease) this.#noteFailedRelease("there is no connection to the agent");
      },
    };
    this.close = this.close.bind(this);
  }

  /** With `endsOthers`, the port's other holders count only after their next heartbeat. @internal */
  static async start(agent: AgentTransport, claim: Claim, endsOthers: boolean, signal: AbortSignal | undefined): Promise<Registration> {
    signal?.throwIfAborted();
    const registration = new Registration(agent, claim);
    // The agent can have the instance before its response arrives.
    closeAtShutdown(registration.#atShutdown);
    try {
      await Promise.all([registration.#goodbye.open(agent, registration.#release), registration.#sendClaim({ signal }, endsOthers)]);
    } catch (error) {
      const isRefused = error instanceof InvalidArgumentError || error instanceof AccessDeniedError;
      if (!isRefused && !(error instanceof NoAgentError)) void agent.send({ ...registration.#release, isBackground: true }).catch(() => {});
      registration.#goodbye.close();
      noteClosed(registration.#atShutdown);
      // A signal has released the holder first, and the agent refuses its claim.
      if (!registration.#closed) throw error;
    }
    if (signal && !registration.#closed) registration.#abortListener = addAbortListener(signal, registration.close);
    void registration.#sendHeartbeats();
    return registration;
  }

  /** The ID of the instance. */
  get id(): string {
    return this.#id;
  }

  async #sendClaim(options: Partial<AgentRequest>, PortClosed = false): Promise<void> {
    const before = this.#standing;
    const body = asJson({ ...this.#claim, PortClosed, Receipt: before?.Receipt, Phase: this.#closed ? "draining" : "ready" });
    const response = await this.#agent.send({ method: "PUT", path: this.#release.path, body, ...options }).catch((error) => {
      // An agent accepts any holder's number, so the server lacks the route.
      const expected = "expected a Shoal agent of version 0.8.0 or later";
      throw error instanceof UnknownServiceError ? new ShoalError(`the server responds to a claim with 404: ${expected}`) : error;
    });
    const standing = parse(response.body, (json: ClaimStanding) => ({ ...json, id: json.Receipt.ID }));
    const { id, Receipt, Maintenance } = standing;
    this.#standing = standing;
    this.#id = id;
    // Only the first response has advice. Later warnings, such as one about a full disk, would repeat.
    const advice = response.headers["x-shoal-warning"];
    if (advice && !before) this.#agent.warn(`${id}: ${advice}`);
    if (this.#closed) return;
    if (Receipt.Dismissed && !before?.Receipt.Dismissed) {
      const why = Receipt.Dismissed === "critical-too-long" ? " because a check was critical for too long" : "";
      this.#agent.warn(`${id} was deregistered${why}, and will not be registered again`);
    }
    if (Maintenance && Maintenance !== before?.Maintenance) {
      this.#agent.warn(`${id} is in maintenance until an operator turns it off: ${JSON.stringify(Maintenance)}`);
    }
  }

  async #sendHeartbeats(): Promise<void> {
    while (!this.#closed) {
      const interval = ((this.#standing?.TTLSeconds ?? Infinity) * 1000) / HEARTBEATS_PER_TTL;
      await sleep(Math.min(interval, this.#isFailing ? RETRY_PAUSE_MS : PAUSE_MS_MAX), null, { ref: false });
      if (this.#closed) return;
      try {
        await this.#sendClaim({ isBackground: true });
        if (this.#isFailing) this.#agent.warn(`heartbeats for ${this.#id} have recovered`);
        this.#isFailing = false;
      } catch (error) {
        if (!this.#isFailing && !this.#closed) this.#agent.warn(`heartbeats for ${this.#id} are failing; retrying: ${messageOf(error)}`);
        this.#isFailing = true;
      }
    }
  }

  /**
   * Takes the instance out of lookups unless another holder remains, waits a second for callers to notice, and then releases it. Close
   * your server afterwards. It never rejects, because an instance without heartbeats turns critical by itself.
   */
  close(): Promise<void> {
    this.#closed ??= Promise.resolve().then(() => this.#drainAndRelease());
    return this.#closed;
  }

  /** The agent ignores a heartbeat that arrives after either request. */
  async #drainAndRelease(): Promise<void> {
    this.#abortListener?.[Symbol.dispose]();
    const isReleasedFirst = this.#hasWrittenRelease;
    try {
      if (this.#standing && !isReleasedFirst) {
        // If this fails, so will the release, or else the release takes the instance out of lookups.
        await this.#sendClaim(CLOSE_LIMITS).then(
          () => sleep(DRAIN_MS),
          () => {},
        );
      }
      await this.#agent.send({ ...this.#release, ...CLOSE_LIMITS });
      // Only now is that release confirmed, and callers still need their time.
      if (this.#standing && isReleasedFirst) await sleep(DRAIN_MS);
    } catch (error) {
      // A hung agent may drop the request that we have given up, but executes this one when it continues.
      this.#goodbye.send();
      this.#noteFailedRelease(error);
    } finally {
      this.#goodbye.close();
      noteClosed(this.#atShutdown);
    }
  }

  #noteFailedRelease(error: unknown): void {
    this.#agent.warn(`cannot deregister ${this.#id}, so it turns critical instead: ${messageOf(error)}`);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
