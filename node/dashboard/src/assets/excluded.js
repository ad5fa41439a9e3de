// What rules, modes and answers have kept private in earlier uploads to a host. Archives and copies easily lose the first two.

import { findExclusions, foldersOf, HIDDEN, readRules } from "./ignore.js";

/** @typedef {import("./files.js").Entry} Entry */

/** The number of paths that are kept for a host. Its rules cover further ones. */
const MAX_PATHS = 5000;

/**
 * Returns the files and whole folders that were left out, and the last rules of each folder.
 * @param {string} host
 * @returns {{ paths: string[], rules: [string, string][] }}
 */
export function recallExcluded(host) {
  return { paths: [], rules: [], ...JSON.parse(localStorage.getItem(`excluded/${host}`) ?? "{}") };
}

/**
 * Adds what an upload leaves out, and forgets what the user publishes as a whole. A preview only adds.
 * @param {string} host
 * @param {Entry[]} entries
 * @param {{ ticked: Set<string>, asked: string[] }} choice
 * @param {boolean} isPreview
 */
export async function rememberExcluded(host, entries, { ticked, asked }, isPreview) {
  const texts = await readRules(entries);
  const reasons = findExclusions(entries, texts);
  const files = [...reasons.keys()].filter((path) => reasons.get(path) !== HIDDEN);
  const partsOf = (/** @type {string[]} */ paths) => new Set(paths.flatMap((path) => [...foldersOf(path), path]));
  const open = partsOf(files.filter((path) => !reasons.get(path)));
  const unticked = partsOf(files.filter((path) => !ticked.has(path)));
  const added = files.filter((path) => reasons.get(path)).map((path) => foldersOf(path).find((folder) => !open.has(folder)) ?? path);
  const earlier = recallExcluded(host);
  const kept = earlier.paths.filter((path) => isPreview || !open.has(path) || unticked.has(path));
  const paths = [...new Set([...added, ...kept, ...asked.filter((path) => !ticked.has(path))])].slice(0, MAX_PATHS);
  const rules = [...new Map(isPreview ? [...texts, ...earlier.rules] : [...earlier.rules, ...texts])];
  try {
    localStorage.setItem(`excluded/${host}`, JSON.stringify({ paths, rules }));
  } catch {
    // The storage is full.
    localStorage.setItem(`excluded/${host}`, JSON.stringify({ paths: kept, rules }));
  }
}

/**
 * Returns the files that were left out before, or that an ignore file would leave out which the upload lacks.
 * @param {ReturnType<typeof recallExcluded>} earlier
 * @param {{ entries: Entry[], rules: Map<string, string> }} upload
 */
export function findExposed(earlier, { entries, rules }) {
  const paths = new Set(earlier.paths);
  const all = new Map([...earlier.rules, ...rules]);
  const reasons = all.size > rules.size ? findExclusions(entries, all) : new Map();
  return entries.map(([path]) => path).filter((path) => reasons.get(path) || [...foldersOf(path), path].some((part) => paths.has(part)));
}
