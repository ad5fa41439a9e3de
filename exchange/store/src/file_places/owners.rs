//! Which roots need a place.
//!
//! The root is unknown when a block is added. So a place names its staging area by a random ID, its owner, and the commit writes
//! a row for each owner and root. An owner without such rows counts as needed: its staging area may have survived a restart.

use std::collections::HashMap;

use pop_dag::Cid;
use pop_dag::hash::Digest;

use super::{OLDER, TABLE, decode};
use crate::error::KeyValueError;
use crate::refs;
use crate::state::{Batch, KeyValueStore};

/// The table whose keys are an owner, big-endian, and the ID of a ref.
const ROOTS: &str = "store/in-place-owner";
/// The number of owners of a place. With more, it has none, and stays as long as its block.
const MAX_OWNERS: usize = 8;

/// Adds to a batch that a root needs the places of an owner.
pub(crate) fn add_root(batch: &mut Batch, owner: u64, root: &Cid) {
    batch.set_row(ROOTS, &[&owner.to_be_bytes()[..], &refs::ref_id(root)].concat(), Vec::new());
}

/// Adds the deletion of the older places that no block or no root needs to a batch.
pub(crate) fn sweep(
    state: &KeyValueStore,
    is_in_place: &dyn Fn(&[u8]) -> bool,
    batch: &mut Batch,
) -> Result<(), KeyValueError> {
    let mut is_removed = HashMap::<u64, bool>::new();
    let has_places = state.rows(TABLE, &[]).next().transpose()?.is_some();
    for row in state.rows(ROOTS, &[]) {
        let (key, _) = row?;
        let Some((owner, root)) = key.split_first_chunk::<8>().filter(|_| has_places) else {
            batch.delete_row(ROOTS, &key);
            continue;
        };
        let meta = Cid::try_from(root).map_or(Ok(None), |root| refs::load_meta(state, &root))?;
        *is_removed.entry(u64::from_be_bytes(*owner)).or_insert(true) &= meta.is_none();
    }
    let is_needed =
        |owners: &[u64]| owners.is_empty() || owners.iter().any(|owner| is_removed.get(owner) != Some(&true));
    for row in state.rows(OLDER, &[]) {
        let (key, row) = row?;
        let block = &key[..key.len().saturating_sub(size_of::<Digest>())];
        if !is_in_place(block) || !decode(&row).iter().any(|place| is_needed(&place.owners)) {
            batch.delete_row(OLDER, &key);
        }
    }
    Ok(())
}

/// Adds the owners of a replaced place to those of the new one.
pub(super) fn unite(owners: &mut Vec<u64>, others: &[u64]) {
    let is_unknown = owners.is_empty() || others.is_empty();
    owners.extend(others);
    owners.sort_unstable();
    owners.dedup();
    if is_unknown || owners.len() > MAX_OWNERS {
        owners.clear();
    }
}

/// Returns whether a place with these owners serves all roots that one with the `others` does.
pub(super) fn includes(owners: &[u64], others: &[u64]) -> bool {
    !others.is_empty() && others.iter().all(|other| owners.contains(other))
}
