// Turns a chosen or dropped folder into a tar archive. The browser reads large files only while it sends them.

/** @typedef {{ name: string, summary: string, paths: string[], files: Entry[], read: (skipped: string[]) => Promise<Blob> }} Upload */
/** @typedef {[path: string, file: Blob]} Entry */

const BLOCK = 512;
/** The number of files that are joined in memory, and the largest size of such a batch. */
const BATCH_FILES = 200;
const MAX_BATCH = 2 ** 24;
const IGNORE_FILE = ".popignore";
/** The paths of code and settings that can show a server, if a pattern needs no escapes for them. */
const SHOWS_SERVER = /^[\w./-]*(\.([cm]?[jt]sx?|cs|go|java|php|py|r[bs])|(netlify|now|vercel|wrangler)\.(jsonc?|toml))$/;
const encoder = new TextEncoder();

/**
 * Returns a header in the GNU format, with its content and the padding.
 * @param {"0" | "L"} kind A file, or the name of the next one.
 * @param {Blob | Uint8Array<ArrayBuffer>} content
 */
function record(kind, content) {
  const size = content instanceof Blob ? content.size : content.length;
  const header = new Uint8Array(BLOCK);
  const put = (/** @type {number} */ offset, /** @type {string} */ text) => header.set(encoder.encode(text), offset);
  put(0, "file");
  put(100, "0000644");
  put(124, size.toString(8).padStart(12, "0"));
  put(148, `        ${kind}`);
  put(257, "ustar  ");
  put(148, `${header.reduce((sum, byte) => sum + byte).toString(8).padStart(6, "0")}\0`);
  return [header, content, new Uint8Array((BLOCK - (size % BLOCK)) % BLOCK)];
}

/** @param {number} size */
function formatSize(size) {
  return size < 2 ** 20 ? `${Math.ceil(size / 2 ** 10)} KiB` : `${(size / 2 ** 20).toFixed(1)} MiB`;
}

/**
 * Takes out files, and folders at the top. Their code is still sent, with a line in the nearest `.popignore`, so that the node knows of a server.
 * @param {Entry[]} files
 * @param {Set<string>} skipped
 * @returns {Promise<Entry[]>}
 */
async function ignoring(files, skipped) {
  const sent = new Map(files);
  /** @type {Set<string>} */
  const ignored = new Set();
  for (const [path] of files) {
    const part = [topEntry(path), path].find((part) => skipped.has(part));
    if (part && SHOWS_SERVER.test(path) && !path.includes("node_modules/")) ignored.add(part);
    else if (part) sent.delete(path);
  }
  for (const path of ignored) {
    const folder = path.replace(/[^/]*\/?$/, "");
    const own = (await sent.get(folder + IGNORE_FILE)?.text()) ?? "";
    if (/\0|\ufffd/.test(own)) throw new Error(`${folder}${IGNORE_FILE} is not in UTF-8; list the unticked entries there instead`);
    sent.set(folder + IGNORE_FILE, new Blob([`${own}\n/${path.slice(folder.length)}`]));
  }
  return [...sent];
}

/** @param {string} path */
export function topEntry(path) {
  return path.replace(/\/.*/s, "/");
}

/**
 * Packs the files below one folder, which the node takes for the top. Of `.git`, one name is enough for its warning.
 * @param {string} name
 * @param {Entry[]} entries
 * @returns {Upload}
 */
function pack(name, entries) {
  const files = entries.filter(([path]) => !/(^|\/)\.git\/(?!HEAD$)/.test(path));
  if (files.length === 0) throw new Error("the folder has no files");
  const size = formatSize(files.reduce((sum, [, file]) => sum + file.size, 0));
  const summary = `${name}: ${files.length} ${files.length === 1 ? "file" : "files"}, ${size}`;
  const read = async (/** @type {string[]} */ skipped) => {
    const sent = await ignoring(files, new Set(skipped));
    const batches = [];
    while (sent.length > 0) {
      const batch = new Blob(sent.splice(0, BATCH_FILES).flatMap(([path, file]) => [...record("L", encoder.encode(`site/${path}\0`)), ...record("0", file)]));
      // Chromium connects, and then examines each file of a body. With thousands, the node does not wait that long for the request.
      batches.push(sent.length > 0 && batch.size < MAX_BATCH ? new Blob([await batch.arrayBuffer()]) : batch);
    }
    return new Blob([...batches, new Uint8Array(2 * BLOCK)]);
  };
  const paths = [...new Set(files.map(([path]) => topEntry(path)))].filter((path) => !path.startsWith("."));
  return { name, summary, paths: paths.sort(), files, read };
}

/** @param {Entry[]} entries */
function packLoose(entries) {
  if (!entries.some(([path]) => path === "index.html")) throw new Error("there is no index.html; drop one folder or one archive");
  return pack("files", entries);
}

/**
 * Returns the upload for the files of an input: those of a folder, an archive, or loose ones.
 * @param {File[]} files
 * @returns {Upload}
 */
export function fromFiles(files) {
  const folder = files[0]?.webkitRelativePath.split("/")[0];
  if (folder) return pack(folder, files.map((file) => [file.webkitRelativePath.slice(folder.length + 1), file]));
  // Any other file is for the node to unpack or refuse. As a file of the site, an archive would publish all that it has.
  if (files.length !== 1 || files[0].name === "index.html") return packLoose(files.map((file) => [file.name, file]));
  return { name: files[0].name, paths: [], files: [], read: async () => files[0], summary: `${files[0].name}: ${formatSize(files[0].size)}` };
}

/**
 * Adds the files at and below an entry.
 * @param {FileSystemEntry} entry
 * @param {string} path
 * @param {Entry[]} found
 */
async function walk(entry, path, found) {
  if (entry.isFile) {
    found.push([path, await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject))]);
    return;
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
  /** @returns {Promise<FileSystemEntry[]>} */
  const next = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
  // Each call returns only a part of a large folder.
  for (let batch = await next(); batch.length > 0; batch = await next()) {
    await Promise.all(batch.map((child) => walk(child, path ? `${path}/${child.name}` : child.name, found)));
  }
}

/**
 * Returns the upload for a folder from `showDirectoryPicker`.
 * @param {FileSystemDirectoryHandle} top
 */
export async function fromHandle(top) {
  /** @type {Entry[]} */
  const found = [];
  const folders = [{ path: "", handle: top }];
  for (const { path, handle } of folders) {
    for await (const child of handle.values()) {
      if (child instanceof FileSystemDirectoryHandle) folders.push({ path: `${path}${child.name}/`, handle: child });
      else if (child instanceof FileSystemFileHandle) found.push([path + child.name, await child.getFile()]);
    }
  }
  return pack(top.name, found);
}

/**
 * Returns a function that reads what was dropped, as it is at each call.
 * @param {DataTransfer} dropped
 * @returns {() => Promise<Upload>}
 */
export function fromDrop(dropped) {
  const entries = [...dropped.items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  const loose = [...dropped.files];
  return async () => {
    if (entries.every((entry) => entry.isFile)) return fromFiles(loose);
    /** @type {Entry[]} */
    const found = [];
    for (const entry of entries) await walk(entry, entries.length === 1 ? "" : entry.name, found);
    return entries.length === 1 ? pack(entries[0].name, found) : packLoose(found);
  };
}
