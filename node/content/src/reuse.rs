//! Stages the leaves that the output of a `get` already has, so that they are not retrieved again.

use std::collections::HashSet;

use pop_api_error::{Cancelled, Result};
use pop_dag::internal::Counterpart;
use pop_dag::unixfs::FileNode;
use pop_dag::{SourceError, is_leaf};
use pop_rpc::Reporter;
use pop_store::internal::{FilePlace, MIN_IN_PLACE, put_in_place};
use pop_store::{BlockHolders, Staging};
use pop_task::Cancel;

/// The number of blocks of one level that are compared. Further ones are retrieved.
const MAX_LEVEL: usize = 1 << 20;

/// Stages the leaves to which the stored blocks of `level` link, if the output has them. Returns the next level: the other
/// linked blocks below which it may have more. Blocks the thread.
///
/// # Errors
/// The store fails, or the operation is cancelled.
pub fn reuse_level(
    staging: &Staging,
    level: &[Counterpart],
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<Vec<Counterpart>> {
    let read = |node: &Counterpart| Some(node.children(&staging.get(&node.cid).ok()??));
    let mut next = Vec::new();
    let mut seen = HashSet::new();
    for child in level.iter().filter_map(read).flatten().take(MAX_LEVEL) {
        if cancel.is_cancelled() {
            return Err(SourceError::new(Cancelled).into());
        }
        let is_stored = staging.adopt(&child.cid, BlockHolders::Retrieved)?.is_some();
        if !is_stored && let Some((leaf, file)) = child.read_leaf() {
            let node = FileNode::decode(leaf.cid(), leaf.data(), None)
                .ok()
                .filter(|node| node.size().get() >= MIN_IN_PLACE);
            let offset = child.part.map_or(0, |part| part.start);
            // The place outlasts the export, because the new file has the same bytes there.
            let place = node
                .and_then(|node| FilePlace::new(&leaf, node.inline_data(), &child.path, offset, Some(&file)));
            put_in_place(staging, &leaf, place.as_ref())?;
            progress.report("check", staging.bytes().get(), None);
        } else if !is_leaf(&child.cid) && seen.insert(child.cid) {
            next.push(child);
        }
    }
    Ok(next)
}
