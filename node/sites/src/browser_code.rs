//! What shows that a file is for browsers, although another host would run it: a page loads it, or the owner says so.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::Result;
use pop_serving::internal::decode_rules;

use crate::file_tree::{FileTree, join, split};
use crate::script_urls::{self, ScriptUrl};

/// The file at the top of a site that lists the paths which are never left out as server code.
pub(crate) const PUBLISH_FILE: &str = "_publish";
/// The number of scripts whose imports are followed, which bounds the time of a deploy.
const MAX_FOLLOWED: usize = 2000;

/// Returns those of `scripts` that `index.html` in `top` loads, at any depth. Blocks the thread.
pub(crate) fn loaded_scripts<'a>(
    tree: &FileTree<'_>,
    top: &str,
    scripts: impl Iterator<Item = &'a str>,
) -> Result<BTreeSet<&'a str>> {
    // Texts are read in lower case.
    let scripts: BTreeMap<String, &str> = scripts.map(|path| (path.to_lowercase(), path)).collect();
    let resolve = |folder: &str, url: ScriptUrl<'_>| {
        let (base, url) = match url {
            ScriptUrl::Module(url) if !url.starts_with('/') => (folder, url),
            ScriptUrl::Module(url) | ScriptUrl::Entry(url) => (top, url),
        };
        let path = join(base, url.split(['?', '#']).next().filter(|path| !path.contains("//"))?);
        scripts.get(&path.to_lowercase()).copied()
    };
    let page = tree.text(&format!("{top}index.html"))?;
    let mut loaded: BTreeSet<&str> =
        script_urls::of_page(&page).into_iter().filter_map(|url| resolve(top, url)).collect();
    let mut pending = Vec::from_iter(loaded.iter().copied());
    for _ in 0..MAX_FOLLOWED {
        let Some(path) = pending.pop() else { break };
        let text = tree.text(path)?;
        let found = script_urls::of_script(&text).into_iter().filter_map(|url| resolve(split(path).0, url));
        pending.extend(found.filter(|script| loaded.insert(script)));
    }
    Ok(loaded)
}

/// Returns the paths that [`PUBLISH_FILE`] lists, each as that of a file and of a folder. Blocks the thread.
pub(crate) fn published_paths(tree: &FileTree<'_>) -> Result<BTreeSet<String>> {
    let text = decode_rules(&tree.bytes(PUBLISH_FILE)?);
    let lines = pop_text::lines(&text).map(|line| pop_text::trim(line.text()));
    let paths = lines.filter(|line| !line.starts_with('#')).map(|line| join("", &line.replace('\\', "/")));
    Ok(paths.filter(|path| !path.is_empty()).flat_map(|path| [format!("{path}/"), path]).collect())
}
