// Runs three servers, and passes SIGTERM on to them.
import cluster from "node:cluster";

cluster.setupPrimary({ exec: "server.mjs" });
const workers = [1, 2, 3].map(() => cluster.fork());
process.once("SIGTERM", () => {
  for (const worker of workers) worker.process.kill();
});
