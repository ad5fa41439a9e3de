//! The rule that content replaces no file under a name that its author has chosen, unless the user forces that.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use pop_api_error::{ApiError, Result};
use pop_dag::internal::Counterpart;
use pop_dag::unixfs::{self, EntryKind};
use pop_dag::{BlockSource, Cid, is_leaf};
use pop_rpc::{ErrorCode, Reporter};
use pop_units::name;

use crate::output_notes::{ExistingEntry, find_existing};

/// The number of files that the error names.
const MAX_NAMED: usize = 10;

/// Fails if the directory `root` would replace files in `output` by others. An entry whose blocks are missing counts only if
/// the stored ones show a difference. Blocks the thread.
pub(crate) fn check_no_conflicts(source: &dyn BlockSource, root: Cid, output: &Path) -> Result<()> {
    let mut existing = find_existing(source, root, output, &Reporter::mute());
    existing.retain(|entry| is_replaced(entry, source));
    if existing.is_empty() {
        return Ok(());
    }
    existing.sort_by(|one, other| one.path.cmp(&other.path));
    let show =
        |entry: &ExistingEntry| format!("{:?}", entry.path.strip_prefix(output).unwrap_or(&entry.path));
    let mut names = existing.iter().take(MAX_NAMED).map(show).collect::<Vec<_>>().join(", ");
    if existing.len() > MAX_NAMED {
        names.push_str(&format!(" and {} more", existing.len() - MAX_NAMED));
    }
    Err(ApiError::new(
        ErrorCode::Refused,
        format!("the content would replace files in {}: {names}", output.display()),
    )
    .with_hint("nothing was written; choose a new folder with -o, or replace them with --force"))
}

/// Returns whether an entry is known to differ from the file or symlink in its place.
fn is_replaced(entry: &ExistingEntry, source: &dyn BlockSource) -> bool {
    let ExistingEntry { path, cid, .. } = entry;
    let file = Counterpart { cid: *cid, path: path.as_path().into(), part: None };
    if is_leaf(cid) {
        return file.read_leaf(None).is_none();
    }
    let Ok(resolved) = unixfs::resolve(cid, &[], source) else { return false };
    match resolved.kind {
        // The export skips it.
        EntryKind::Directory => false,
        EntryKind::Symlink => unixfs::symlink_target(cid, source).is_ok_and(|target| {
            !fs::read_link(path).is_ok_and(|found| *found.as_os_str().as_bytes() == *name::to_bytes(&target))
        }),
        EntryKind::File => file.is_known_to_differ(resolved.size, source),
        EntryKind::Raw | EntryKind::Value => !has_bytes_of_block(entry, source),
    }
}

/// Returns whether a file has the bytes of a block that is not a UnixFS node.
fn has_bytes_of_block(entry: &ExistingEntry, source: &dyn BlockSource) -> bool {
    let Ok(Some(data)) = source.block(&entry.cid) else { return false };
    let has_size = |found: fs::Metadata| found.is_file() && u64::try_from(data.len()) == Ok(found.len());
    entry.path.symlink_metadata().is_ok_and(has_size)
        && fs::read(&entry.path).is_ok_and(|found| found == data[..])
}
