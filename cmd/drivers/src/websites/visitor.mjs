// Chromium or Firefox without a debugger, which would keep service workers alive. Its page runs what this program sends.

import { execFileSync, spawn } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

/** The time for one step in milliseconds, on a busy machine. */
const TIMEOUT = 180000;

/** The page of each site. It finds the port of this program in its URL. */
export const PAGE = `<!DOCTYPE html><meta charset="utf-8"><title>Films</title>
<script src="/.pop/volunteers.js" async></script>
<script>
addEventListener("load", async () => {
  for (let result; ; ) {
    const options = { method: "POST", body: JSON.stringify(result ?? null) };
    const code = await (await fetch("http://127.0.0.1:" + location.hash.slice(1), options)).text();
    result = await Promise.try(() => eval(code)).then((value) => ({ value }), (error) => ({ error: String(error) }));
  }
});
</script>`;

/**
 * Returns the first result of `find` that is not undefined or false.
 * @template T
 * @param {string} what
 * @param {() => T | undefined | false | Promise<T | undefined | false>} find
 */
export async function waitFor(what, find) {
  for (const end = Date.now() + TIMEOUT; Date.now() < end; await sleep(20)) {
    const found = await find();
    if (found !== undefined && found !== false) return found;
  }
  throw new Error(`no ${what} in time`);
}

/** @param {string} path */
export const hashOf = (path) => createHash("sha256").update(readFileSync(path)).digest("hex");

/**
 * Starts Chromium. It trusts the keys of `cert.pem` and `pebble.pem`.
 * @param {string} profile
 * @param {string} downloads
 * @param {string} url
 */
function startChromium(profile, downloads, url) {
  mkdirSync(join(profile, "Default"));
  const settings = { download: { default_directory: downloads }, profile: { default_content_setting_values: { automatic_downloads: 1 } } };
  writeFileSync(join(profile, "Default/Preferences"), JSON.stringify(settings));
  const keys = ["cert.pem", "pebble.pem"].filter(existsSync).map((file) => {
    const key = new X509Certificate(readFileSync(file)).publicKey.export({ type: "spki", format: "der" });
    return createHash("sha256").update(key).digest("base64");
  });
  const flags = `--headless --no-sandbox --no-first-run --no-proxy-server --disable-gpu --disable-background-networking
    --disable-component-update --remote-debugging-port=0 --autoplay-policy=no-user-gesture-required
    --disable-features=LocalNetworkAccessChecks --ignore-certificate-errors-spki-list=${keys}`;
  return spawn("chromium", [...flags.split(/\s+/), `--user-data-dir=${profile}`, url], { stdio: "ignore" });
}

/**
 * Starts Firefox. It trusts `root.pem`, and stops a worker two seconds after its last event.
 * @param {string} profile
 * @param {string} downloads
 * @param {string} url
 */
function startFirefox(profile, downloads, url) {
  const settings = {
    "browser.download.folderList": 2,
    "browser.download.dir": downloads,
    "browser.download.alwaysOpenPanel": false,
    "browser.safebrowsing.downloads.enabled": false,
    "datareporting.policy.dataSubmissionEnabled": false,
    "dom.serviceWorkers.idle_timeout": 1000,
    "dom.serviceWorkers.idle_extended_timeout": 1000,
    "media.autoplay.default": 0,
    "network.lna.enabled": false,
    "network.proxy.type": 0,
  };
  const lines = Object.entries(settings).map(([name, value]) => `user_pref("${name}", ${JSON.stringify(value)});\n`);
  writeFileSync(join(profile, "user.js"), lines.join(""));
  if (existsSync("root.pem")) execFileSync("certutil", ["-A", "-n", "pebble", "-t", "C,,", "-i", "root.pem", "-d", `sql:${profile}`]);
  return spawn("firefox-esr", ["--headless", "--no-remote", "--profile", profile, url], { stdio: "ignore" });
}

/**
 * Opens a site with {@link PAGE} in a new profile.
 * @param {string} browser `chromium` or `firefox`
 * @param {string} url
 */
