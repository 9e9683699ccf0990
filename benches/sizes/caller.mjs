// The benchmark's Node caller. See main.py for what it prints.
import process from "node:process";

const { follow } = await import(process.argv[3]);

const service = await follow(process.argv[2]);
const call = () => service.call(async () => {}, { timeout: 1, idempotent: true });
const began = performance.now();
let calls = 0;
for (; performance.now() - began < 1000; calls++) await call();
console.log((performance.now() - began) / calls);
setInterval(call, 1000);
