//! The trickle layout: first leaves, then subtrees of increasing depth.
//!
//! A node first links to leaves, up to the maximum number of links in the profile, then to four subtrees of depth one,
//! four of depth two, and so on up to its own depth. The depth of the root is not limited. The CIDs are the same as
//! with Kubo's `--trickle`. Subtrees do not count towards the maximum, so nodes can have a few dozen links more than
//! the profile states.

use super::FileWriter;
use crate::unixfs::{ImportError, ImportedRoot};

/// The number of subtrees of each depth.
const REPEAT: usize = 4;

/// Writes the blocks of a file in the trickle layout and returns the root of the file.
pub(super) fn write_trickle(writer: &mut FileWriter<'_, '_>) -> Result<ImportedRoot, ImportError> {
    write_subtree(writer, None)
}

/// Writes a node of the trickle layout and everything below it, down to `depth` levels, or without a limit if it is
/// `None`. The recursion depth is logarithmic in the size of the file.
fn write_subtree(writer: &mut FileWriter<'_, '_>, depth: Option<u32>) -> Result<ImportedRoot, ImportError> {
    let is_root = depth.is_none();
    let mut children = Vec::new();
    while children.len() < writer.max_links() {
        match writer.write_leaf()? {
            Some(leaf) => children.push(leaf),
            None => return writer.write_node(&children, is_root),
        }
    }
    let mut below = 1;
    while depth.is_none_or(|depth| below < depth) && !writer.is_done()? {
        for _ in 0..REPEAT {
            if writer.is_done()? {
                break;
            }
            children.push(write_subtree(writer, Some(below))?);
        }
        below += 1;
    }
    writer.write_node(&children, is_root)
}