export async function visit(browser, url) {
  const profile = mkdtempSync(resolve(`${browser}-`));
  const downloads = join(profile, "downloads");
  mkdirSync(downloads);
  /** @type {{ result: { value?: unknown, error?: string } | null, response: import("node:http").ServerResponse } | undefined} */
  let idle;
  const server = createServer(async (request, response) => {
    response.setHeader("access-control-allow-origin", "*");
    idle = { result: JSON.parse(await text(request)), response };
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const child = (browser === "firefox" ? startFirefox : startChromium)(profile, downloads, `${url}#${port}`);
  process.on("exit", () => child.kill());

  /** Returns the value of an expression in the page. */
  const run = async (/** @type {string} */ code) => {
    const { response } = await waitFor("page", () => idle);
    idle = undefined;
    response.end(code);
    const { result } = await waitFor(`result of ${code}`, () => idle);
    if (result?.error) throw new Error(result.error);
    return /** @type {number} */ (result?.value);
  };
  await run("0");
  return {
    downloads,
    run,
    reload: () => run("location.reload(), new Promise(() => {})"),
    /** Plays the video until the worker is ready for the next page. */
    async registerWorker() {
      await run(play("film.webm?first"));
      await run("navigator.serviceWorker.ready.then(() => 0)");
    },
    /** Clicks a new link to a file, which is saved under a name. */
    click: (/** @type {string} */ href, /** @type {string} */ download) =>
      run(`document.body.appendChild(Object.assign(document.createElement("a"), ${JSON.stringify({ href, download })})).click()`),
    /** Returns the path of a finished download. Firefox reserves the name with an empty file. */
    saved(/** @type {string} */ name) {
      const path = join(downloads, name);
      const isRunning = readdirSync(downloads).some((other) => other.startsWith(name.split(".")[0]) && other.endsWith(".part"));
      return !isRunning && statSync(path, { throwIfNoEntry: false })?.size ? path : undefined;
    },
    /** Stops the workers of Chromium. Those of Firefox stop by themselves. */
    async stopWorkers() {
      if (browser === "firefox") return;
      const debugPort = readFileSync(join(profile, "DevToolsActivePort"), "utf8").split("\n")[0];
      const targets = /** @type {{ type: string, webSocketDebuggerUrl: string }[]} */ (await (await fetch(`http://127.0.0.1:${debugPort}/json`)).json());
      const socket = new WebSocket(targets.find((target) => target.type === "page")?.webSocketDebuggerUrl ?? "");
      await once(socket, "open");
      socket.send(JSON.stringify({ id: 1, method: "ServiceWorker.enable" }));
      socket.send(JSON.stringify({ id: 2, method: "ServiceWorker.stopAllWorkers" }));
      await new Promise((done) => socket.addEventListener("message", ({ data }) => JSON.parse(data).id === 2 && done(0)));
      socket.close();
    },
    async close() {
      child.kill();
      await once(child, "exit");
      server.close().closeAllConnections();
    },
  };
}

/**
 * Returns the expression for the seconds until a video plays. It sets `video`.
 * @param {string} path
 */
export const play = (path) => `new Promise((resolve, reject) => {
  const begun = performance.now();
  window.video?.removeAttribute("src"), window.video?.load();
  window.video = Object.assign(document.createElement("video"), { muted: true, autoplay: true });
  video.onplaying = () => resolve((performance.now() - begun) / 1000);
  video.onerror = () => reject(video.error.message);
  document.body.append(video);
  video.src = ${JSON.stringify(path)};
})`;

/**
 * Returns the expression for the seconds that a jump of `video` takes.
 * @param {number} second
 */
export const jump = (second) => `new Promise((resolve, reject) => {
  const begun = performance.now();
  video.onseeked = () => resolve((performance.now() - begun) / 1000);
  video.onerror = () => reject(video.error.message);
  if (video.error) video.onerror();
  video.currentTime = ${second};
})`;
