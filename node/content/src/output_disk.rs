//! Compares the listing of content with the file system of its output, before the transfer.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use pop_api_error::{ApiError, Result};
use pop_dag::BlockSource;
use pop_dag::internal::find_entry;
use pop_dag::unixfs::{self, Entry, EntryKind, Resolved, partial_path};
use pop_rpc::{CidPath, ErrorCode, EventCause, Reporter};
use pop_units::ByteCount;

use crate::output::follow_link;

/// The `statfs` types of Btrfs, ZFS and bcachefs. They can compress, so they may take more than their free space.
const COMPRESSING: [i128; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];
/// The size of the largest file on FAT32. No common file system has a lower limit.
const FAT_LIMIT: u64 = (4 << 30) - 1;

/// What the first blocks of content say about it.
pub struct Outline {
    /// The content. The size of a directory is that of all blocks below it.
    pub content: Resolved,
    /// The entries of a directory.
    pub entries: Vec<Entry>,
    has_mode: bool,
}

/// The space and the abilities of the file system of an output.
pub struct OutputDisk {
    output: PathBuf,
    /// `None` if it is unknown how much fits.
    free: Option<ByteCount>,
    /// The size of the largest possible file.
    pub max_file: ByteCount,
    has_hard_links: bool,
    has_modes: bool,
}

impl Outline {
    /// Reads the outline. Returns `None` if a block is missing or invalid. Blocks the thread.
    pub fn read(source: &dyn BlockSource, target: &CidPath) -> Option<Self> {
        let mut content = unixfs::resolve(&target.cid, &target.path, source).ok()?;
        let mut entries = Vec::new();
        if content.kind == EntryKind::Directory {
            entries = unixfs::list(&content.cid, source).ok()?;
            content.size = sum(entries.iter().map(|entry| entry.tsize));
        }
        let first = source.block(&content.cid).ok()?.unwrap_or_default();
        Some(Self {
            has_mode: unixfs::read_attributes(&content.cid, &first).mode.is_some(),
            content,
            entries,
        })
    }
}

impl OutputDisk {
    /// Tries out the file system with an empty file. Returns `None` if it cannot create one. Blocks the thread.
    pub fn probe(output: &Path) -> Option<Self> {
        let output = follow_link(output);
        let sibling = if output.is_dir() { output.join("entry") } else { output.clone() };
        let [path, link] = [(); 2].map(|()| partial_path(&sibling));
        let mut file = File::create_new(&path).ok()?;
        let has_hard_links = fs::hard_link(&path, &link).and_then(|()| fs::remove_file(&link)).is_ok();
        let changed = file.set_permissions(Permissions::from_mode(0o640)).and_then(|()| file.metadata());
        let has_modes = changed.is_ok_and(|found| found.mode() & 0o777 == 0o640);
        let compresses =
            rustix::fs::fstatfs(&file).is_ok_and(|disk| COMPRESSING.contains(&disk.f_type.into()));
        let disk = rustix::fs::fstatvfs(&file).ok().filter(|disk| disk.f_blocks > 0 && !compresses);
        let free = disk.map(|disk| ByteCount::new(disk.f_bavail.saturating_mul(disk.f_frsize)));
        let max_file = find_max_offset(&mut file);
        drop(file);
        let _ = fs::remove_file(path);
        Some(Self { output, free, max_file, has_hard_links, has_modes })
    }

