//! The handle that reads, writes and stores records.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use pop_store::{Batch, KeyValueError, KeyValueStore};
use pop_task::{Pool, error_chain};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::records::members::{BACKING_STORE, Confirmations, Holders};
use crate::records::record::{CACHE_FOLDER, FOLD, Record, RecordError, Update, from_micros, to_micros};
use crate::records::replica::{ChangeContext, Replica};
use crate::records::signature::MemberIdentity;
use crate::records::storage::{UnsavedRows, read_rows};
use crate::records::table::Provenance;
use crate::records::view_marks::ViewMarks;

/// The number of records outside of [`CACHE_FOLDER`], including deletions, at which writes to new
/// keys fail. Members may send twice as many, because several can fill the last places at once.
pub const MAX_RECORDS: usize = 250_000;
/// The table with one row, which exists once the node has read the records of another holder.
const HAS_READ: &str = "records/read";
/// The table with the time of the last contact with each holder, by its name.
const HOLDERS: &str = "records/holders";
/// How long a node waits after its start for members that it knows. Then it is probably alone.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a node that knows none: it is the only member, or its volume is new.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long after its start a node waits at most, while a member is still sending the missed records.
const MAX_CATCH_UP: Duration = Duration::from_secs(300);
/// How long a writer waits for holders that are connected, but do not answer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to the records of a node. Clones share them.
///
/// Reads come from memory. A write is durable and visible on this node when it returns, and is on its way to the
/// members; [`Self::replicated`] waits for them. If the future of a write is dropped, the write may still happen. One
/// that fails with [`RecordError::NotDurable`] has happened, and [`Self::flush`] stores it later.
#[derive(Clone, Debug)]
pub struct Records(pub(crate) Arc<SharedRecords>);

pop_os::thread_safe!(Records { 0 });

#[derive(Debug)]
pub(crate) struct SharedRecords {
    pub(crate) replica: RwLock<Replica>,
    marks: ViewMarks,
    pub(crate) holders: watch::Sender<Holders>,
    changed: watch::Sender<()>,
    lasting_changed: watch::Sender<()>,
    /// Locked from the choice of a stamp until the rows are written. Readers do not wait for it.
    unsaved: Mutex<UnsavedRows>,
    /// Why records are only in memory.
    failure: Mutex<Option<String>>,
    /// The last result of [`Records::now`], in microseconds.
    clock: AtomicU64,
    /// The last change that is known to be on disk.
    synced: AtomicU64,
    opened: Instant,
    /// When the node started, or when a member last sent a part of the records that the node has missed.
    waiting_since: Mutex<Instant>,
    pub(crate) state: KeyValueStore,
    pool: Pool,
}

/// The options of [`Records::open`].
#[derive(Debug, Default)]
pub struct RecordOptions {
    /// Whether members or a backing store may have newer records.
    pub is_shared: bool,
    /// The keys of the node. Without them, it neither signs nor checks records.
    pub identity: Option<MemberIdentity>,
}

impl Records {
    /// Loads the records. Blocks the thread.
    ///
    /// # Errors
    /// The store fails, or a record is damaged.
    pub fn open(state: KeyValueStore, pool: Pool, options: RecordOptions) -> Result<Self, RecordError> {
        let RecordOptions { is_shared, identity } = options;
        let (mut holders, now) = (Holders::default(), SystemTime::now());
        let writer = u32::try_from(RandomState::new().hash_one(now) >> 32).unwrap_or_default();
        let rows = read_rows(&state)?;
        let last_arrival = rows.iter().map(|(_, record)| to_micros(record.received)).max();
        let mut unsaved = UnsavedRows::default();
        let replica = Replica::load(identity, writer, rows, &mut unsaved);
        let is_shared = is_shared || replica.has_members();
        holders.is_current = !is_shared;
        holders.has_read = !is_shared || replica.view.count(false) > 0 || state.get(HAS_READ, &[])?.is_some();
        for (name, time) in if is_shared { state.scan(HOLDERS, &[])? } else { Vec::new() } {
            let time = from_micros(time.try_into().map_or(0, u64::from_be_bytes));
            holders.remember(String::from_utf8_lossy(&name).into_owned(), time, now);
        }
        Ok(Self(Arc::new(SharedRecords {
            clock: AtomicU64::new(last_arrival.unwrap_or_default()),
            synced: AtomicU64::new(replica.last_change()),
            marks: ViewMarks::of(&replica),
            replica: RwLock::new(replica),
            holders: watch::Sender::new(holders),
            changed: watch::Sender::new(()),
            lasting_changed: watch::Sender::new(()),
            unsaved: Mutex::new(unsaved),
            failure: Mutex::default(),
            opened: Instant::now(),
            waiting_since: Mutex::new(Instant::now()),
            state,
            pool,
        })))
    }

