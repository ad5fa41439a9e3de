//! The files that Netlify, Cloudflare Pages and Vercel keep from visitors: passwords, server code and settings.
//!
//! Every file of a site is public by its CID. So a rule that protects pages fails a deploy, because the pages would be open.
//! Server code and settings are left out. Messages name files and lines, and never quote them.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_content::site::is_secret_name;
use pop_serving::internal::NEVER_SERVED;
use serde_json::Value;

use crate::browser_code::{PUBLISH_FILE, loaded_scripts, published_paths};
use crate::file_tree::{FileTree, folders, is_within, join, split};

/// The files that show that their folder is the top of a project, wherever it is.
const MARKERS: [&str; 6] =
    ["_headers", "_redirects", "_routes.json", "netlify.toml", "wrangler.toml", "wrangler.jsonc"];
/// The settings at the top of a project. They can have variables, and the tokens of proxy rules.
const SETTINGS: [&str; 9] = [
    "_routes.json",
    "netlify.toml",
    "now.json",
    "vercel.json",
    "vercel.toml",
    "vercel.ts",
    "wrangler.json",
    "wrangler.jsonc",
    "wrangler.toml",
];
/// The hidden files that name what Cloudflare and Vercel do not upload.
pub(crate) const IGNORE_FILES: [&str; 3] = [".assetsignore", ".nowignore", ".vercelignore"];
/// The folders for functions at Vercel, Cloudflare Pages and Netlify. Documentation has the same names.
const CODE_FOLDERS: [&str; 4] = ["api/", "functions/", "netlify/functions/", "netlify/edge-functions/"];
/// The extensions of code that browsers can run too.
const SCRIPTS: [&str; 3] = ["js", "mjs", "cjs"];
/// The extensions of code that only servers run.
const SOURCES: [&str; 10] = ["ts", "mts", "cts", "jsx", "tsx", "go", "py", "rb", "rs", "php"];
/// Those of them that are not the source of a script for browsers.
const SERVER_SOURCES: [&str; 5] = ["go", "py", "rb", "rs", "php"];
/// What code has only if it runs on a server.
const SERVER_FEATURES: [&str; 7] =
    ["process.env", "deno.env", "deno.serve", "netlify.env", "'node:", "\"node:", "respondwith("];
/// The packages of a server that Vercel runs without settings.
const FRAMEWORKS: [&str; 6] = ["express", "fastify", "hono", "koa", "flask", "fastapi"];
/// The words of an export that show a handler of requests.
const SERVER_NAMES: [&str; 2] = ["handler", "req"];
/// Further ones, which the module of a browser for an API can have too.
const REQUEST_NAMES: [&str; 6] = ["request", "get", "post", "put", "patch", "delete"];
/// The header with which a server asks for a login.
const LOGIN: &str = "www-authenticate";

/// What the other hosts would not publish of a site.
#[derive(Debug, Default)]
pub(crate) struct HostFiles {
    /// Descriptions of the passwords, and of the rules that protect pages.
    pub(crate) protections: Vec<String>,
    /// The paths of server code and settings. Those of folders end with a slash.
    pub(crate) private: BTreeSet<String>,
}

impl HostFiles {
    /// Inspects the files of a site. Blocks the thread.
    pub(crate) fn find(tree: &FileTree<'_>) -> Result<Self> {
        let mut found = Self::default();
        let all: BTreeSet<&str> = tree.below("").flat_map(folders).collect();
        let mut tops = BTreeSet::new();
        for folder in all {
            // The site can be in a subfolder of what is deployed.
            let parent = split(folder.trim_end_matches('/')).0;
            let is_top = folder.is_empty()
                || (tops.contains(parent) && !tree.has(&format!("{parent}index.html")))
                || MARKERS.iter().any(|name| tree.has(&format!("{folder}{name}")));
            if is_top {
                tops.insert(folder);
                found.add_project(tree, folder)?;
            }
        }
        for path in tree.below("") {
            found.add_file(tree, path, &tops)?;
        }
        found.publish(tree, &published_paths(tree)?);
        for path in tree.below("") {
            found.private.extend(folders(path).chain([path]).find(|part| is_secret(part)).map(str::to_owned));
        }
        for path in tree.below("").filter(|path| is_within(path, &found.private)) {
            if asks_for_login(tree, path)? {
                found.protections.push(format!("{path} protects pages with a login"));
            }
        }
        Ok(found)
    }

