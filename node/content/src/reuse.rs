//! Stages the leaves that the output of a `get` already has, so that they are not retrieved again.

use std::collections::{HashMap, HashSet};

use pop_api_error::{Cancelled, Result};
use pop_dag::internal::Counterpart;
use pop_dag::unixfs::{Attributes, FileNode};
use pop_dag::{Cid, SourceError, is_leaf};
use pop_rpc::Reporter;
use pop_store::internal::{FilePlace, MIN_IN_PLACE, put_in_place};
use pop_store::{BlockHolders, Staging};
use pop_task::Cancel;

/// The number of blocks of one level that are compared. Further ones are retrieved.
const MAX_LEVEL: usize = 1 << 20;

/// Stages what the output has of the files of `level` whose `attributes` are known, and of the leaves to which its stored blocks
/// link. Returns the next level: the other linked blocks at or below which it may have more. Blocks the thread.
///
/// # Errors
/// The store fails, or the operation is cancelled.
pub fn reuse_level(
    staging: &Staging,
    level: &[Counterpart],
    attributes: &HashMap<Cid, Attributes>,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<Vec<Counterpart>> {
    let reuse = |node: &Counterpart| -> Result<bool> {
        if cancel.is_cancelled() {
            return Err(SourceError::new(Cancelled).into());
        }
        let is_reused = stage_leaf(staging, node, attributes.get(&node.cid).copied())?;
        if is_reused {
            progress.report("check", staging.bytes().get(), None);
        }
        Ok(is_reused)
    };
    for file in level.iter().filter(|node| attributes.contains_key(&node.cid)) {
        reuse(file)?;
    }
    let read = |node: &Counterpart| Some(node.children(&staging.get(&node.cid).ok()??));
    let parents = level.iter().filter(|node| !attributes.contains_key(&node.cid));
    let mut next = Vec::new();
    let mut seen = HashSet::new();
    for child in parents.filter_map(read).flatten().take(MAX_LEVEL) {
        if !reuse(&child)? && !is_leaf(&child.cid) && seen.insert(child.cid) {
            next.push(child);
        }
    }
    Ok(next)
}

/// Stages a block from its file. Returns false if it is stored already, or is not a leaf that the file has.
fn stage_leaf(staging: &Staging, block: &Counterpart, attributes: Option<Attributes>) -> Result<bool> {
    if staging.adopt(&block.cid, BlockHolders::Retrieved)?.is_some() {
        return Ok(false);
    }
    let Some((leaf, file)) = block.read_leaf(attributes) else { return Ok(false) };
    let node =
        FileNode::decode(leaf.cid(), leaf.data(), None).ok().filter(|node| node.size().get() >= MIN_IN_PLACE);
    let offset = block.part.as_ref().map_or(0, |part| part.start);
    // The place outlasts the export, because the new file has the same bytes there.
    let place =
        node.and_then(|node| FilePlace::new(&leaf, node.inline_data(), &block.path, offset, Some(&file)));
    put_in_place(staging, &leaf, place.as_ref())?;
    Ok(true)
}
