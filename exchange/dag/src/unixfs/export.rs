//! Exports a file or a directory tree to disk.
//!
//! Checks names, the depth of the tree, the number of entries and the targets of symlinks. Keeps one listing in memory
//! for each open directory, with a limit on their total size.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes as Buf;
use pop_units::{ByteCount, name};
use rustix::fd::OwnedFd;
use rustix::io::Errno;

use super::attributes::read_attributes;
use super::destination::Destination;
use super::deviations::{Deviation, Deviations, Obstacle, portable_name};
use super::directory::is_valid_file_name;
use super::listing::Listing;
use super::read::{EntryKind, decode_symlink_target, kind_and_size, load_block};
use super::symlink::{SymlinkChecker, is_indirect, is_valid_target};
use super::write::{DiskWriter, FileBody, TemporaryEntry};
use super::{ExportError, MAX_TREE_DEPTH};
use crate::Cid;
use crate::block::is_leaf;
use crate::codec::unixfs::Attributes;
use crate::source::BlockSource;

/// The maximum memory for the listings of open directories. It allows twice the usual block size (256 KiB) for each
/// level of the deepest tree.
const MAX_OPEN: ByteCount = ByteCount::new(64 << 20);

/// The maximum number of paths that [`TreeStats`] lists for each kind of skipped entry.
const MAX_LISTED: usize = 100;

/// Options for exporting a DAG as files and directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeOptions {
    /// Replace existing files and symlinks. Existing directories are never replaced; new entries are added to them.
    pub overwrite: bool,
    /// The maximum number of entries in the tree. A few small blocks can describe a practically endless tree.
    pub max_entries: u64,
    /// How to handle symlinks that could point outside the tree.
    pub outside: OutsideSymlinks,
}

/// How an export handles symlinks that could point outside the tree.
///
/// Such symlinks are a risk only for programs that follow them later; the export itself follows none. If the root of
/// the export is itself a symlink, it is written whenever its target is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OutsideSymlinks {
    /// Fail the export.
    #[default]
    Refuse,
    /// Skip them and count them in [`TreeStats::left_out`].
    LeaveOut,
}

impl Default for TreeOptions {
    fn default() -> Self {
        Self { overwrite: false, max_entries: 1 << 20, outside: OutsideSymlinks::Refuse }
    }
}

/// The number of written and skipped entries of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreeStats {
    /// The number of files.
    pub files: u64,
    /// The number of directories, including the root.
    pub directories: u64,
    /// The number of written symlinks.
    pub symlinks: u64,
    /// The total size of the file content.
    pub bytes: ByteCount,
    /// The number of symlinks that were skipped because they could point outside the tree.
    pub left_out: u64,
    /// The paths and targets of the first hundred of these symlinks.
    pub left_out_first: Vec<(PathBuf, String)>,
    /// The number of entries that were skipped, with everything below them, because their names are too long for the
    /// file system. Linux allows 255 bytes.
    pub too_long: u64,
    /// The paths of the first hundred of these entries.
    pub too_long_first: Vec<PathBuf>,
}

impl TreeStats {
    /// Returns the total number of entries in the tree, including skipped ones.
    const fn entries(&self) -> u64 {
        self.files + self.directories + self.symlinks + self.left_out + self.too_long
    }
}

/// Writes a file or a tree to `dest`.
///
/// If the destination does not exist, it appears once everything has been written, or not at all. In an existing
/// directory, files and new directories appear one by one as they are completed, and remain if a later entry fails. A
/// block that is not a UnixFS node is written as a file with its data.
///
/// New entries get the stored mode and modification time, within what [`Destination::file_access`] allows; existing
/// directories keep theirs. If `root` is itself a
/// symlink, it may have any valid target, but replaces nothing except another symlink, because later exports to the
/// same path would follow it.
///
/// Entries whose names are too long for the file system are skipped and counted in [`TreeStats::too_long`].
///
/// # Errors
/// A block is missing or invalid, the tree exceeds a limit, a name or symlink could lead outside the destination, an
/// existing entry must not be replaced, or the file system returns an error.
pub fn write_tree(
    root: &Cid,
    source: &dyn BlockSource,
    dest: &Path,
    options: &TreeOptions,
    progress: &mut dyn FnMut(ByteCount),
) -> Result<TreeStats, ExportError> {
    Destination::new(dest, None).write_tree(root, source, options, progress)
}

