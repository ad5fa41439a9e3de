// A chat and its checks: messages arrive over WebSockets, and go to all WebSockets and event streams. Argument: its port.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { WebSocketServer } from "ws";
import { browser, check, newVisitor } from "./browser.mjs";

/** Milliseconds without a message: longer than the timeout of the zone. */
const QUIET = 7000;
const PAGE = `<!doctype html><input><ol id="socket"></ol><ol id="events"></ol><script>
  const channels = { socket: new WebSocket("wss://" + location.host), events: new EventSource("/events") };
  for (const [id, channel] of Object.entries(channels)) {
    channel.onopen = channel.onerror = channel.onclose = channel.onmessage = (event) =>
      document.getElementById(id).appendChild(document.createElement("li")).append(event.data ?? event.type);
  }
  document.querySelector("input").onchange = (event) => channels.socket.send(event.target.value);
</script>`;

const chat = new EventEmitter();
const server = createServer((request, response) => {
  if (request.url !== "/events") return response.writeHead(200, { "content-type": "text/html" }).end(PAGE);
  response.writeHead(200, { "content-type": "text/event-stream" }).flushHeaders();
  chat.on("message", (text) => response.write(`data: ${text}\n\n`));
  response.on("close", () => chat.emit("events closed"));
});
new WebSocketServer({ server, perMessageDeflate: true }).on("connection", (socket) => {
  chat.on("message", (text) => socket.send(text));
  socket.on("message", (bytes) => chat.emit("message", String(bytes)));
  socket.on("close", () => chat.emit("socket closed"));
});
await once(server.listen(Number(process.argv[2]), "127.0.0.1"), "listening");

const pages = [await newVisitor("https://streams.test"), await newVisitor("https://streams.test")];
/** What each channel of each page has shown so far. A new connection would add to that. */
const expected = ["open"];

async function expectMessages() {
  for (const items of pages.flatMap((page) => [page.locator("#socket li"), page.locator("#events li")])) {
    await items.nth(expected.length - 1).waitFor();
    assert.deepEqual(await items.allTextContents(), expected);
  }
}

/** @param {string} text */
async function send(text) {
  await pages[0].fill("input", text);
  await pages[0].press("input", "Enter");
  expected.push(text);
  await expectMessages();
}

await check("two visitors open a WebSocket and an event stream each", async () => {
  for (const page of pages) await page.goto("/");
  await expectMessages();
});
await check("a message reaches all four", () => send("hello"));
await check("also one of 100 kB", () => send(randomBytes(50000).toString("hex")));
await check("also after a silence that exceeds the timeout of the zone", () => sleep(QUIET).then(() => send("again")));
await check("the origin notices that a visitor has left", async () => {
  const closed = ["socket closed", "events closed"].map((name) => once(chat, name, { signal: AbortSignal.timeout(10000) }));
  await Promise.all([...closed, pages[1].close()]);
});

await browser.close();
process.exit();
