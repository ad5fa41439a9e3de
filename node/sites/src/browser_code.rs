//! What shows that a file is for browsers, although another host would run it: a page loads it.

use std::collections::{BTreeMap, BTreeSet};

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

    /// Returns the files whose names no page and no loaded script has anywhere in its text. Blocks the thread.
    pub(crate) fn unnamed<'b>(
        &self,
        tree: &FileTree<'_>,
        mut files: BTreeSet<&'b str>,
    ) -> Result<BTreeSet<&'b str>> {
        for path in self.pages.iter().chain(self.loaded.keys().take(MAX_FILES)) {
            if files.is_empty() {
                break;
            }
            let text = tree.text(path)?;
            files.retain(|file| !text.contains(&split(file).1.to_lowercase()));
        }
        Ok(files)
    }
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
    let (is_relative, url) = match url {
        ScriptUrl::Module(url) => (!url.starts_with('/'), url),
        ScriptUrl::Entry(url) => (!url.starts_with('/') && is_page(path), url),
    };
    let url = url.split(['?', '#']).next().filter(|url| !url.contains("//"));
    let bases = folders(path).filter(move |folder| !is_relative || *folder == split(path).0);
    bases.filter_map(move |base| Some(join(base, url?).to_lowercase()))
}
