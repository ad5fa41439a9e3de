//! `ls`: lists a directory from local blocks.

use pop_api_error::Result;
use pop_dag::unixfs::{self, Entry, EntryKind, ExportError, ResolveError};
use pop_dag::{BlockSource, is_leaf};
use pop_rpc::{CidPath, DirectoryEntry, Kind, LsResult};

/// Returns the target of a path and, for a directory, its entries, or `None` if a required block is missing. Blocks
/// the thread.
pub fn ls(source: &dyn BlockSource, target: &CidPath) -> Result<Option<LsResult>> {
    let resolved = match unixfs::resolve(&target.cid, &target.path, source) {
        Ok(resolved) => resolved,
        Err(ResolveError::Missing { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let entries = match resolved.kind {
        EntryKind::Directory => match unixfs::list(&resolved.cid, source) {
            Ok(entries) => entries.into_iter().map(|entry| list_entry(entry, source)).collect(),
            Err(ExportError::Missing { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        },
        EntryKind::File | EntryKind::Raw | EntryKind::Symlink | EntryKind::Value => Vec::new(),
    };
    let (cid, kind) = (resolved.cid.into(), entry_kind(resolved.kind));
    Ok(Some(LsResult { cid, kind, size: resolved.size, entries }))
}

/// Converts a directory entry to its API type. The kind is unknown if the first block of the entry is missing.
fn list_entry(entry: Entry, source: &dyn BlockSource) -> DirectoryEntry {
    // The directory entry contains the size of a leaf, so the leaf need not be read.
    let known = match is_leaf(&entry.cid) {
        true => entry.kind_from_cid().map(|kind| (kind, entry.tsize)),
        false => unixfs::resolve(&entry.cid, &[], source).ok().map(|found| (found.kind, found.size)),
    };
    let size = match known {
        Some((EntryKind::Directory, _)) | None => entry.tsize,
        Some((_, size)) => size,
    };
    DirectoryEntry {
        name: entry.name,
        cid: entry.cid.into(),
        kind: known.map(|(kind, _)| entry_kind(kind)),
        size,
    }
}

/// Converts the kind of an entry to its API type.
const fn entry_kind(kind: EntryKind) -> Kind {
    match kind {
        EntryKind::File | EntryKind::Raw => Kind::File,
        EntryKind::Directory => Kind::Directory,
        EntryKind::Symlink => Kind::Symlink,
        EntryKind::Value => Kind::Value,
    }
}
