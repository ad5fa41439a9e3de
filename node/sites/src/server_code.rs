//! What shows that code is for a server, and which files belong to such code.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::Result;

use crate::browser_code::{BrowserCode, SCRIPTS, is_installed, is_page, is_script};
use crate::file_tree::{FileTree, extension, folders, is_within, join, original_name, split};
use crate::imported_modules::{imports_package, modules, possible_modules, python_modules};
use crate::links::Usage;
use crate::script_tokens::Token::{self, Sign, Word};
use crate::script_tokens::tokens;

/// The extensions of code that only servers run.
pub(crate) const SOURCES: [&str; 10] = ["ts", "mts", "cts", "jsx", "tsx", "go", "py", "rb", "rs", "php"];
/// Those of them that are no dialect of JavaScript.
const OTHER_LANGUAGES: [&str; 5] = ["go", "py", "rb", "rs", "php"];
/// The extensions of the styles, pictures and fonts of pages.
pub(crate) const ASSETS: [&str; 13] =
    ["css", "avif", "gif", "ico", "jpeg", "jpg", "png", "svg", "webp", "otf", "ttf", "woff", "woff2"];
/// The packages of a server that Vercel runs without settings.
const FRAMEWORKS: [&str; 6] = ["express", "fastify", "hono", "koa", "flask", "fastapi"];
/// The starts of the names of further modules that only servers have.
const SERVER_MODULES: [&str; 4] = ["node:", "firebase-functions", "@netlify/", "@vercel/node"];
/// The words of a handler in the other languages.
const HANDLER_TYPES: [&str; 2] = ["basehttprequesthandler", "http.responsewriter"];
/// The words of an export that show a handler of requests.
const SERVER_NAMES: [&str; 2] = ["handler", "req"];
/// Further ones, which the module of a browser for an API can have too.
const REQUEST_NAMES: [&str; 6] = ["request", "get", "post", "put", "patch", "delete"];
/// The length from which a script is taken for a bundle, whose libraries have unused code for servers.
pub(crate) const BUNDLE: usize = 64 << 10;
/// The number of files whose imports are followed, which bounds the time of a deploy.
const MAX_FOLLOWED: usize = 2000;

/// The code of a site, with what its pages load.
pub(crate) struct SiteCode<'a> {
    tree: &'a FileTree<'a>,
    browser: BrowserCode<'a>,
    /// The use that makes a file beside a server public.
    least_usage: Usage,
}

impl<'a> SiteCode<'a> {
    /// Reads the pages and the scripts of a site with these host names. This and all other methods block the thread.
    pub(crate) fn read(tree: &'a FileTree<'a>, names: &'a [String], is_working_folder: bool) -> Result<Self> {
        let least_usage = if is_working_folder { Usage::Linked } else { Usage::Mentioned };
        Ok(Self { tree, browser: BrowserCode::find(tree, names, is_working_folder)?, least_usage })
    }

    pub(crate) fn is_loaded(&self, path: &str) -> bool {
        self.browser.loads(path)
    }

