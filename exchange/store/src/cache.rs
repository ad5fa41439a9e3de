//! The state of the eviction policy, kept consistent with the refs.
//!
//! Every change to a ref's row also updates [`CacheState`], and the rows of the policy are written in the same durable
//! batch. Pinned refs are not part of the policy. The rows of the policy are only hints: without them, the cache starts
//! cold.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use pop_evict::{
    Admission, Ghost, Policy, PolicyCounters, PolicyKind, RefId, RefRecord, ResidentRef, RevenueWeight,
    RowChange, SavedPolicy, ShadowPolicies, WithCopies,
};
use pop_units::{AttoFil, ByteCount, PricePerByte};

use crate::changes::RefActivity;
use crate::error::{Error, KeyValueError};
use crate::refs::{self, RefMeta};
use crate::state::{Batch, KeyValueStore};
use crate::store::StoreInner;

const RECORDS: &str = "store/evict";
const GHOSTS: &str = "store/evict-ghost";
const HEAD: &str = "store/evict-head";
/// The maximum number of pairs in each of the two sets of [`RecentProbationUses`], at 8 bytes per pair. At least this many
/// other transfers have to complete before another use by the same peer counts.
const MAX_PAIRS: usize = 1 << 15;

/// The eviction policy, and the statistics about refs that it needs.
pub(crate) struct CacheState {
    pub(crate) policy_kind: PolicyKind,
    pub(crate) policy: WithCopies,
    pub(crate) shadows: ShadowPolicies,
    /// The space for all refs, pinned or not.
    block_capacity: ByteCount,
    counted_uses: RecentProbationUses,
    revenue_totals: RevenueTotals,
    pub(crate) totals: RefTotals,
    pub(crate) activity: RefActivity,
}

/// The number and the total size of the refs in a category, such as pinned refs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RefTotals {
    pub(crate) refs: u64,
    pub(crate) pinned_refs: u64,
    /// The total size of pinned refs. Shared blocks count once for each ref.
    pub(crate) pinned: ByteCount,
    /// The total size of all other refs.
    pub(crate) cached: ByteCount,
}

/// The total revenue of all refs that earned money, and the number of bytes served for it. The node's average price is
/// computed from these totals.
#[derive(Clone, Copy, Debug, Default)]
struct RevenueTotals {
    revenue: u128,
    served: u64,
}

/// The refs on probation that were used recently, each with the peer that used it.
#[derive(Default)]
struct RecentProbationUses {
    hasher: RandomState,
    young: HashSet<u64>,
    old: HashSet<u64>,
}

impl RecentProbationUses {
    /// Adds a use of a ref by a peer. Returns false if the same peer has used the ref recently.
    fn insert_use(&mut self, root: &[u8], peer: &[u8]) -> bool {
        let pair = self.hasher.hash_one((root, peer));
        if self.young.contains(&pair) || self.old.contains(&pair) {
            return false;
        }
        if self.young.len() >= MAX_PAIRS {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(pair)
    }
}

impl RevenueTotals {
    /// Adds the revenue and the served bytes of a ref to the totals.
    fn add(&mut self, meta: &RefMeta) {
        if !meta.revenue.is_zero() {
            self.revenue = self.revenue.saturating_add(meta.revenue.get());
            self.served = self.served.saturating_add(meta.bytes_served.get());
        }
    }

    /// Subtracts the revenue and the served bytes of a ref from the totals.
    fn sub(&mut self, meta: &RefMeta) {
        if !meta.revenue.is_zero() {
            self.revenue = self.revenue.saturating_sub(meta.revenue.get());
            self.served = self.served.saturating_sub(meta.bytes_served.get());
        }
    }

    /// Returns the average price that other nodes have paid to this node.
    fn average_price(self) -> PricePerByte {
        let gib = self.revenue.checked_mul(u128::from(ByteCount::GIB.get()));
        let price = gib.and_then(|gib| gib.checked_div(self.served.into()));
        price.map_or(PricePerByte::FREE, |price| PricePerByte::per_gib(AttoFil::new(price)))
    }
}

impl CacheState {
    /// Restores the eviction policy from its saved state.
    pub(crate) fn open(
        state: &KeyValueStore,
        policy_kind: PolicyKind,
        block_capacity: ByteCount,
    ) -> Result<Self, KeyValueError> {
        let (mut residents, mut revenue_totals, mut totals) =
            (Vec::new(), RevenueTotals::default(), RefTotals::default());
        for meta in refs::list_meta(state)? {
            revenue_totals.add(&meta);
            totals.add(&meta);
            if !meta.pinned {
                let id = RefId::new(&refs::ref_id(&meta.root));
                let RefMeta { size, frequency, last_used, .. } = meta;
                residents.push(ResidentRef { id, size, frequency, last_used });
            }
        }
        let capacity = block_capacity.saturating_sub(totals.pinned);
        let policy = policy_kind.restore(capacity, load_policy(state)?, residents);
        let policy = WithCopies::new(policy, capacity);
        let shadows = ShadowPolicies::new(capacity, 0);
        let counted_uses = RecentProbationUses::default();
        let activity = RefActivity::default();
        Ok(Self {
            policy_kind,
            policy,
            shadows,
            block_capacity,
            counted_uses,
            revenue_totals,
            totals,
            activity,
        })
    }

