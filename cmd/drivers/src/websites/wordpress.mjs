// Installs and uses WordPress. Argument: the password of the administrator.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { browser, check, isHit, newVisitor } from "./browser.mjs";

const [password] = process.argv.slice(2);
const HOST = "wordpress.test";
const SITE = `https://${HOST}`;
const VISITORS = 21;
const admin = await newVisitor(SITE);
let post = "";

/**
 * Loads a page as a new visitor who follows a link from Facebook, and who must see nothing personal.
 * @param {string} path
 */
async function visit(path) {
  const page = await newVisitor(SITE);
  await page.context().addCookies([{ name: "_ga", value: `GA1.1.${Math.random()}`, url: SITE }]);
  /** @type {import("playwright-core").Response[]} */
  const responses = [];
  page.on("response", (response) => response.url().startsWith(SITE) && responses.push(response));
  await page.goto(`${path}${path.includes("?") ? "&" : "?"}fbclid=${Math.random()}`);
  assert.deepEqual(responses.filter((one) => one.status() !== 200).map((one) => `${one.status()} ${one.url()}`), []);
  const html = await page.content();
  assert.doesNotMatch(html, /id="wpadminbar"|A held comment|reader@/);
  await page.close();
  return { html, responses };
}

/** @param {string} path */
async function expectAdminBar(path) {
  await admin.goto(path);
  assert.equal(await admin.locator("#wpadminbar").count(), 1, `the administrator has no admin bar at ${path}`);
}

await check("install", async () => {
  await admin.goto("/");
  await admin.locator("#pass1:not([value=''])").waitFor();
  await admin.fill("#weblog_title", "Behind pop");
  await admin.fill("#user_login", "admin");
  await admin.fill("#pass1", password);
  await admin.fill("#admin_email", `admin@${HOST}`);
  await admin.click("#submit");
  await admin.getByRole("heading", { name: "Success!" }).waitFor();
});

await check("log in", async () => {
  await admin.goto("/wp-admin/");
  // A script moves the focus there, which would disturb the input.
  await admin.locator("#user_login:focus").fill("admin");
  await admin.fill("#user_pass", password);
  await admin.click("#wp-submit");
  await admin.waitForURL("/wp-admin/");
});

await check("publish and edit a post", async () => {
  await admin.goto("/wp-admin/post-new.php");
  post = `/?p=${await admin.inputValue("#post_ID")}`;
  await admin.getByRole("button", { name: "Close dialog" }).click();
  const title = admin.getByRole("textbox", { name: "Add title" });
  await title.fill("First title");
  await admin.getByRole("button", { name: "Publish", exact: true }).click();
  await admin.locator(".editor-post-publish-panel").getByRole("button", { name: "Publish", exact: true }).click();
  await admin.getByText("is now live.").waitFor();
  await admin.reload();
  await title.fill("Second title");
  await admin.getByRole("button", { name: "Update", exact: true }).click();
  await admin.locator(".components-snackbar", { hasText: "Post updated." }).waitFor();
});

await check("only the administrator sees the admin bar, before and after a page is stored", async () => {
  for (const path of [post, "/", post, "/"]) {
    await expectAdminBar(path);
    assert.match((await visit(path)).html, /Second title/);
  }
});

await check("only its author sees a held comment", async () => {
  const reader = await newVisitor(SITE);
  await reader.goto(post);
  await reader.fill("#comment", "A held comment");
  await reader.fill("#author", "Reader");
  await reader.fill("#email", `reader@${HOST}`);
  await reader.check("#wp-comment-cookies-consent");
  await reader.click("#submit");
  await reader.getByText("A held comment").and(reader.locator("p")).waitFor();
  await reader.goto(post);
  assert.match(await reader.content(), /A held comment/);
  await visit(post);
});

await check("hits after the first visit", async () => {
  const paths = ["/", post, "/?page_id=2"];
  for (const path of paths) await visit(path);
  const all = [];
  for (let number = 0; number < VISITORS; number++) all.push(...(await visit(paths[number % paths.length])).responses);
  const pages = all.filter((response) => response.request().isNavigationRequest());
  const counts = [all, pages].map((responses) => {
    const others = responses.filter((response) => !isHit(response.headers()["cache-status"]));
    assert(others.length <= 0.05 * responses.length, `below 95 %: ${others.map((response) => response.url())}`);
    return `${responses.length - others.length} of ${responses.length}`;
  });
  return `${counts[0]} responses, ${counts[1]} pages`;
});

await check("a script arrives with brotli", async () => {
  const script = (await visit(post)).responses.find((response) => response.request().resourceType() === "script");
  assert.equal(script?.headers()["content-encoding"], "br", `${script?.url()} ${JSON.stringify(script?.headers())}`);
  const response = await (await newVisitor(SITE)).goto("/wp-includes/js/jquery/jquery.js");
  assert.equal(response?.headers()["content-encoding"], "br");
  assert((await response.body()).equals(readFileSync("wordpress/wp-includes/js/jquery/jquery.js")), "the bytes differ");
});

await browser.close();
