// A browser tells nothing about modes and symlinks. So the links of a folder's pages show what may be private, and what is missing.

/** @typedef {import("./files.js").Entry} Entry */
/** @typedef {{ unused: (isPublic: (path: string) => boolean) => string[], missing: string[] }} Review */

const PAGE = /\.x?html?$/i;
const NAMES_FILES = /\.(x?html?|css|m?js|webmanifest)$/i;
/** The types that name further files if they are used themselves. */
const INDEX = /\.(json|md|xml|m3u8)$/i;
/** The types of code and fonts, also compressed. */
const FOR_BROWSERS = /\.(x?html?|css|m?js|map|wasm|webmanifest|ico|svg|eot|[ot]tf|woff2?)(\.(br|gz|zst))?$/i;
/** The files that are read without a link. The node has its own rules for hidden ones. */
const WELL_KNOWN = /^(_headers|_redirects|_publish|netlify\.toml|CNAME|apple-touch-icon[^/]*|(ads|humans|llms|robots)\.txt|sitemap[^/]*\.xml(\.gz)?)$|(^|\/)\./;
/** The feeds and search indexes of site generators, whose URLs no file has in one piece. */
const GENERATED = /(^|\/)objects\.inv$|(^|[./])(atom|feed|rss)(\.xml)?$|\.(pagefind|pf_[a-z]+)$/;
const LINK = /<[a-z][^<>]{0,500}?\s(?:href|src)=(?:"([^"{}]*)"|'([^'{}]*)'|([^\s"'<>{}]+))/gi;
/** What can stand around a URL in a text. */
const DELIMITERS = ['"', "'", /[\s"'`(),=<>}]/];
const SITE = "https://site.invalid/";
/** The numbers of files, and of bytes of each, that are read. */
const MAX_FILES = 2000;
const MAX_BYTES = 2 ** 20;

/**
 * Returns the path that a link asks for, if it is valid, and whether it names no host.
 * @param {string} link
 * @param {string} page
 */
function resolve(link, page) {
  try {
    const text = link.replace(/&(#0*39|#x27|apos);/gi, "'").replaceAll("&amp;", "&");
    const url = new URL(text, SITE + page.split("/").map(encodeURIComponent).join("/"));
    return [{ path: decodeURIComponent(url.pathname.slice(1)), isLocal: url.href.startsWith(SITE) }];
  } catch {
    return [];
  }
}

/**
 * Returns the paths that a file names. Those in a script are usually relative to the first page.
 * @param {string} text
 * @param {string} file
 */
function namedPaths(text, file) {
  const words = new Set(DELIMITERS.flatMap((delimiter) => text.split(delimiter)).filter((word) => word.length < 1000 && /\.\w{1,12}($|[?#])/.test(word)));
  const bases = PAGE.test(file) ? [file] : [file, ""];
  return [...words].flatMap((word) => bases.flatMap((base) => resolve(word, base))).map(({ path }) => path);
}

/**
 * Finds the pictures, documents and data that no page, script or style sheet names, and the links to files that are not there.
 * @param {Entry[]} entries
 * @returns {Promise<Review>}
 */
export async function review(entries) {
  const files = new Map(entries);
  const paths = [...files.keys()];
  /** @type {Map<string, string[]>} The files that each file names. */
  const uses = new Map();
  /** @type {Set<string>} */
  const linked = new Set();
  const queue = new Set(paths.filter((path) => NAMES_FILES.test(path)).slice(0, MAX_FILES));
  for (const path of queue) {
    const text = (await files.get(path)?.slice(0, MAX_BYTES).text()) ?? "";
    const named = namedPaths(text, path).filter((named) => files.has(named));
    for (const index of named) if (INDEX.test(index) && queue.size < MAX_FILES) queue.add(index);
    const links = PAGE.test(path) ? [...text.matchAll(LINK)].flatMap((link) => resolve(link.slice(1).join(""), path)) : [];
    for (const link of links.filter(({ isLocal }) => isLocal)) linked.add(link.path);
    uses.set(path, [...named, ...links.map((link) => link.path)]);
  }
  // A link without an extension can be a route of a script.
  const isMissing = (/** @type {string} */ path) =>
    /(\/|\.\w+)$/.test(path) && !["", ".html", "/index.html"].some((end) => files.has(path.replace(/\/$/, "") + end));
  return {
    unused(isPublic) {
      const used = new Set(paths.filter((path) => [FOR_BROWSERS, WELL_KNOWN, GENERATED].some((kind) => kind.test(path))));
      for (const path of used) if (isPublic(path)) for (const named of uses.get(path) ?? []) used.add(named);
      return paths.filter((path) => isPublic(path) && !used.has(path)).sort();
    },
    missing: [...linked].filter(isMissing).sort(),
  };
}
