// A visitor at cgit, without and with 100 crawlers, for `cargo drivers bench access`. Arguments: the port and the seconds.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { createHash, randomInt, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

const [port, seconds] = process.argv.slice(2).map(Number);
const HOST = "git.example";
const commits = execFileSync("git", ["-C", "repos/a", "rev-list", "HEAD"], { encoding: "utf8" }).trim().split("\n");
/** A URL that no cache has. */
const newPage = () => `/a/commit/?id=${commits[randomInt(commits.length)]}&n=${randomUUID()}`;
const start = `${Math.floor(Date.now() / 1000) + 3600}.a.`;
let number = 0;
while (createHash("sha256").update(`${HOST}.${start}${number}`).digest().readUInt16BE()) number++;

/** Requests a path from a new address. @type {(path: string, headers?: object, method?: string) => Promise<number | undefined>} */
const send = (path, headers = {}, method = "GET") =>
  new Promise((resolve) => {
    const localAddress = `10.${randomInt(256)}.${randomInt(256)}.${randomInt(1, 255)}`;
    const options = { host: "10.0.0.1", port, path, method, localAddress, agent: false };
    request({ ...options, headers: { host: HOST, "user-agent": "Mozilla/5.0", ...headers } }, (response) => {
      response.resume().on("close", () => resolve(response.statusCode));
    }).on("error", () => resolve(undefined)).end();
  });

/** Returns the sorted waits of the visitor in seconds. @param {number} duration */
async function visit(duration) {
  const waits = [];
  for (const end = Date.now() + duration * 1000; Date.now() < end; await setTimeout(500)) {
    const begun = performance.now();
    assert.equal(await send(newPage(), { cookie: `pop-challenge=${start}${number}` }), 200);
    waits.push((performance.now() - begun) / 1000);
  }
  return waits.sort((a, b) => a - b);
}

/** Returns how many of a clone, a feed, a form, a frame and a cached page fail. */
async function useOthers() {
  const clone = ["-c", `http.extraHeader=Host: ${HOST}`, "clone", "--bare", `http://10.0.0.1:${port}/a`, randomUUID()];
  const cloned = promisify(execFile)("git", clone).then(() => 200, () => 0);
  const frame = send(newPage(), { "sec-fetch-mode": "navigate", "sec-fetch-dest": "iframe" });
  const statuses = await Promise.all([cloned, frame, send(`/a/atom/?${randomUUID()}`), send("/a/log/", {}, "POST"), send(cached)]);
  return statuses.filter((status) => status !== 200).length;
}

const cached = newPage();
await send(cached);
const quiet = await visit(10);
const begun = Date.now() / 1000;
let isCrawling = true;
const crawlers = Array.from({ length: 100 }, async () => {
  // A round trip over the internet.
  for (; isCrawling; await setTimeout(200)) await send(`${newPage()}&crawler`);
});
const crawled = await visit(seconds);
// The budget is empty in the second half.
const lines = readFileSync("origin.log", "utf8").split("\n").filter((line) => line.endsWith("crawler"));
const late = lines.map((line) => line.split(" ").map(Number)).filter(([end]) => end > begun + seconds / 2);
const share = late.reduce((sum, [, time]) => sum + time, 0) / (Date.now() / 1000 - begun - seconds / 2);
let failures = await useOthers();
// A crawler with its own name joins, and spends what it can.
let isRefused = false;
const named = Array.from({ length: 4 }, async () => {
  while (isCrawling) if ((await send(newPage(), { "user-agent": "Scrapy/2.11" })) === 503) isRefused = await setTimeout(20, true);
});
for (let waited = 0; !isRefused && waited < 40; waited++) await setTimeout(1000);
failures += await useOthers();
isCrawling = false;
await Promise.all([...crawlers, ...named]);
/** @param {number[]} waits */
const mean = (waits) => waits.reduce((a, b) => a + b) / waits.length;
console.log(JSON.stringify([mean(quiet), mean(crawled), crawled.at(-1), share, failures]));
