// A seeded search: each block of a volunteer can have a fault, and one event happens at a random moment. Every saved file must
// be a version that the site had, and a video must play to its end.
// Arguments: the browser, the first seed, the number of seeds, the ports of the owner and of its follower, and `pop --repo REPO`.

import assert from "node:assert";
import { execFile } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readdirSync, writeFileSync } from "node:fs";
import { createServer, get } from "node:http";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { hashOf, jump, play, visit, waitFor } from "./visitor.mjs";

const SITE = "films.localhost";
const FAULTS = ["wrong", "short", "long", "late", "silent", "cut", "redirected", "other", "missing"];
const EVENTS = ["nothing", "deploy", "reload", "reload", "full disk", "video"];

const [browser, firstSeed, count, ownerPort, followerPort, pop, ...repo] = process.argv.slice(2);
let seed = 0;
let faultRate = 0;
let isWatching = false;
let fromVolunteers = 0;
/** The hashes of all versions of `data.bin`. */
const versions = new Set();

/** Returns a number below 1 that depends only on the seed and on a name. */
const random = (/** @type {string} */ name) => createHash("sha256").update(`${seed} ${name}`).digest().readUInt32BE() / 2 ** 32;

/** @type {<T>(name: string, values: T[]) => T} */
const choose = (name, values) => values[Math.floor(random(name) * values.length)];

/** @type {(port: string, path: string | undefined, headers: import("node:http").IncomingHttpHeaders) => Promise<import("node:http").IncomingMessage>} */
const ask = async (port, path, headers) => (await once(get({ host: "127.0.0.1", port, path, headers }), "response"))[0];

/** @param {import("node:http").RequestListener} listener */
async function listen(listener) {
  const server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  return /** @type {import("node:net").AddressInfo} */ (server.address()).port;
}

/** Starts a volunteer that has the blocks of the follower, and a fault for some of them. */
function startVolunteer(/** @type {number} */ number) {
  let previous = Buffer.alloc(0);
  return listen(async (request, response) => {
    assert(!request.headers.cookie && !request.headers.referer, "a volunteer has got a cookie or a referrer");
    const answer = await ask(followerPort, request.url, {});
    const block = await buffer(answer);
    const name = `${number} ${request.url}`;
    const fault = random(`has ${name}`) < faultRate ? choose(name, FAULTS) : "";
    await sleep(random(`time ${name}`) * (fault === "late" ? 4000 : 300));
    const status = { redirected: 302, missing: 404 }[fault] ?? answer.statusCode ?? 500;
    response.writeHead(status, { "access-control-allow-origin": "*", location: `http://127.0.0.1:${followerPort}${request.url}` });
    const bodies = { wrong: Buffer.from(block).fill(~block[9], 9, 10), short: block.subarray(1), long: Buffer.concat([block, block]), other: previous };
    previous = block;
    fromVolunteers += Number(!fault);
    if (fault === "silent") response.write(block.subarray(0, 1000));
    else if (fault === "cut") response.write(block.subarray(0, 1000), () => response.destroy());
    else response.end(new Map(Object.entries(bodies)).get(fault) ?? block);
  });
}

const ports = await Promise.all([0, 1, 2].map(startVolunteer));
/** The owner on a slow line. Its lists name the three volunteers in place of the follower. */
const port = await listen(async (request, response) => {
  const answer = await ask(ownerPort, request.url, { ...request.headers, host: SITE });
  if (request.url?.startsWith("/.pop/blocks/")) {
    const list = JSON.parse(`${await buffer(answer)}`);
    const isGone = isWatching && random(`gone ${request.headers["pop-offset"]}`) < 0.3;
    if (list.volunteers.length) list.volunteers = isGone ? [] : ports.map((own) => `http://127.0.0.1:${own}`);
    response.writeHead(answer.statusCode ?? 500).end(JSON.stringify(list));
    return;
  }
  response.writeHead(answer.statusCode ?? 500, answer.headers).on("close", () => answer.destroy());
  try {
    for await (const piece of answer) {
      response.write(piece);
      await sleep(piece.length / 5000);
    }
    response.end();
  } catch {
    response.destroy();
  }
});

/** Deploys a file of 6 to 14 MiB with two equal blocks. */
async function deploy() {
  const block = randomBytes(1 << 20);
  writeFileSync("site/data.bin", Buffer.concat([block, block, randomBytes(Math.floor((4 + 8 * random(`${versions.size}`)) * 2 ** 20))]));
  versions.add(hashOf("site/data.bin"));
  await promisify(execFile)(pop, [...repo, "site", "deploy", SITE, "site"]);
}

await deploy();
const visitor = await visit(browser, `http://${SITE}:${port}/`);

/** Plays the end of the video after a jump, while the worker stops and volunteers come and go. */
async function watch() {
  await visitor.registerWorker();
  await visitor.run(jump(110));
  await visitor.reload();
  isWatching = true;
  await visitor.run(play(`film.webm?${seed}`));
  await visitor.run(jump(80 + 20 * random("jump")));
  await visitor.run("video.playbackRate = 8");
  await sleep(2000 * random("stop"));
  await visitor.stopWorkers();
  await waitFor("end of the video", async () => Boolean(await visitor.run("if (video.error) throw video.error.message; video.ended")));
}

/** Downloads the file during an event. Only the plain link of a browser can fail to save it, if the page is left. */
async function download(/** @type {string} */ event) {
  const name = `seed${seed}x.bin`;
  // Without the blocks of the last seed.
  await visitor.run(`navigator.storage.getDirectory().then((root) => root.removeEntry("pop-volunteers", { recursive: true })).catch(() => 0)`);
  await visitor.click("data.bin", name);
  await sleep(1500 * random("moment"));
  if (event === "deploy") await deploy();
  if (event === "reload") await visitor.reload();
  if (event === "full disk") await visitor.run(`FileSystemWritableFileStream.prototype.write = () => Promise.reject(new DOMException("", "QuotaExceededError")), 0`);
  await waitFor(name, () => visitor.saved(name));
}

for (seed = Number(firstSeed); seed < Number(firstSeed) + Number(count); seed++) {
  const event = EVENTS[seed % EVENTS.length];
  isWatching = false;
  faultRate = choose("rate", [0, 0.1, 0.3, 1]);
  console.error(`${browser}, seed ${seed}: ${event}, faults ${faultRate}`);
  await waitFor("volunteer", async () => `${await buffer(await ask(ownerPort, "/.pop/blocks/data.bin", { host: SITE }))}`.includes("blocks"));
  await visitor.reload();
  await (event === "video" ? watch() : download(event));
  for (const name of readdirSync(visitor.downloads).filter((name) => name.endsWith(".bin") && visitor.saved(name))) {
    assert(versions.has(hashOf(join(visitor.downloads, name))), `seed ${seed}: ${name} has a wrong hash`);
  }
}
assert(fromVolunteers > Number(count), "the volunteers have delivered almost nothing");
console.log(`ok    ${browser}: ${count} seeds, ${fromVolunteers} right blocks from volunteers`);
await visitor.close();
process.exit();
