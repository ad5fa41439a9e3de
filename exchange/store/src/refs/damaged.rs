//! The list of pinned refs that need a repair.

use pop_dag::Cid;

use super::{RefMeta, ref_id};
use crate::error::KeyValueError;
use crate::state::{Batch, KeyValueStore};

/// The table with the IDs of the pinned refs that damage has made incomplete. Outdated rows are deleted when it is read.
pub(crate) const DAMAGED_REFS: &str = "store/damaged-ref";

/// Returns whether damage has made a pinned ref incomplete.
pub(crate) fn is_noted_as_damaged(state: &KeyValueStore, root: &Cid) -> Result<bool, KeyValueError> {
    Ok(state.get(DAMAGED_REFS, &ref_id(root))?.is_some())
}

/// Adds to a batch that damage has made a ref incomplete, if it is pinned.
pub(crate) fn note_damaged_ref(batch: &mut Batch, meta: &RefMeta) {
    if meta.pinned {
        batch.set_row(DAMAGED_REFS, &ref_id(&meta.root), Vec::new());
    }
}
