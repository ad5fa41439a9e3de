// A visitor in `cargo drivers cdn` who uses the application while its uplink is full. It prints its results as JSON.
// Arguments: the address of a server, the name of the application, and the seconds.

import { once } from "node:events";
import { get } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { WebSocket } from "ws";

const [address, host, seconds] = process.argv.slice(2);
/** The milliseconds after which a request or an echo counts as failed. */
const TIMEOUT = 60_000;

/** The seconds of each page. @type {number[]} */
const pages = [];
let failed = 0;

/** Requests the first page, which is never stored. */
async function loadPage() {
  const begun = performance.now();
  const [response] = await once(get(`http://${address}/`, { headers: { host }, signal: AbortSignal.timeout(TIMEOUT) }), "response");
  if (response.statusCode !== 200 || !(await text(response)).includes("Log in")) throw new Error(`status ${response.statusCode}`);
  pages.push((performance.now() - begun) / 1000);
}

/** @param {WebSocket} socket */
async function echo(socket) {
  if (socket.readyState !== WebSocket.OPEN) throw new Error("the WebSocket is closed");
  socket.send("ping");
  await once(socket, "message", { signal: AbortSignal.timeout(TIMEOUT) });
}

const socket = new WebSocket(`ws://${address}/`, { headers: { host } });
await once(socket, "open");
const end = performance.now() + Number(seconds) * 1000;
while (performance.now() < end) {
  for (const result of await Promise.allSettled([loadPage(), echo(socket), pause(300)])) {
    if (result.status === "fulfilled") continue;
    console.error(String(result.reason));
    failed += 1;
  }
}
console.log(JSON.stringify({ failed, pages }));
process.exit(0);
