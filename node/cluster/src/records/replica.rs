//! All records that a node has, and those of them that count, without I/O.
//!
//! A member can lose its rights with effect on records that have already arrived. So a record is deleted only by a later one of
//! the same writers, and is merely hidden by those of others.

mod arrival;
mod drafts;
mod early;
mod joining;
mod missed;

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::SystemTime;

pub use self::arrival::RecordSender;
use self::early::EarlyRevocations;
pub use self::missed::MissedChange;
use self::missed::ReplacedRecords;
use crate::records::decision::{Decision, DecisionId};
use crate::records::membership::Membership;
use crate::records::record::{FOLD, MEMBER_FOLDER, Record, Stamp};
use crate::records::signature::MemberIdentity;
use crate::records::storage::UnsavedRows;
use crate::records::table::{Provenance, Slot, Table};
use crate::records::writers::Writers;

/// The number of purges above which those of the fullest zone are folded. It bounds their memory.
#[cfg(not(test))]
pub(crate) const MAX_PURGES: usize = 200_000;
#[cfg(test)]
pub(crate) const MAX_PURGES: usize = 40;

/// The records of one node.
#[derive(Debug)]
pub(crate) struct Replica {
    /// What readers see: the purges, and the other records that count and that no other one replaces.
    pub(crate) view: Table,
    pub(crate) membership: Membership,
    /// `None` for a program that has opened the records without keys.
    pub(crate) identity: Option<MemberIdentity>,
    /// The records other than purges and decisions, by their writers.
    by_writers: BTreeMap<Option<Writers>, Table>,
    /// All records by the numbers of their changes. Members get them in this order, so a grant comes before the records that
    /// need it, and a removal after those that it keeps.
    log: BTreeMap<u64, Logged>,
    logged_decisions: HashSet<DecisionId>,
    early: EarlyRevocations,
    replaced: ReplacedRecords,
    /// The number of the last change. It starts again with each process.
    last_change: u64,
    /// The number of times that stored records have begun or ceased to count.
    recounts: u64,
    /// The number of times that the standing of a node has changed.
    membership_changes: u64,
    /// The number of this process in its stamps.
    writer: u32,
}

#[derive(Debug)]
struct Logged {
    record: Arc<Record>,
    counts: bool,
}

/// The clocks for a change, and its effects outside of the replica.
pub(crate) struct ChangeContext<'a> {
    pub(crate) rows: &'a mut UnsavedRows,
    /// The time of the system.
    pub(crate) now: SystemTime,
    /// Returns the time of an arrival, which never goes back.
    pub(crate) arrival: &'a dyn Fn() -> SystemTime,
    /// Whether more than purges has changed.
    pub(crate) is_lasting: bool,
}

/// How far another holder has got the records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FeedPosition {
    /// The last change that it has got.
    pub(crate) sent: u64,
    recounts: u64,
}

impl Replica {
    /// Creates a replica from the rows on disk. Notes the rows that are no longer needed.
    pub(crate) fn load(
        identity: Option<MemberIdentity>,
        writer: u32,
        mut rows: Vec<(String, Record)>,
        unsaved: &mut UnsavedRows,
    ) -> Self {
        let own = identity.as_ref().map(|identity| identity.id.clone()).unwrap_or_default();
        let seed = identity.as_ref().map(|identity| identity.seed.clone()).unwrap_or_default();
        let mut replica = Self {
            view: Table::default(),
            membership: Membership::new(own, seed),
            identity,
            by_writers: BTreeMap::new(),
            log: BTreeMap::new(),
            logged_decisions: HashSet::new(),
            replaced: ReplacedRecords::load(&mut rows),
            early: EarlyRevocations::load(&rows),
            last_change: 0,
            recounts: 0,
            membership_changes: 0,
            writer,
        };
        rows.sort_by_key(|(_, record)| record.received);
        replica.membership.learn(rows.iter().map(|(_, record)| record));
        replica.early.update(&replica.membership);
        for (key, record) in rows {
            let provenance = Provenance::Row { is_stamped: key != record.row_key(false) };
            match replica.store(Arc::new(record), provenance) {
                Some(stored) => unsaved.remove(&stored.replaced),
                None => unsaved.delete(key),
            }
        }
        replica
    }

    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns whether two members are recorded that were not removed.
    pub(crate) fn has_members(&self) -> bool {
        let members = self.view.list(MEMBER_FOLDER).filter_map(|record| record.member_in(MEMBER_FOLDER));
        members.filter(|member| self.membership.role(member).is_some()).nth(1).is_some()
    }

