//! The settings and data that a `.gitignore` keeps out of the repository. That often means that they have secrets.

use std::collections::BTreeSet;
use std::path::Path;

use pop_dag::unixfs::ExcludePatterns;

use crate::browser_code::{is_installed, is_page};
use crate::file_tree::{FileTree, split};
use crate::working_folder::may_be_server_data;

pub(crate) const GIT_IGNORE: &str = ".gitignore";

/// Returns those files, for the text of the `.gitignore` at the top. Patterns of directories do not count, nor a file that ignores
/// pages, because both stand for the output of a build.
pub(crate) fn find(tree: &FileTree<'_>, text: &str) -> BTreeSet<String> {
    let Ok(patterns) = ExcludePatterns::from_file(Path::new(GIT_IGNORE), text) else {
        return BTreeSet::new();
    };
    let is_ignored = |path: &&str| {
        let path = Path::new(path);
        ExcludePatterns::check_for_site([(&patterns, path)].into_iter(), path, false) == Some(false)
    };
    let ignored: Vec<_> =
        tree.below("").filter(|path| !text.is_empty() && !is_installed(path)).filter(is_ignored).collect();
    if ignored.iter().any(|path| is_page(path)) {
        return BTreeSet::new();
    }
    let is_data = |path: &&str| may_be_server_data(split(path).1) && !path.contains("-lock.");
    ignored.into_iter().filter(is_data).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host_files::{HostFiles, Surroundings};

    #[test]
    fn ignored_data_that_no_page_uses_gets_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        let mut blocks = pop_dag::MemoryBlocks::new();
        let files = [
            ("index.html", "<a href=used.json>"),
            ("used.json", ""),
            ("in/keys.json", ""),
            ("package-lock.json", ""),
        ];
        let root = crate::host_files::tests::write(&mut blocks, &files).cid;
        let tree = FileTree::read(&blocks, root).unwrap();
        for (patterns, count) in
            [("*.json", 1), ("\u{feff}keys.json\r\n", 1), ("*", 0), ("in/", 0), ("used.json", 0)]
        {
            std::fs::write(directory.path().join(GIT_IGNORE), patterns).unwrap();
            let surroundings = Surroundings::default().with_directory(directory.path(), &tree, false);
            let warnings: Vec<_> = HostFiles::find(&tree, &surroundings).unwrap().warnings().collect();
            assert!(
                warnings.len() == count && warnings.iter().all(|text| text.contains(": in/keys.json;")),
                "{warnings:?}"
            );
        }
    }
}
