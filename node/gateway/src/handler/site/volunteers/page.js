// In a page: collects a download in the origin's private file system, and saves it when it is whole.

/** @typedef {{ url: string, download: string | null, rel: string }} Link */

/** The name of the folder, of the locks, and of the unfinished downloads of this tab. */
const NAME = "pop-volunteers";
/** The endings of files that browsers save without the attribute `download`. */
const SAVED = /\.(7z|apk|appimage|bz2|deb|dmg|exe|gz|img|iso|msi|pkg|rar|rpm|tar|tgz|xz|zip|zst)$/i;

/** @type {Map<string, { link: Link, stop: AbortController, begun: number }>} */
const downloads = new Map();
/** @type {WeakSet<Element>} */
const ownAnchors = new WeakSet();
let lastDownload = "";
let leavingUntil = 0;

const openFolder = async () => (await navigator.storage.getDirectory()).getDirectoryHandle(NAME, { create: true });

/** @type {(folder: FileSystemDirectoryHandle, name: string) => Promise<File>} */
const readFile = async (folder, name) => (await folder.getFileHandle(name)).getFile();

/** @type {(folder: FileSystemDirectoryHandle, name: string, data: BufferSource | string) => Promise<void>} */
async function writeFile(folder, name, data) {
  const stream = await (await folder.getFileHandle(name, { create: true })).createWritable();
  await stream.write(data);
  await stream.close();
}

/** Deletes the blocks that have expired. Nothing tells when the browser has copied a saved file. */
async function sweep() {
  const parent = await openFolder();
  for await (const name of parent.keys()) {
    await navigator.locks.request(`${NAME}/${name}`, { ifAvailable: true }, async (lock) => {
      const file = await readFile(await parent.getDirectoryHandle(name), "expires").catch(() => null);
      if (lock && !(Number(await file?.text()) > Date.now())) await parent.removeEntry(name, { recursive: true });
    });
  }
}

/** @param {Link} link */
function follow({ url, download, rel }) {
  const anchor = Object.assign(document.createElement("a"), { href: url, rel, target: "_self" }, download === null ? {} : { download });
  ownAnchors.add(anchor);
  anchor.click();
}

/**
 * Shows the progress of a download.
 * @param {string} name
 * @param {() => void} cancel
 */
function showPanel(name, cancel) {
  const panel = Object.assign(document.createElement("div"), { className: NAME, role: "status" });
  const bar = Object.assign(document.createElement("progress"), { ariaLabel: name });
  const button = Object.assign(document.createElement("button"), { textContent: "Cancel", onclick: cancel });
  panel.style.cssText = `position:fixed;z-index:2147483647;right:1em;bottom:${3.5 * downloads.size - 2.5}em;
    padding:.6em;font:14px sans-serif;color:CanvasText;background:Canvas;border:1px solid;border-radius:6px`;
  panel.append(name, " ", bar, " ", button);
  document.body.append(panel);
  return bar;
}

/**
 * Returns the whole file. The blocks of earlier attempts are checked and used.
 * @param {BlockList} list
 * @param {FileSystemDirectoryHandle} folder
 * @param {HTMLProgressElement} bar
 * @param {AbortSignal} signal
 */
async function collect(list, folder, bar, signal) {
  const distinct = new Map(list.blocks.map((block) => [block.hash, block]));
  const missing = new Set(distinct.values());
  const show = () => Object.assign(bar, { max: distinct.size, value: distinct.size - missing.size });
  for await (const name of folder.keys()) {
    const block = distinct.get(name);
    if (block && (await hasHash(block, await (await readFile(folder, name)).arrayBuffer()))) missing.delete(block);
    show();
  }
  const { quota = Infinity, usage = 0 } = await navigator.storage.estimate();
  if ([...missing].reduce((sum, block) => sum + block.size, usage) > quota) throw new RangeError();
  /** @type {Map<string, File>} */
  const files = new Map();
  /** @type {(block: Block, bytes: BufferSource) => Promise<void>} */
  const store = async (block, bytes) => {
    await writeFile(folder, block.hash, bytes);
    files.set(block.hash, await readFile(folder, block.hash));
    missing.delete(block);
    show();
  };
  for (let failures = 0; missing.size; ) {
    const before = missing.size;
    await fetchBlocks(list, [...missing], store, signal, false).catch(async (error) => {
      failures = missing.size < before ? 1 : failures + 1;
      if (!(error instanceof Interrupted) || failures > 30) throw error;
      // The visitor's own line may have failed.
      knownSources.clear();
      await new Promise((resolve) => setTimeout(resolve, 2000));
    });
  }
  const parts = [];
  for (const { hash } of list.blocks) parts.push(files.get(hash) ?? (await readFile(folder, hash)));
  const file = new Blob(parts, { type: list.type });
  if (file.size !== list.size) throw new RangeError();
  return file;
}

/**
 * Saves a file with the help of volunteers. Fails if the browser must follow the link.
 * @param {Link} link
 * @param {AbortController} stop
 */
