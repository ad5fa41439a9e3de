// Opens each page of a folder in Chromium, from Python's file server and from a deploy, for `cargo drivers generators`.
// Arguments: the folder, and the URL of the deploy. Fails if a request or a script fails only with the deploy, or if a file differs.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readFileSync, statSync } from "node:fs";
import { chromium } from "playwright-core";

const [folder, deployed] = process.argv.slice(2);
const files = readdirSync(folder, { recursive: true, encoding: "utf8" }).filter(
  (path) => statSync(`${folder}/${path}`).isFile() && !/(^|\/)\.|^_redirects$/.test(path),
);
/** @param {string} path */
const urlOf = (path) => encodeURI(`/${path}`).replace(/\/index\.html$/, "/");
const pages = files.filter((path) => path.endsWith(".html")).map(urlOf);
assert(pages.length > 0, "the generator has made no page");

const browser = await chromium.launch({
  executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
  args: ["--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND", "--no-proxy-server"],
});

/** Returns the URLs that the pages request, and descriptions of all failures. @param {string} baseURL */
async function visit(baseURL) {
  const page = await browser.newPage({ baseURL });
  page.setDefaultTimeout(120000);
  const requests = new Set();
  const failures = new Set();
  /** @param {string} text */
  const fail = (text) => failures.add(text.replaceAll(baseURL, ""));
  page.on("request", (request) => request.url().startsWith(baseURL) && requests.add(request.url()));
  page.on("response", (response) => response.status() >= 400 && fail(response.url()));
  // The next page cancels the prefetches of the last one.
  page.on("requestfailed", (request) => request.failure()?.errorText !== "net::ERR_ABORTED" && fail(request.url()));
  page.on("pageerror", (error) => fail(error.message));
  for (const url of new Set(["/", ...pages])) await page.goto(url, { waitUntil: "networkidle" });
  return { page, requests, failures };
}

/** Returns the SHA-256 of a response. It runs in the browser. @param {string} url */
async function fetchDigest(url) {
  const digest = await crypto.subtle.digest("SHA-256", await (await fetch(url)).arrayBuffer());
  return btoa(String.fromCharCode(...new Uint8Array(digest)));
}

const server = spawn("python3", ["-um", "http.server", "0", "--bind", "127.0.0.1"], {
  cwd: folder,
  stdio: ["ignore", "pipe", "ignore"],
});
try {
  const port = /port (\d+)/.exec(String(await once(server.stdout, "data")))?.[1];
  const [plain, pop] = await Promise.all([visit(`http://plain.localhost:${port}`), visit(deployed)]);
  const failures = [...pop.failures].filter((failure) => !plain.failures.has(failure));
  const summary = `${pages.length} pages, ${pop.requests.size} requested URLs, ${files.length} files`;
  for (const path of files) {
    const digest = createHash("sha256").update(readFileSync(`${folder}/${path}`)).digest("base64");
    if ((await pop.page.evaluate(fetchDigest, urlOf(path))) !== digest) failures.push(`${path} differs`);
  }
  console.log(`${summary}; failures: ${plain.failures.size} with the file server, ${failures.length} more with pop`);
  for (const failure of failures) console.log(failure);
  process.exitCode = failures.length > 0 ? 1 : 0;
} finally {
  server.kill();
  await browser.close();
}