    /// Returns the record with a key.
    pub fn get(&self, key: &str) -> Option<Arc<Record>> {
        self.0.replica.read().view.get(key).filter(|record| !record.is_deleted).cloned()
    }

    /// Returns the records whose keys start with `prefix`, in the order of their keys.
    pub fn list(&self, prefix: &str) -> Vec<Arc<Record>> {
        self.0.replica.read().view.list(prefix).filter(|record| !record.is_deleted).cloned().collect()
    }

    /// Returns the last record of [`Self::list`]: for a history, the newest.
    pub fn last(&self, prefix: &str) -> Option<Arc<Record>> {
        self.0.replica.read().view.list(prefix).rfind(|record| !record.is_deleted).cloned()
    }

    /// Returns [`Self::last`] for each folder directly below `folder`, without reading their other records.
    pub fn last_of_each(&self, folder: &str) -> Vec<Arc<Record>> {
        self.0.replica.read().view.last_of_each(folder)
    }

    /// Like [`Self::last_of_each`], only for the folders whose names are one label and `domain`. `folder` is at the top, like `site/`.
    pub fn last_of_subdomains(&self, folder: &str, domain: &str) -> Vec<Arc<Record>> {
        self.0.replica.read().view.last_of_subdomains(folder, domain)
    }

    /// Returns when the last record with a key has arrived on this node. For a purge, that need not be the one with the
    /// greatest stamp.
    pub fn last_arrival(&self, key: &str) -> Option<SystemTime> {
        let table = &self.0.replica.read().view;
        table.get_all(key).filter(|record| !record.is_deleted).map(|record| record.received).max()
    }

    /// Like [`Self::last_arrival`], for all keys that are `folder` and a beginning of `name`.
    pub fn last_arrival_of_prefix(&self, folder: &str, name: &str) -> Option<SystemTime> {
        let table = &self.0.replica.read().view;
        let found = table.prefixes_of(folder, name).into_iter();
        found.filter(|record| !record.is_deleted).map(|record| record.received).max()
    }

    /// Returns the number of purges, or `None` if a member or a backing store may need them.
    pub fn count_unshared_purges(&self) -> Option<usize> {
        let is_alone = self.0.holders.borrow().is_empty();
        is_alone.then(|| self.0.replica.read().view.count(true))
    }

    /// Drops the purges up to an arrival without a trace, unless they are shared. If the future is dropped, that may still happen.
    pub async fn discard_purges(&self, until: SystemTime) {
        let shared = Arc::clone(&self.0);
        let discard = move || {
            let is_alone = shared.holders.borrow().is_empty();
            let mut unsaved = shared.unsaved.lock();
            let is_old =
                |key: &String| shared.replica.read().view.get_all(key).all(|one| one.received <= until);
            let keys =
                Vec::from_iter(shared.replica.read().view.list(CACHE_FOLDER).map(|one| one.key.clone()));
            // Readers wait only for one key.
            for key in keys.into_iter().filter(|key| is_alone && is_old(key)) {
                shared.replica.write().discard(&key, &mut unsaved);
            }
        };
        // Fails only if the node is stopping.
        let _ = self.0.pool.run(discard).await;
    }

