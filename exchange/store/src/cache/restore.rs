//! Saving and restoring the [`CacheState`].
//!
//! After a clean shutdown, the summary and the log of the policy are all that is needed. Otherwise, the rows of all refs
//! are read, and the log only tells their order.

use std::io;
use std::path::Path;

use pop_evict::{
    AgedLoader, Ghost, Policy, PolicyCounters, PolicyKind, RefId, RefRecord, ResidentRef, RowChange,
    SavedPolicy,
};
use pop_units::ByteCount;

use super::policy_log::PolicyLog;
use super::{CacheState, RefSummary, ref_id};
use crate::clean::INDEX_DIR;
use crate::error::KeyValueError;
use crate::refs::{self, RefMeta};
use crate::state::{Batch, KeyValueStore};

/// The tables in which earlier releases save the policy.
const RECORDS: &str = "store/evict";
const GHOSTS: &str = "store/evict-ghost";
const HEAD: &str = "store/evict-head";
/// The number of their rows that are deleted in one batch.
const DELETE_STEP: usize = 4096;

impl CacheState {
    /// Restores the default policy as it was saved with this stamp. Returns `None` if a file does not match.
    pub(crate) fn load(blocks_dir: &Path, stamp: u64, block_capacity: ByteCount) -> Option<Self> {
        let (totals, entries) = RefSummary::load(&blocks_dir.join(INDEX_DIR), stamp)?;
        let (mut log, mut loader) = (PolicyLog::new(blocks_dir), AgedLoader::default());
        log.read(&mut loader).filter(|found| *found == entries)?;
        let policy = loader.finish(block_capacity);
        let usage = policy.usage();
        if (usage.refs.saturating_add(totals.pinned_refs), usage.used) != (totals.refs, totals.cached) {
            return None;
        }
        log.resume(entries);
        Some(Self::new(PolicyKind::Aged, Box::new(policy), log, totals, block_capacity))
    }

    /// Restores the policy from the rows of all refs.
    pub(crate) fn rebuild(
        blocks_dir: &Path,
        state: &KeyValueStore,
        policy_kind: PolicyKind,
        block_capacity: ByteCount,
    ) -> Result<Self, KeyValueError> {
        let (mut log, mut totals) = (PolicyLog::new(blocks_dir), RefSummary::default());
        let mut policy = if policy_kind == PolicyKind::Aged {
            let mut loader = AgedLoader::default();
            log.read(&mut loader);
            // If these rows exist, an earlier release has written them after the log.
            read_earlier_rows(state, &mut loader)?;
            read_refs(state, &mut totals, |found| loader.confirm(found))?;
            loader.drop_unconfirmed();
            Box::new(loader.finish(block_capacity))
        } else {
            let mut residents = Vec::new();
            read_refs(state, &mut totals, |found| residents.push(found))?;
            policy_kind.restore(
                block_capacity.saturating_sub(totals.pinned),
                SavedPolicy::default(),
                residents,
            )
        };
        if log.complete(&mut *policy).is_some() {
            delete_earlier_rows(state)?;
        }
        Ok(Self::new(policy_kind, policy, log, totals, block_capacity))
    }

    /// Durably writes what [`Self::load`] needs.
    pub(crate) fn save(&mut self, blocks_dir: &Path, stamp: u64) -> io::Result<()> {
        self.policy.release_copies();
        let Some(entries) = self.log.complete(&mut self.policy) else { return Ok(()) };
        self.totals.save(&blocks_dir.join(INDEX_DIR), stamp, entries)
    }
}

/// Adds all refs to `totals`, and calls `visit` for those that are not pinned.
fn read_refs(
    state: &KeyValueStore,
    totals: &mut RefSummary,
    mut visit: impl FnMut(ResidentRef),
) -> Result<(), KeyValueError> {
    for meta in refs::metas(state) {
        let meta = meta?;
        totals.add(&meta);
        if !meta.pinned {
            let RefMeta { size, frequency, last_used, .. } = meta;
            visit(ResidentRef { id: ref_id(&meta), size, frequency, last_used });
        }
    }
    Ok(())
}

/// Applies the valid rows of earlier releases.
fn read_earlier_rows(state: &KeyValueStore, loader: &mut AgedLoader) -> Result<(), KeyValueError> {
    let decode = |table, key: &[u8], value: &[u8]| match table {
        RECORDS => Some(RowChange::PutRecord(RefId::new(key), RefRecord::from_bytes(value)?)),
        GHOSTS => Ghost::from_bytes(u64::from_be_bytes(key.try_into().ok()?), value).map(RowChange::PutGhost),
        _ => PolicyCounters::from_bytes(value).map(RowChange::PutCounters),
    };
    for table in [RECORDS, GHOSTS, HEAD] {
        for row in state.rows(table, &[]) {
            let (key, value) = row?;
            decode(table, &key, &value).into_iter().for_each(|change| loader.apply(change));
        }
    }
    Ok(())
}

/// Deletes the rows of earlier releases, which would become outdated.
fn delete_earlier_rows(state: &KeyValueStore) -> Result<(), KeyValueError> {
    for table in [RECORDS, GHOSTS, HEAD] {
        let mut rows = state.rows(table, &[]).peekable();
        while rows.peek().is_some() {
            let mut batch = Batch::new();
            rows.by_ref()
                .take(DELETE_STEP)
                .try_for_each(|row| row.map(|(key, _)| batch.delete_row(table, &key)))?;
            state.apply_unsynced(batch)?;
        }
    }
    Ok(())
}