    /// Returns whether this node signs its records, and checks those of others.
    pub(crate) fn is_signing(&self) -> bool {
        self.identity.is_some() && self.membership.needs_signatures()
    }

    /// Returns whether a record can add anything.
    pub(crate) fn is_new(&self, record: &Record) -> bool {
        if record.is_purge() {
            self.view.is_new(record)
        } else if record.is_decision() {
            Decision::parse(record).is_some_and(|decision| !self.logged_decisions.contains(&decision.id))
                || self.early.contains(record)
        } else if record.signature.is_none() && self.is_signing() {
            record.is_about_member() || self.view.is_new(record)
        } else {
            self.by_writers.get(&record.writers().cloned()).is_none_or(|table| table.is_new(record))
        }
    }

    /// Adds records that need no check, all at once. Returns the last one that was new.
    pub(crate) fn add(
        &mut self,
        records: Vec<Record>,
        provenance: Provenance,
        context: &mut ChangeContext<'_>,
    ) -> Option<Arc<Record>> {
        let records: Vec<_> =
            records.into_iter().map(|record| Record { received: (context.arrival)(), ..record }).collect();
        let has_changed = self.membership.learn(&records);
        // A second revocation changes no standing, but ends what an early one has kept.
        let may_end_early = !self.early.is_empty() && records.iter().any(Record::defines_members);
        let mut added = None;
        for record in records {
            self.record_founders(&record, context);
            added = self.add_one(record, provenance, context).or(added);
        }
        self.membership_changes += u64::from(has_changed);
        if has_changed || may_end_early {
            self.recount(context.rows);
        }
        while self.view.count(true) > MAX_PURGES
            && let Some(folder) = self.view.fullest_purge_folder()
        {
            tracing::info!(
                folder,
                "the node has too many purges, and replaces those of a zone by one of all"
            );
            if self.add_own_purge(folder, FOLD, provenance, context).is_none() {
                break;
            }
        }
        added
    }

    /// Takes the founders and decisions of the cluster that this node joins.
    pub(crate) fn join(&mut self, records: Vec<Record>, context: &mut ChangeContext<'_>) {
        self.renew_access(&records, context);
        let own = self.identity.as_ref().map(|identity| format!("{MEMBER_FOLDER}{}", identity.id));
        self.discard(&own.unwrap_or_default(), context.rows);
        self.membership.resign_as_founder();
        self.add(records, Provenance::Write, context);
    }

    /// Returns whether a record would make this node a founder again, after it has joined another cluster.
    pub(crate) fn is_former_founding(&self, record: &Record) -> bool {
        let own = self.identity.as_ref().map(|identity| identity.id.as_str());
        let founder = record.member_in(MEMBER_FOLDER).filter(|_| record.signature.is_none());
        founder.is_some_and(|id| Some(id) == own && self.membership.is_invited(id))
    }

    /// Removes the records of a key without a trace.
    pub(crate) fn discard(&mut self, key: &str, rows: &mut UnsavedRows) {
        let mut slots = self.view.discard(key);
        slots.retain(|slot| slot.record.is_purge());
        slots.extend(self.by_writers.values_mut().flat_map(|table| table.discard(key)));
        slots.iter().for_each(|slot| _ = self.log.remove(&slot.change));
        rows.remove(&slots);
    }

