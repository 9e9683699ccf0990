// The sandbox's control API.
import { once } from "node:events";
import { type IncomingMessage, request } from "node:http";
import { text } from "node:stream/consumers";
import { messageOf, ShoalError } from "../errors.ts";

/** The sandbox could not start, or refused a request. */
export class SandboxError extends ShoalError {
  override name = "SandboxError";
}

/** A lookup did not return what the test waited for. The message says what every host sees. */
export class WaitTimeoutError extends SandboxError {
  override name = "WaitTimeoutError";
}

/** Resolves with the text of the response. @internal */
export async function post(url: string, body?: object, signal?: AbortSignal): Promise<string> {
  // The global agent and `fetch` may be set to use a proxy, or be mocked by the test.
  const sent = request(url, { method: "POST", agent: false, signal }).on("error", () => {});
  let response: IncomingMessage;
  let content: string;
  try {
    [response] = await once(sent.end(JSON.stringify(body)), "response");
    content = (await text(response)).trim();
  } catch (cause) {
    signal?.throwIfAborted();
    throw new SandboxError(`the sandbox has ended: ${messageOf(cause)}`, { cause });
  }
  if (response.statusCode === 200) return content;
  throw new (response.statusCode === 409 ? WaitTimeoutError : SandboxError)(content);
}
