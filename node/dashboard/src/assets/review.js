// A browser tells nothing about modes and symlinks. So the links of a folder's pages show what may be private, and what is missing.

/** @typedef {import("./files.js").Entry} Entry */
/** @typedef {{ unused: string[], missing: string[] }} Review */

const PAGE = /\.x?html?$/i;
const NAMES_FILES = /\.(x?html?|css|m?js|webmanifest)$/i;
/** The types that sites consist of, also compressed. */
const FOR_BROWSERS = /\.(x?html?|css|m?js|map|wasm|webmanifest|avif|gif|ico|jpe?g|png|svg|webp|eot|[ot]tf|woff2?)(\.(br|gz|zst))?$/i;
/** The files that are read without a link. The node has its own rules for hidden ones. */
const WELL_KNOWN = /^(_headers|_redirects|_publish|netlify\.toml|CNAME|(ads|humans|llms|robots)\.txt|sitemap[^/]*\.xml(\.gz)?)$|(^|\/)\./;
const LINK = /<[a-z][^<>]{0,500}?\s(?:href|src)=["']?([^\s"'<>{}$]+)["' >]/gi;
const SITE = "https://site.invalid/";
/** The numbers of files, and of bytes of each, that are read. */
const MAX_FILES = 2000;
const MAX_BYTES = 2 ** 20;

/**
 * Returns the path that a link asks for, unless it leads to another site.
 * @param {string} link
 * @param {string} page
 */
function resolve(link, page) {
  try {
    const url = new URL(link, SITE + page.split("/").map(encodeURIComponent).join("/"));
    return url.href.startsWith(SITE) ? [decodeURIComponent(url.pathname.slice(1))] : [];
  } catch {
    return [];
  }
}

/**
 * Finds the documents and data that no page, script or style sheet names, and the links to files that are not there.
 * @param {Entry[]} files
 * @returns {Promise<Review>}
 */
export async function review(files) {
  const paths = new Set(files.map(([path]) => path));
  const names = new Set();
  /** @type {Set<string>} */
  const linked = new Set();
  for (const [path, file] of files.filter(([path]) => NAMES_FILES.test(path)).slice(0, MAX_FILES)) {
    const text = await file.slice(0, MAX_BYTES).text();
    for (const word of text.split(/["'`/()=?#<>\n]/)) if (/\.\w+$/.test(word)) names.add(word);
    if (!PAGE.test(path)) continue;
    for (const target of [...text.matchAll(LINK)].flatMap(([, link]) => resolve(link, path))) linked.add(target);
  }
  const isUsed = (/** @type {string} */ path) => linked.has(path) || names.has(path.split("/").at(-1));
  // A link without an extension can be a route of a script.
  const isMissing = (/** @type {string} */ path) =>
    /(\/|\.\w+)$/.test(path) && !["", ".html", "/index.html"].some((end) => paths.has(path.replace(/\/$/, "") + end));
  return {
    unused: [...paths].filter((path) => !FOR_BROWSERS.test(path) && !WELL_KNOWN.test(path) && !isUsed(path)).sort(),
    missing: [...linked].filter(isMissing).sort(),
  };
}
