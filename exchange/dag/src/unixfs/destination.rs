//! The destination of an export, and the names and permissions of what is created there.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::deviations::Deviations;
use crate::codec::unixfs::Attributes;

/// The permission bits of a mode.
const PERMISSIONS: u32 = 0o777;
/// The permissions of the group.
const GROUP: u32 = 0o070;
/// The bit with which a directory passes its group on to new entries.
const SET_GROUP_ID: u32 = 0o2000;

/// The path to which content is written, and the umask of the user for whom it is written.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    pub(super) path: &'a Path,
    pub(super) umask: Option<u32>,
    pub(super) deviations: Option<&'a Deviations>,
}

impl<'a> Destination<'a> {
    /// Creates a destination. Without a `umask`, that of this process applies, except to modes that the content has stored.
    pub const fn new(path: &'a Path, umask: Option<u32>) -> Self {
        Self { path, umask, deviations: None }
    }

    /// Returns the path.
    pub const fn path(&self) -> &'a Path {
        self.path
    }

    /// Returns the access to a new file with these stored attributes, which takes the place of the file `replaced`.
    ///
    /// As with `cp`, a replaced file keeps its owner and mode. A stored mode applies too, but lets no other user read or
    /// write who could not before.
    pub fn file_access(&self, stored: Attributes, replaced: Option<&Metadata>) -> NewFileAccess {
        let replaced = replaced.filter(|found| found.is_file());
        let mode = match (stored.mode, replaced) {
            (None, Some(old)) => Some(old.mode() & PERMISSIONS),
            (Some(_), Some(old)) => self.mode(stored, 0o666).map(|mode| mode & (old.mode() | 0o711)),
            (_, None) => self.mode(stored, 0o666),
        };
        NewFileAccess {
            attributes: Attributes { mode, ..stored },
            owner: replaced.map(|old| (old.uid(), old.gid())),
        }
    }

    /// Sets the mode and modification time of a new directory that is complete. Ignores errors, like [`Attributes::apply_to`].
    pub(super) fn finish_directory(&self, stored: Attributes, directory: &File) {
        Attributes { mode: None, ..stored }.apply_to(directory);
        if let Some(mode) = self.mode(stored, PERMISSIONS) {
            let inherited = directory.metadata().map_or(0, |found| found.mode() & SET_GROUP_ID);
            let _ = directory.set_permissions(Permissions::from_mode(mode | inherited));
        }
    }

    /// Returns the stored or the `default` mode without the umask, or `None` if the system chooses the mode.
    fn mode(&self, stored: Attributes, default: u32) -> Option<u32> {
        let mode = stored.mode.or(self.umask.map(|_| default))?;
        Some(mode & PERMISSIONS & !self.umask.unwrap_or(0))
    }
}

impl Deviations {
    /// Returns a destination whose exports report here, and leave files in place that already have the right content.
    pub const fn allow<'a>(&'a self, destination: Destination<'a>) -> Destination<'a> {
        Destination { deviations: Some(self), ..destination }
    }
}

/// The owner, mode and modification time of a file that is being written.
#[derive(Clone, Copy, Debug)]
pub struct NewFileAccess {
    attributes: Attributes,
    /// The user and the group of the replaced file.
    owner: Option<(u32, u32)>,
}

impl NewFileAccess {
    /// Returns the mode with which to create the file, so that no other user can open it while it is incomplete.
    pub const fn creation_mode(&self) -> u32 {
        if self.attributes.mode.is_some() { 0o600 } else { 0o666 }
    }

    /// Sets the owner, mode and modification time of the complete file, as far as the system allows.
    pub fn apply_to(&self, file: &File) {
        let mut attributes = self.attributes;
        if let Some((user, group)) = self.owner
            && fchown(file, Some(user), Some(group)).or_else(|_| fchown(file, None, Some(group))).is_err()
        {
            // The permissions were meant for another group.
            attributes.mode = attributes.mode.map(|mode| mode & !GROUP);
        }
        attributes.apply_to(file);
    }
}

/// Returns an unused path in the directory of `path`, for an entry that is renamed to `path` when it is complete.
pub fn partial_path(path: &Path) -> PathBuf {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    loop {
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let partial = path.with_file_name(format!(".pop-{}-{count}.partial", std::process::id()));
        // A killed process with the same ID may have left a file with this name.
        if fs::symlink_metadata(&partial).is_err() {
            return partial;
        }
    }
}

/// Returns whether [`partial_path`] has chosen this name in the process with the ID `process`.
pub fn is_partial_name(name: &OsStr, process: u32) -> bool {
    let count = || name.to_str()?.strip_prefix(&format!(".pop-{process}-"))?.strip_suffix(".partial");
    count().is_some_and(|count| count.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryBlocks;
    use crate::unixfs::{ChunkingOptions, ExportError, TreeOptions, add_path};

    #[test]
    fn no_file_becomes_accessible_to_more_users() {
        let file = tempfile::tempfile().unwrap();
        // The umask, the stored mode, the mode of the replaced file, and the result.
        for (umask, stored, replaced, expected) in [
            (None, None, None, None),
            (None, Some(0o4777), None, Some(0o777)),
            (Some(0o022), None, None, Some(0o644)),
            (Some(0o077), None, None, Some(0o600)),
            (Some(0o027), Some(0o777), None, Some(0o750)),
            (Some(0o022), Some(0o600), None, Some(0o600)),
            (None, None, Some(0o600), Some(0o600)),
            (Some(0o022), None, Some(0o660), Some(0o660)),
            (Some(0o022), Some(0o644), Some(0o600), Some(0o600)),
            (Some(0o022), Some(0o600), Some(0o644), Some(0o600)),
            (Some(0o022), Some(0o755), Some(0o644), Some(0o755)),
        ] {
            let old = replaced.map(|mode| {
                file.set_permissions(Permissions::from_mode(mode)).unwrap();
                file.metadata().unwrap()
            });
            let stored = Attributes { mode: stored, mtime: None };
            let access = Destination::new(Path::new("a"), umask).file_access(stored, old.as_ref());
            assert_eq!(access.attributes.mode, expected, "{umask:?} {stored:?} {replaced:?}");
        }
    }

    #[test]
    fn an_entry_never_replaces_another_one_of_the_same_export() {
        let (tree, out) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        ["README", "readme"].iter().for_each(|name| fs::write(tree.path().join(name), name).unwrap());
        let mut blocks = MemoryBlocks::new();
        let root = add_path(tree.path(), &ChunkingOptions::default(), &mut blocks, &mut |_| ()).unwrap().cid;
        let options = TreeOptions { overwrite: true, ..TreeOptions::default() };
        for path in [&out.path().join("new"), out.path()] {
            // In a directory that ignores case, `readme` exists once `README` is written.
            let mut ignore_case = |_| {
                let partial = fs::read_dir(out.path()).unwrap().next().unwrap().unwrap().path();
                fs::write(if partial.is_dir() { &partial } else { path }.join("readme"), "README").unwrap();
            };
            let written = Destination::new(path, None).write_tree(&root, &blocks, &options, &mut ignore_case);
            assert!(matches!(written, Err(ExportError::SameName { .. })), "{written:?}");
        }
        assert_eq!(fs::read(out.path().join("readme")).unwrap(), b"README");
    }
}
