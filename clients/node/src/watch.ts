// The changes of a service, for `for await`.
import { type Change, compare, type Instance } from "./catalog.ts";
import { AccessDeniedError, ShoalError } from "./errors.ts";
import { ServiceFollower } from "./follower.ts";
import type { AgentTransport } from "./transport.ts";

/** Nothing is read while the loop's body runs, so a slow reader gets several changes as one, and no queue grows. */
export async function* changesOf(agent: AgentTransport, name: string, path: string, signal?: AbortSignal): AsyncGenerator<Change, void> {
  const follower = new ServiceFollower(agent, name, path, signal);
  let known: readonly Instance[] | undefined;
  for (;;) {
    const next = await follower.next(false).catch((error: unknown) => {
      if (!known || error instanceof AccessDeniedError || !(error instanceof ShoalError)) throw error;
      follower.noteFailure(error);
    });
    if (!next) continue;
    const difference = compare(known ?? [], next.instances) ?? (known ? undefined : { added: [], changed: [], removed: [] });
    known = next.instances;
    if (difference) yield { instances: [...known], addresses: next.addresses, ...difference };
  }
}
