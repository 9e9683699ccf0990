// Uses the Node client for test_modules.py, which describes the input and the output.
import { createInterface } from "node:readline";
import { follow, register, TryAnotherError } from "shoal-directory";

let signals = 0;
if (process.argv.includes("graceful")) for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => signals++);
const payment = await follow("payment");
await register("cart", 8080);
console.log("ready");

for await (const line of createInterface(process.stdin)) {
  const [path, ...flags] = line.split(" ");
  if (path === "exit") process.exit();
  async function request(address, signal) {
    if (path === "address") return address;
    if (path === "signals") return `${signals}`;
    if (path === "bug") throw new Error(address);
    const response = await fetch(`http://${address}/${path}`, { method: "POST", signal });
    if (response.status === 503) throw new TryAnotherError();
    return response.text();
  }
  const options = { timeout: 1000, idempotent: flags.includes("idempotent"), standby: flags.includes("standby") };
  console.log(await payment.call(request, options).catch((error) => `error: ${error.message}`));
}