    /// Returns when the last record in [`CACHE_FOLDER`] has arrived on this node.
    pub fn last_purge(&self) -> Option<SystemTime> {
        self.0.marks.last_purge()
    }

    /// Returns the cursor for [`Self::changes`] after the last change.
    pub fn version(&self) -> u64 {
        self.0.marks.version()
    }

    /// Returns a time that is later than all earlier results and all arrivals of records, and earlier than all that
    /// follow. It is that of the system, unless this has been set back.
    pub fn now(&self) -> SystemTime {
        self.0.now()
    }

    /// Makes [`Self::now`] later than a result from an earlier run. Call it before any record is written or received.
    pub fn advance_clock(&self, time: SystemTime) {
        self.0.clock.fetch_max(to_micros(time), Ordering::SeqCst);
    }

    /// Returns a receiver like [`Self::subscribe`] that ignores purges.
    pub fn subscribe_lasting(&self) -> watch::Receiver<()> {
        self.0.lasting_changed.subscribe()
    }

    /// Returns a receiver that is marked as changed after each write of any member. A member confirms a write once
    /// reads return it, and does not wait for receivers.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Returns the records that have arrived since `cursor`, and advances it. A cursor starts at 0 in each process.
    /// Deletions are left out.
    pub fn changes(&self, cursor: &mut u64) -> Vec<Arc<Record>> {
        let table = &self.0.replica.read().view;
        let changes = table.changes_after(std::mem::replace(cursor, table.last_change()));
        changes.map(|(_, record)| record).filter(|record| !record.is_deleted).cloned().collect()
    }

    /// Returns the records and deletions outside of [`CACHE_FOLDER`], in the order of their keys.
    pub fn lasting(&self) -> Update {
        let replica = self.0.replica.read();
        let visible = replica.view.list("").filter(|record| !record.is_purge() && !record.defines_members());
        let mut records: Vec<_> = visible.chain(replica.roster()).cloned().collect();
        records.sort_by(|one, other| (&one.key, one.stamp).cmp(&(&other.key, other.stamp)));
        Update { records, is_complete: true, is_current: false }
    }

    /// Sets the value of a key. If the key ends with `/`, this also deletes all records below it.
    ///
    /// # Errors
    /// A limit is exceeded, or the store fails.
    pub async fn put(&self, key: &str, value: Vec<u8>) -> Result<Arc<Record>, RecordError> {
        let key = key.to_owned();
        self.write(move |replica| {
            Record::new(key.clone(), replica.next_stamp(&key, SystemTime::now()), Some(value))
        })
        .await
    }

