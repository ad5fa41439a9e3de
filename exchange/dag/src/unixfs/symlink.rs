//! Checks that symlinks do not point outside their tree.

use pop_units::name;

use super::ExportError;
use super::listing::lookup;
use super::read::{EntryKind, decode_symlink_target, kind_and_size, load_block};
use crate::Cid;
use crate::block::is_leaf;
use crate::source::BlockSource;

/// The maximum length of a target: `PATH_MAX` without the terminating NUL.
const MAX_TARGET: usize = 4095;

/// The maximum number of lookups for the symlinks of one tree. Only targets with a `..` after a name need lookups,
/// which is rare. Above the limit, such targets are treated as outside, so that a small tree cannot cause hours of
/// work.
const MAX_LOOKUPS: u32 = 1 << 16;

/// The maximum number of symlinks that are followed for one target, as in Linux.
const MAX_FOLLOWED: u32 = 40;

/// Checks the symlinks of one tree, with a shared limit on lookups.
#[derive(Default)]
pub(super) struct SymlinkChecker {
    lookups: u32,
}

/// Returns true if `target` is valid as the target of a symlink.
pub(super) fn is_valid_target(target: &str) -> bool {
    !target.is_empty() && name::to_bytes(target).len() <= MAX_TARGET && !target.contains('\0')
}

/// Returns true if `target` has a `..` after a name, so that other entries decide whether it stays inside.
pub(super) fn is_indirect(target: &str) -> bool {
    segments(target).skip_while(|part| *part == "..").any(|part| part == "..")
}

impl SymlinkChecker {
    /// Returns true if a symlink cannot point outside the tree, even through other symlinks. `path` contains the
    /// directories from the root of the tree to the parent of the symlink.
    ///
    /// Names before a `..` are looked up, because a `..` after a symlink is the parent of its target. Other names need
    /// no lookup, because any symlinks among them are checked separately. If a name before a `..` does not lead to a
    /// directory of the tree, the target is treated as outside.
    ///
    /// # Errors
    /// A block that is needed for a lookup is missing or invalid.
    pub(super) fn stays_inside(
        &mut self,
        target: &str,
        mut path: Vec<Cid>,
        source: &dyn BlockSource,
    ) -> Result<bool, ExportError> {
        if !is_relative(target) {
            return Ok(false);
        }
        if !is_indirect(target) {
            return Ok(segments(target).take_while(|part| *part == "..").count() < path.len());
        }
        if self.lookups >= MAX_LOOKUPS {
            return Ok(false);
        }
        // The remaining segments in reverse order, so that the next one is last.
        let mut rest = reversed_segments(target);
        let mut followed = 0;
        while let Some(part) = rest.pop() {
            if part == ".." {
                path.pop();
                if path.is_empty() {
                    return Ok(false);
                }
                continue;
            }
            if !rest.iter().any(|part| part == "..") {
                return Ok(true);
            }
            self.lookups += 1;
            let entry = match path.last() {
                Some(directory) if self.lookups <= MAX_LOOKUPS => lookup(directory, &part, source)?,
                _ => return Ok(false),
            };
            let Some(entry) = entry.filter(|entry| !is_leaf(&entry.cid)) else { return Ok(false) };
            let data = load_block(&entry.cid, source)?;
            let kind = kind_and_size(&entry.cid, &data);
            match kind.map_err(|source| ExportError::Codec { cid: entry.cid, source })?.0 {
                EntryKind::Directory => path.push(entry.cid),
                EntryKind::Symlink => {
                    let target = decode_symlink_target(&entry.cid, &data)?;
                    followed += 1;
                    if followed > MAX_FOLLOWED || !is_relative(&target) {
                        return Ok(false);
                    }
                    rest.extend(reversed_segments(&target));
                }
                EntryKind::File | EntryKind::Raw | EntryKind::Value => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Returns true if `target` is valid as the target of a symlink, and relative.
fn is_relative(target: &str) -> bool {
    is_valid_target(target) && !target.starts_with('/')
}

/// Returns the path segments of a symlink target, except for empty ones and `.`.
fn segments(target: &str) -> impl DoubleEndedIterator<Item = &str> {
    target.split('/').filter(|part| !matches!(*part, "" | "."))
}

/// Like [`segments`], but in reverse order.
fn reversed_segments(target: &str) -> Vec<String> {
    segments(target).rev().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
