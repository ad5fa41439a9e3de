//! Guards that protect refs from eviction while they are used by a deal or being retrieved.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pop_dag::Cid;

use crate::idle::is_idle;
use crate::refs;
use crate::store::{Store, StoreInner};

/// The number of [`EvictionGuard`]s for each protected root.
#[derive(Default)]
pub(crate) struct GuardCounts {
    counts: Mutex<BTreeMap<Vec<u8>, u32>>,
    /// Held by an eviction from the choice of its refs until they are deleted. It comes after the lock `rows`.
    pub(crate) choosing: Mutex<()>,
}

/// A guard that protects a root from eviction until the guard is dropped. The root does not have to be in the store.
pub struct EvictionGuard {
    inner: Arc<StoreInner>,
    id: Vec<u8>,
}

impl Store {
    /// Protects a root from eviction until the guard is dropped, even if it is not stored yet. [`Store::remove`] can
    /// still delete it.
    pub fn protect(&self, root: &Cid) -> EvictionGuard {
        EvictionGuard::new(&self.inner, root)
    }
}

impl EvictionGuard {
    pub(crate) fn new(inner: &Arc<StoreInner>, root: &Cid) -> Self {
        let id = refs::ref_id(root);
        // An eviction that has already chosen the ref has deleted it by the time this lock is acquired.
        let _choosing = inner.eviction_guards.choosing.lock();
        let mut held = inner.eviction_guards.counts.lock();
        let count = held.entry(id.clone()).or_default();
        *count = count.saturating_add(1);
        drop(held);
        Self { inner: inner.clone(), id }
    }
}

impl Drop for EvictionGuard {
    fn drop(&mut self) {
        let mut held = self.inner.eviction_guards.counts.lock();
        if let Some(count) = held.get_mut(&self.id) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                held.remove(&self.id);
            }
        }
    }
}

impl std::fmt::Debug for EvictionGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EvictionGuard").finish_non_exhaustive()
    }
}

impl StoreInner {
    /// Returns the IDs of refs that must not be evicted: those with a guard, and the roots of staging areas in use.
    pub(crate) fn protected_ids(&self) -> HashSet<Vec<u8>> {
        let mut protected: HashSet<Vec<u8>> = self.eviction_guards.counts.lock().keys().cloned().collect();
        for staged in self.stagings.lock().values().filter(|staged| !is_idle(staged)) {
            protected.extend(staged.roots().iter().map(refs::ref_id));
        }
        protected
    }
}