impl Destination<'_> {
    /// Writes a file or a tree, like [`write_tree`].
    ///
    /// # Errors
    /// See [`write_tree`].
    pub fn write_tree(
        self,
        root: &Cid,
        source: &dyn BlockSource,
        options: &TreeOptions,
        progress: &mut dyn FnMut(ByteCount),
    ) -> Result<TreeStats, ExportError> {
        let mut writer = DiskWriter::new(self, source, options.overwrite, progress);
        TreeExporter::new(self, source, options).export(root, &mut writer)
    }

    /// Writes a directory tree under a temporary name, and changes nothing at the destination.
    ///
    /// # Errors
    /// The root is not a directory, or as for [`write_tree`].
    pub fn prepare_tree(
        self,
        root: &Cid,
        source: &dyn BlockSource,
        options: &TreeOptions,
        progress: &mut dyn FnMut(ByteCount),
    ) -> Result<PendingTree, ExportError> {
        let wrong_kind = || ExportError::Kind { cid: *root, wanted: "directory" };
        if !matches!(kind_and_size(root, &load_block(root, source)?), Ok((EntryKind::Directory, _))) {
            return Err(wrong_kind());
        }
        let mut writer = DiskWriter::new(self, source, options.overwrite, progress);
        writer.keeps_root_pending = true;
        let stats = TreeExporter::new(self, source, options).export(root, &mut writer)?;
        let (parent, _) = writer.open_parent(self.path)?;
        let temporary = writer.pending_root.ok_or_else(wrong_kind)?;
        Ok(PendingTree { temporary, parent, path: self.path.to_owned(), stats })
    }
}

/// A complete directory tree with a temporary name. Dropping it deletes the tree.
pub struct PendingTree {
    temporary: TemporaryEntry,
    parent: Rc<OwnedFd>,
    path: PathBuf,
    stats: TreeStats,
}

impl PendingTree {
    /// Renames the tree to its destination.
    ///
    /// # Errors
    /// The destination exists, or the file system returns an error. The tree is then deleted.
    pub fn persist(self) -> Result<TreeStats, ExportError> {
        self.temporary.rename_to(&self.parent, &self.path, false)?;
        Ok(self.stats)
    }
}

/// A traversal of a DAG that writes it to disk as files and directories, with a [`DiskWriter`].
struct TreeExporter<'a> {
    source: &'a dyn BlockSource,
    options: &'a TreeOptions,
    stats: TreeStats,
    path: PathBuf,
    /// The open directories, from the root to the parent of the current entry.
    open: Vec<OpenDirectory<'a>>,
    symlinks: SymlinkChecker,
    deviations: Option<&'a Deviations>,
    /// The number of entries that were skipped as deviations.
    skipped: u64,
    /// Whether a name leads to another entry on disk than in the DAG. An indirect symlink is checked against the DAG, so a tree
    /// never has both.
    has_collision: bool,
    has_indirect_symlink: bool,
}

/// A directory that is being exported, and its remaining entries.
struct OpenDirectory<'a> {
    cid: Cid,
    attributes: Attributes,
    listing: Listing<&'a dyn BlockSource>,
}

impl<'a> TreeExporter<'a> {
    fn new(dest: Destination<'a>, source: &'a dyn BlockSource, options: &'a TreeOptions) -> Self {
        Self {
            source,
            options,
            stats: TreeStats::default(),
            path: dest.path.to_owned(),
            open: Vec::new(),
            symlinks: SymlinkChecker::default(),
            deviations: dest.deviations,
            skipped: 0,
            has_collision: false,
            has_indirect_symlink: false,
        }
    }

