//! The search for the blocks of a retrieval that are stored already.

use std::collections::{HashMap, HashSet};

use pop_dag::codec::pb;
use pop_dag::{Cid, Codec, MAX_BLOCK, Scope, Walk, is_leaf};
use pop_exchange::deal::{LocalBlockScan, MissingBlocks};
use pop_store::{BlockHolders, Staging};
use pop_units::ByteCount;

use super::error::FetchError;

/// Returns the missing blocks in a scope, and adds the stored ones to the staging area. Blocks the thread.
pub(crate) fn find_missing(staging: &Staging, root: Cid, scope: &Scope) -> Result<MissingBlocks, FetchError> {
    Ok(scan(staging, root, scope)?.finish()?)
}

/// Like [`find_missing`], but leaves out what is below the missing blocks, since that may be stored.
pub(crate) fn find_missing_level(
    staging: &Staging,
    root: Cid,
    scope: &Scope,
) -> Result<MissingBlocks, FetchError> {
    let survey = scan(staging, root, scope)?;
    Ok(if survey.has_missing_branches() { survey.finish_without_descendants()? } else { survey.finish()? })
}

fn scan(staging: &Staging, root: Cid, scope: &Scope) -> Result<LocalBlockScan, FetchError> {
    let mut survey = LocalBlockScan::new(Walk::new(root, scope)?);
    complete_scan(staging, &mut survey, BlockHolders::Retrieved, &HashSet::new())?;
    Ok(survey)
}

/// Continues a scan to the end of its scope. The `skipped` blocks count as missing, so that a sparse deal leaves out all below
/// them. Blocks the thread.
pub(super) fn complete_scan(
    staging: &Staging,
    survey: &mut LocalBlockScan,
    holders: BlockHolders,
    skipped: &HashSet<Cid>,
) -> Result<(), FetchError> {
    loop {
        adopt_local_blocks(staging, survey, holders, skipped)?;
        if survey.want().is_none() {
            return Ok(());
        }
        survey.on_missing()?;
    }
}

/// Continues a scan to the first missing block, and adds the local blocks before it to the staging area. Does not read
/// leaves, because their checksums are verified when the content is read. Blocks the thread.
pub(super) fn adopt_local_blocks(
    staging: &Staging,
    survey: &mut LocalBlockScan,
    holders: BlockHolders,
    skipped: &HashSet<Cid>,
) -> Result<(), FetchError> {
    while survey.want().is_some_and(|cid| !skipped.contains(cid))
        && adopt_next_block(staging, survey, holders)?
    {}
    Ok(())
}

/// Ends a scan, and returns the missing blocks. Returns `None` if more than `limit` blocks are left. Blocks the thread.
pub(super) fn find_missing_within(
    staging: &Staging,
    mut survey: LocalBlockScan,
    limit: u64,
) -> Result<Option<MissingBlocks>, FetchError> {
    for _ in 0..limit {
        if survey.want().is_some() && !adopt_next_block(staging, &mut survey, BlockHolders::Retrieved)? {
            survey.on_missing()?;
        }
    }
    Ok(survey.want().is_none().then(|| survey.finish()).transpose()?)
}

/// Adds the next block of a scan to the staging area. Returns false if it is missing, or if the scan has ended.
fn adopt_next_block(
    staging: &Staging,
    survey: &mut LocalBlockScan,
    holders: BlockHolders,
) -> Result<bool, FetchError> {
    let Some(cid) = survey.want().copied() else { return Ok(false) };
    let Some(size) = staging.adopt(&cid, holders)? else { return Ok(false) };
    if !is_leaf(&cid) || survey.on_leaf_found(size).is_err() {
        let Some(data) = staging.get_undamaged(&cid)? else { return Ok(false) };
        survey.on_found(&data)?;
    }
    Ok(true)
}

/// Returns the sizes of missing leaves according to the blocks that link to them, or the largest possible size if they do not
/// state it. Blocks the thread.
pub(super) fn read_leaf_sizes(
    staging: &Staging,
    mut walk: Walk,
    leaves: &[Cid],
) -> Result<HashMap<Cid, ByteCount>, FetchError> {
    let mut sizes: HashMap<Cid, ByteCount> = leaves.iter().map(|leaf| (*leaf, MAX_BLOCK)).collect();
    while let Some(cid) = walk.want().copied() {
        if is_leaf(&cid) && walk.on_leaf_skipped().is_ok() {
            continue;
        }
        let Some(data) = staging.get_undamaged(&cid)? else { break };
        let node = (cid.codec() == Codec::DagPb.code()).then(|| pb::Node::decode(&data).ok()).flatten();
        for link in node.iter().flat_map(|node| &node.links) {
            if let (Some(size), Some(stated)) = (sizes.get_mut(&link.cid), link.tsize) {
                *size = ByteCount::new(stated).min(MAX_BLOCK);
            }
        }
        walk.on_block(&data)?;
    }
    Ok(sizes)
}
