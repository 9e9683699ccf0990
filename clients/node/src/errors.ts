// What can go wrong. Every error of this package is a `ShoalError`.

/** The base class. By itself, it means that the agent refused a request for another reason, or sent an invalid response. */
export class ShoalError extends Error {
  override name = "ShoalError";
}

/** No agent listens at the address, or it went away before it responded. */
export class NoAgentError extends ShoalError {
  override name = "NoAgentError";
}

/** The agent did not respond in time. */
export class AgentTimeoutError extends ShoalError {
  override name = "AgentTimeoutError";
}

/** The agent or its socket refuses this user, or another user owns the default socket. */
export class AccessDeniedError extends ShoalError {
  override name = "AccessDeniedError";
}

/** An argument has a value that cannot work. The message says what was expected. */
export class InvalidArgumentError extends ShoalError {
  override name = "InvalidArgumentError";
}

/** No service with this name or ID is registered. */
export class UnknownServiceError extends ShoalError {
  override name = "UnknownServiceError";
}

/** The service is registered, but all of its instances are down or in maintenance. */
export class NoHealthyInstanceError extends ShoalError {
  override name = "NoHealthyInstanceError";
}

/** Throw this in the function of `call` if you know that the instance has not executed the request, such as after status 503. */
export class TryAnotherError extends ShoalError {
  override name = "TryAnotherError";
}

/** Returns the message of anything that was thrown. @internal */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