    /// Checks that content can fit, and notes what it loses. `download` is the size of what has arrived, if the blocks are
    /// stored on this disk too. Blocks the thread.
    ///
    /// # Errors
    /// The disk lacks space, or the content is a file that is too large.
    pub fn check(&self, outline: &Outline, download: Option<ByteCount>, progress: &Reporter) -> Result<()> {
        let size = outline.content.size;
        let output = self.output.display();
        if outline.content.kind == EntryKind::File && size > self.max_file {
            let message =
                format!("the file has {size}, but the file system of {output} allows {}", self.max_file);
            return Err(ApiError::new(ErrorCode::BadInput, message).with_hint("choose another disk with -o"));
        }
        let is_copied = download.is_some() && !self.has_hard_links;
        let space_for = |new: ByteCount| {
            new.saturating_mul(if is_copied { 2 } else { 1 }).saturating_sub(download.unwrap_or_default())
        };
        if let Some(free) = self.free.filter(|free| space_for(size) > *free) {
            let needed = space_for(size.saturating_sub(self.replaced_size(outline)));
            if needed > free {
                let why = if is_copied { " (twice the content, for lack of hard links)" } else { "" };
                let message =
                    format!("not enough space: {output} needs {needed}{why}, and its disk has {free} free");
                progress.set_failure_cause(Some(EventCause::DiskFull));
                return Err(ApiError::new(ErrorCode::Storage, message)
                    .with_hint("make room, or choose another disk with -o"));
            }
        }
        if outline.has_mode && !self.has_modes {
            progress
                .note("write", format!("the file system of {output} does not keep the modes of the files"));
        }
        Ok(())
    }

    /// Returns how much of the content may take the place of existing files. A single file is written beside the old one.
    fn replaced_size(&self, outline: &Outline) -> ByteCount {
        let existing =
            |entry: &Entry| Some(tree_size(find_entry(&self.output, &entry.name)?).min(entry.tsize));
        sum(outline.entries.iter().filter_map(existing))
    }
}

/// Returns the largest offset that the system accepts, which is the limit for the size of a file. It writes nothing.
fn find_max_offset(file: &mut File) -> ByteCount {
    let mut accepted = FAT_LIMIT;
    let mut refused = 1 << 63;
    while refused - accepted > 1 {
        let middle = accepted.midpoint(refused);
        if file.seek(SeekFrom::Start(middle)).is_err_and(|error| error.kind() == ErrorKind::InvalidInput) {
            refused = middle;
        } else {
            accepted = middle;
        }
    }
    ByteCount::new(accepted)
}

/// Returns the size of the files at and below a path. Follows no symlink.
fn tree_size(path: PathBuf) -> ByteCount {
    let mut waiting = vec![path];
    let mut size = ByteCount::ZERO;
    while let Some(path) = waiting.pop() {
        let Ok(found) = path.symlink_metadata() else { continue };
        if found.is_dir() {
            waiting.extend(fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
        size = size.saturating_add(ByteCount::new(found.len()));
    }
    size
}

fn sum(sizes: impl Iterator<Item = ByteCount>) -> ByteCount {
    sizes.fold(ByteCount::ZERO, ByteCount::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_content_that_cannot_fit_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("old"), [0; 50]).unwrap();
        // The only entry of a directory, the size, what has arrived, whether there are hard links, and the error.
        for (name, size, download, has_hard_links, expected) in [
            (Some("new"), 100, None, false, None),
            (Some("new"), 101, None, true, Some(ErrorCode::Storage)),
            (Some("old"), 150, None, true, None),
            (Some("new"), 130, Some(30), true, None),
            (Some("new"), 51, Some(0), false, Some(ErrorCode::Storage)),
            (None, 80, None, true, None),
            (None, 81, None, true, Some(ErrorCode::BadInput)),
        ] {
            let size = ByteCount::new(size);
            let cid = pop_dag::Cid::default();
            let entries = Vec::from_iter(name.map(|name| Entry { name: name.to_owned(), cid, tsize: size }));
            let kind = name.map_or(EntryKind::File, |_| EntryKind::Directory);
            let outline = Outline { content: Resolved { cid, kind, size }, entries, has_mode: false };
            let probed = OutputDisk::probe(dir.path()).unwrap();
            let disk = OutputDisk {
                free: Some(ByteCount::new(100)),
                max_file: ByteCount::new(80),
                has_hard_links,
                ..probed
            };
            let checked = disk.check(&outline, download.map(ByteCount::new), &Reporter::mute());
            assert_eq!(checked.err().map(|error| error.0.code), expected, "{name:?} {size}");
        }
    }
}
