// Uses the admin of Django. Argument: the password of the administrator.

import assert from "node:assert/strict";
import { browser, check, newVisitor } from "./browser.mjs";

const [password] = process.argv.slice(2);
const SITE = "https://django.test";
const USER = "/admin/auth/user/1/change/";
const admin = await newVisitor(SITE);

await check("log in", async () => {
  await admin.goto("/admin/");
  await admin.fill("#id_username", "admin");
  await admin.fill("#id_password", password);
  await admin.getByRole("button", { name: "Log in" }).click();
  await admin.waitForURL("/admin/");
});

await check("change a user", async () => {
  await admin.goto(USER);
  await admin.fill("#id_first_name", "Ada");
  await admin.click("[name=_save]");
  await admin.getByText("was changed successfully").waitFor();
  await admin.goto(USER);
  assert.equal(await admin.inputValue("#id_first_name"), "Ada");
});

await check("a visitor gets the login page", async () => {
  const visitor = await newVisitor(SITE);
  await visitor.goto(USER);
  assert.equal(visitor.url(), `${SITE}/admin/login/?next=${USER}`);
});

await browser.close();