    /// Returns a warning for each path that is left out.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.private.iter().map(|path| {
            if is_secret(path) {
                format!("left out {path}, which can have secrets, although a pattern includes it")
            } else if SETTINGS.contains(&split(path).1) {
                format!("left out {path}, which has settings for another host; they do not apply here")
            } else {
                format!(
                    "left out {path}, which is server code for another host; it does not run here. If it is for browsers, \
                     list it in a file named {PUBLISH_FILE} at the top of the site"
                )
            }
        })
    }

    /// Takes `published` out of the private paths. The other files of a private folder stay private.
    fn publish(&mut self, tree: &FileTree<'_>, published: &BTreeSet<String>) {
        for path in std::mem::take(&mut self.private) {
            let files: Vec<_> = if path.ends_with('/') { tree.below(&path).collect() } else { vec![&path] };
            let is_servable = !NEVER_SERVED.contains(&path.trim_end_matches('/'));
            if is_servable && files.iter().any(|file| is_within(file, published)) {
                let others = files.into_iter().filter(|file| !is_within(file, published));
                self.private.extend(others.map(str::to_owned));
            } else {
                self.private.insert(path);
            }
        }
    }

    /// Adds the folders with functions of the project in `top`, and the code that its settings name.
    fn add_project(&mut self, tree: &FileTree<'_>, top: &str) -> Result<()> {
        let text = |name: &str| tree.text(&format!("{top}{name}"));
        let mut named = Vec::new();
        let netlify = text("netlify.toml")?;
        for key in ["functions", "edge_functions", "directory"] {
            named.extend(assignments(&netlify, key).filter_map(quoted).map(str::to_owned));
        }
        for name in ["wrangler.toml", "wrangler.json", "wrangler.jsonc"] {
            for main in assignments(&text(name)?, "main").filter_map(quoted) {
                named.extend([main.to_owned(), split(main).0.to_owned()]);
            }
        }
        let vercel: Value = serde_json::from_str(&text("vercel.json")?).unwrap_or_default();
        let is_code = |build: &&Value| build["use"].as_str().is_some_and(|name| !name.contains("static"));
        let builds = vercel["builds"].as_array().into_iter().flatten().filter(is_code);
        named.extend(builds.filter_map(|build| build["src"].as_str()?.split('*').next().map(str::to_owned)));
        let mut code: BTreeSet<String> = CODE_FOLDERS.iter().map(|name| format!("{top}{name}")).collect();
        for name in named.iter().map(|name| join("", name)).filter(|name| !name.is_empty()) {
            // The settings were read in lower case.
            let (file, folder) =
                (format!("{top}{name}").to_lowercase(), format!("{top}{name}/").to_lowercase());
            for path in tree.below(top) {
                self.private.extend((path.to_lowercase() == file).then(|| path.to_owned()));
                code.extend(folders(path).find(|own| own.to_lowercase() == folder).map(str::to_owned));
            }
        }
        let worker = format!("{top}_worker.js/");
        self.private.extend(tree.below(&worker).next().map(|_| worker.clone()));
        code.retain(|folder| tree.below(folder).any(is_code_file));
        if code.is_empty() {
            return Ok(());
        }
        let loaded = loaded_scripts(tree, top, tree.below(top).filter(|path| is_script(path)))?;
        code.iter().try_for_each(|folder| self.add_code(tree, folder, &loaded))
    }

    /// Adds the server code in a folder for functions. That is all of it, unless it has pages or `loaded` scripts.
    fn add_code(&mut self, tree: &FileTree<'_>, folder: &str, loaded: &BTreeSet<&str>) -> Result<()> {
        let has_pages = tree.below(folder).any(|path| extension(path) == "html");
        // The scripts of documentation name the same things as servers.
        let is_server = |text: &str| !has_pages && needs_server(text);
        let mut for_browsers: BTreeSet<_> = tree.below(folder).filter(|path| loaded.contains(path)).collect();
        // To load a handler is of no use to a browser, so it does not show that any script is for one.
        let loads_handler = has_text(tree, for_browsers.iter().copied(), |text| {
            exports_name(text, &SERVER_NAMES) || is_server(text)
        })?;
        if loads_handler {
            for_browsers.clear();
        }
        if !has_pages && for_browsers.is_empty() {
            self.private.insert(folder.to_owned());
            return Ok(());
        }
        let others = || tree.below(folder).filter(|path| !for_browsers.contains(path));
        let shows_server = |text: &str| exports_handler(text) || is_server(text);
        let has_sources =
            !has_pages && others().any(|path| SERVER_SOURCES.contains(&extension(path)) && runs(path));
        if loads_handler
            || has_sources
            || has_text(tree, others().filter(|path| is_code_file(path)), shows_server)?
        {
            // The server may import or read the other files.
            self.private.extend(others().filter(|path| !has_pages || is_code_file(path)).map(str::to_owned));
            return Ok(());
        }
        let sources = others().filter(|path| SOURCES.contains(&extension(path)) && runs(path));
        self.private.extend(sources.map(str::to_owned));
        Ok(())
    }

    /// Adds a file if its name has a meaning. Rules are checked in every folder, because they are served as files there.
    fn add_file(&mut self, tree: &FileTree<'_>, path: &str, tops: &BTreeSet<&str>) -> Result<()> {
        let (folder, name) = split(path);
        let (stem, is_page) =
            (name.split('.').next().unwrap_or(name), matches!(extension(name), "html" | "md"));
        let rule: Option<fn(&str) -> Option<&'static str>> = match name {
            "netlify.toml" => Some(netlify_protection),
            _ if name.starts_with("_headers") && !is_page => Some(header_protection),
            _ if name.starts_with("_redirects") && !is_page => Some(redirect_protection),
            _ => None,
        };
        if let Some(rule) = rule {
            for line in pop_text::lines(&tree.text(path)?) {
                let what = rule(pop_text::trim(line.text()));
                self.protections
                    .extend(what.map(|what| format!("line {} of {path} has {what}", line.number())));
            }
        }
        let is_top = tops.contains(folder);
        let is_entry = is_top || folder.strip_suffix("src/").is_some_and(|top| tops.contains(top));
        // Maps and compressed copies have the same content.
        let is_code =
            name.split('.').nth(1).is_some_and(|end| SCRIPTS.contains(&end) || SOURCES.contains(&end));
        let is_private = match stem {
            "_worker" => is_top && (is_code || name == "_worker.bundle"),
            "middleware" => is_entry && is_code,
            // Next.js has this name for middleware too, but so have scripts for browsers.
            "proxy" => {
                is_entry
                    && is_code
                    && (SOURCES.contains(&extension(name)) || exports_handler(&tree.text(path)?))
            }
            "app" | "index" | "main" | "server" => {
                is_entry && is_code && imports_framework(&tree.text(path)?)
            }
            _ => is_top && SETTINGS.contains(&name),
        };
        if is_private {
            self.private.insert(path.to_owned());
        }
        Ok(())
    }
}

