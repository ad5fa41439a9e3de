// Lets Chromium load the versions of a site's scripts, and compares their hashes inside the page. It decodes with another library
// than the node's own check.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { pop, runSteps, TIMEOUT } from "./session.mjs";

const LARGEST = (8 << 20) - 8 - 4096;
const hashOf = (bytes) => createHash("sha256").update(bytes).digest("hex");
const noise = (seed, size) => createHash("shake256", { outputLength: size }).update(`${seed}`).digest();
const words = ["function", "return", "const ", "the ", "document.", "information", "=>", "(", ");\n", " of the "];
const text = (seed, size) => Buffer.from(Array.from(noise(seed, size >> 1), (byte) => words[byte % 32] ?? byte.toString(36)).join("")).subarray(0, size);

/** Returns a file with a few seeded edits. */
function edit(old, seed) {
  const cuts = Array.from(noise(seed, 6), (byte) => Math.floor((byte / 256) * old.length)).sort((one, other) => one - other);
  return Buffer.concat([0, ...cuts].flatMap((start, at) => [old.subarray(start + (at % 2) * 40, cuts[at]), text(seed + at, 40 * at)]));
}

async function deploy(files) {
  rmSync("site", { recursive: true, force: true });
  for (const [path, bytes] of Object.entries({ "/index.html": "page", "/_headers": "/*.js\n  Cache-Control: max-age=3600\n", ...files })) {
    mkdirSync(`site${path.slice(0, path.lastIndexOf("/"))}`, { recursive: true });
    writeFileSync(`site${path}`, bytes);
  }
  await pop("site", "deploy", "app.localhost", "site");
}

/** Checks the bytes that the page gets for a path, and returns whether they came as a difference. */
async function load(page, path, bytes, cache = "default") {
  const [hash, coding] = await page.evaluate(
    async ([path, cache]) => {
      const response = await fetch(path, { cache });
      const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", await response.arrayBuffer()));
      return [digest.toHex(), response.headers.get("content-encoding")];
    },
    [path, cache],
  );
  assert.equal(hash, hashOf(bytes), path);
  return coding === "dcb";
}

/** Loads a path until it is a difference. The browser stores a dictionary, and the node makes a difference, in their own time. */
async function loadDifference(page, path, bytes) {
  const deadline = Date.now() + TIMEOUT;
  // A response that is not stored does not become the dictionary.
  while (!(await load(page, path, bytes, "no-store"))) assert(Date.now() < deadline, `${path} is no difference`);
  await load(page, path, bytes);
}

async function open(page) {
  await deploy({});
  await pop("config", "set", "default_host", "app.localhost");
  await page.goto((await pop("ping")).gateway.replace("localhost", "127.0.0.1"));
}

/** Opens a page that runs a script, and returns whether that came as a difference. Its `integrity` checks the hash. */
async function run(page, path, bytes) {
  await page.goto(new URL(`/?${Math.random()}`, page.url()).href);
  const integrity = `sha256-${createHash("sha256").update(bytes).digest("base64")}`;
  const response = page.waitForResponse((sent) => sent.url().endsWith(path));
  const add = ([src, integrity]) => new Promise((onload, onerror) => document.head.append(Object.assign(document.createElement("script"), { src, integrity, onload, onerror })));
  await page.evaluate(add, [path, integrity]);
  return (await (await response).headerValue("content-encoding")) === "dcb";
}

async function deployAndRollBack(page) {
  const script = (version) => Buffer.from(`/* ${edit(text(0, 300000), version)} */`);
  const path = (version) => `/(a)/index-Bx3a9_k${version}.js`;
  const differences = [];
  for (const version of [0, 1, 2]) {
    await deploy({ [path(version)]: script(version) });
    differences.push(await run(page, path(version), script(version)));
  }
  assert(!differences[0] && differences.includes(true), `${differences}`);
  await pop("site", "rollback", "app.localhost");
  await loadDifference(page, path(1), script(1));
}

async function decodePairs(page) {
  const [small, usual, random] = [text(1, 16 << 10), text(2, 200000), noise(3, 100000)];
  const largest = Buffer.alloc(LARGEST, Buffer.concat([noise(4, 50000), usual]));
  const pairs = [
    [small, small],
    [usual, Buffer.concat([usual, usual])],
    [usual, Buffer.concat([usual.subarray(-500), usual.subarray(-500), usual])],
    [usual, usual.subarray(-(16 << 10))],
    [random, Buffer.concat([Buffer.alloc(3, random.at(-1)), random.subarray(1), text(5, 9000)])],
    [Buffer.concat([random, Buffer.alloc(5000)]), Buffer.concat([Buffer.alloc(20000), random])],
    [largest, Buffer.concat([largest.subarray(777), largest.subarray(0, 777)])],
    ...Array.from({ length: Number(process.env.POP_PAIRS ?? 12) }, (_, seed) => {
      const old = text(seed + 10, (17 << 10) + noise(seed, 2).readUInt16LE() * 4);
      return [old, edit(old, seed)];
    }),
  ];
  for (const side of [0, 1]) {
    const files = Object.fromEntries(pairs.map((pair, at) => [`/pairs/pair${at}.Bx3a9_k${side}.js`, pair[side]]));
    await deploy(files);
    for (const [path, bytes] of Object.entries(files)) await (side ? loadDifference : load)(page, path, bytes);
  }
}

await runSteps(open, deployAndRollBack, decodePairs);