    /// Sets the space for all blocks, and tells the policies how much of it the pinned refs leave.
    pub(crate) fn set_block_capacity(&mut self, block_capacity: ByteCount) {
        self.block_capacity = block_capacity;
        let capacity = block_capacity.saturating_sub(self.totals.pinned);
        self.policy.set_capacity(capacity);
        self.shadows.set_capacity(capacity);
    }

    /// Updates the policy and the totals after a ref has changed from `old` to `new`. `None` means that the ref did not
    /// exist before, or was deleted.
    fn update_ref(&mut self, old: Option<&RefMeta>, new: Option<&RefMeta>) {
        old.or(new).into_iter().for_each(|meta| self.activity.mark_changed(&meta.root));
        if let Some(old) = old {
            self.revenue_totals.sub(old);
            self.totals.sub(old);
        }
        if let Some(new) = new {
            self.revenue_totals.add(new);
            self.totals.add(new);
        }
        self.set_block_capacity(self.block_capacity);
        match (old, new) {
            (_, Some(new)) if new.pinned => self.remove_ref(&ref_id(new)),
            (old, Some(new)) => {
                let (id, revenue_weight) = (ref_id(new), self.revenue_weight(new));
                self.policy.insert(&id, new.size, revenue_weight);
                if old.is_none() {
                    self.shadows.record_request(&id, new.size, false);
                }
            }
            // The shadow policies keep evicted refs, because they might have evicted others.
            (Some(old), None) => drop(self.policy.remove(&ref_id(old))),
            (None, None) => {}
        }
    }

    /// Removes a ref from the eviction policy, because the user has deleted or pinned it.
    pub(crate) fn remove_ref(&mut self, id: &RefId) {
        self.policy.remove(id);
        self.shadows.remove(id);
    }

    /// Returns true if the eviction policy recommends to store content that the user of this node has not requested
    /// should be stored.
    pub(crate) fn should_store(&mut self, id: &[u8], size: ByteCount) -> bool {
        let id = RefId::new(id);
        self.policy.contains(&id) || self.policy.admit(&id, size) == Admission::Store
    }

    /// Records that a peer used a ref. Returns false if this is ignored, because the ref is on probation and the same
    /// peer has used it recently.
    pub(crate) fn record_use(&mut self, meta: &RefMeta, peer: &[u8]) -> bool {
        let id = ref_id(meta);
        if self.policy.is_on_probation(&id) && !self.counted_uses.insert_use(id.as_bytes(), peer) {
            return false;
        }
        let revenue_weight = self.revenue_weight(meta);
        self.policy.record_hit(&id, revenue_weight);
        if !meta.pinned {
            self.shadows.record_request(&id, meta.size, true);
        }
        true
    }

    /// Updates the revenue totals for a ref whose counters change.
    pub(crate) fn update_revenue(&mut self, old: &RefMeta, new: &RefMeta) {
        self.activity.mark_changed(&new.root);
        self.revenue_totals.sub(old);
        self.revenue_totals.add(new);
    }

    /// Returns how strongly the revenue of a ref protects it from eviction.
    pub(crate) fn revenue_weight(&self, meta: &RefMeta) -> RevenueWeight {
        RevenueWeight::from_revenue(meta.revenue, meta.bytes_served, self.revenue_totals.average_price())
    }
}

impl RefTotals {
    /// Adds a ref to the number and the total size.
    fn add(&mut self, meta: &RefMeta) {
        self.refs = self.refs.saturating_add(1);
        if meta.pinned {
            self.pinned_refs = self.pinned_refs.saturating_add(1);
            self.pinned = self.pinned.saturating_add(meta.size);
        } else {
            self.cached = self.cached.saturating_add(meta.size);
        }
    }