/// Returns the warning for one of [`IGNORE_FILES`].
pub(crate) fn ignore_warning(name: &str) -> String {
    format!(
        "{name} does not apply here, so the files that it names are public; delete them, or list them in .popignore"
    )
}

/// Returns whether the last name of a file or folder is one like `.env`.
fn is_secret(path: &str) -> bool {
    is_secret_name(split(path.trim_end_matches('/')).1)
}

/// Returns whether a private file runs before the pages, and demands a login for them.
fn asks_for_login(tree: &FileTree<'_>, path: &str) -> Result<bool> {
    let name = split(path).1;
    let is_proxy = name.starts_with("proxy.") && matches!(split(path).0, "" | "src/");
    let is_middleware = is_proxy
        || name.trim_start_matches('_').starts_with("middleware.")
        || path.contains("edge-functions/");
    if !is_middleware && !matches!(name, "_worker.js" | "vercel.json") {
        return Ok(false);
    }
    // The worker of a framework has the word "password" in its libraries.
    let text = tree.text(path)?;
    Ok(text.contains(LOGIN) || (is_middleware && text.contains("password")))
}

/// Describes the secret in a line of `_headers`. A password in a comment would be public too.
fn header_protection(line: &str) -> Option<&'static str> {
    let is_header = line.split([' ', '\t', ':', '=']).next() == Some("basic-auth");
    let has_password = assignments(line, "basic-auth").any(|value| value.contains(':'));
    (is_header || (has_password && !line.starts_with('/'))).then_some("a password (Basic-Auth)")
}