    /// Returns the records that say who is a member, without the signed profiles.
    pub(crate) fn roster(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.log.values().map(|logged| &logged.record).filter(|record| record.defines_members())
    }

    /// Returns whether this node or its seed is the first known writer of a value with a key, or below a folder. A record of
    /// another member may hide that value.
    pub(crate) fn has_written(&self, key: &str) -> bool {
        let is_own = |writers: Option<&Writers>| {
            writers.is_none_or(|by| by.all().all(|id| self.membership.is_self(id)))
        };
        let own_tables = self.by_writers.iter().filter(|(writers, _)| is_own(writers.as_ref()));
        let mut records = own_tables
            .flat_map(|(_, table)| table.list(key))
            .filter(|record| !record.is_deleted && (key.ends_with('/') || record.key == key));
        records.any(|record| {
            self.copies_of(record)
                .min_by_key(|slot| slot.change)
                .is_some_and(|first| is_own(first.record.writers()))
        })
    }

    /// Returns the records of sites and zones that have ceased to count, and that nothing keeps or replaces.
    pub(crate) fn undone(&self) -> impl Iterator<Item = &Arc<Record>> {
        let void = self.log.values().filter(|logged| !logged.counts).map(|logged| &logged.record);
        void.filter(|record| {
            !record.is_purge()
                && !record.is_decision()
                && !record.is_about_member()
                && self.view.is_new(record)
        })
    }

    /// Returns whether a holder at this position has got all records.
    pub(crate) fn is_sent(&self, position: FeedPosition) -> bool {
        position.sent == self.last_change && position.recounts == self.recounts
    }

    /// Passes the records after a position to `take` while it returns true, and advances the position. Returns whether all were
    /// taken. After a recount, it begins again, because hidden records may have become visible.
    pub(crate) fn send(
        &self,
        position: &mut FeedPosition,
        mut take: impl FnMut(&Arc<Record>) -> bool,
    ) -> bool {
        if position.recounts != self.recounts {
            *position = FeedPosition { sent: 0, recounts: self.recounts };
        }
        for (change, logged) in self.log.range((Bound::Excluded(position.sent), Bound::Unbounded)) {
            if self.is_needed_by_others(logged) && !take(&logged.record) {
                return false;
            }
            position.sent = *change;
        }
        // The last changes may have been discarded.
        position.sent = self.last_change;
        true
    }

    fn is_needed_by_others(&self, Logged { record, counts }: &Logged) -> bool {
        if record.is_purge() || record.defines_members() {
            return !self.early.is_withheld(record);
        }
        let is_visible = *counts
            && self.membership.counts(record)
            && self.view.get(&record.key).is_some_and(|shown| shown.has_content_of(record));
        is_visible && (record.signature.is_some() || !self.has_signed_copy(record, &self.membership))
    }

    /// Returns whether the content of a record also has a signature that counts.
    fn has_signed_copy(&self, record: &Record, membership: &Membership) -> bool {
        self.copies_of(record).any(|copy| copy.record.signature.is_some() && membership.counts(&copy.record))
    }

    /// Returns the records of all writers with the content of this one.
    fn copies_of<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a Slot> {
        let slots = self.by_writers.values().filter_map(|table| table.slot(&record.key));
        slots.filter(|slot| slot.record.has_content_of(record))
    }

    /// Stores an empty profile for each writer that is a member only by the seed or the key of this node. Other members learn
    /// of it that way, and its records still count if these change.
    fn record_founders(&mut self, record: &Record, context: &mut ChangeContext<'_>) {
        for writer in record.writers().into_iter().flat_map(Writers::all) {
            if self.membership.is_self(writer) && self.membership.is_unrecorded(writer) {
                self.add(vec![empty_profile(writer)], Provenance::Write, context);
            }
        }
    }

