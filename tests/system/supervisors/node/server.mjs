// The server of test_node.py. It has no top-level await, so that it can be bundled as CommonJS.
import { createServer } from "node:http";
import { parentPort } from "node:worker_threads";
import { register } from "shoal-directory";

const server = createServer((_, response) => setTimeout(() => response.end("ok"), 10));
server.listen(8080, async () => {
  const registration = await register("web", 8080);
  if (process.argv.includes("exits")) process.exit(3);
  const stop = async () => {
    await registration.close();
    server.close(() => process.exit());
  };
  process.once("SIGTERM", stop).once("SIGINT", stop);
  parentPort?.once("message", (message) => (message === "stop" ? stop() : process.exit()));
});
