// What the tests in Chromium share. Their first arguments are the binary and the repo of a running node.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { createRequire } from "node:module";
import { promisify } from "node:util";

assert(process.env.POP_BROWSER_MODULES, "POP_BROWSER_MODULES must name the folder with node_modules");
const require = createRequire(`${process.env.POP_BROWSER_MODULES}/`);
const { chromium } = require("playwright-core");
const axe = require("axe-core");

export const TIMEOUT = 60000;

/** Runs a program, and returns its output. */
export async function execute(program, ...args) {
  return (await promisify(execFile)(program, args, { timeout: TIMEOUT })).stdout;
}

/** Runs a command on the node, and returns its result. */
export async function pop(...args) {
  return JSON.parse(await execute(process.argv[2], "--repo", process.argv[3], "--json", ...args));
}

/** Fails if the page is wider than the window, or has a serious problem of accessibility. */
export async function audit(page, what) {
  assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${what} is too wide`);
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"], preload: false }));
  const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
  assert.deepEqual(serious.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)), [], what);
}

/** Presses Tab until an element has the focus, and then Enter. */
export async function pressWithKeyboard(page, target) {
  await target.waitFor();
  for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
    assert(presses < 60, `the keyboard does not reach ${target}`);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
}

/** Runs the steps on one page. Each further one gets the result of the first. */
export async function runSteps(first, ...steps) {
  // Not every call of the browser has a timeout.
  setTimeout(() => assert.fail("the steps have not ended"), 10 * TIMEOUT).unref();
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, chromiumSandbox: process.getuid() !== 0, timeout: TIMEOUT });
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, timezoneId: "Asia/Kathmandu" });
  try {
    page.setDefaultTimeout(TIMEOUT);
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && problems.push(message.text()));
    page.on("request", (request) => new URL(request.url()).hostname !== "127.0.0.1" && problems.push(request.url()));
    const result = await first(page);
    for (const step of steps) {
      console.log(step.name);
      await step(page, result);
    }
    assert.deepEqual(problems, []);
  } catch (error) {
    console.error(await page.locator("body").innerText());
    throw error;
  } finally {
    await browser.close();
  }
}
