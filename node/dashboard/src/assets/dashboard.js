// Logs in, keeps the page current, and sends its actions. The node renders all HTML.

import { fromDrop, fromFiles } from "./files.js";

/** The key of the token in the storage. A proxy may serve several nodes under one origin. */
const TOKEN = `pop-token:${location.pathname}`;
/** The time between two requests while the node does not answer, in milliseconds. */
const RETRY = 2000;
/** How long a page may take, in milliseconds. The node waits at most 8 s for its parts. */
const TIMEOUT = 20000;

const view = element("view");
const dialog = /** @type {HTMLDialogElement} */ (element("confirm"));
/** The timers for the next request, and for hiding the notice. */
const timers = { refresh: 0, notice: 0 };
/** Cancels the running request for the page. */
let loading = new AbortController();
/** When the page was last received. */
let updated = Date.now();
/** @type {WeakMap<Element, import("./files.js").Upload>} The upload of each form. */
const uploads = new WeakMap();
/** Whether a form is being sent. */
let isSending = false;

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Sends a request with the token, or with another secret.
 * @param {string} url
 * @param {RequestInit} options
 */
async function send(url, options, secret = localStorage.getItem(TOKEN)) {
  const response = await fetch(url, { ...options, headers: { Authorization: `Bearer ${secret}` } });
  const hasWarnings = response.headers.has("pop-warnings");
  return { ok: response.ok, status: response.status, hasWarnings, text: await response.text() };
}

/** @param {string} message */
function sentence(message) {
  // A host name or a CID keeps its case.
  return message && `${message.replace(/^[a-z](?![^ ]*[\d.])/, (letter) => letter.toUpperCase())}.`;
}

/**
 * Makes the children of `old` equal to those of `fresh`. Nodes that stay keep their focus, selection and typed text. An
 * element with an ID is never reused for another one, so a focused button does not change its meaning.
 * @param {Element} old
 * @param {Element | DocumentFragment} fresh
 */
function patch(old, fresh) {
  const key = (/** @type {Node} */ node) => `${node.nodeName}#${node instanceof Element ? node.id : ""}`;
  const unused = [...old.childNodes];
  const children = [...fresh.childNodes].map((wanted) => {
    const index = unused.findIndex((node) => key(node) === key(wanted));
    const [kept] = index < 0 ? [] : unused.splice(index, 1);
    if (kept && !kept.isEqualNode(wanted)) update(kept, wanted);
    return kept ?? wanted;
  });
  for (const node of unused) node.remove();
  children.forEach((node, index) => {
    if (old.childNodes[index] !== node) old.insertBefore(node, old.childNodes[index] ?? null);
  });
}

/**
 * @param {Node} old
 * @param {Node} fresh
 */
function update(old, fresh) {
  if (!(old instanceof Element && fresh instanceof Element)) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.matches("[data-scripted], [data-live]:has([open], .why:hover, :focus-visible)")) return;
  const before = old.getAttribute("value");
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  if (old instanceof HTMLInputElement && before !== old.getAttribute("value")) old.value = old.defaultValue;
  patch(old, fresh);
}

/**
 * Replaces the times in UTC by those in the reader's zone.
 * @param {DocumentFragment} page
 */
function localize(page) {
  const short = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
  const medium = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
  for (const label of page.querySelectorAll("[data-time]")) {
    const time = Number(label.getAttribute("data-time")) * 1000;
    const local = (/** @type {string} */ _, /** @type {string} */ seconds) => (seconds ? medium : short).format(time);
    label.textContent = (label.textContent ?? "").replace(/^\d\d:\d\d(:\d\d)? UTC/, local);
  }
  for (const label of page.querySelectorAll("time")) label.textContent = medium.format(new Date(label.dateTime));
}

/** @param {string} html */
function show(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  localize(template.content);
  const focused = document.activeElement;
  const earlierForm = currentForm();
  patch(view, template.content);
  // An element that was moved has lost the focus.
  if (focused instanceof HTMLElement && focused !== document.activeElement) {
    (focused.isConnected ? focused : view.querySelector("main"))?.focus({ preventScroll: true });
  }
  const form = currentForm();
  if (form && form !== earlierForm) {
    [...form.querySelectorAll("input")].find((input) => input.required && !input.value)?.focus();
    void showCommand();
  }
  element("login").hidden = html !== "";
  document.title = view.querySelector("main")?.dataset.title ?? "Log in · pop";
  updated = Date.now();
  showProblem("");
}

/**
 * Greys the numbers and says why, or ends that.
 * @param {string} problem
 */