    /// Returns the files that no page and no loaded script names.
    pub(crate) fn unnamed<'b>(&self, mut files: BTreeSet<&'b str>) -> BTreeSet<&'b str> {
        files.retain(|path| !self.browser.uses(path, self.least_usage) && !self.browser.imports(path));
        files
    }

    /// Returns whether a folder has code that nothing loads, and that can be a handler which is not recognized, or which an editor is
    /// just writing.
    pub(crate) fn has_stray_code(&self, folder: &str) -> Result<bool> {
        for path in self
            .tree
            .below(folder)
            .filter(|path| is_code(path) && !self.browser.loads(path))
            .take(MAX_FOLLOWED)
        {
            let text = self.tree.text(path)?;
            let may_be_handler =
                text.trim().is_empty() || ["default", "exports"].iter().any(|word| text.contains(word));
            if OTHER_LANGUAGES.contains(&extension(path)) || (is_script(path) && may_be_handler) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a file that is private by its name is for browsers after all, because a page loads it.
    pub(crate) fn is_for_browsers(&self, path: &str) -> Result<bool> {
        let path = [".map", ".br", ".gz"].iter().find_map(|end| path.strip_suffix(end)).unwrap_or(path);
        if !self.browser.loads(path) {
            return Ok(false);
        }
        match split(path).1.split('.').next() {
            // Routers and stores for browsers have middleware too.
            Some("middleware") => Ok(!self.shows_server(path)?),
            Some("proxy") => Ok(!self.shows_server(path)? && !needs_server(path, &self.tree.text(path)?)),
            Some("app" | "index" | "main") => Ok(knows_browsers(&self.tree.text(path)?)),
            _ => Ok(false),
        }
    }

    /// Returns whether a file is a handler of requests, or uses what browsers do not have.
    pub(crate) fn shows_server(&self, path: &str) -> Result<bool> {
        if !is_code(path) || !runs(path) {
            return Ok(false);
        }
        let text = self.tree.text(path)?;
        let is_handler = if self.browser.imports(path) {
            exports_name(&text, &SERVER_NAMES)
        } else {
            exports_handler(&text)
        };
        // A script that a page loads can have settings for tools, like `process.env`.
        let has_feature =
            if self.browser.loads(path) { imports_framework(path, &text) } else { needs_server(path, &text) };
        Ok(is_handler || has_feature)
    }

    /// Returns the first of these files that shows a server.
    pub(crate) fn find_server<'b>(
        &self,
        paths: impl IntoIterator<Item = &'b str>,
    ) -> Result<Option<&'b str>> {
        for path in paths {
            if self.shows_server(path)? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Returns the private paths of a folder for functions. That is the folder itself, unless pages use a part of it.
    /// `may_have_server` tells whether it can have a server although none of its files shows one.
    pub(crate) fn private_paths(&self, folder: &str, may_have_server: bool) -> Result<Vec<String>> {
        let files = || self.tree.below(folder);
        // No documentation has this name.
        let has_pages = !folder.contains("netlify/") && files().any(is_page);
        let mut loaded = self.loaded_scripts(folder)?;
        // To load a handler is of no use to a browser, so it does not show that any script is for one.
        let loads_server = self.find_server(loaded.iter().copied())?.is_some();
        if loads_server {
            loaded.clear();
        }
        let others = || files().filter(|path| !loaded.contains(path));
        let is_source = |path: &str| SOURCES.contains(&extension(path)) && runs(path);
        let is_bare = !has_pages && loaded.is_empty();
        let has_server = is_bare
            || loads_server
            || (!has_pages && may_have_server)
            || self.find_server(others())?.is_some();
        let mut private: BTreeSet<_> = if has_server {
            // Those of a working folder can be uploads.
            let shows_assets = has_pages || (!is_bare && self.least_usage == Usage::Mentioned);
            // A server can import or read all other files.
            let is_shown = |path: &str| {
                (has_pages && is_page(path)) || (shows_assets && ASSETS.contains(&extension(path)))
            };
            // The URL of a function can be that of its file.
            let (code, data): (BTreeSet<_>, _) =
                others().filter(|path| !is_shown(path)).partition(|path| is_code(original_name(path)));
            code.into_iter().chain(self.unnamed(data)).collect()
        } else {
            others().filter(|path| is_source(path)).collect()
        };
        // Beside a server, a computed URL could be that of any of its files.
        let is_computed = private.iter().any(|path| self.browser.may_compute(path));
        if is_bare
            && is_computed
            && !may_have_server
            && !self.has_stray_code(folder)?
            && self.find_server(files())?.is_none()
        {
            private.retain(|path| !self.browser.may_compute(path));
        }
        if private.len() == files().count() {
            return Ok(vec![folder.to_owned()]);
        }
        Ok(private.into_iter().map(str::to_owned).collect())
    }

    /// Returns the code and the JSON that private or `absent` code imports from elsewhere, at any depth, unless browsers use them too.
    pub(crate) fn imported_by(
        &self,
        private: &BTreeSet<String>,
        absent: &BTreeMap<String, String>,
    ) -> Result<Vec<String>> {
        let is_own_code = |path: &&str| is_code(path) && !is_installed(path) && is_within(path, private);
        let mut queue: Vec<_> =
            absent.keys().map(String::as_str).chain(self.tree.below("").filter(is_own_code)).collect();
        let mut found = BTreeSet::new();
        for at in 0..MAX_FOLLOWED {
            let Some(&path) = queue.get(at) else { break };
            // The case of the names is needed.
            let text = match absent.get(path) {
                Some(text) => text.clone(),
                None => String::from_utf8_lossy(&self.tree.bytes(path)?).into_owned(),
            };
            for file in self.imported_files(path, &text) {
                if !is_within(file, private)
                    && !self.browser.loads(file)
                    && found.insert(file)
                    && is_code(file)
                {
                    queue.push(file);
                }
            }
        }
        // To name a file that a server imports does not show that it is for browsers too.
        found.retain(|path| is_code(path) || !self.browser.uses(path, Usage::Linked));
        Ok(found.into_iter().map(str::to_owned).collect())
    }

    /// Returns the files of the site that the code at `path` imports.
    fn imported_files(&self, path: &str, text: &str) -> Vec<&'a str> {
        let folder = split(path).0;
        if extension(path) == "py" {
            return python_modules(text)
                .iter()
                .filter_map(|name| self.resolve_python(folder, name))
                .collect();
        }
        possible_modules(text).iter().filter_map(|name| self.resolve(folder, name)).collect()
    }

    /// Returns the scripts of a folder that a page loads. It can also do so by a URL in a string, unless the script has exports or shows
    /// a server, because a function has such a URL too.
    fn loaded_scripts<'b>(&'b self, folder: &'b str) -> Result<BTreeSet<&'b str>> {
        let (mut loaded, others): (BTreeSet<_>, BTreeSet<_>) =
            self.tree.below(folder).partition(|path| self.browser.loads(path));
        for path in others.iter().filter(|path| is_script(path) && self.browser.uses(path, Usage::Mentioned))
        {
            let has_exports = tokens(&self.tree.text(path)?)
                .iter()
                .any(|token| matches!(token, Word("export" | "exports")));
            loaded.extend((!has_exports && !self.shows_server(path)?).then_some(*path));
        }
        Ok(loaded)
    }

    /// Returns the file of a module of Python, in the folder of the importing file or one above.
    fn resolve_python(&self, folder: &str, name: &str) -> Option<&'a str> {
        let name = name.replace('.', "/");
        let stems = folders(folder).map(|base| join(base, &name));
        let mut paths = stems.flat_map(|stem| [format!("{stem}.py"), format!("{stem}/__init__.py")]);
        paths.find_map(|path| Some(self.tree.listing.files.get_key_value(&path)?.0.as_str()))
    }

    /// Returns the file that Node.js or TypeScript takes for the relative name of a module, or for one with the usual alias of the top.
    fn resolve(&self, folder: &str, name: &str) -> Option<&'a str> {
        if let Some(rest) = name.strip_prefix("@/").or_else(|| name.strip_prefix("~/")) {
            return ["", "src/"].into_iter().find_map(|top| self.resolve(top, &format!("./{rest}")));
        }
        let path = join(folder, name.starts_with('.').then_some(name)?);
        let stem = path.strip_suffix(".js").unwrap_or(&path);
        let ends = SCRIPTS.iter().chain(&SOURCES).chain(&["json"]);
        let others = ends.flat_map(|end| [format!("{stem}.{end}"), join(stem, &format!("index.{end}"))]);
        let mut files = [path.clone()]
            .into_iter()
            .chain(others)
            .filter_map(|path| self.tree.listing.files.get_key_value(&path));
        files.next().map(|(path, _)| path.as_str()).filter(|path| is_code(path) || extension(path) == "json")
    }
}

