// The folder or archive of a form, and which of its files the user publishes.

import { element } from "./common.js";
import { fromDrop, fromFiles, fromHandle, topEntry } from "./files.js";
import { review } from "./review.js";

/** @typedef {import("./files.js").Upload} Upload */
/** @typedef {{ source: () => Upload | Promise<Upload>, shown?: Upload }} Choice */

const view = element("view");
/** @type {WeakMap<Element, Choice>} The latest choice in each form. */
const choices = new WeakMap();
/** The key under which the browser keeps the unticked entries of a folder. */
const storageKey = (/** @type {Upload} */ upload) => `unticked/${upload.name}`;

/**
 * @param {string} id
 * @param {string[]} paths
 * @param {(path: string) => boolean} isTicked
 */
function listFiles(id, paths, isTicked) {
  element(id).replaceChildren();
  for (const value of paths) {
    const label = element(id).appendChild(document.createElement("label"));
    label.append(Object.assign(document.createElement("input"), { type: "checkbox", checked: isTicked(value), value }), value);
  }
}

/**
 * @param {Element} form
 * @param {string} id
 */
function unticked(form, id) {
  return [...form.querySelectorAll(`#${id} input:not(:checked)`)].map((input) => input.getAttribute("value") ?? "");
}

/**
 * Returns the paths that the user leaves out.
 * @param {HTMLFormElement} form
 */
export function skippedPaths(form) {
  return [...unticked(form, "file-list"), ...(form.querySelector("[value=publish]:checked") ? [] : unticked(form, "unused-paths"))];
}

/**
 * @param {string[]} paths
 * @param {Set<string | null>} ticked
 */
function askAbout(paths, ticked) {
  element("unused").hidden = paths.length === 0;
  listFiles("unused-paths", paths, (path) => ticked.has(path));
  for (const input of document.getElementsByName("unused")) Object.assign(input, { checked: false, required: paths.length > 0 });
}

/**
 * @param {Upload} upload
 * @param {import("./review.js").Review} found
 */
function show(upload, { unused, missing }) {
  const earlier = localStorage.getItem(storageKey(upload))?.split("\0") ?? [];
  const asked = new Set(unused((path) => !earlier.includes(topEntry(path))));
  element("chosen").textContent = upload.summary;
  element("file-choice").hidden = upload.paths.length === 0;
  listFiles("file-list", upload.paths.filter((path) => !asked.has(path)), (path) => !earlier.includes(path));
  askAbout([...asked], new Set());
  // The links of an unticked page do not count.
  element("file-list").oninput = () => {
    const skipped = new Set(unticked(view, "file-list"));
    const ticked = new Set([...view.querySelectorAll("#unused-paths :checked")].map((input) => input.getAttribute("value")));
    askAbout(unused((path) => !skipped.has(topEntry(path))), ticked);
  };
  element("missing").hidden = missing.length === 0;
  element("missing-paths").textContent = missing.join("\n");
}

/** @param {Choice["source"]} source */
async function choose(source) {
  const name = view.querySelector("#drop [name=folder]");
  if (!(name instanceof HTMLInputElement && name.form) || name.closest("[inert]")) return;
  const { form } = name;
  /** @type {Choice} */
  const choice = { source };
  const isLatest = () => form.isConnected && choices.get(form) === choice;
  choices.set(form, choice);
  name.value = "";
  element("chosen").textContent = "Reading…";
  element("file-choice").hidden = true;
  try {
    const upload = await source();
    const found = await review(upload.files);
    if (!isLatest()) return;
    show(upload, found);
    choice.shown = upload;
    name.value = upload.name;
  } catch (error) {
    if (isLatest()) element("chosen").textContent = `Cannot use these files: ${error instanceof Error ? error.message : error}`;
  }
  view.dispatchEvent(new Event("input"));
}

/**
 * Returns the archive of a form, if it has one, with the files as they are now. Fails if the user has not seen one of them.
 * @param {HTMLFormElement} form
 */
export async function readChoice(form) {
  const choice = choices.get(form);
  if (!choice?.shown) return undefined;
  const skipped = skippedPaths(form);
  localStorage.setItem(storageKey(choice.shown), unticked(form, "file-list").join("\0"));
  const known = new Map(choice.shown.files);
  const upload = await choice.source();
  const added = upload.files.find(([path]) => !known.has(path) && !/(^|\/)\./.test(path));
  if (added) throw new Error(`${added[0]} is new in the folder; choose the folder again`);
  return upload.read(skipped);
}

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
  const handle = pick().catch(() => Promise.reject(new Error("none were chosen; you can also drop the folder here")));
  void choose(() => handle.then(fromHandle));
});
addEventListener("dragover", (event) => document.getElementById("drop") && event.preventDefault());
addEventListener("drop", (event) => {
  const dropped = event.dataTransfer;
  if (!dropped?.types.includes("Files")) return;
  event.preventDefault();
  void choose(fromDrop(dropped));
});
