//! What shows that a file is for browsers, although another host would run it: a page loads it, or the owner says so.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::Result;
use pop_serving::internal::decode_rules;

use crate::file_tree::{FileTree, join, split};

/// The file at the top of a site that lists the paths which are never left out as server code.
pub(crate) const PUBLISH_FILE: &str = "_publish";
/// The number of scripts whose imports are followed, which bounds the time of a deploy.
const MAX_FOLLOWED: usize = 2000;

/// The starts and the ends of comments in scripts and pages.
const COMMENTS: [[&str; 2]; 3] = [["//", "\n"], ["/*", "*/"], ["<!--", "-->"]];

/// The scripts that the first page of a project needs.
#[derive(Debug, Default)]
pub(crate) struct PageScripts {
    /// The page, in lower case.
    page: String,
    /// The paths of the modules that the page or its scripts import, at any depth.
    pub(crate) imported: BTreeSet<String>,
}

impl PageScripts {
    /// Follows the imports of `index.html` in `top` through `scripts`. Blocks the thread.
    pub(crate) fn find<'a>(
        tree: &FileTree<'_>,
        top: &str,
        scripts: impl Iterator<Item = &'a str>,
    ) -> Result<Self> {
        // Texts are read in lower case.
        let scripts: BTreeMap<String, &str> = scripts.map(|path| (path.to_lowercase(), path)).collect();
        let resolve = |folder: &str, url: &str| {
            let base = if url.starts_with('/') { top } else { folder };
            scripts.get(&join(base, url.split(['?', '#']).next()?).to_lowercase()).copied()
        };
        let page = tree.text(&format!("{top}index.html"))?;
        let markup = without_comments(&page);
        let mut imported: BTreeSet<&str> = imports(&markup).filter_map(|url| resolve(top, url)).collect();
        let mut pending: Vec<&str> = sources(&markup).filter_map(|url| resolve(top, url)).collect();
        pending.extend(&imported);
        for _ in 0..MAX_FOLLOWED {
            let Some(path) = pending.pop() else { break };
            let text = without_comments(&tree.text(path)?);
            let modules = imports(&text).filter_map(|url| resolve(split(path).0, url));
            pending.extend(modules.filter(|module| imported.insert(module)));
        }
        Ok(Self { imported: imported.into_iter().map(str::to_owned).collect(), page })
    }

    /// Returns whether the page names the script at `path` below `top`, or needs it as a module.
    pub(crate) fn has(&self, top: &str, path: &str) -> bool {
        self.imported.contains(path)
            || path.get(top.len()..).is_some_and(|url| self.page.contains(&url.to_lowercase()))
    }
}

/// Returns the paths that [`PUBLISH_FILE`] lists, each as that of a file and of a folder. Blocks the thread.
pub(crate) fn published_paths(tree: &FileTree<'_>) -> Result<BTreeSet<String>> {
    let text = decode_rules(&tree.bytes(PUBLISH_FILE)?);
    let lines = pop_text::lines(&text).map(|line| pop_text::trim(line.text()));
    let paths = lines.filter(|line| !line.starts_with('#')).map(|line| join("", &line.replace('\\', "/")));
    Ok(paths.filter(|path| !path.is_empty()).flat_map(|path| [format!("{path}/"), path]).collect())
}

/// Returns a script or a page without its comments, whose imports no browser follows. Where a string looks like a comment, too much
/// is removed, which can only leave a module out.
fn without_comments(mut text: &str) -> String {
    let mut kept = String::new();
    while let Some(at) = text.find(['/', '<']) {
        let (before, rest) = text.split_at(at);
        kept.push_str(before);
        let is_url = kept.ends_with("http:") || kept.ends_with("https:");
        let comment =
            COMMENTS.iter().find(|[start, _]| rest.starts_with(start) && !(is_url && *start == "//"));
        text = if let Some([_, end]) = comment {
            rest.split_once(end).map_or("", |(_, after)| after)
        } else {
            let (letter, after) = rest.split_at(1);
            kept.push_str(letter);
            after
        };
    }
    kept + text
}

/// Returns the values of the `src` attributes of a page.
fn sources(page: &str) -> impl Iterator<Item = &str> {
    let values = page.split("src=").skip(1);
    values.filter_map(|rest| rest.trim_start_matches(['"', '\'']).split(['"', '\'', ' ', '>']).next())
}

/// Returns the URLs after `import` and `from` in a script. Browsers take only those that begin with a dot or a slash.
fn imports(script: &str) -> impl Iterator<Item = &str> {
    let rests = ["import", "from"].into_iter().flat_map(|word| script.split(word).skip(1));
    let urls = rests.filter_map(|rest| {
        let rest = rest.trim_start_matches(|letter: char| letter.is_whitespace() || letter == '(');
        rest.strip_prefix(['"', '\'', '`'])?.split(['"', '\'', '`']).next()
    });
    urls.filter(|url| url.starts_with(['.', '/']))
}
