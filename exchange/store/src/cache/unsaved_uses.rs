//! The counters of refs that are ahead of their rows, so that a use costs no write.

use std::collections::HashMap;

use pop_dag::Cid;

use crate::refs::{self, RefMeta};

/// The maximum number of refs, at about 300 bytes each. The busiest ones come first after each write. The uses of others then
/// reach only the eviction policy.
const MAX_UNSAVED: usize = if cfg!(test) { 4 } else { 50_000 };
/// The number of seconds after which the counters are written.
const INTERVAL: u64 = 60;
/// The same for a full table. It bounds the rate of writes.
const FULL_INTERVAL: u64 = 12;

/// The refs whose `frequency`, `last_used` or `bytes_served` is higher than in their rows.
#[derive(Default)]
pub(crate) struct UnsavedUses {
    by_id: HashMap<Vec<u8>, RefMeta>,
    /// The time of the first use in the table, in seconds since 1970.
    since: u64,
}

impl UnsavedUses {
    pub(crate) fn get(&self, root: &Cid) -> Option<&RefMeta> {
        Some(&self.by_id).filter(|refs| !refs.is_empty())?.get(&refs::ref_id(root))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the metadata of a row with the current counters.
    pub(crate) fn add_to(&self, saved: RefMeta) -> RefMeta {
        match self.get(&saved.root) {
            Some(unsaved) => with_counters(saved, unsaved),
            None => saved,
        }
    }

    /// Keeps the counters of a ref, and returns false if the table is full.
    pub(crate) fn insert(&mut self, meta: RefMeta, now: u64) -> bool {
        if self.by_id.is_empty() {
            self.since = now;
        }
        let id = refs::ref_id(&meta.root);
        let fits = self.by_id.len() < MAX_UNSAVED || self.by_id.contains_key(&id);
        self.by_id.extend(fits.then_some((id, meta)));
        fits
    }

    /// Follows a change of a row. `None` means that the ref is deleted, or that its row has the counters.
    pub(crate) fn on_changed(&mut self, root: &Cid, new: Option<&RefMeta>) {
        let id = refs::ref_id(root);
        if let Some((unsaved, new)) = self.by_id.remove(&id).zip(new) {
            self.by_id.insert(id, with_counters(new.clone(), &unsaved));
        }
    }

    /// Returns whether the counters should be written. A clock that was set back does not delay that.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        now.abs_diff(self.since) >= if self.by_id.len() < MAX_UNSAVED { INTERVAL } else { FULL_INTERVAL }
    }

    /// Returns the roots in the order of their rows.
    pub(crate) fn roots(&self) -> Vec<Cid> {
        let mut refs: Vec<_> = self.by_id.iter().collect();
        refs.sort_unstable_by_key(|(id, _)| *id);
        refs.into_iter().map(|(_, meta)| meta.root).collect()
    }
}

/// Raises the counters of a ref to those of `other`. They only grow, so doing that twice counts nothing twice.
fn with_counters(meta: RefMeta, other: &RefMeta) -> RefMeta {
    RefMeta {
        frequency: meta.frequency.max(other.frequency),
        last_used: meta.last_used.max(other.last_used),
        bytes_served: meta.bytes_served.max(other.bytes_served),
        ..meta
    }
}
