// Runs the README's programs in the project that `.ci/clients/node` makes, which has the packed files, TypeScript, Vitest and Jest.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { startSandbox } from "shoal-directory/sandbox";
import { eventually, shoal, watchProcess } from "./support.ts";

const readme = readFileSync(new URL("README.md", import.meta.resolve("shoal-directory/package.json")), "utf8");
const files = Object.fromEntries(readme.matchAll(/^```ts\n\/\/ (\S+)\n(.*?)^```$/gms).map(([, name, text]) => [name, text]));
const cwd = mkdtempSync(join(process.cwd(), "examples-"));
after(() => rmSync(cwd, { recursive: true }));

const passing = files["failover.test.ts"];
const failing = passing.replace('"42"', '"43"');
const forVitest = (text) => text.replace('import test from "node:test"', 'import { test } from "vitest"');
const commonJs = 'import shoal = require("shoal-directory");\nconsole.log(shoal.splitAddress("a:1").port satisfies number);\n';
Object.assign(files, { "failing.test.ts": failing, "passing.spec.ts": forVitest(passing), "failing.spec.ts": forVitest(failing) });
for (const [name, text] of Object.entries({ ...files, "required.cts": commonJs })) writeFileSync(join(cwd, name), text);

async function run(command) {
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, NO_COLOR: "1" };
  const { ended, output } = watchProcess(spawn("sh", ["-c", command], { cwd, env }));
  return { status: await ended, output: output() };
}

test("the examples pass strict type checks, and `require` works", async () => {
  const strict = "../node_modules/.bin/tsc --strict --noUncheckedIndexedAccess --exactOptionalPropertyTypes --module nodenext --outDir out";
  for (const files of ["--skipLibCheck *.ts", "--skipLibCheck false payment.ts cart.ts waiting.ts failover.test.ts required.cts"]) {
    assert.deepEqual(await run(`${strict} ${files}`), { status: 0, output: "" });
  }
  assert.deepEqual(await run("node out/required.cjs && rm -r out"), { status: 0, output: "1\n" });
});

for (const [runner, passes, fails] of [
  ["node --test --test-reporter=spec", "failover.test.ts", "failing.test.ts"],
  ["../node_modules/.bin/vitest run --testTimeout=60000", "passing.spec.ts", "failing.spec.ts"],
]) {
  test(`under ${runner}, only a failed test shows the timeline, and before its error`, async () => {
    const passed = await run(`${runner} ${passes}`);
    assert.equal(passed.status, 0, passed.output);
    assert.doesNotMatch(passed.output, /shoal:|timeline|INFO|WARN/);

    const failed = await run(`${runner} ${fails}`);
    assert.equal(failed.status, 1);
    assert.match(failed.output, /Shoal timeline:.*power-off a.*Shoal lookups:.*'42' !== '43'/s);
  });
}

test("Jest loads the package with its defaults, and Node loads only one copy", async () => {
  const forJest = `const { Sandbox } = require("shoal-directory/sandbox");
    const { NoAgentError } = require("shoal-directory");
    test("registers", async () => {
      await using sandbox = await Sandbox.start({ hosts: 1 });
      const [host] = sandbox.hosts;
      await (await host.client.register("web", 80)).close();
      await host.killAgent();
      await expect(host.client.resolve("web")).rejects.toThrow(NoAgentError);
    }, 60_000);`;
  writeFileSync(join(cwd, "jest.test.cjs"), forJest);
  const { status, output } = await run(`../node_modules/.bin/jest ${join(cwd, "jest.test.cjs")}`);
  assert.equal(status, 0, output);
  assert.equal(createRequire(import.meta.url)("shoal-directory").Client, (await import("shoal-directory")).Client);
});

test("a sandbox ends although an earlier hook throws", async () => {
  const throwing = passing.replace("(t) => {", "(t) => { t.after(() => { throw new Error('broken hook'); });");
  writeFileSync(join(cwd, "throwing.test.mjs"), throwing);
  assert.match((await run("node --test throwing.test.mjs")).output, /broken hook/);
});

test("the cart calls a working instance across its agent's restart, and exits by itself on SIGTERM", async (t) => {
  const [here, working, refusing] = (await startSandbox(t)).hosts;
  const cart = watchProcess(here.run("node", ["cart.ts"], { cwd }));
  const [address] = await here.waitFor("cart");
  await here.restartAgent();
  working.run("node", ["payment.ts"], { cwd });
  await shoal(refusing, "register", "payment", "--port", 9000);
  await here.waitFor("payment", { on: [working, refusing] });
  const get = async () => assert.equal(await (await fetch(`http://${address}/`)).text(), "42");
  await eventually(get);
  for (let request = 0; request < 20; request++) await get();

  cart.child.kill();

  assert.deepEqual([await cart.ended, await here.client.instances("cart")], [0, []]);
});

test("the waiting program goes on once the service is there", async (t) => {
  const [host] = (await startSandbox(t, { hosts: 1 })).hosts;
  const { ended, output } = watchProcess(host.run("node", ["waiting.ts"], { cwd }));
  host.run("node", ["payment.ts"], { cwd });
  assert.deepEqual([await ended, output()], [0, `[ '${host.ip}:9000' ]\n`]);
});
