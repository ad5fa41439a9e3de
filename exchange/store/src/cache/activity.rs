//! What has happened to refs, for callers that keep a view of them in memory.

use std::collections::HashSet;

use pop_dag::Cid;
use pop_units::ByteCount;

use crate::refs::{self, RefMeta};

/// The number of changed refs at which the tracking ends, because the caller has stopped asking.
const MAX_CHANGED: usize = 1 << 16;

/// The changes of refs that the store reports.
#[derive(Default)]
pub(crate) struct RefActivity {
    /// The IDs of the refs that have changed. `None` while they are not tracked.
    pub(crate) changed: Option<HashSet<Vec<u8>>>,
    pub(crate) evicted_refs: u64,
    pub(crate) evicted: ByteCount,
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
