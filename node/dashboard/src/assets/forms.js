// The forms of an admin: their commands, their uploads, and the start of their jobs.

import { element, notify, queryOf, send, sentence, TOKEN } from "./common.js";
import { fromDrop, fromFiles, fromHandle } from "./files.js";
import { review } from "./review.js";

const view = element("view");
/** @type {WeakMap<Element, import("./files.js").Upload & { unused: string[] }>} The upload of each form. */
const uploads = new WeakMap();
/** @type {AbortController | null} Set while a form is being sent. */
let sending = null;

/** @returns {HTMLFormElement | null} */
export function currentForm() {
  return view.querySelector("form[data-run]");
}

/** Shows the command for the values that the form has now. */
export async function showCommand() {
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

/** @param {import("./review.js").Review} found */
function showReview(found) {
  for (const [id, paths] of Object.entries(found)) {
    element(id).hidden = paths.length === 0;
    element(`${id}-paths`).textContent = paths.join("\n");
  }
  for (const input of element("unused").querySelectorAll("input")) Object.assign(input, { checked: false, required: found.unused.length > 0 });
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
    const found = await review(upload.files);
    uploads.set(form, { ...upload, unused: found.unused });
    showReview(found);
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
 * @param {AbortSignal} signal
 * @returns {Promise<{ ok: boolean, text: string }>}
 */
function post(url, body, signal) {
  signal.throwIfAborted();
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
    request.onabort = reject;
    // Once the node has the whole request, it runs the command, and the page must show that.
    signal.onabort = () => body && request.abort();
    request.upload.onload = () => {
      signal.onabort = null;
    };
    request.send(body);
  });
}

/**
 * Starts the command of a form, and shows its job.
 * @param {HTMLFormElement} form
 * @param {(search: string) => Promise<void>} go Opens a page.
 */
export async function run(form, go) {
  if (sending) return;
  sending = new AbortController();
  const { signal } = sending;
  const query = queryOf(form);
  const upload = uploads.get(form);
  const skipped = [...form.querySelectorAll("input")].filter((input) => input.matches("#file-list :not(:checked)"));
  const place = new URLSearchParams(location.search);
  try {
    const unused = new FormData(form).get("unused") === "publish" ? [] : (upload?.unused ?? []);
    const body = await upload?.read([...skipped.map((input) => input.value), ...unused]).catch((error) => notify(sentence(error.message), "bad"));
    if (upload && !body) return;
    const checked = await send(`check${query}&size=${body?.size ?? 0}`, {});
    const { ok, text } = checked.ok ? await post(`run${query}`, body ?? undefined, signal) : checked;
    if (!ok) return notify(sentence(text), "bad");
    place.set("job", text);
    await go(`?${place}`);
    document.getElementById("job")?.focus({ preventScroll: true });
  } catch {
    if (signal.aborted) return notify("The upload is cancelled. Nothing was published.", "warn");
    const cause = upload ? "If the files have changed since you chose them, choose them again." : "";
    notify(`The node has not answered, so the outcome is unknown. ${cause}`, "bad");
  } finally {
    sending = null;
  }
}

view.addEventListener("input", showCommand);
view.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement && target.files)) return;
  const files = [...target.files];
  // Otherwise the same folder could not be chosen again.
  target.value = "";
  void choose(() => fromFiles(files));
});
// Chromium's input lists a folder only once, so it can lose one to which a symlink leads. Its other dialog does not.
view.addEventListener("click", (event) => {
  const pick = Reflect.get(window, "showDirectoryPicker");
  if (!(pick && event.target instanceof HTMLInputElement && event.target.webkitdirectory)) return;
  event.preventDefault();
  void choose(async () => fromHandle(await pick().catch(() => Promise.reject(new Error("none were chosen; you can also drop the folder here")))));
});
addEventListener("dragover", (event) => document.getElementById("drop") && event.preventDefault());
addEventListener("drop", (event) => {
  const dropped = event.dataTransfer;
  if (!dropped?.types.includes("Files")) return;
  event.preventDefault();
  void choose(() => fromDrop(dropped));
});
addEventListener("popstate", () => sending?.abort());
view.addEventListener("click", ({ target }) => {
  if (!(target instanceof Element && target.matches("[data-back]"))) return;
  if (sending) sending.abort();
  else history.back();
});
addEventListener("beforeunload", (event) => sending && event.preventDefault());
