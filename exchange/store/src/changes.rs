//! What has happened to refs, for callers that keep a view of them in memory.

use std::collections::HashSet;

use pop_dag::Cid;
use pop_units::ByteCount;

use crate::error::Error;
use crate::names;
use crate::refs::{self, Ref, RefMeta};
use crate::store::Store;

/// The number of changed refs at which the tracking ends, because the caller has stopped asking.
const MAX_CHANGED: usize = 1 << 16;

/// The changes of refs that the store reports.
#[derive(Default)]
pub(crate) struct RefActivity {
    /// The IDs of the refs that have changed. `None` while they are not tracked.
    changed: Option<HashSet<Vec<u8>>>,
    evicted_refs: u64,
    evicted: ByteCount,
}

impl RefActivity {
    /// Notes that the row of a ref changes. The caller must hold the lock `rows` until it is written.
    pub(crate) fn mark_changed(&mut self, root: &Cid) {
        self.changed.take_if(|changed| {
            changed.insert(refs::ref_id(root));
            changed.len() > MAX_CHANGED
        });
    }

    /// Counts an evicted ref.
    pub(crate) fn count_eviction(&mut self, meta: &RefMeta) {
        self.evicted_refs = self.evicted_refs.saturating_add(1);
        self.evicted = self.evicted.saturating_add(meta.size);
    }
}

impl Store {
    /// Returns the roots, as CIDs of version 1, whose refs were added, changed or deleted since the previous call. Returns
    /// `None` at the first call and after too many changes; the caller then reads all refs. A store can have only one caller.
    pub fn take_changed_roots(&self) -> Option<Vec<Cid>> {
        let _rows = self.inner.rows.lock();
        // These become visible later, without another change of their rows.
        let committing = self.inner.committing.lock().keys().cloned().collect();
        let changed = self.inner.cache.lock().activity.changed.replace(committing)?;
        Some(changed.iter().filter_map(|id| Cid::try_from(id.as_slice()).ok()).collect())
    }

    /// Returns the number and the total size of the refs that were evicted since the store was opened.
    pub fn evictions(&self) -> (u64, ByteCount) {
        let activity = &self.inner.cache.lock().activity;
        (activity.evicted_refs, activity.evicted)
    }

    /// Returns a ref with at most `limit` of its names, without reading the others.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn get_ref_with_first_names(&self, root: &Cid, limit: usize) -> Result<Option<Ref>, Error> {
        let Some(meta) = self.ref_meta(root)? else { return Ok(None) };
        Ok(Some(Ref::from_parts(meta, names::first(&self.inner.state, root, limit)?)))
    }
}
