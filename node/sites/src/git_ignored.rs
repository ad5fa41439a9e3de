//! The settings and data that a `.gitignore` keeps out of the repository. That often means that they have secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use pop_dag::unixfs::ExcludePatterns;

use crate::browser_code::{is_installed, is_page};
use crate::file_tree::{FileTree, folders, split};
use crate::working_folder::may_be_server_data;

pub(crate) const GIT_IGNORE: &str = ".gitignore";
/// The parts of names that count whatever the type of the file.
const SECRET_WORDS: [&str; 7] = [".ods", ".xls", ".tfstate", ".tfvars", "credential", "password", "secret"];

/// Returns those files, for the text of the `.gitignore` at the top. What it ignores together with pages is the output of a build.
pub(crate) fn find(tree: &FileTree<'_>, text: &str) -> BTreeSet<String> {
    let Ok(patterns) = ExcludePatterns::from_file(Path::new(GIT_IGNORE), text) else {
        return BTreeSet::new();
    };
    let is_ignored = |part: &&str| {
        let path = Path::new(part.trim_end_matches('/'));
        ExcludePatterns::check_for_site([(&patterns, path)].into_iter(), path, part.ends_with('/'))
            == Some(false)
    };
    let mut ignored = BTreeMap::<_, Vec<_>>::new();
    for path in tree.below("").filter(|path| !text.is_empty() && !is_installed(path)) {
        folders(path)
            .skip(1)
            .chain([path])
            .find(is_ignored)
            .into_iter()
            .for_each(|part| ignored.entry(part).or_default().push(path));
    }
    if ignored.keys().any(|part| is_page(part)) {
        return BTreeSet::new();
    }
    let is_data = |path: &&str| {
        let name = split(path).1;
        (may_be_server_data(name) || SECRET_WORDS.iter().any(|word| name.contains(word)))
            && !name.contains("-lock.")
            && name != "package.json"
    };
    ignored
        .into_values()
        .filter(|paths| !paths.iter().any(|path| is_page(path)))
        .flatten()
        .filter(is_data)
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host_files::{HostFiles, Surroundings};

    #[test]
    fn ignored_data_that_no_page_uses_gets_a_warning_and_is_private_in_a_working_folder() {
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
            [("*.json", 1), ("\u{feff}keys.json\r\n", 1), ("*", 0), ("in/", 1), ("used.json", 0)]
        {
            std::fs::write(directory.path().join(GIT_IGNORE), patterns).unwrap();
            let surroundings = Surroundings::default().with_directory(directory.path(), &tree, false);
            let warnings: Vec<_> = HostFiles::find(&tree, &surroundings).unwrap().warnings().collect();
            assert!(
                warnings.len() == count && warnings.iter().all(|text| text.contains(": in/keys.json;")),
                "{warnings:?}"
            );
            let surroundings = Surroundings::default().with_directory(directory.path(), &tree, true);
            let found = HostFiles::find(&tree, &surroundings).unwrap();
            assert_eq!(found.warnings().count(), count);
            assert_eq!(Vec::from_iter(found.private), vec!["in/keys.json"; count]);
        }
    }
}