    /// Writes the files and directories of the DAG of `root`.
    fn export(mut self, root: &Cid, writer: &mut DiskWriter<'_>) -> Result<TreeStats, ExportError> {
        self.export_entry(root, writer)?;
        while let Some(directory) = self.open.last_mut() {
            let Some(entry) = directory.listing.next().transpose()? else {
                writer.leave_directory(&self.path, directory.attributes)?;
                self.open.pop();
                self.path.pop();
                continue;
            };
            if !is_valid_file_name(&entry.name) {
                return Err(ExportError::Name { name: entry.name });
            }
            self.path.push(OsStr::from_bytes(&name::to_bytes(&entry.name)));
            let depth = self.open.len();
            let visited = self.export_or_deviate(&entry.cid, writer);
            if visited.as_ref().is_err_and(|error| self.is_too_long(error)) {
                self.open.truncate(depth);
                self.stats.too_long += 1;
                if self.stats.too_long_first.len() < MAX_LISTED {
                    self.stats.too_long_first.push(self.path.clone());
                }
            } else {
                visited?;
            }
            if self.open.len() == depth {
                self.path.pop();
            }
        }
        Ok(self.stats)
    }

    /// Writes an entry of a directory. If deviations are allowed, an obstacle leads to another name, or the entry is skipped.
    fn export_or_deviate(&mut self, cid: &Cid, writer: &mut DiskWriter<'_>) -> Result<(), ExportError> {
        let Some(deviations) = self.deviations else { return self.export_entry(cid, writer) };
        if let Some(parent) = self.open.last() {
            let find =
                |other: &OsStr| super::lookup(&parent.cid, &name::to_text(other.as_bytes()), self.source);
            writer.adopt_spelling(&self.path, |other| !matches!(find(other), Ok(None)));
        }
        let Some(obstacle) = self.try_entry(cid, writer)? else { return Ok(()) };
        let mut deviation = Deviation { path: self.path.clone(), obstacle, new_name: None };
        if matches!(obstacle, Obstacle::Name | Obstacle::SameName) {
            let name = portable_name(self.path.file_name().unwrap_or_default());
            self.path.set_file_name(&name);
            match self.try_entry(cid, writer)? {
                Some(obstacle) => deviation.obstacle = obstacle,
                None => deviation.new_name = Some(name),
            }
        }
        self.skipped += u64::from(deviation.new_name.is_none());
        deviations.push(deviation);
        Ok(())
    }

    /// Writes an entry, or returns what is in its way.
    fn try_entry(&mut self, cid: &Cid, writer: &mut DiskWriter<'_>) -> Result<Option<Obstacle>, ExportError> {
        let depth = self.open.len();
        let Err(error) = self.export_entry(cid, writer) else { return Ok(None) };
        self.open.truncate(depth);
        let obstacle = Obstacle::of(&error);
        self.has_collision |=
            matches!(obstacle, Some(Obstacle::SameName | Obstacle::OtherKind | Obstacle::Denied));
        if obstacle.is_none() || (self.has_collision && self.has_indirect_symlink) {
            return Err(error);
        }
        Ok(obstacle)
    }

    /// Returns true if the file system rejected the name of the current entry as too long.
    fn is_too_long(&self, error: &ExportError) -> bool {
        let ExportError::Io { path, source } = error else { return false };
        source.kind() == ErrorKind::InvalidFilename && *path == self.path
    }

