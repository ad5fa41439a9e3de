// Uses the dashboard in Chromium. Arguments: the binary, and the repos of a running seller and its buyer.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { audit, pop, pressWithKeyboard, runSteps } from "./session.mjs";

const [binary, , buyer] = process.argv.slice(2);
const PAGES = ["Overview", "Content", "Network", "Money"];
const MARKUP = `<img src=x onerror="document.title='run'">.txt`;
const SITE = "www.example.org";
const ZONE = "cdn.example.org";

async function add(name) {
  return (await pop("add", name, "--cache-rf", "0")).root;
}

async function deploy(text) {
  mkdirSync("dist", { recursive: true });
  writeFileSync("dist/index.html", text);
  return (await pop("site", "deploy", SITE, "dist")).root;
}

async function open(page, name) {
  await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name }).click();
  await page.locator(`main#${name.toLowerCase()}`).waitFor();
}

async function logIn(page) {
  const { origin } = new URL((await pop("dashboard")).url);
  await page.goto(origin);
  await page.getByText("Log in to your node").waitFor();
  await audit(page, "the login");
  const { url } = await pop("dashboard");
  await page.goto(url);
  await page.getByText("What to try first").waitFor();
  assert.equal(page.url(), `${origin}/`, "the code leaves the address");
  await page.reload();
  await page.getByText("What to try first").waitFor();
  const files = await page.evaluate(() => performance.getEntries().map(({ name, transferSize }) => [name, transferSize ?? 0]));
  const size = [...new Map(files).values()].reduce((sum, bytes) => sum + bytes);
  console.log(`first view: ${size} bytes`);
  assert(size > 0 && size < 100 * 1024);
  await audit(page, "the empty node");
  return url;
}

async function pinAndRemove(page) {
  writeFileSync(MARKUP, "text");
  const root = await add(MARKUP);
  await pop("unpin", root);
  await pressWithKeyboard(page, page.getByRole("link", { name: "Content" }));
  await page.getByRole("searchbox").fill("ONERROR");
  await page.keyboard.press("Enter");
  await page.waitForURL(/search=ONERROR/);
  await pressWithKeyboard(page, page.getByRole("button", { name: `Pin ${MARKUP}`, exact: true }));
  await page.getByRole("button", { name: `Unpin ${MARKUP}` }).and(page.locator(":focus")).waitFor();
  assert.equal((await pop("list")).find((entry) => entry.root === root).pinned, true);
  assert.equal(await page.locator("#view main img").count(), 0, "markup in a name stays text");

  const remove = page.getByRole("button", { name: `Remove ${MARKUP}` });
  await pressWithKeyboard(page, remove);
  await page.getByRole("dialog").getByText("It is pinned").waitFor();
  await audit(page, "the question");
  await page.keyboard.press("Escape");
  assert.equal((await pop("list")).length, 1, "cancelling removes nothing");
  await remove.click();
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
  await page.getByText("No name or root matches").waitFor();
  assert.deepEqual(await pop("list"), []);
}

async function rollBack(page) {
  const first = await deploy("one");
  await deploy("two");
  await open(page, "Content");
  await page.getByRole("link", { name: SITE, exact: true }).click();
  await page.getByRole("button", { name: "Roll back to version 1" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Roll back" }).click();
  await page.getByText("files of version 1", { exact: true }).waitFor();
  assert.equal((await pop("site", "list"))[0].root, first);
  await audit(page, "the versions");
}

async function explainAndPurge(page) {
  await pop("zone", "add", ZONE, "--origin", new URL((await pop("site", "list"))[0].url).origin.replace(SITE, "127.0.0.1"));
  await open(page, "Overview");
  await page.getByRole("link", { name: ZONE }).click();
  await page.getByLabel("Path or URL").fill("/a.js");
  await page.keyboard.press("Enter");
  await page.getByText("Not requested recently").waitFor();
  await page.getByLabel("Path to purge").fill("/img/*");
  await page.keyboard.press("Enter");
  await page.getByText(`Purged /img/* of ${ZONE}`).waitFor();
  // The browser is in Kathmandu, 45 minutes off the full hour.
  const times = await page.locator("#requests .times [data-time]").evaluateAll((all) => all.map((one) => [one.dataset.time, one.textContent]));
  assert.equal(times.length, 4);
  for (const [time, text] of times) assert.match(text, new RegExp(`^\\d+:0?${(Math.floor(time / 60) + 45) % 60}`));
  await audit(page, "the zone");
}

async function watchTransfer(page) {
  const root = await add("film.bin");
  await open(page, "Network");
  await pressWithKeyboard(page, page.locator("summary"));
  const get = spawn(binary, ["--repo", buyer, "--quiet", "get", root, "--keep-only"], { stdio: "inherit" });
  try {
    const before = await page.locator("#transfers progress").first().evaluate((bar) => bar.value);
    await page.waitForFunction((done) => document.querySelector("#transfers progress")?.value > done, before);
    assert.equal(await page.locator("details[open] summary:focus").count(), 1, "updates keep the focus and what is open");
    await audit(page, "the transfer");
  } finally {
    get.kill("SIGINT");
  }
}

async function auditAllPages(page) {
  for (const [width, colorScheme] of [[360, "dark"], [1280, "light"]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    for (const name of PAGES) {
      await open(page, name);
      await audit(page, `${name} at ${width} pixels`);
    }
  }
}

async function restart(page) {
  await open(page, "Network");
  await pop("off", "--drain", "0s");
  await page.getByRole("alert").getByText("These numbers are from").waitFor();
  await audit(page, "the stopped node");
  // The test starts the node again when this line arrives.
  console.log("stopped");
  await page.locator("#view:not(.stale) main").waitFor();
}

async function logOut(page, usedLink) {
  await pop("dashboard", "--logout");
  await page.getByText("Log in to your node").waitFor();
  await page.goto(usedLink);
  await page.getByText("This link has been used or has expired.").waitFor();
}

await runSteps(logIn, pinAndRemove, rollBack, explainAndPurge, watchTransfer, auditAllPages, restart, logOut);
