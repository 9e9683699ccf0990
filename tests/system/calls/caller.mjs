// The Node caller of test_table.py, which describes the input and the output.
import { once } from "node:events";
import { request } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { follow } from "shoal-directory";

const name = process.argv[2];
const isBuiltIn = ["fetch", "fetch-http2", "http", "http2", "net"].includes(name);
const library = isBuiltIn ? null : (await import(name.replace(/-put$/, ""))).default;
const method = "POST";
const split = (address) => ({ host: address.split(":")[0], port: Number(address.split(":")[1]) });
const requests = {
  fetch: async (address, signal) => (await fetch(`http://${address}/`, { method, signal })).text(),
  http: async (address, signal) => {
    const sent = request(`http://${address}/`, { method, signal }).on("error", () => {});
    return text((await once(sent.end(), "response"))[0]);
  },
  "fetch-http2": async (address, signal) => (await fetch(`https://${address}/`, { method, signal })).text(),
  http2: async (address, signal) => {
    const session = connectHttp2(`https://${address}`).on("error", () => {});
    const stream = session.request({ ":method": method }, { signal }).end();
    // When its connection closes, a stream ends without an error. Only these servers' trailers show that it is complete.
    let isComplete = false;
    stream.on("trailers", () => (isComplete = true));
    await text(stream).finally(() => session.destroy());
    if (!isComplete) throw Object.assign(new Error("closed"), { code: "ECONNRESET" });
  },
  "@grpc/grpc-js": async (address, signal) => {
    const client = new library.Client(address, library.credentials.createInsecure());
    const { promise, resolve, reject } = Promise.withResolvers();
    const same = (bytes) => bytes;
    const call = client.makeUnaryRequest("/Payment/Charge", same, same, Buffer.of(), (error) => (error ? reject(error) : resolve()));
    signal.addEventListener("abort", () => call.cancel());
    await promise.finally(() => client.close());
  },
  net: async (address, signal) => {
    const socket = connect({ ...split(address), signal }).on("error", () => {});
    await once(socket, "connect");
    socket.write("POST / HTTP/1.1\r\n\r\n");
    const [first] = await Promise.race([once(socket, "data"), once(socket, "end")]);
    socket.destroy();
    if (!first) throw Object.assign(new Error("closed"), { code: "ECONNRESET" });
  },
  undici: async (address, signal) => (await library.request(`http://${address}/`, { method, signal })).body.text(),
  "node-fetch": async (address, signal) => (await library(`http://${address}/`, { method, signal })).text(),
  axios: (address, signal) => library.post(`http://${address}/`, undefined, { signal }),
  got: (address, signal) => library.post(`http://${address}/`, { signal }),
  "got-put": (address, signal) => library.put(`http://${address}/`, { signal, retry: { backoffLimit: 1, noise: 0 } }),
  pg: async (address) => {
    const client = new library.Client({ ...split(address), user: "app", connectionTimeoutMillis: 1100 });
    await client.on("error", () => {}).connect();
    await client.query("insert into orders default values").finally(() => client.end());
  },
  postgres: async (address) => {
    const sql = library({ ...split(address), user: "app", connect_timeout: 0.5, fetch_types: false });
    await sql`insert into orders default values`.simple().finally(() => sql.end({ timeout: 0 }));
  },
  mariadb: async (address) => {
    const connection = await library.createConnection({ ...split(address), user: "app", connectTimeout: 500 });
    connection.on("error", () => {});
    await connection.query("insert into orders values ()").finally(() => connection.destroy());
  },
  mongodb: async (address) => {
    const client = new library.MongoClient(`mongodb://${address}`, { connectTimeoutMS: 300, serverSelectionTimeoutMS: 600 });
    const orders = client.db().collection("orders");
    await orders.insertOne({}).finally(() => client.close());
  },
};

for await (const line of createInterface(process.stdin)) {
  const [service, flag] = line.split(" ");
  const called = (await follow(service)).call(requests[name], { timeout: 1000, idempotent: !!flag, standby: true });
  const failure = (error) => JSON.stringify([error.message, error.code, error.cause?.message, error.cause?.code]);
  console.log(await called.then(() => "ok", failure));
}
