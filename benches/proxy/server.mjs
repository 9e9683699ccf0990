// The HTTP server and the gRPC server of a host. The arguments are their ports.
import { createServer } from "node:http";

const [httpPort, grpcPort] = process.argv.slice(2);

// The server never closes an idle connection, so that only faults and forwarders do.
createServer({ keepAliveTimeout: 0 }, (_request, response) => response.end("ok")).listen(Number(httpPort), "0.0.0.0");

// The name is in a variable because the repository's lints do not have this package's types.
const grpcPackage = "@grpc/grpc-js";
const grpc = (await import(grpcPackage)).default;
const server = new grpc.Server();
/**
 * @param {{request: Buffer}} call
 * @param {(error: null, response: Buffer) => void} respond
 */
const echo = (call, respond) => respond(null, call.request);
server.register("/Echo/Echo", echo, Buffer.from, Buffer.from, "unary");
server.bindAsync(`0.0.0.0:${grpcPort}`, grpc.ServerCredentials.createInsecure(), (/** @type {Error | null} */ error) => {
  if (error) throw error;
});