    /// Subtracts a ref from the number and the total size.
    fn sub(&mut self, meta: &RefMeta) {
        self.refs = self.refs.saturating_sub(1);
        if meta.pinned {
            self.pinned_refs = self.pinned_refs.saturating_sub(1);
            self.pinned = self.pinned.saturating_sub(meta.size);
        } else {
            self.cached = self.cached.saturating_sub(meta.size);
        }
    }
}

/// A ref before and after a change, where `None` means that there is no ref.
pub(crate) type RefChange<'a> = (Option<&'a RefMeta>, Option<&'a RefMeta>);

impl StoreInner {
    /// Durably writes a batch that changes refs, together with the resulting changes to the state of the eviction
    /// policy. The caller must hold the lock `rows`.
    pub(crate) fn apply_with_cache(&self, batch: Batch, ref_changes: &[RefChange<'_>]) -> Result<(), Error> {
        self.apply_changes(batch, ref_changes, |_| true)
    }

    /// Like [`Self::apply_with_cache`], but only deletes rows of the eviction policy, which works on a full disk.
    pub(crate) fn apply_deletions(&self, batch: Batch, ref_changes: &[RefChange<'_>]) -> Result<(), Error> {
        self.apply_changes(batch, ref_changes, |change| {
            matches!(change, RowChange::DeleteRecord(_) | RowChange::DeleteGhost(_))
        })
    }

    /// Writes a batch together with those changes of the eviction policy for which `is_written` returns true. The other
    /// changes stay pending.
    fn apply_changes(
        &self,
        mut batch: Batch,
        ref_changes: &[RefChange<'_>],
        is_written: impl Fn(&RowChange) -> bool,
    ) -> Result<(), Error> {
        let changes = {
            let mut cache = self.cache.lock();
            ref_changes.iter().for_each(|(old, new)| cache.update_ref(*old, *new));
            let (changes, later): (Vec<_>, Vec<_>) =
                cache.policy.take_changes().into_iter().partition(is_written);
            cache.policy.restore_changes(&later);
            changes
        };
        add_policy_rows(&mut batch, &changes);
        let applied = self.state.apply(batch);
        if applied.is_err() {
            let mut cache = self.cache.lock();
            ref_changes.iter().for_each(|(old, new)| cache.update_ref(*new, *old));
            cache.policy.restore_changes(&changes);
        }
        Ok(applied?)
    }

    /// Writes a batch together with the pending changes of the eviction policy, without syncing. A crash within the
    /// next second may lose both.
    pub(crate) fn apply_unsynced_with_cache(&self, mut batch: Batch) -> Result<bool, Error> {
        let changes = self.cache.lock().policy.take_changes();
        add_policy_rows(&mut batch, &changes);
        let applied = self.state.apply_unsynced(batch);
        if applied.is_err() {
            self.cache.lock().policy.restore_changes(&changes);
        }
        Ok(applied?)
    }
}

/// Returns the ID of a ref in the eviction policy.
pub(crate) fn ref_id(meta: &RefMeta) -> RefId {
    RefId::new(&refs::ref_id(&meta.root))
}

/// Adds the changed rows of the eviction policy to a batch.
fn add_policy_rows(batch: &mut Batch, changes: &[RowChange]) {
    for change in changes {
        match change {
            RowChange::PutRecord(id, record) => {
                batch.set_row(RECORDS, id.as_bytes(), record.to_bytes().to_vec())
            }
            RowChange::DeleteRecord(id) => batch.delete_row(RECORDS, id.as_bytes()),
            RowChange::PutGhost(ghost) => {
                batch.set_row(GHOSTS, &ghost.fingerprint.to_be_bytes(), ghost.to_bytes().to_vec());
            }
            RowChange::DeleteGhost(fingerprint) => batch.delete_row(GHOSTS, &fingerprint.to_be_bytes()),
            RowChange::PutCounters(counters) => batch.set_row(HEAD, &[], counters.to_bytes().to_vec()),
        }
    }
}

/// Loads the saved state of the eviction policy.
fn load_policy(state: &KeyValueStore) -> Result<SavedPolicy, KeyValueError> {
    let counters = state.get(HEAD, &[])?.and_then(|row| PolicyCounters::from_bytes(&row));
    let records = state.scan(RECORDS, &[])?.into_iter();
    let records = records.filter_map(|(id, row)| Some((RefId::new(&id), RefRecord::from_bytes(&row)?)));
    let ghosts = state.scan(GHOSTS, &[])?.into_iter();
    let ghost =
        |(key, row): (Vec<u8>, Vec<u8>)| Ghost::from_bytes(u64::from_be_bytes(key.try_into().ok()?), &row);
    Ok(SavedPolicy { counters, records: records.collect(), ghosts: ghosts.filter_map(ghost).collect() })
}