    /// Writes an entry. A directory is only opened; its entries are written by the following calls.
    fn export_entry(&mut self, cid: &Cid, writer: &mut DiskWriter<'_>) -> Result<(), ExportError> {
        if self.stats.entries() + self.skipped >= self.options.max_entries {
            return Err(ExportError::TooMany { limit: self.options.max_entries });
        }
        if is_leaf(cid) {
            return self.export_file(FileBody::Leaf(*cid), Attributes::NONE, writer);
        }
        let data = load_block(cid, self.source)?;
        let codec_error = |source| ExportError::Codec { cid: *cid, source };
        let (kind, _) = kind_and_size(cid, &data).map_err(codec_error)?;
        let attributes = read_attributes(cid, &data);
        match kind {
            EntryKind::Directory => self.open_directory(cid, data, attributes, writer),
            EntryKind::File => self.export_file(FileBody::File(*cid, data), attributes, writer),
            EntryKind::Raw | EntryKind::Value => {
                self.export_file(FileBody::Value(data), Attributes::NONE, writer)
            }
            EntryKind::Symlink => self.export_symlink(decode_symlink_target(cid, &data)?, attributes, writer),
        }
    }

    /// Opens a directory, so that its entries are visited next.
    fn open_directory(
        &mut self,
        cid: &Cid,
        data: Buf,
        attributes: Attributes,
        writer: &mut DiskWriter<'_>,
    ) -> Result<(), ExportError> {
        let too_deep = ExportError::TooDeep { cid: *cid };
        if u32::try_from(self.open.len()).is_ok_and(|depth| depth > MAX_TREE_DEPTH) {
            return Err(too_deep);
        }
        self.open.push(OpenDirectory {
            cid: *cid,
            attributes,
            listing: Listing::from_first_block(cid, data, self.source)?,
        });
        let memory = self.open.iter().map(|directory| directory.listing.memory_size());
        if memory.fold(ByteCount::ZERO, ByteCount::saturating_add) > MAX_OPEN {
            return Err(too_deep);
        }
        writer.enter_directory(&self.path, attributes)?;
        self.stats.directories += 1;
        Ok(())
    }

    /// Writes a file to disk, and adds it to the statistics of the export.
    fn export_file(
        &mut self,
        content: FileBody,
        attributes: Attributes,
        writer: &mut DiskWriter<'_>,
    ) -> Result<(), ExportError> {
        let size = writer.write_file(&self.path, content, attributes)?;
        self.stats.bytes = self.stats.bytes.saturating_add(size);
        self.stats.files += 1;
        Ok(())
    }

    /// Writes a symlink. If it could point outside the tree, handles it according to the options.
    fn export_symlink(
        &mut self,
        target: String,
        attributes: Attributes,
        writer: &mut DiskWriter<'_>,
    ) -> Result<(), ExportError> {
        let inside = match self.open.is_empty() {
            true => is_valid_target(&target),
            false => {
                let parents: Vec<Cid> = self.open.iter().map(|directory| directory.cid).collect();
                self.symlinks.stays_inside(&target, parents, self.source)?
            }
        };
        if inside {
            if self.has_collision && is_indirect(&target) {
                return Err(ExportError::Link { path: self.path.clone(), target });
            }
            match writer.write_symlink(&self.path, &target, attributes) {
                Err(ExportError::Io { path, source })
                    if lacks_symlinks(&source) && self.deviations.is_some() && !self.open.is_empty() =>
                {
                    return Err(ExportError::Link { path, target });
                }
                written => written?,
            }
            self.has_indirect_symlink |= is_indirect(&target);
            self.stats.symlinks += 1;
            return Ok(());
        }
        let path = self.path.clone();
        match self.options.outside {
            OutsideSymlinks::Refuse => Err(ExportError::Link { path, target }),
            OutsideSymlinks::LeaveOut => {
                self.stats.left_out += 1;
                if self.stats.left_out_first.len() < MAX_LISTED {
                    self.stats.left_out_first.push((path, target));
                }
                Ok(())
            }
        }
    }
}

/// Returns whether drivers without symlinks refuse one with this error.
fn lacks_symlinks(error: &std::io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOSYS | Errno::PERM | Errno::NOTSUP))
}

#[cfg(test)]
mod tests;