pub(crate) fn is_code(path: &str) -> bool {
    is_script(path) || SOURCES.contains(&extension(path))
}

/// Returns whether a host would run a file. Vercel runs no source below a name with an underscore, where Sphinx has its downloads.
fn runs(path: &str) -> bool {
    is_script(path) || !(path.contains("/_") || path.ends_with(".d.ts"))
}

/// Returns whether code with a name that scripts for browsers have too is a web server, or a Worker of Cloudflare.
pub(crate) fn is_server_entry(path: &str, text: &str) -> bool {
    let is_worker = |head: &[Token<'_>]| {
        matches!(
            head,
            [Word("fetch"), Sign('('), Word("request" | "req"), Sign(',' | ':' | ')'), _]
                | [Word("fetch"), Sign('('), Word(_), Sign(','), Word("env")]
        )
    };
    imports_framework(path, text)
        || ((text.contains("export default {")
            || text.contains(" as default") && text.contains("async fetch("))
            && tokens(text).windows(5).any(is_worker))
}

/// Returns whether a script asks on which platform it runs, as a library for browsers and servers does.
pub(crate) fn knows_browsers(text: &str) -> bool {
    let asks = |pair: &[Token<'_>]| {
        matches!(
            pair,
            [
                Word("typeof"),
                Word("window" | "document" | "navigator" | "self" | "process" | "require" | "importscripts")
            ]
        )
    };
    tokens(text).windows(2).any(asks)
}