    /// Sets and deletes (`None`) several keys in this order, all or none, with one sync. Without any, it returns at once.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn write_many(&self, changes: Vec<(String, Option<Vec<u8>>)>) -> Result<(), RecordError> {
        if changes.is_empty() {
            return Ok(());
        }
        let draft = move |replica: &Replica| {
            let now = SystemTime::now();
            let mut earliest = 0;
            let draft_one = |(key, value): (String, Option<Vec<u8>>)| {
                let mut stamp = replica.next_stamp(&key, now);
                stamp.time = stamp.time.max(earliest);
                earliest = stamp.time.saturating_add(1);
                replica.draft(Record::new(key, stamp, value))
            };
            changes.into_iter().map(draft_one).collect()
        };
        self.write_all(draft, MAX_RECORDS).await.map(drop)
    }

    /// Replaces the purges of all writers in a folder, whose name ends with `/`, by one of the whole folder.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn fold(&self, folder: &str) -> Result<(), RecordError> {
        self.put(folder, FOLD.to_vec()).await.map(drop)
    }

    /// Adds a record whose key is `folder` followed by its stamp, so that it sorts after all that were appended before.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn append(&self, folder: &str, value: Vec<u8>) -> Result<Arc<Record>, RecordError> {
        let folder = folder.to_owned();
        self.write(move |replica| {
            let stamp = replica.next_stamp(&folder, SystemTime::now());
            Record::new(format!("{folder}{stamp}"), stamp, Some(value))
        })
        .await
    }

    /// Deletes the record with a key. If the key ends with `/`, this also deletes all records below it.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn delete(&self, key: &str) -> Result<(), RecordError> {
        let key = key.to_owned();
        self.write(move |replica| Record::new(key.clone(), replica.next_stamp(&key, SystemTime::now()), None))
            .await
            .map(drop)
    }

    /// Deletes all but the `keep` newest records in a folder, whose name ends with `/`. This leaves a single deletion.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn trim(&self, folder: &str, keep: usize) -> Result<(), RecordError> {
        let mut stamps: Vec<_> = self.list(folder).iter().map(|record| record.stamp).collect();
        stamps.sort_unstable();
        let Some(stamp) = stamps.into_iter().nth_back(keep) else { return Ok(()) };
        let deletion = Record::new(folder.to_owned(), stamp, None);
        self.write(move |_| deletion).await.map(drop)
    }

    /// Waits until the reachable members and the backing store have stored all records that this node has now, at most
    /// for ten seconds. Cancel safe.
    pub async fn replicated(&self) -> Confirmations {
        let (change, mut holders) = (self.0.replica.read().last_change(), self.0.holders.subscribe());
        // After a timeout, the result names those that are late.
        let _ = timeout(CONFIRM_TIMEOUT, holders.wait_for(|holders| holders.is_settled(change))).await;
        self.0.holders.borrow().confirmations(change, SystemTime::now())
    }

    /// Waits like [`Self::replicated`] for one holder, and returns whether it has the records. Cancel safe.
    pub async fn replicated_to(&self, name: &str) -> bool {
        let (change, mut holders) = (self.0.replica.read().last_change(), self.0.holders.subscribe());
        let settled = holders.wait_for(|holders| holders.outcome(name, change).is_some());
        let outcome = timeout(CONFIRM_TIMEOUT, settled).await;
        outcome.is_ok_and(|holders| holders.is_ok_and(|holders| holders.outcome(name, change) == Some(true)))
    }

    /// Returns whether a holder is connected and is expected to confirm writes.
    pub fn is_reachable(&self, name: &str) -> bool {
        self.0.holders.borrow().outcome(name, u64::MAX).is_none()
    }

    /// Waits until this node has learned what was written while it was away, or has heard from no member for up to
    /// ten seconds. From then on, it returns at once, and is cheap enough for each request. Cancel safe.
    pub async fn caught_up(&self) {
        while let Some(deadline) = self.catch_up_deadline() {
            let mut holders = self.0.holders.subscribe();
            // The loop looks at both outcomes.
            let _ = timeout_at(deadline, holders.wait_for(|holders| holders.is_current)).await;
        }
    }

    /// Returns whether [`Self::caught_up`] would return at once.
    pub fn is_caught_up(&self) -> bool {
        self.0.marks.is_caught_up(|| {
            self.0.holders.borrow().is_current || self.0.waiting_since.lock().elapsed() >= CATCH_UP_TIMEOUT
        }) || self.catch_up_deadline().is_none()
    }

    /// Returns whether the node may have sites that it does not know at all: its volume has never got the records, and
    /// it still waits for members, or cannot read its backing store. Cheap enough for each request.
    pub fn is_blank(&self) -> bool {
        let holders = self.0.holders.borrow();
        let (has_read, lacks_backing_store) = (holders.has_read, holders.lacks_backing_store());
        drop(holders);
        lacks_backing_store || (!has_read && !self.is_caught_up())
    }

    /// Returns why records are only in memory, or `None` if all are stored.
    pub fn storage_failure(&self) -> Option<String> {
        self.0.failure.lock().clone()
    }

    /// Tries again to store the records that are only in memory. If the future is dropped, that may still happen.
    pub async fn flush(&self) {
        if self.storage_failure().is_some() {
            let shared = Arc::clone(&self.0);
            // The outcome is in `failure`.
            let _ = self.0.pool.run(move || shared.save()).await;
        }
    }

    /// Records that a holder cannot be read, so that requests do not wait for it.
    pub fn on_unreadable(&self, name: &str) {
        self.0.holders.send_modify(|holders| holders.on_sent_all(name, false));
    }

    /// Records that a member has another version. It is reported as missing, and neither writers nor the start wait for it.
    pub fn on_incompatible(&self, name: &str) {
        self.0.holders.send_modify(|holders| holders.on_incompatible(name));
    }

    /// Waits until a holder has sent all its records, at most for ten seconds. Returns whether it has. Cancel safe.
    pub async fn received_from(&self, name: &str) -> bool {
        let mut holders = self.0.holders.subscribe();
        timeout(CONFIRM_TIMEOUT, holders.wait_for(|holders| holders.has_sent_all(name))).await.is_ok()
    }

    /// Forgets a holder that will not return, so that it is neither waited for nor reported as missing. Cancel safe.
    pub async fn forget_holder(&self, name: &str) {
        self.0.holders.send_modify(|holders| holders.forget(name));
        let (state, row) = (self.0.state.clone(), Batch::new().delete(HOLDERS, name));
        // A row that stays expires after a week.
        let _ = self.0.pool.run(move || state.apply_unsynced(row)).await;
    }

    /// Drops the records with these keys without a deletion, which is durable with the next write. Does nothing if another
    /// holder could bring them back. If the future is dropped, they may still be dropped.
    pub async fn discard(&self, keys: Vec<String>) {
        if self.0.holders.borrow().is_empty() {
            let shared = Arc::clone(&self.0);
            let discard = move || {
                let (mut unsaved, mut replica) = (shared.unsaved.lock(), shared.replica.write());
                keys.iter().for_each(|key| replica.discard(key, &mut unsaved));
            };
            // Fails only if the node is stopping.
            let _ = self.0.pool.run(discard).await;
        }
    }

    /// Records that a holder has connected, so that writers wait for it until its [`Feed`](crate::records::Feed) is dropped.
    pub fn on_connected(&self, name: &str) {
        self.0.holders.send_modify(|holders| holders.on_connected(name));
    }

    /// Merges the records of another holder, and returns when they are durable. Those that cannot be stored apply
    /// nevertheless; [`Self::storage_failure`] reports that. The holder is trusted, so no signature is checked.
    ///
    /// # Errors
    /// A limit is exceeded.
    pub async fn receive(&self, name: &str, update: Update) -> Result<(), RecordError> {
        let Update { records, is_complete, is_current } = update;
        if !records.is_empty() {
            let prepare = move |replica: &Replica| {
                let records = records.into_iter().map(Arc::unwrap_or_clone);
                records.filter(|record| !replica.is_former_founding(record)).collect()
            };
            self.take(prepare, |replica, records, context| {
                _ = replica.add(records, Provenance::Write, context)
            })
            .await?;
        }
        self.on_update(name, is_complete, is_current).await
    }

    /// Passes the new ones of the records from `prepare` to `apply`, and returns its result when they are durable, or when that
    /// has failed. Readers do not wait for `prepare`.
    pub(crate) async fn take<T: Send + 'static>(
        &self,
        prepare: impl FnOnce(&Replica) -> Vec<Record> + Send + 'static,
        apply: impl FnOnce(&mut Replica, Vec<Record>, &mut ChangeContext<'_>) -> T + Send + 'static,
    ) -> Result<T, RecordError> {
        let shared = Arc::clone(&self.0);
        let merge = move || {
            let result = shared.merge(|replica| Ok(prepare(replica)), apply, 2 * MAX_RECORDS)?;
            // After a failure, each attempt would encode all that has arrived since, so that is left to `flush`.
            if shared.failure.lock().is_none() {
                let _ = shared.save();
            }
            Ok(result)
        };
        self.0.pool.run(merge).await?
    }

    /// Records that the records of an update from a holder were merged.
    pub(crate) async fn on_update(
        &self,
        name: &str,
        is_complete: bool,
        is_current: bool,
    ) -> Result<(), RecordError> {
        if !is_complete && self.catch_up_deadline().is_some() && self.0.opened.elapsed() < MAX_CATCH_UP {
            *self.0.waiting_since.lock() = Instant::now();
        }
        let (now, mut is_outdated) = (SystemTime::now(), false);
        self.0.holders.send_modify(|holders| is_outdated = holders.on_contact(name, now));
        // Members that are all blank have nothing to tell each other.
        let is_read = is_complete
            && (is_current || name == BACKING_STORE || self.0.replica.read().view.count(false) > 0);
        let mut rows = Batch::new();
        if is_outdated {
            rows = rows.put(HOLDERS, name, to_micros(now).to_be_bytes());
        }
        if is_read && !self.0.holders.borrow().has_read && self.storage_failure().is_none() {
            rows = rows.put(HAS_READ, [], []);
        }
        if !rows.is_empty() {
            let state = self.0.state.clone();
            // Without these rows, the next start only waits for other holders than it should.
            let _ = self.0.pool.run(move || state.apply_unsynced(rows)).await?;
        }
        if is_complete {
            self.0.holders.send_modify(|holders| {
                holders.on_sent_all(name, is_current);
                holders.has_read |= is_read;
            });
        }
        Ok(())
    }

    /// Returns when this node stops waiting for members, or `None` if it no longer waits.
    fn catch_up_deadline(&self) -> Option<Instant> {
        let holders = self.0.holders.borrow();
        let limit = if holders.is_empty() { DISCOVERY_TIMEOUT } else { CATCH_UP_TIMEOUT };
        Some(*self.0.waiting_since.lock() + limit)
            .filter(|deadline| !holders.is_current && Instant::now() < *deadline)
    }

    /// Stores the record that `make` returns as one of this node.
    async fn write(
        &self,
        make: impl FnOnce(&Replica) -> Record + Send + 'static,
    ) -> Result<Arc<Record>, RecordError> {
        let written =
            self.write_all(move |replica| Ok(vec![replica.draft(make(replica))?]), MAX_RECORDS).await?;
        Ok(written.expect("a successful write has made the record"))
    }

    /// Stores the records that `make` returns, all or none, unless the node has `limit` records. Returns the last one.
    pub(crate) async fn write_all(
        &self,
        make: impl FnOnce(&Replica) -> Result<Vec<Record>, RecordError> + Send + 'static,
        limit: usize,
    ) -> Result<Option<Arc<Record>>, RecordError> {
        // Otherwise a node with a new volume and a slow clock would write records that are already replaced.
        self.caught_up().await;
        let (shared, has_members) = (Arc::clone(&self.0), self.0.holders.borrow().has_members());
        let provenance = if has_members { Provenance::Write } else { Provenance::LoneWrite };
        let write = move || {
            let mut made = None;
            let make = |replica: &Replica| make(replica).inspect(|records| made = records.last().cloned());
            let added = shared.merge(
                make,
                |replica, records, context| replica.add(records, provenance, context),
                limit,
            )?;
            shared.save().map_err(RecordError::NotDurable)?;
            Ok(added.or(made.map(Arc::new)))
        };
        self.0.pool.run(write).await?
    }

    /// Writes records with their stamps as those of this node, all or none, without waiting for members. A migration calls it
    /// before the node exchanges records. Of two records with one key and one stamp, a deletion stays, or else the greater value.
    /// A member that only serves writes nothing. Blocks the thread.
    ///
    /// # Errors
    /// A record is too large, or the store fails.
    pub fn write_at_start(&self, records: Vec<Record>) -> Result<(), RecordError> {
        let sign = |replica: &Replica| records.into_iter().map(|one| replica.draft(one)).collect();
        let merged = self.0.merge(
            sign,
            |replica, records, context| _ = replica.add(records, Provenance::Write, context),
            usize::MAX,
        );
        match merged {
            Ok(()) => Ok(self.0.save()?),
            Err(RecordError::NotAllowed) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Durably drops the records with these keys without a deletion, so that other holders can send them again. Call it before the
    /// node exchanges records. Blocks the thread.
    ///
    /// # Errors
    /// The store fails.
    pub fn discard_at_start(&self, keys: &[String]) -> Result<(), RecordError> {
        if keys.is_empty() {
            return Ok(());
        }
        let mut unsaved = self.0.unsaved.lock();
        for key in keys {
            self.0.replica.write().discard(key, &mut unsaved);
        }
        unsaved.save_with_deletions(&self.0.state)?;
        Ok(self.0.state.sync()?)
    }
}

impl SharedRecords {
    fn now(&self) -> SystemTime {
        let system = to_micros(SystemTime::now());
        let next = |last: u64| system.max(last.saturating_add(1));
        let last = self.clock.try_update(Ordering::SeqCst, Ordering::SeqCst, |last| Some(next(last)));
        from_micros(next(last.unwrap_or_else(|last| last)))
    }

    /// Passes the new ones of the records from `make` to `apply`, which changes the memory. Blocks the thread.
    fn merge<T>(
        &self,
        make: impl FnOnce(&Replica) -> Result<Vec<Record>, RecordError>,
        apply: impl FnOnce(&mut Replica, Vec<Record>, &mut ChangeContext<'_>) -> T,
        limit: usize,
    ) -> Result<T, RecordError> {
        let mut unsaved = self.unsaved.lock();
        let replica = self.replica.read();
        let mut records = make(&replica)?;
        records.retain(|record| replica.is_new(record));
        for record in &records {
            record.check()?;
            // A folder that replaces records makes room.
            let is_known = |known: &Arc<Record>| known.key == record.key || record.key.ends_with('/');
            let count = replica.view.count(record.is_purge());
            if count >= limit
                && !record.is_decision()
                && !replica.view.list(&record.key).next().is_some_and(is_known)
            {
                return Err(RecordError::Full(count));
            }
        }
        let before = replica.last_change();
        drop(replica);
        let arrival = || self.now();
        let mut context = ChangeContext {
            rows: &mut unsaved,
            now: SystemTime::now(),
            arrival: &arrival,
            is_lasting: false,
        };
        // Readers see all of these records or none.
        let mut replica = self.replica.write();
        let result = apply(&mut replica, records, &mut context);
        let has_changed = replica.last_change() != before;
        self.marks.update(&replica);
        drop(replica);
        if has_changed {
            self.changed.send_replace(());
        }
        if context.is_lasting {
            self.lasting_changed.send_replace(());
        }
        Ok(result)
    }

    /// Makes all records durable, and notes the outcome. Blocks the thread.
    fn save(&self) -> Result<(), KeyValueError> {
        let mut unsaved = self.unsaved.lock();
        let (change, written) = (self.replica.read().last_change(), unsaved.save(&self.state));
        drop(unsaved);
        // Also without rows: another thread may have written them, and not have synced them yet.
        let saved = written.and_then(|()| {
            if self.synced.load(Ordering::Acquire) < change { self.state.sync() } else { Ok(()) }
        });
        let mut failure = self.failure.lock();
        match &saved {
            Ok(()) => {
                self.synced.fetch_max(change, Ordering::Release);
                // A later change may have failed, or have been left to `flush`.
                if failure.take_if(|_| self.replica.read().last_change() == change).is_some() {
                    tracing::info!("all deploys and purges are stored again");
                }
            }
            Err(error) => {
                let error = error_chain(error);
                if failure.replace(error.clone()).is_none() {
                    tracing::error!(error, "cannot store deploys and purges; they apply from memory");
                }
            }
        }
        saved
    }
}
