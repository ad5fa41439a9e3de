//! The entries that an export renames or skips, so that it can write all others.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::io::Errno;

use super::ExportError;

/// The number of deviations that keep their paths. Further ones are only counted.
const MAX_LISTED: usize = 1000;
/// The bytes that a new name keeps of the stem. With hash and extension, it fits the 143 bytes of eCryptfs.
const MAX_STEM: usize = 100;
/// The length in bytes of the longest extension that a new name keeps, with its dot.
const MAX_EXTENSION: usize = 16;

/// The reason why an entry cannot be written as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The name has a forbidden character, or is too long.
    #[error("the file system refuses the name")]
    Name,
    /// The file system ignores case, or the encoding of accents.
    #[error("the file system does not tell the name apart from another")]
    SameName,
    /// A directory is in the place of a file, or the other way round, or a file that must not be replaced.
    #[error("another entry is in its place")]
    OtherKind,
    /// The symlink cannot be created, or could lead outside of the changed tree.
    #[error("the target cannot take this symlink")]
    Symlink,
    /// The target of the symlink could be outside of the tree.
    #[error("the symlink leads outside of the tree")]
    OutsideSymlink,
    /// The file exceeds the limit of the file system.
    #[error("it is too large for the file system")]
    TooLarge,
    /// The user may not write to the directory, or replace the entry.
    #[error("permission denied")]
    Denied,
    /// A block is missing.
    #[error("it has not arrived")]
    Missing,
}

/// An entry that was renamed or skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deviation {
    /// The path that it should have had.
    pub path: PathBuf,
    /// The reason.
    pub obstacle: Obstacle,
    /// The name under which it was written; `None` if it was skipped.
    pub new_name: Option<String>,
}

/// The deviations of an export.
#[derive(Debug, Default)]
pub struct DeviationList {
    /// The first thousand.
    pub first: Vec<Deviation>,
    /// The number of renamed entries.
    pub renamed: usize,
    /// The number of skipped entries.
    pub skipped: usize,
}

/// The receiver of the deviations of an export. Without one, an export fails at its first obstacle.
#[derive(Debug, Default)]
pub struct Deviations(Mutex<DeviationList>);

impl Deviations {
    /// Returns the deviations so far.
    pub fn list(&self) -> MutexGuard<'_, DeviationList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes an entry.
    pub fn push(&self, deviation: Deviation) {
        let mut list = self.list();
        if deviation.new_name.is_some() {
            list.renamed += 1;
        } else {
            list.skipped += 1;
        }
        if list.first.len() < MAX_LISTED {
            list.first.push(deviation);
        }
    }
}

impl Obstacle {
    /// Returns the obstacle if an error concerns only one entry.
    pub(super) fn of(error: &ExportError) -> Option<Self> {
        match error {
            ExportError::SameName { .. } => Some(Self::SameName),
            ExportError::Exists { .. } => Some(Self::OtherKind),
            ExportError::Missing { .. } => Some(Self::Missing),
            ExportError::Link { .. } => Some(Self::Symlink),
            ExportError::Io { source, .. } => Self::of_io(source),
            _ => None,
        }
    }

    /// Returns the obstacle if an error of the file system concerns only the entry that was to be written.
    pub fn of_io(error: &io::Error) -> Option<Self> {
        match error.kind() {
            io::ErrorKind::FileTooLarge => Some(Self::TooLarge),
            io::ErrorKind::PermissionDenied => Some(Self::Denied),
            _ => is_name_error(error).then_some(Self::Name),
        }
    }
}

/// Returns a name that every common file system takes. It has a hash of `name`, so each export chooses the same one.
pub fn portable_name(name: &OsStr) -> String {
    let hash: String =
        crate::hash::sha256(name.as_bytes())[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    let text = name.to_string_lossy().replace(is_forbidden, "_");
    let text = text.trim_end_matches(['.', ' ']);
    let dot = text.rfind('.').filter(|dot| *dot > 0 && text.len() - dot <= MAX_EXTENSION);
    let (stem, extension) = text.split_at(dot.unwrap_or(text.len()));
    // Windows reserves the names of devices, like `aux` and `com1`, before the first dot.
    let stem =
        if matches!(stem.find('.'), Some(3 | 4)) { stem.replacen('.', "_", 1) } else { stem.to_owned() };
    format!("{}~{hash}{extension}", &stem[..stem.floor_char_boundary(MAX_STEM)])
}

/// Returns the text that is equal for the names that differ only in case.
pub fn fold_case(name: &OsStr) -> String {
    name.to_string_lossy().to_lowercase()
}

/// Returns whether the file system refuses a character of the last name of `path`. Blocks the thread.
pub fn is_name_refused(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().contains(is_forbidden))
        && path.parent().is_some_and(Path::is_dir)
        && std::fs::create_dir(path)
            .and_then(|()| std::fs::remove_dir(path))
            .is_err_and(|error| is_name_error(&error))
}

/// Returns whether FAT, NTFS or SMB forbid a character, or it stands for invalid UTF-8.
fn is_forbidden(letter: char) -> bool {
    letter.is_control() || "\"*:<>?\\|\u{fffd}".contains(letter)
}

/// Returns whether drivers refuse a new name with this error. That of exfat-fuse is `ENOENT`.
fn is_name_error(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOENT | Errno::INVAL | Errno::ILSEQ | Errno::NAMETOOLONG)
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::MemoryBlocks;
    use crate::unixfs::{ChunkingOptions, Destination, TreeOptions, add_path};

    #[test]
    fn a_new_name_keeps_what_it_can() {
        for (name, start, end) in [
            ("10:15?.png", "10_15_", ".png"),
            (".a|b", ".a_b", ""),
            ("aux.d.ts", "aux_d", ".ts"),
            ("end. ", "end", ""),
            (&format!("a{}.txt", "é".repeat(200)), &format!("a{}", "é".repeat(49)), ".txt"),
        ] {
            let new = portable_name(name.as_ref());
            assert_eq!(new.split_once('~').map(|(stem, rest)| (stem, &rest[8..])), Some((start, end)));
        }
    }

    #[test]
    fn no_symlink_is_written_whose_way_leads_through_a_replaced_directory() {
        // The symlink comes before and after the directory.
        for link in ["a", "z"] {
            let [tree, out] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            fs::write(tree.path().join("0"), "first").unwrap();
            fs::create_dir(tree.path().join("dir")).unwrap();
            std::os::unix::fs::symlink("dir/..", tree.path().join(link)).unwrap();
            let mut blocks = MemoryBlocks::new();
            let root =
                add_path(tree.path(), &ChunkingOptions::default(), &mut blocks, &mut |_| ()).unwrap().cid;
            // As a symlink `DIR` would be seen on a file system that ignores case.
            let mut collide = |_| {
                let partial = fs::read_dir(out.path()).unwrap().next().unwrap().unwrap().path();
                std::os::unix::fs::symlink(".", partial.join("dir")).unwrap();
            };
            let path = out.path().join("new");
            let deviations = Deviations::default();
            let destination = deviations.allow(Destination::new(&path, None));
            let written = destination.write_tree(&root, &blocks, &TreeOptions::default(), &mut collide);
            assert!(!path.join(link).is_symlink());
            assert_eq!(path.join(portable_name("dir".as_ref())).is_dir(), link == "z", "{written:?}");
        }
    }
}
