//! Recognizes repositories, whose keys and state must never be added as content.

use std::path::Path;

/// The names in a repository that belong to its node, without extensions. Users may keep files of their own beside them.
const OWN_NAMES: &[&str] = &[
    "acme",
    "blocks",
    "chain",
    "config",
    "identity",
    "keystore",
    "peers",
    "private",
    "request-stats",
    "rpc",
    "settlement",
    "state",
];
/// The extensions of these names. Those that begin with `new` are temporary.
const OWN_EXTENSIONS: &[&str] =
    &["", "key", "last-command", "last-files", "last-run", "path", "token", "toml"];

/// Returns whether a directory is the repository of a node, running or not.
pub fn is_repo(path: &Path) -> bool {
    path.join("keystore").is_dir()
        && ["identity.key", "lock", "state"].iter().any(|name| path.join(name).exists())
}

/// Returns whether an entry is a repository, or a file or directory of the node in one. Follows symlinks in the directories
/// above the entry.
pub fn belongs_to_repo(path: &Path) -> bool {
    let is_own = |entry: &Path| {
        let extension = entry.extension().unwrap_or_default().to_string_lossy();
        entry.file_stem().is_some_and(|name| OWN_NAMES.iter().any(|own| name == *own))
            && (OWN_EXTENSIONS.contains(&&*extension) || extension.starts_with("new"))
            && entry.parent().is_some_and(is_repo)
    };
    !path.is_symlink() && path.canonicalize().is_ok_and(|path| is_repo(&path) || path.ancestors().any(is_own))
}
