// Chromium for the checks of all websites. It trusts `cert.pem`. With `HTTPS_PORT`, it reaches only that port of the node.

import { execFileSync } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";

/** The time for one step in milliseconds, on a busy machine. */
const TIMEOUT = 60000;

const port = process.env.HTTPS_PORT;
const key = new X509Certificate(readFileSync("cert.pem")).publicKey.export({ type: "spki", format: "der" });
export const browser = await chromium.launch({
  executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
  args: [
    ...(port ? [`--host-resolver-rules=MAP *.test 127.0.0.1:${port}, MAP * ~NOTFOUND`] : []),
    `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`,
    "--no-proxy-server",
  ],
});

/**
 * Opens a page with its own cookies and cache.
 * @param {string} baseURL
 */
export async function newVisitor(baseURL) {
  const page = await browser.newPage({ baseURL });
  page.setDefaultTimeout(TIMEOUT);
  return page;
}

/**
 * Runs a check and prints its result. After a failure, the other checks still run.
 * @param {string} name
 * @param {() => Promise<unknown>} run can return details
 */
export async function check(name, run) {
  try {
    const details = await run();
    console.log(`ok    ${name}${details ? `: ${details}` : ""}`);
  } catch (error) {
    console.log(`FAIL  ${name}: ${error}`);
    process.exitCode = 1;
  }
}

/** @param {string | null | undefined} cacheStatus */
export function isHit(cacheStatus) {
  return /^pop; hit\b/.test(cacheStatus ?? "");
}
