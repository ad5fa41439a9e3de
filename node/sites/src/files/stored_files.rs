//! Visits the files of a stored version. Only the directories above the current file are in memory.

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{self, Entry, EntryKind, ImportedRoot, ListingCursor};
use pop_dag::{BlockSource, Cid};

/// An entry below a root, other than a directory.
pub(crate) enum StoredEntry {
    File(ImportedRoot),
    /// A symlink with its target.
    Symlink(String),
    /// An entry that cannot be read, or a directory of which a part cannot. Its size is that of its blocks.
    Unreadable(ImportedRoot, ApiError),
}

/// A directory whose entries are being visited.
struct OpenDirectory {
    cursor: ListingCursor,
    /// The length of its path, with the slash.
    length: usize,
    /// Its own entry, unless it is the top.
    entry: Option<ImportedRoot>,
}

/// Calls `on_file` with each file and its path, in no particular order. Skips symlinks, and fails for an entry that cannot be read.
/// Blocks the thread.
pub(crate) fn visit(
    blocks: &dyn BlockSource,
    root: Cid,
    on_file: &mut dyn FnMut(&str, ImportedRoot) -> Result<()>,
) -> Result<()> {
    visit_entries(blocks, root, &mut |path, entry| match entry {
        StoredEntry::File(file) => on_file(path, file),
        StoredEntry::Symlink(_) => Ok(()),
        StoredEntry::Unreadable(_, error) => Err(error),
    })
}

/// Calls `on_entry` with each entry and its path. Fails if the top directory cannot be read. Blocks the thread.
pub(crate) fn visit_entries(
    blocks: &dyn BlockSource,
    root: Cid,
    on_entry: &mut dyn FnMut(&str, StoredEntry) -> Result<()>,
) -> Result<()> {
    let mut open =
        vec![OpenDirectory { cursor: ListingCursor::open(&root, blocks)?, length: 0, entry: None }];
    let mut path = String::new();
    while let Some(directory) = open.last_mut() {
        path.truncate(directory.length);
        let entry = match (directory.cursor.next(blocks), directory.entry) {
            (Ok(Some(entry)), _) => entry,
            (Ok(None), _) => {
                open.pop();
                continue;
            }
            (Err(error), None) => return Err(error.into()),
            (Err(error), Some(own)) => {
                on_entry(path.trim_end_matches('/'), StoredEntry::Unreadable(own, error.into()))?;
                open.pop();
                continue;
            }
        };
        path.push_str(&entry.name);
        let own = ImportedRoot { cid: entry.cid, size: entry.tsize, tsize: entry.tsize };
        match read(blocks, &entry) {
            Ok(Content::Directory(cursor)) => {
                path.push('/');
                open.push(OpenDirectory { cursor, length: path.len(), entry: Some(own) });
            }
            Ok(Content::Entry(found)) => on_entry(&path, found)?,
            Ok(Content::Value) => {}
            Err(error) => on_entry(&path, StoredEntry::Unreadable(own, error))?,
        }
    }
    Ok(())
}

/// What an entry of a directory links to.
enum Content {
    Directory(ListingCursor),
    Entry(StoredEntry),
    Value,
}

fn read(blocks: &dyn BlockSource, entry: &Entry) -> Result<Content> {
    let Entry { cid, tsize, .. } = *entry;
    let resolve = || unixfs::resolve(&cid, &[], blocks).map(|found| (found.kind, found.size));
    let (kind, size) = entry.kind_from_cid().map_or_else(resolve, |kind| Ok((kind, tsize)))?;
    Ok(match kind {
        EntryKind::Directory => Content::Directory(ListingCursor::open(&cid, blocks)?),
        EntryKind::Symlink => Content::Entry(StoredEntry::Symlink(unixfs::symlink_target(&cid, blocks)?)),
        EntryKind::File | EntryKind::Raw => {
            Content::Entry(StoredEntry::File(ImportedRoot { cid, size, tsize }))
        }
        EntryKind::Value => Content::Value,
    })
}

/// Returns whether a CID is that of a stored directory. Blocks the thread.
pub(crate) fn is_directory(blocks: &dyn BlockSource, cid: &Cid) -> bool {
    !pop_dag::is_leaf(cid)
        && unixfs::resolve(cid, &[], blocks).is_ok_and(|found| found.kind == EntryKind::Directory)
}