    fn add_one(
        &mut self,
        record: Record,
        provenance: Provenance,
        context: &mut ChangeContext<'_>,
    ) -> Option<Arc<Record>> {
        let added = Arc::new(record);
        let stored = self.store(Arc::clone(&added), provenance)?;
        context.rows.remove(&stored.replaced);
        self.replaced.keep(&stored.replaced, context.rows);
        context.rows.put(stored.row_key, Arc::clone(&added));
        context.is_lasting |= !added.is_purge();
        // The writer of a fold may not have known the purges that it replaces here. One of the whole folder stands for them.
        let is_own = added.stamp.writer == self.writer
            && added.writers().is_none_or(|writers| self.membership.is_self(&writers.signer));
        if added.is_fold() && !is_own && stored.replaced.iter().any(|old| !added.has_writer_of(&old.record)) {
            self.add_own_purge(added.key.clone(), &[], provenance, context);
        }
        Some(added)
    }

    fn add_own_purge(
        &mut self,
        folder: String,
        value: &[u8],
        provenance: Provenance,
        context: &mut ChangeContext<'_>,
    ) -> Option<Arc<Record>> {
        let stamp = self.next_stamp(&folder, context.now);
        let purge = self.signed(Record::new(folder, stamp, Some(value.to_vec())));
        self.record_founders(&purge, context);
        self.add_one(Record { received: (context.arrival)(), ..purge }, provenance, context)
    }

    /// Puts a record into its table and the log, unless a known one replaces it.
    fn store(&mut self, record: Arc<Record>, provenance: Provenance) -> Option<StoredRecord> {
        let change = self.last_change + 1;
        let counts = !record.is_purge() && (self.membership.counts(&record) || self.early.keeps(&record));
        let stored = if record.is_decision() {
            let id = Decision::parse(&record)
                .map(|decision| decision.id)
                .filter(|id| self.logged_decisions.insert(*id))?;
            StoredRecord { row_key: self.early.row_key(&record, id), replaced: Vec::new() }
        } else {
            let table = if record.is_purge() {
                &mut self.view
            } else {
                self.by_writers.entry(record.writers().cloned()).or_default()
            };
            let merged = table.merge(change, Arc::clone(&record), provenance)?;
            StoredRecord { row_key: merged.added.row_key(), replaced: merged.replaced }
        };
        stored.replaced.iter().for_each(|old| _ = self.log.remove(&old.change));
        if counts {
            self.view.merge(change, Arc::clone(&record), Provenance::Write);
        }
        self.log.insert(change, Logged { record, counts });
        self.last_change = change;
        Some(stored)
    }

    /// Builds the view again if the rights of the members let other records count. Readers of changes then get all of it.
    fn recount(&mut self, rows: &mut UnsavedRows) {
        self.early.update(&self.membership);
        let undone_before = self.undone().count();
        let mut has_changed = false;
        for logged in self.log.values_mut().filter(|logged| !logged.record.is_purge()) {
            let counts = self.membership.counts(&logged.record) || self.early.keeps(&logged.record);
            if std::mem::replace(&mut logged.counts, counts) != counts {
                rows.recount(&logged.record, counts);
                has_changed = true;
            }
        }
        if !has_changed {
            return;
        }
        self.recounts += 1;
        self.view.keep_only_purges();
        for logged in self.log.values().filter(|logged| logged.counts) {
            self.last_change += 1;
            self.view.merge(self.last_change, Arc::clone(&logged.record), Provenance::Write);
        }
        if self.undone().count() > undone_before {
            tracing::warn!(
                "changes of a member that has lost its rights are undone; `pop doctor` names them"
            );
        }
    }
}

/// The rows that a new record changes.
struct StoredRecord {
    row_key: String,
    replaced: Vec<Slot>,
}

/// Returns the record that makes a node a founder, and gives way to any profile of it.
pub(crate) fn empty_profile(id: &str) -> Record {
    let profile = Record::new(format!("{MEMBER_FOLDER}{id}"), Stamp::default(), Some(Vec::new()));
    Record { received: SystemTime::UNIX_EPOCH, ..profile }
}
