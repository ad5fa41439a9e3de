// An origin for `bench proxy`: Node's HTTP server with its defaults. It prints its address and those of its relays.
//
//   node origin.mjs RELAYS DELAY_MILLISECONDS

import { createHash } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import net from "node:net";

const [relays, delay] = process.argv.slice(2).map(Number);
const streams = new Set();
let isUnavailable = false;
// The end of the queue of uploads. As with one worker, an upload is not read until all earlier ones are complete.
let lastUpload = Promise.resolve();

// Sends the whole response with one write, so that a kill cannot cut it.
function respond(response, status, body) {
  response.writeHead(status, { "cache-control": "no-store", "content-length": Buffer.byteLength(body) });
  response.end(body);
}

async function readUpload(request, response) {
  const hash = createHash("sha256");
  for await (const part of request) hash.update(part);
  respond(response, 200, hash.digest("hex"));
}

const server = http.createServer((request, response) => {
  if (isUnavailable) {
    respond(response, 503, "unavailable");
  } else if (request.url.startsWith("/events/")) {
    response.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-cache" });
    response.write(": open\n\n");
    streams.add(response);
    response.on("close", () => streams.delete(response));
  } else if (request.url === "/publish") {
    for (const stream of streams) stream.write("data: published\n\n");
    respond(response, 200, "");
  } else if (request.url === "/fail") {
    isUnavailable = true;
    respond(response, 200, "");
  } else if (request.url === "/upload") {
    lastUpload = lastUpload.then(() => readUpload(request, response)).catch(() => response.destroy());
  } else {
    request.resume().on("end", () => respond(response, 200, addressOf(server)));
  }
});

// Passes on the bytes and the end of a connection after the delay.
function forward(from, to) {
  from.on("data", (bytes) => setTimeout(() => to.write(bytes), delay));
  from.on("end", () => setTimeout(() => to.end(), delay));
  from.on("error", () => setTimeout(() => to.destroy(), delay));
}

function relay(client) {
  const origin = net.connect({ host: "127.0.0.1", port: server.address().port, allowHalfOpen: true, noDelay: true });
  forward(client, origin);
  forward(origin, client);
}

function addressOf(listener) {
  return `127.0.0.1:${listener.address().port}`;
}

async function listen(listener) {
  await once(listener.listen(0, "127.0.0.1"), "listening");
  return addressOf(listener);
}

const own = await listen(server);
const startRelay = () => listen(net.createServer({ allowHalfOpen: true, noDelay: true }, relay));
const addresses = await Promise.all(Array.from({ length: relays }, startRelay));
console.log(own, ...addresses);
// The benchmark holds stdin, so the origin cannot outlive it.
process.stdin.resume().on("end", () => process.exit());