function showProblem(problem) {
  const age = view.firstChild ? ` These numbers are from ${new Date(updated).toLocaleString()}.` : "";
  const text = problem && `${problem}${age} Trying again…`;
  if (element("offline").textContent !== text) element("offline").textContent = text;
  view.classList.toggle("stale", problem !== "");
}

/** Returns whether the page is kept current. The node records requests only while it is asked for them. */
function isWatched() {
  return !document.hidden || view.querySelector("[data-live]") !== null;
}

/** Loads the page, and does so again as long as it is watched. */
async function refresh() {
  clearTimeout(timers.refresh);
  loading.abort();
  loading = new AbortController();
  const { signal } = loading;
  if (!localStorage.getItem(TOKEN)) return show("");
  let pause = RETRY;
  try {
    const limited = AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT)]);
    const { ok, status, text } = await send(`view${location.search}`, { signal: limited });
    if (status === 401) return show("");
    if (ok) {
      show(text);
      pause = Number(view.querySelector("main")?.dataset.refreshMs ?? RETRY);
    } else {
      showProblem(`The node does not answer (status ${status}).`);
    }
  } catch {
    if (signal.aborted) return;
    showProblem("The node does not answer.");
  }
  if (isWatched()) timers.refresh = setTimeout(refresh, pause);
}

/** Exchanges the code in the address for a token, if there is one, and loads the page. */
async function start() {
  const code = new URLSearchParams(location.hash.slice(1)).get("code");
  if (code) {
    history.replaceState(null, "", location.pathname + location.search);
    const answer = await send("login", { method: "POST" }, code).catch(() => null);
    if (answer?.ok) localStorage.setItem(TOKEN, answer.text);
    const reason = answer?.ok ? "" : sentence(answer?.text ?? "the node does not answer");
    element("reason").textContent = reason;
  }
  await refresh();
}

/**
 * Shows the outcome of an action. A failure or a warning stays until the next action or page.
 * @param {string} text
 * @param {"" | "warn" | "bad"} level
 */
function notify(text, level = "") {
  clearTimeout(timers.notice);
  element("notice").textContent = text;
  element("notice").className = level;
  if (text && !level) timers.notice = setTimeout(notify, 6000, "");
}

/**
 * Asks a question, and returns whether the user agrees.
 * @param {string} question
 * @param {string} verb
 * @returns {Promise<boolean>}
 */
function ask(question, verb) {
  element("question").textContent = question;
  element("yes").textContent = verb;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}

/** @param {HTMLElement} button */
async function act(button, action = button.dataset.action ?? "") {
  const { confirm } = button.dataset;
  if (confirm && !(await ask(confirm, button.textContent ?? "OK"))) return;
  notify("Working…");
  const answer = await send(action, { method: "POST" }).catch(() => null);
  if (action === "logout" && answer?.ok) localStorage.removeItem(TOKEN);
  await refresh();
  const success = answer?.hasWarnings ? "warn" : "";
  notify(sentence(answer?.text ?? "the node has not answered, so the outcome is unknown"), answer?.ok ? success : "bad");
}

/** @param {string} search */
async function go(search) {
  const page = () => ["page", "site", "form", "job"].map((name) => new URLSearchParams(location.search).get(name)).join();
  const before = page();
  history.pushState(null, "", search);
  for (const row of view.querySelectorAll("[data-live] [open]")) row.removeAttribute("open");
  notify("");
  await refresh();
  if (page() !== before) scrollTo(0, 0);
}

/** @returns {HTMLFormElement | null} */
function currentForm() {
  return view.querySelector("form[data-run]");
}

/** @param {HTMLFormElement} form */
function queryOf(form) {
  return `?${new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]))}`;
}

/** Shows the command for the values that the form has now. */
async function showCommand() {
  const form = currentForm();
  if (!form) return;
  const query = queryOf(form);
  const answer = await send(`command${query}`, {}).catch(() => null);
  if (answer?.ok && form.isConnected && query === queryOf(form)) element("command").textContent = answer.text;
}

/** @param {string[]} paths */
function listFiles(paths) {
  element("file-choice").hidden = paths.length === 0;
  element("file-list").replaceChildren();
  for (const value of paths) {
    const label = element("file-list").appendChild(document.createElement("label"));
    label.append(Object.assign(document.createElement("input"), { type: "checkbox", checked: true, value }), value);
  }
}