/// Returns whether code imports the package of a web server.
pub(crate) fn imports_framework(path: &str, text: &str) -> bool {
    imports_package(path, text, &FRAMEWORKS)
}

/// Returns whether code uses something that browsers do not have.
pub(crate) fn needs_server(path: &str, text: &str) -> bool {
    if imports_framework(path, text) {
        return true;
    }
    if OTHER_LANGUAGES.contains(&extension(path)) {
        return HANDLER_TYPES.iter().any(|name| text.contains(name));
    }
    let tokens = if text.len() < BUNDLE { tokens(text) } else { Vec::new() };
    // Code that asks whether it runs on a server runs in browsers too.
    let is_guarded = tokens.windows(2).any(|pair| pair == [Word("typeof"), Word("process")]);
    let is_feature = |at: usize| match tokens.get(at..).unwrap_or_default() {
        // Libraries for browsers have this one.
        [Word("process"), Sign('.'), Word("env"), Sign('.'), Word("node_env"), ..] => false,
        [Word("process"), ..] if is_guarded => false,
        [Word("process" | "bun" | "deno" | "netlify"), Sign('.'), Word("env" | "serve"), ..]
        | [Sign('('), Word("req"), Sign(','), Word("res"), ..] => true,
        _ => false,
    };
    (0..tokens.len()).any(is_feature)
        || modules(&tokens).any(|name| SERVER_MODULES.iter().any(|start| name.starts_with(start)))
}

/// Returns whether a script exports a function that the hosts call for a request.
pub(crate) fn exports_handler(text: &str) -> bool {
    let defaults =
        ["export default async", "export default function", "export default (", "export default {"];
    export_heads(text).any(|head| defaults.iter().any(|start| head.starts_with(start)))
        || exports_name(text, &SERVER_NAMES)
        || exports_name(text, &REQUEST_NAMES)
}

/// Returns whether an export of a script or one of its parameters has one of these names, or a name of Cloudflare's handlers.
fn exports_name(text: &str, names: &[&str]) -> bool {
    let mut words =
        export_heads(text).flat_map(|head| head.split(|letter: char| !letter.is_ascii_alphanumeric()));
    words.any(|word| word.starts_with("onrequest") || names.contains(&word))
}

/// Returns the exports of a script, each up to the end of its parameters.
fn export_heads(text: &str) -> impl Iterator<Item = &str> {
    let is_export =
        |statement: &&str| statement.starts_with("export") || statement.starts_with("module.exports");
    // Libraries for browsers indent their exports.
    let statements =
        text.lines().filter(|line| !line.starts_with([' ', '\t'])).flat_map(|line| line.split(';'));
    statements
        .map(str::trim)
        .filter(is_export)
        .map(|export| export.split_once(')').map_or(export, |(head, _)| head))
}
