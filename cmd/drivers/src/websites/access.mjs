// One step of the scenario `access` of `cargo drivers cdn`. Arguments: the URL, the expected user, and the step or a login link.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { browser } from "./browser.mjs";

const [baseURL, user, step] = process.argv.slice(2);
const isBack = ["return", "crawled"].includes(step);
const phone = { viewport: { width: 360, height: 640 }, isMobile: true };
const page = await browser.newPage({ baseURL, ...phone, storageState: isBack ? "cookies.json" : undefined });

if (["challenge", "crawled"].includes(step)) {
  const options = ["-sZ", "--parallel-immediate", "--cacert", "root.pem", "-A", "Mozilla/5.0", "-w", "%{http_code} "];
  execFileSync("curl", [...options, `${baseURL}/slow?[1-4]`]);
  assert.match(execFileSync("curl", [...options, `${baseURL}/user`], { encoding: "utf8" }), /503 $/);
}
const referer = "https://elsewhere.test/";
const status = (await page.goto("/user", { waitUntil: "commit", referer }))?.status();
const begun = performance.now();
if (isBack) {
  assert.equal(status, 200);
} else if (step === "challenge") {
  assert.equal(status, 503);
} else if (step === "oauth") {
  assert.equal(status, 403);
  await page.click("button[type=submit]");
  await page.fill("input[name=sub]", user);
  await page.press("input[name=sub]", "Enter");
} else {
  assert.equal(status, 401);
  await page.goto(step);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), phone.viewport.width);
  await page.click("button");
  await page.waitForURL(`${baseURL}/`);
  await page.goto("/user");
}
await page.locator("pre").getByText(user, { exact: true }).waitFor();
// The challenge must repeat the request as it was.
if (step === "challenge") assert.equal(await page.evaluate(() => document.referrer), referer);
console.log((performance.now() - begun) / 1000);
await page.context().storageState({ path: "cookies.json" });
await browser.close();