/** @param {() => import("./files.js").Upload | Promise<import("./files.js").Upload>} read */
async function choose(read) {
  const form = currentForm();
  const name = form?.elements.namedItem("folder");
  if (!form || !(name instanceof HTMLInputElement)) return;
  const label = element("chosen");
  name.value = "";
  label.textContent = "Reading…";
  try {
    const upload = await read();
    uploads.set(form, upload);
    listFiles(upload.paths);
    name.value = upload.name;
    label.textContent = upload.summary;
  } catch (error) {
    label.textContent = `Cannot use these files: ${error instanceof Error ? error.message : error}`;
  }
  await showCommand();
}

/**
 * Posts a body, and shows the progress, which `fetch` cannot report.
 * @param {string} url
 * @param {Blob | undefined} body
 * @returns {Promise<{ ok: boolean, text: string }>}
 */
function post(url, body) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("POST", url);
    request.setRequestHeader("Authorization", `Bearer ${localStorage.getItem(TOKEN)}`);
    request.upload.onprogress = ({ loaded, total }) => notify(`Uploading… ${Math.floor((100 * loaded) / total)} %`);
    request.onload = () => {
      const isOwn = request.getResponseHeader("content-type")?.startsWith("text/plain");
      resolve({ ok: request.status === 200, text: isOwn ? request.responseText : `a proxy has answered with status ${request.status}` });
    };
    request.onerror = reject;
    request.send(body);
  });
}

/**
 * Starts the command of a form, and shows its job.
 * @param {HTMLFormElement} form
 */
async function run(form) {
  if (isSending) return;
  isSending = true;
  const query = queryOf(form);
  const upload = uploads.get(form);
  const skipped = [...form.querySelectorAll("input")].filter((input) => input.matches("#file-list :not(:checked)"));
  const place = new URLSearchParams(location.search);
  try {
    const body = await upload?.read(skipped.map((input) => input.value)).catch((error) => notify(sentence(error.message), "bad"));
    if (upload && !body) return;
    const checked = await send(`check${query}&size=${body?.size ?? 0}`, {});
    const { ok, text } = checked.ok ? await post(`run${query}`, body ?? undefined) : checked;
    if (!ok) return notify(sentence(text), "bad");
    place.set("job", text);
    await go(`?${place}`);
  } catch {
    const cause = upload ? "If the files have changed since you chose them, choose them again." : "";
    notify(`The node has not answered, so the outcome is unknown. ${cause}`, "bad");
  } finally {
    isSending = false;
  }
}

/**
 * Loads the rest of a row that was opened.
 * @param {Event} event
 */
async function showMore({ target }) {
  if (!(target instanceof HTMLDetailsElement && target.open && target.dataset.more)) return;
  const answer = await send(target.dataset.more, {}).catch(() => null);
  if (answer?.ok && target.lastElementChild) target.lastElementChild.innerHTML = answer.text;
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    notify("Copied.");
  } catch {
    notify("The browser does not allow that. Select the text instead.", "warn");
  }
}

view.addEventListener("toggle", showMore, true);
view.addEventListener("input", showCommand);
view.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement && target.files)) return;
  const files = [...target.files];
  // Otherwise the same folder could not be chosen again.
  target.value = "";
  void choose(() => fromFiles(files));
});
addEventListener("dragover", (event) => document.getElementById("drop") && event.preventDefault());
addEventListener("drop", (event) => {
  const dropped = event.dataTransfer;
  if (!dropped?.types.includes("Files")) return;
  event.preventDefault();
  void choose(() => fromDrop(dropped));
});
addEventListener("beforeunload", (event) => isSending && event.preventDefault());
view.addEventListener("click", (event) => {
  const data = event.target instanceof HTMLButtonElement ? event.target.dataset : {};
  if ("back" in data) history.back();
  if (data.copy) void copy(data.copy);
  const target = event.target instanceof Element ? event.target.closest("a[href^='?'], [data-action]") : null;
  if (target instanceof HTMLButtonElement) void act(target);
  if (target instanceof HTMLAnchorElement && !(event.ctrlKey || event.metaKey || event.shiftKey)) {
    event.preventDefault();
    void go(target.getAttribute("href") ?? "?");
  }
});
view.addEventListener("submit", (event) => {
  event.preventDefault();
  const form = /** @type {HTMLFormElement} */ (event.target);
  if (form === currentForm()) void run(form);
  else void (form.dataset.post ? act(form, form.dataset.post + queryOf(form)) : go(queryOf(form)));
});
// This event also follows a new link that is pasted into an open tab.
addEventListener("popstate", start);
addEventListener("storage", refresh);
document.addEventListener("visibilitychange", () => (isWatched() ? refresh() : clearTimeout(timers.refresh)));
void start();