/// Describes the protection or the secret in a line of `_redirects`.
fn redirect_protection(line: &str) -> Option<&'static str> {
    let words: Vec<_> = pop_text::words(line).collect();
    // `role=:name` matches a query.
    let is_role = |word: &&str| word.strip_prefix("role=").is_some_and(|roles| !roles.starts_with(':'));
    if words.iter().take_while(|word| !word.starts_with('#')).any(is_role) {
        return Some("a rule that only users with a role may pass (Role=)");
    }
    // Visitors see the target of a redirect, but not that of a proxy.
    let is_proxy = words.iter().any(|word| word.trim_end_matches('!') == "200");
    let has_secret = |url: &str| {
        let (host, query) = (url.split(['/', '?']).next().unwrap_or(url), url.split(['?', '&']).skip(1));
        let is_secret = |(name, value): (&str, &str)| {
            !value.starts_with(':')
                && ["key", "token", "secret", "password"].iter().any(|end| name.ends_with(end))
        };
        host.contains('@') || query.filter_map(|pair| pair.split_once('=')).any(is_secret)
    };
    let mut urls = words.iter().filter_map(|word| Some(word.split_once("://")?.1));
    (is_proxy && urls.any(has_secret)).then_some("a proxy rule with a password or key")
}

/// Describes the protection in a line of `netlify.toml`.
fn netlify_protection(line: &str) -> Option<&'static str> {
    if line.starts_with('#') {
        None
    } else if assignments(line, "basic-auth").next().is_some() {
        Some("a password (Basic-Auth)")
    } else {
        let has_roles = assignments(line, "role").any(|roles| roles.starts_with('['));
        has_roles.then_some("a rule that only users with a role may pass (Role)")
    }
}

/// Returns whether `is_found` is true for the text of one of the files.
fn has_text<'a>(
    tree: &FileTree<'_>,
    paths: impl Iterator<Item = &'a str>,
    is_found: impl Fn(&str) -> bool,
) -> Result<bool> {
    for path in paths {
        if is_found(&tree.text(path)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a host would run a source file. Vercel runs none below a name with an underscore, where Sphinx has its downloads.
fn runs(path: &str) -> bool {
    !path.contains("/_") && !path.ends_with(".d.ts")
}

/// Returns whether code uses something that browsers do not have.
fn needs_server(text: &str) -> bool {
    SERVER_FEATURES.iter().any(|feature| text.contains(feature)) || imports_framework(text)
}

/// Returns whether a script exports a function that the hosts call for a request.
fn exports_handler(text: &str) -> bool {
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

/// Returns whether code imports the package of a web server.
fn imports_framework(text: &str) -> bool {
    let imported = ["from ", "require("].into_iter().flat_map(|start| text.split(start).skip(1));
    let mut names = imported.filter_map(|rest| quoted(rest).or_else(|| Some(rest.split_once(" import ")?.0)));
    names.any(|name| FRAMEWORKS.contains(&name))
}

/// Returns the text after each `key =` or `key:` in TOML, JSON or headers.
fn assignments<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices(key).filter_map(move |(at, _)| {
        let (before, rest) = text.split_at(at);
        let rest =
            rest.strip_prefix(key)?.trim_start_matches(['"', '\'', ' ', '\t']).strip_prefix(['=', ':'])?;
        let is_longer = before.ends_with(|letter: char| letter.is_alphanumeric() || "_-".contains(letter));
        (!is_longer).then(|| rest.trim_start())
    })
}

/// Returns the content of the string with which a text starts.
fn quoted(text: &str) -> Option<&str> {
    text.strip_prefix(['"', '\''])?.split(['"', '\'']).next()
}

fn is_script(path: &str) -> bool {
    SCRIPTS.contains(&extension(path))
}

fn is_code_file(path: &str) -> bool {
    is_script(path) || SOURCES.contains(&extension(path))
}

fn extension(path: &str) -> &str {
    split(path).1.rsplit_once('.').unwrap_or_default().1
}

#[cfg(test)]
mod tests;
