// Ties a sandbox to a test of `node:test` or Vitest, without importing either.
import { invalid } from "../arguments.ts";

/** The context that `node:test` or Vitest passes to a test. */
export type TestContext =
  | { after(hook: () => Promise<void>): void; diagnostic(message: string): void; readonly error?: unknown; readonly signal: AbortSignal }
  | { onTestFinished(hook: () => Promise<void>, timeout?: number): void; readonly task: { result?: { state: string } | undefined } };

/** Vitest's default for a hook is too short for applications that ignore SIGTERM. */
const END_MS_MAX = 30_000;
/** The time between the end of a test and our hook. */
const HOOKS_MS_MAX = 5000;

/** Calls `end` after the test. If the test has failed, `end` gets a function that shows a text with the failure. @internal */
export function afterTest(test: TestContext, end: (show: ((text: string) => void) | undefined) => Promise<void>): void {
  if (test && "onTestFinished" in test) {
    test.onTestFinished(() => end(test.task.result?.state === "fail" ? console.error : undefined), END_MS_MAX);
  } else if (test && "after" in test) {
    let hasEnded = false;
    test.after(() => {
      hasEnded = true;
      return end(test.error ? (text) => test.diagnostic(text) : undefined);
    });
    // A hook that throws cancels the later ones, and a sandbox that stays would keep the test's process alive.
    test.signal.addEventListener("abort", () => setTimeout(() => hasEnded || end(undefined), HOOKS_MS_MAX).unref());
  } else {
    throw invalid("the first argument", test, "the context of a test of node:test or Vitest; elsewhere, use Sandbox.start");
  }
}
