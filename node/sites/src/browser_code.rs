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
                for file in targets(path, url).filter_map(|target| files.get(&target).copied()) {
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
                let url = percent_decode_str(url).decode_utf8_lossy();
                for base in folders(path) {
                    by_path.remove(&join(base, &url).to_lowercase());
                }
            }
        }
        Ok(by_path.into_values().flatten().collect())
    }
}

/// Returns the paths of the strings and attributes of a page or a script that can be the URL of a file.
fn possible_urls(text: &str) -> impl Iterator<Item = &str> {
    /// The length of the longest URL.
    const MAX_LENGTH: usize = 1024;
    text.match_indices(['"', '\'', '`', '=', '(', '}']).filter_map(|(at, sign)| {
        let rest = text.get(at + 1..)?;
        let is_quoted = matches!(sign, "\"" | "'" | "`");
        let is_end = |letter: char| "\"'`<>?#\n".contains(letter) || (!is_quoted && " )".contains(letter));
        let (end, _) = rest.char_indices().take(MAX_LENGTH).find(|(_, letter)| is_end(*letter))?;
        without_host(rest.get(..end).filter(|url| url.contains('.'))?)
    })
}

/// Returns the path of a URL, if it has one. A page can have the name of its own site in its URLs.
fn without_host(url: &str) -> Option<&str> {
    url.split_once("//").map_or(Some(url), |(_, address)| Some(address.split_once('/')?.1))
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

/// Returns the paths in lower case that a URL in the file at `path` can mean. Each folder above the file can be the top of the site, or
/// have the page of a script.
fn targets<'a>(path: &'a str, url: ScriptUrl<'a>) -> impl Iterator<Item = String> {
    let (ScriptUrl::Module(text) | ScriptUrl::Entry(text)) = url;
    let text = text.split(['?', '#']).next().unwrap_or(text);
    let is_relative = !text.starts_with('/')
        && !text.contains("//")
        && (matches!(url, ScriptUrl::Module(_)) || is_page(path));
    let url = without_host(text);
    let bases = folders(path).filter(move |folder| !is_relative || *folder == split(path).0);
    bases.filter_map(move |base| Some(join(base, url?).to_lowercase()))
}
