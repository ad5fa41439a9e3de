//! What shows that a file is for browsers, although another host would run it: a page loads it.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use pop_api_error::Result;

use crate::file_tree::{FileTree, extension, folders, join, split};
use crate::script_urls::{self, ScriptUrl};

/// The extensions of code that browsers can run too.
pub(crate) const SCRIPTS: [&str; 3] = ["js", "mjs", "cjs"];
/// The number of pages, and that of scripts, which are read. It bounds the time of a deploy.
const MAX_FILES: usize = 2000;

/// The scripts and modules that the pages of a site load, at any depth.
#[derive(Debug, Default)]
pub(crate) struct BrowserCode<'a> {
    pages: Vec<&'a str>,
    /// The files, each with whether it is imported.
    loaded: BTreeMap<&'a str, bool>,
}

impl<'a> BrowserCode<'a> {
    /// Reads the pages that are nearest to the top, and what they load. Blocks the thread.
    pub(crate) fn find(tree: &'a FileTree<'_>) -> Result<Self> {
        let mut pages: Vec<_> = tree.below("").filter(|path| is_page(path)).collect();
        pages.sort_by_key(|path| (path.matches('/').count(), split(path).1 != "index.html"));
        pages.truncate(MAX_FILES);
        let can_be_loaded = |path: &&str| is_script(path) || matches!(extension(path), "json" | "jsx");
        // Texts are read in lower case.
        let files: BTreeMap<_, _> =
            tree.below("").filter(can_be_loaded).map(|path| (path.to_lowercase(), path)).collect();
        let mut loaded = BTreeMap::new();
        let mut queue = pages.clone();
        for at in 0..pages.len().saturating_add(MAX_FILES) {
            let Some(&path) = queue.get(at) else { break };
            let text = tree.text(path)?;
            let urls =
                if at < pages.len() { script_urls::of_page(&text) } else { script_urls::of_script(&text) };
            for url in urls {
                for file in
                    targets(tree, path, url).into_iter().filter_map(|target| files.get(&target).copied())
                {
                    if !loaded.contains_key(file) && extension(file) != "json" {
                        queue.push(file);
                    }
                    *loaded.entry(file).or_default() |= matches!(url, ScriptUrl::Module(_));
                }
            }
        }
        Ok(Self { pages, loaded })
    }

    pub(crate) fn loads(&self, path: &str) -> bool {
        self.loaded.contains_key(path)
    }

    pub(crate) fn imports(&self, path: &str) -> bool {
        self.loaded.get(path) == Some(&true)
    }

    /// Returns the files to which no page and no loaded script has a URL. Blocks the thread.
    pub(crate) fn unnamed<'b>(
        &self,
        tree: &FileTree<'_>,
        files: BTreeSet<&'b str>,
    ) -> Result<BTreeSet<&'b str>> {
        let mut by_path: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for file in files {
            by_path.entry(file.to_lowercase()).or_default().push(file);
        }
        for path in self.pages.iter().chain(self.loaded.keys().take(MAX_FILES)) {
            if by_path.is_empty() {
                break;
            }
            for url in possible_urls(&tree.text(path)?) {
                for file in resolve(tree, path, url, is_page(path)) {
                    by_path.remove(&file);
                }
            }
        }
        Ok(by_path.into_values().flatten().collect())
    }
}

/// Returns the strings and attributes of a page or a script that can be the URL of a file.
fn possible_urls(text: &str) -> impl Iterator<Item = &str> {
    /// The length of the longest URL.
    const MAX_LENGTH: usize = 1024;
    text.match_indices(['"', '\'', '`', '=', '(', '}']).filter_map(|(at, sign)| {
        let rest = text.get(at + 1..)?;
        // An apostrophe can be part of a name.
        let ends = match sign {
            "\"" => "\"<>?\n",
            "'" | "`" => "\"'`<>?\n",
            _ => "\"'`<>?\n )",
        };
        let (end, _) = rest.char_indices().take(MAX_LENGTH).find(|(_, letter)| ends.contains(*letter))?;
        let url = rest.get(..end)?;
        let fragment =
            url.match_indices('#').find(|(at, _)| !url.get(..*at).is_some_and(|start| start.ends_with('&')));
        url.get(..fragment.map_or(end, |(at, _)| at)).filter(|url| url.contains('.'))
    })
}

pub(crate) fn is_script(path: &str) -> bool {
    SCRIPTS.contains(&extension(path))
}

/// Returns whether a file belongs to an installed package.
pub(crate) fn is_installed(path: &str) -> bool {
    path.split('/').any(|name| name == "node_modules")
}

/// Returns whether a file is a page of the site itself.
pub(crate) fn is_page(path: &str) -> bool {
    matches!(extension(path), "html" | "htm") && !is_installed(path)
}

/// Returns the paths in lower case that the URL of a script in the file at `path` can mean.
fn targets(tree: &FileTree<'_>, path: &str, url: ScriptUrl<'_>) -> Vec<String> {
    let (ScriptUrl::Module(text) | ScriptUrl::Entry(text)) = url;
    let text = text.split(['?', '#']).next().unwrap_or(text);
    resolve(tree, path, text, matches!(url, ScriptUrl::Module(_)) || is_page(path))
}

/// Returns the paths in lower case that a URL in the file at `path` can mean. The top of its site is the first folder with an
/// `index.html`, and each folder from there to the file can be that of a project, or have the page of a script. `is_own_base` tells
/// whether a relative URL starts at the file.
fn resolve(tree: &FileTree<'_>, path: &str, url: &str, is_own_base: bool) -> Vec<String> {
    // A page can have the name of its own site in its URLs.
    let address = url.split_once("//").map(|(_, address)| address.find('/').and_then(|at| address.get(at..)));
    let Some(url) = address.unwrap_or(Some(url)) else { return Vec::new() };
    let url = percent_decode_str(url).decode_utf8_lossy().replace("&amp;", "&").replace("&#39;", "'");
    let first = if is_own_base && !url.starts_with('/') {
        split(path).0
    } else {
        folders(path).find(|folder| tree.has(&format!("{folder}index.html"))).unwrap_or_default()
    };
    let bases = folders(path).filter(|folder| folder.len() >= first.len());
    let mut paths: Vec<_> = bases.map(|base| join(base, &url).to_lowercase()).collect();
    // A file of a server further up can have the name of the one that is meant.
    paths.split_off(paths.iter().rposition(|path| tree.has(path)).unwrap_or(0))
}
