// Runs the server in a thread. SIGTERM stops it in good order, and SIGUSR2 makes only the thread exit.
import { Worker } from "node:worker_threads";

const worker = new Worker("./server.mjs");
process.once("SIGTERM", () => worker.postMessage("stop"));
process.once("SIGUSR2", () => {
  worker.postMessage("exit");
  setInterval(() => {}, 1000);
});
