// The checks of a visitor in `cargo drivers cdn`. Arguments: the URL, the addresses of the near server, and its own, each with commas.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { createReadStream, statSync } from "node:fs";
import { browser, check, newVisitor } from "./browser.mjs";

const [url, near, own] = process.argv.slice(2);
const [alice, bob] = [await newVisitor(url), await newVisitor(url)];

/** @type {(page: typeof alice, user: string) => Promise<void>} */
async function logIn(page, user) {
  await page.goto("/");
  await page.fill("input", user);
  await page.click("button");
  const greeting = String(await page.textContent("h1"));
  assert.ok(own.split(",").some((address) => greeting === `${user} at ${address}`), greeting);
}

/** @param {typeof alice} page */
function getPhoto(page) {
  return page.evaluate(() => fetch("/photo").then(async (response) => (response.ok ? response.text() : response.status)));
}

await check("the name leads to the near server", async () => {
  const server = String((await (await bob.goto("/"))?.serverAddr())?.ipAddress);
  assert.ok(near.split(",").some((address) => [address, `[${address}]`].includes(server)), server);
  return server;
});
await check("a visitor logs in, and the application sees its address", () => logIn(alice, "alice"));
await check("a second client gets no private response", async () => {
  assert.equal(await getPhoto(alice), "photo of alice");
  assert.equal(await getPhoto(bob), 401);
  await logIn(bob, "bob");
  assert.equal(await getPhoto(bob), "photo of bob");
});
await check("a WebSocket has the session", async () => {
  const echo = () =>
    new Promise((resolve) => {
      const socket = new WebSocket(`wss://${location.host}/socket`);
      socket.onopen = () => socket.send("hello");
      socket.onmessage = (event) => resolve(event.data);
      socket.onclose = (event) => resolve(`closed with ${event.code}`);
    });
  assert.equal(await alice.evaluate(echo), "alice: hello");
});
await check("an upload arrives unchanged", async () => {
  const hash = createHash("sha256");
  for await (const chunk of createReadStream("upload.bin")) hash.update(chunk);
  await alice.setInputFiles("input", "upload.bin");
  const begun = performance.now();
  const received = await alice.evaluate(async () => {
    const response = await fetch("/upload", { method: "POST", body: document.querySelector("input")?.files?.[0] });
    return `${response.status} ${await response.text()}`;
  });
  assert.equal(received, `200 ${hash.digest("hex")}`);
  return `${(statSync("upload.bin").size / 2 ** 20 / ((performance.now() - begun) / 1000)).toFixed(1)} MiB/s`;
});

await browser.close();
process.exit();
