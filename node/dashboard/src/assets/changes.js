// What an upload changes at its site. Only the node knows which files it has published.

import { send } from "./common.js";
import { ESSENTIAL, foldersOf } from "./ignore.js";

/** @typedef {{ added: Set<string>, live: Set<string>, lost: string[] }} Changes */

/**
 * Returns the files that are new on a site, that it keeps, and that it loses. Of a first upload, only the files that git ignores count as new.
 * @param {string} host
 * @param {import("./review.js").Review} upload
 * @returns {Promise<Changes>}
 */
export async function findChanges(host, { listed, symlinks, gitIgnored }) {
  const { ok, text } = await send(`compare?${new URLSearchParams({ host })}`, { method: "POST", body: JSON.stringify([...listed.keys()]) });
  if (!ok) throw new Error(`cannot compare the files with those of the site: ${text}`);
  /** @type {string[][] | null} */
  const lists = JSON.parse(text);
  const [lacking, others] = lists ?? [gitIgnored, []];
  // The site has copies of the files below a symlink.
  const linksIn = (/** @type {string} */ path) => foldersOf(path).map((folder) => folder.slice(0, -1)).filter((part) => symlinks.has(part));
  const copied = new Set(others.flatMap(linksIn));
  const absent = new Set(lacking.filter((path) => !copied.has(path)));
  return {
    added: new Set([...absent].filter((path) => path === "index.html" || !ESSENTIAL.test(path))),
    live: new Set([...listed.keys()].filter((path) => lists && !absent.has(path))),
    // The node makes files of rules from this one.
    lost: others.filter((path) => linksIn(path).length === 0 && !(listed.has("netlify.toml") && path.startsWith("_") && ESSENTIAL.test(path))),
  };
}
