// Ties a sandbox to a test of `node:test` or Vitest, without importing either.
import { invalid } from "../arguments.ts";

/** The context that `node:test` or Vitest passes to a test. */
export type TestContext =
  | { after(hook: () => Promise<void>): void; diagnostic(message: string): void; readonly passed?: boolean; readonly error?: unknown }
  | { onTestFinished(hook: () => Promise<void>, timeout?: number): void; readonly task: { result?: { state: string } | undefined } };

/** Vitest's default for a hook is too short for applications that ignore SIGTERM. */
const END_MS_MAX = 30_000;

/** Calls `end` after the test. If the test has failed, `end` gets a function that shows a text with the failure. @internal */
export function afterTest(test: TestContext, end: (show: ((text: string) => void) | undefined) => Promise<void>): void {
  if (test && "onTestFinished" in test) {
    test.onTestFinished(() => end(test.task.result?.state === "fail" ? console.error : undefined), END_MS_MAX);
  } else if (test && "after" in test) {
    test.after(() => end(test.error ? (text) => test.diagnostic(text) : undefined));
  } else {
    throw invalid("the first argument", test, "the context of a test of node:test or Vitest; elsewhere, use Sandbox.start");
  }
}
