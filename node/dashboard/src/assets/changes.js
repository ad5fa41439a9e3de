// What an upload changes at its site. Only the node knows which files it has published.

import { send } from "./common.js";
import { ESSENTIAL, foldersOf } from "./ignore.js";

/** @typedef {{ added: Set<string>, lost: string[] }} Changes */

/**
 * Returns the files that are new on a site, and those that it loses. Of a first upload, only the files that git ignores count as new.
 * @param {string} host
 * @param {import("./review.js").Review} upload
 * @returns {Promise<Changes>}
 */
export async function findChanges(host, { listed, symlinks, gitIgnored }) {
  const { ok, text } = await send(`compare?${new URLSearchParams({ host })}`, { method: "POST", body: JSON.stringify([...listed.keys()]) });
  if (!ok) throw new Error(`cannot compare the files with those of the site: ${text}`);
  /** @type {string[][]} */
  const lists = JSON.parse(text) ?? [gitIgnored, []];
  // A symlink only repeats published files.
  const isLinked = (/** @type {string} */ path) => [...foldersOf(path), path].some((part) => symlinks.has(part.replace(/\/$/, "")));
  const [added, lost] = lists.map((paths) => paths.filter((path) => !ESSENTIAL.test(path) && !isLinked(path)));
  return { added: new Set(added), lost };
}