async function save(link, stop) {
  const list = await fetchList(link.url, 0);
  for (let last = list?.blocks.at(-1); list && last && last.start + last.size < list.size; last = list.blocks.at(-1)) {
    const page = await fetchList(link.url, last.start + last.size);
    if (page?.cid !== list.cid) throw new RangeError();
    list.blocks.push(...page.blocks);
  }
  if (!list) throw new RangeError();
  stop.signal.throwIfAborted();
  const name = link.download || decodeURIComponent(new URL(link.url).pathname.split("/").pop() ?? "");
  const bar = showPanel(name, () => stop.abort());
  const work = async () => {
    const parent = await openFolder();
    const folder = await parent.getDirectoryHandle(list.cid, { create: true });
    try {
      await writeFile(folder, "expires", `${Date.now() + 7 * 864e5}`);
      const file = await collect(list, folder, bar, stop.signal);
      // Five minutes, and the time for a copy at 10 MB/s.
      const kept = 3e5 + list.size / 1e4;
      await writeFile(folder, "expires", `${Date.now() + kept}`);
      stop.signal.throwIfAborted();
      follow({ url: URL.createObjectURL(file), download: name, rel: "" });
      setTimeout(sweep, kept + 1000);
    } catch (error) {
      if (!(error instanceof Interrupted)) await parent.removeEntry(list.cid, { recursive: true });
      throw error;
    }
  };
  await navigator.locks.request(`${NAME}/${list.cid}`, { signal: stop.signal }, work).finally(() => bar.parentElement?.remove());
}

/** Runs only when the page is left, because a new tab gets a copy of the storage. */
const remember = () => downloads.size && sessionStorage.setItem(NAME, JSON.stringify([...downloads.values()].map(({ link }) => link)));
const warn = (/** @type {Event} */ event) => downloads.size && event.preventDefault();

/** @param {Link} link */
async function download(link) {
  const key = JSON.stringify(link);
  const stop = new AbortController();
  if (downloads.has(key)) return;
  downloads.set(key, { link, stop, begun: Date.now() });
  addEventListener("beforeunload", warn);
  const hasFailed = await save(link, stop).then(() => false, () => !stop.signal.aborted);
  if (downloads.get(key)?.stop === stop) downloads.delete(key);
  if (hasFailed) follow(link);
  if (!downloads.size) removeEventListener("beforeunload", warn);
}

/**
 * Takes over the download of a link. This event comes after all listeners of the click, and only for the page's own frame.
 * @param {NavigateEvent} event
 */
function onNavigate(event) {
  const { destination, downloadRequest, navigationType, sourceElement } = event;
  const { origin, pathname, href } = new URL(destination.url);
  const isNew = navigationType === "push" || navigationType === "replace";
  // Firefox reports a download a second time, as an ordinary navigation.
  const isRepeated = downloadRequest === null && href === lastDownload;
  lastDownload = downloadRequest === null ? "" : href;
  if (isRepeated || (sourceElement && ownAnchors.has(sourceElement))) return;
  if (!isNew || event.defaultPrevented || (destination.sameDocument && downloadRequest === null)) return;
  if (downloadRequest !== null || (SAVED.test(pathname) && !event.formData)) {
    if (!(sourceElement instanceof HTMLAnchorElement) || origin !== location.origin || !href.startsWith("http") || Date.now() < leavingUntil) return;
    event.preventDefault();
    download({ url: href, download: downloadRequest, rel: sourceElement.rel });
    return;
  }
  leavingUntil = Date.now() + 2000;
  // A script that leaves the page just after a click expects that the browser has the download.
  const recent = [...downloads].filter(([, { begun }]) => !event.userInitiated && Date.now() - begun < 15000);
  // Only a router passes values to a navigation, and it stays on the page.
  if (!recent.length || destination.getState() !== undefined || event.info !== undefined) return;
  event.preventDefault();
  for (const [key, { stop }] of recent) downloads.delete(key) && stop.abort();
  setTimeout(() => {
    for (const [, { link }] of recent) follow({ ...link, download: link.download ?? "" });
    const button = sourceElement instanceof HTMLButtonElement || sourceElement instanceof HTMLInputElement ? sourceElement : null;
    if (event.formData && sourceElement instanceof HTMLFormElement) HTMLFormElement.prototype.submit.call(sourceElement);
    else if (event.formData) button?.form?.requestSubmit(button);
    else location[navigationType === "push" ? "assign" : "replace"](href);
  });
}

/**
 * Registers the worker once volunteers have a video or audio file, unless the site has a worker of its own.
 * @param {EventTarget | null} element
 */
async function register(element) {
  const url = element instanceof HTMLMediaElement ? element.currentSrc : "";
  if (!url.startsWith(`${location.origin}/`) || (await navigator.serviceWorker.getRegistrations()).length) return;
  if (!(await fetchList(url, 0)) || (await navigator.serviceWorker.getRegistrations()).length) return;
  await navigator.serviceWorker.register("/.pop/volunteers.js", { scope: "/" });
}

if (typeof document !== "undefined" && navigator.storage && navigator.locks) {
  const ignore = () => {};
  // In a frame, the policy of the parent can refuse to save the file, without an error.
  if (self === top) self.navigation?.addEventListener("navigate", onNavigate);
  addEventListener("pagehide", remember);
  addEventListener("loadstart", (event) => register(event.target).catch(ignore), true);
  // Firefox stops a worker after 30 seconds without an event, and with it the responses that are still arriving.
  setInterval(() => {
    const worker = navigator.serviceWorker?.controller;
    if (worker?.scriptURL.endsWith("/.pop/volunteers.js")) worker.postMessage("");
  }, 10000);
  const begin = async () => {
    for (const element of document.querySelectorAll("video, audio")) register(element).catch(ignore);
    if (self !== top) return;
    for (const link of JSON.parse(sessionStorage.getItem(NAME) ?? "[]")) download(link);
    sessionStorage.removeItem(NAME);
    await sweep();
  };
  if (document.body) begin().catch(ignore);
  else addEventListener("DOMContentLoaded", () => begin().catch(ignore));
}
