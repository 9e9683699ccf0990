// The child processes of a sandbox, with their output.
import { type ChildProcessWithoutNullStreams, type SpawnOptionsWithoutStdio, spawn } from "node:child_process";
import { delimiter, dirname, join } from "node:path";

const LOG_CHARACTERS_MAX = 100_000;
const END_MS_MAX = 20_000;

/** Returns `PATH` as `npm test` sets it, so that the program of `shoal-directory-bin` is found however the test was started. */
function searchPath(inherited: string | undefined): string {
  const directories: string[] = [];
  for (let at = process.cwd(), below = ""; at !== below; below = at, at = dirname(at)) directories.push(join(at, "node_modules/.bin"));
  return [...directories, inherited ?? "/usr/bin:/bin", dirname(process.execPath)].join(delimiter);
}

export class SandboxProcesses {
  readonly logs = new Map<string, string>();
  /** The running processes, each with its end. */
  readonly #running = new Map<ChildProcessWithoutNullStreams, Promise<void>>();
  readonly #firstDirectory: string | undefined;

  /** Programs are looked for in `firstDirectory` before `PATH`. */
  constructor(firstDirectory: string | undefined) {
    this.#firstDirectory = firstDirectory;
  }

  log(title: string, text: string): void {
    this.logs.set(title, ((this.logs.get(title) ?? "") + text).slice(-LOG_CHARACTERS_MAX));
  }

  start(
    title: string,
    [program = "", ...words]: readonly string[],
    options: SpawnOptionsWithoutStdio,
    logged: readonly ("stdout" | "stderr")[],
  ): ChildProcessWithoutNullStreams {
    // With that variable, an application that uses `node:test` would report to the test runner.
    const env: NodeJS.ProcessEnv = { ...process.env, NODE_TEST_CONTEXT: undefined, ...options.env };
    env.PATH = [this.#firstDirectory, searchPath(env.PATH)].filter(Boolean).join(delimiter);
    // In a session of its own, it can clean up after a test whose whole process group was killed.
    const child = spawn(program, words, { detached: true, ...options, env });
    const unique = this.logs.has(title) ? `${title} (${this.logs.size})` : title;
    this.log(unique, "");
    for (const name of logged) child[name]?.setEncoding("utf8").on("data", (text: string) => this.log(unique, text));
    child.stdin?.on("error", () => {});
    child.on("error", (error) => this.log(unique, `${error.message}\n`));
    const ended = new Promise<void>((resolve) => child.once("close", () => resolve()));
    this.#running.set(child, ended);
    void ended.then(() => this.#running.delete(child));
    return child;
  }

  /** Waits for all to end, and kills those that do not. */
  async reap(): Promise<void> {
    const timer = setTimeout(() => {
      for (const child of this.#running.keys()) {
        child.kill("SIGKILL");
        for (const stream of child.stdio) stream?.destroy();
      }
    }, END_MS_MAX);
    await Promise.all(this.#running.values());
    clearTimeout(timer);
  }
}
