//! `ls`: lists a directory, retrieving only the blocks that this requires.

use pop_api_error::{ApiError, Result};
use pop_content::ls as listing;
use pop_dag::DagScope;
use pop_rpc::{ErrorCode, GetParams, LsParams, LsResult, Reporter};

use super::content::blocking_for;
use super::retrieve::retrieve;
use crate::node::NodeState;

/// Lists a directory. Retrieves only the blocks that the listing requires.
pub(super) async fn ls(node: &NodeState, params: LsParams, progress: Reporter) -> Result<LsResult> {
    let LsParams { cid, ticket, peer, providers, timeout } = params;
    let wanted = GetParams { ticket, peer, providers, timeout, ..GetParams::new(cid) };
    // The owner asks for it, so it may be content that was removed.
    let _permit = node.store.permit_retrieval(&wanted.cid.cid);
    // One block is enough to list any directory that is not sharded. Very large directories are, and need more blocks.
    for what in [DagScope::Block, DagScope::Entity] {
        if let Some(listed) = list_local(node, &wanted).await? {
            return Ok(listed);
        }
        retrieve(node, &wanted, what, &progress, None).await?;
    }
    let listed = list_local(node, &wanted).await?;
    listed.ok_or_else(|| {
        ApiError::new(ErrorCode::NotFound, format!("blocks of {} were evicted meanwhile", wanted.cid))
    })
}

/// Lists the target from local blocks, or returns `None` if a block is missing.
async fn list_local(node: &NodeState, wanted: &GetParams) -> Result<Option<LsResult>> {
    let target = wanted.cid.clone();
    blocking_for(node, wanted, move |store| listing::ls(store, &target)).await
}
