//! The handle that reads, writes and stores records.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use pop_store::{Batch, KeyValueStore};
use pop_task::Pool;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::members::{Confirmations, Holders};
use crate::record::{CACHE_FOLDER, Record, RecordError, Update, from_micros, to_micros};
use crate::table::Table;

/// The number of records, including deletions, at which writes to new keys fail. Members may send twice as many,
/// because several can fill the last places at once.
pub const MAX_RECORDS: usize = 250_000;
/// The table of the records, by their keys.
const RECORDS: &str = "records";
/// The table with the time of the last contact with each holder, by its name.
const HOLDERS: &str = "records/holders";
/// How long a node waits after its start for members that it knows. Then it is probably alone.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a node that knows none: it is the only member, or its volume is new.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a writer waits for holders that are connected, but do not answer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to the records of a node. Clones share them.
///
/// Reads come from memory. A write is durable and visible on this node when it returns, and is on its way to the
/// members; [`Self::replicated`] waits for them. If the future of a write is dropped, the write may still happen.
#[derive(Clone, Debug)]
pub struct Records(pub(crate) Arc<SharedRecords>);

#[derive(Debug)]
pub(crate) struct SharedRecords {
    pub(crate) table: RwLock<Table>,
    pub(crate) holders: watch::Sender<Holders>,
    changed: watch::Sender<()>,
    /// Locked from the choice of a stamp until the record is in the table. Readers do not wait for it.
    writing: Mutex<()>,
    /// The last change that is known to be on disk.
    synced: AtomicU64,
    writer: u32,
    opened: Instant,
    state: KeyValueStore,
    pool: Pool,
}

impl Records {
    /// Loads the records. `is_shared` says whether members or a backing store may have newer ones. Blocks the thread.
    ///
    /// # Errors
    /// The store fails, or a record is damaged.
    pub fn open(state: KeyValueStore, pool: Pool, is_shared: bool) -> Result<Self, RecordError> {
        let (mut table, mut holders, now) = (Table::default(), Holders::default(), SystemTime::now());
        let mut replaced = Batch::new();
        for (key, row) in state.scan(RECORDS, &[])? {
            let unreadable = || RecordError::Unreadable(String::from_utf8_lossy(&key).into_owned());
            let keys = table.merge(Record::from_row(&row).ok_or_else(unreadable)?);
            replaced = keys.iter().fold(replaced, |batch, key| batch.delete(RECORDS, key));
        }
        if !replaced.is_empty() {
            state.apply_unsynced(replaced)?;
        }
        holders.is_current = !is_shared;
        for (name, time) in if is_shared { state.scan(HOLDERS, &[])? } else { Vec::new() } {
            let time = from_micros(time.try_into().map_or(0, u64::from_be_bytes));
            holders.remember(String::from_utf8_lossy(&name).into_owned(), time, now);
        }
        Ok(Self(Arc::new(SharedRecords {
            synced: AtomicU64::new(table.last_change()),
            table: RwLock::new(table),
            holders: watch::Sender::new(holders),
            changed: watch::Sender::new(()),
            writing: Mutex::new(()),
            writer: u32::try_from(RandomState::new().hash_one(now) >> 32).unwrap_or_default(),
            opened: Instant::now(),
            state,
            pool,
        })))
    }

    /// Returns the record with a key.
    pub fn get(&self, key: &str) -> Option<Arc<Record>> {
        self.0.table.read().get(key).filter(|record| !record.is_deleted).cloned()
    }

    /// Returns the records whose keys start with `prefix`, in the order of their keys.
    pub fn list(&self, prefix: &str) -> Vec<Arc<Record>> {
        self.0.table.read().list(prefix).filter(|record| !record.is_deleted).cloned().collect()
    }

    /// Returns the last record of [`Self::list`]: for a history, the newest.
    pub fn last(&self, prefix: &str) -> Option<Arc<Record>> {
        self.0.table.read().list(prefix).rfind(|record| !record.is_deleted).cloned()
    }

    /// Returns a receiver that is marked as changed after each write of any member. A member confirms a write once
    /// reads return it, and does not wait for receivers.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Returns the records that have arrived since `cursor`, and advances it. A cursor starts at 0 in each process.
    /// Deletions are left out.
    pub fn changes(&self, cursor: &mut u64) -> Vec<Arc<Record>> {
        let table = self.0.table.read();
        let changes = table.changes_after(std::mem::replace(cursor, table.last_change()));
        changes.map(|(_, record)| record).filter(|record| !record.is_deleted).cloned().collect()
    }

    /// Returns the records and deletions outside of [`CACHE_FOLDER`], in the order of their keys.
    pub fn lasting(&self) -> Update {
        let table = self.0.table.read();
        let records =
            table.list("").filter(|record| !record.key.starts_with(CACHE_FOLDER)).cloned().collect();
        Update { records, is_complete: true, is_current: false }
    }

    /// Sets the value of a key. If the key ends with `/`, this also deletes all records below it.
    ///
    /// # Errors
    /// A limit is exceeded, or the store fails.
    pub async fn put(&self, key: &str, value: Vec<u8>) -> Result<Arc<Record>, RecordError> {
        let key = key.to_owned();
        self.write(move |table, writer| {
            Record::new(key, table.next_stamp(writer, SystemTime::now()), Some(value))
        })
        .await
    }

    /// Adds a record whose key is `folder` followed by its stamp, so that it sorts after all that were appended before.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn append(&self, folder: &str, value: Vec<u8>) -> Result<Arc<Record>, RecordError> {
        let folder = folder.to_owned();
        self.write(move |table, writer| {
            let stamp = table.next_stamp(writer, SystemTime::now());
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
        self.write(move |table, writer| Record::new(key, table.next_stamp(writer, SystemTime::now()), None))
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
        self.write(move |_, _| deletion).await.map(drop)
    }

    /// Waits until the reachable members and the backing store have stored all records that this node has now, at most
    /// for ten seconds. Cancel safe.
    pub async fn replicated(&self) -> Confirmations {
        let (change, mut holders) = (self.0.table.read().last_change(), self.0.holders.subscribe());
        // After a timeout, the result names those that are late.
        let _ = timeout(CONFIRM_TIMEOUT, holders.wait_for(|holders| holders.is_settled(change))).await;
        self.0.holders.borrow().confirmations(change, SystemTime::now())
    }

    /// Waits like [`Self::replicated`] for one holder, and returns whether it has the records. Cancel safe.
    pub async fn replicated_to(&self, name: &str) -> bool {
        let (change, mut holders) = (self.0.table.read().last_change(), self.0.holders.subscribe());
        let settled = holders.wait_for(|holders| holders.outcome(name, change).is_some());
        let outcome = timeout(CONFIRM_TIMEOUT, settled).await;
        outcome.is_ok_and(|holders| holders.is_ok_and(|holders| holders.outcome(name, change) == Some(true)))
    }

    /// Returns whether a holder is connected and is expected to confirm writes.
    pub fn is_reachable(&self, name: &str) -> bool {
        self.0.holders.borrow().outcome(name, u64::MAX).is_none()
    }

    /// Waits until this node has learned what was written while it was away, or has found no member for up to ten
    /// seconds after its start. From then on, it returns at once, and is cheap enough for each request. Cancel safe.
    pub async fn caught_up(&self) {
        while let Some(deadline) = self.catch_up_deadline() {
            let mut holders = self.0.holders.subscribe();
            // The loop looks at both outcomes.
            let _ = timeout_at(deadline, holders.wait_for(|holders| holders.is_current)).await;
        }
    }

    /// Returns whether [`Self::caught_up`] would return at once.
    pub fn is_caught_up(&self) -> bool {
        self.catch_up_deadline().is_none()
    }

    /// Records that a holder has connected, so that writers wait for it until its [`Feed`](crate::Feed) is dropped.
    pub fn on_connected(&self, name: &str) {
        self.0.holders.send_modify(|holders| holders.on_connected(name));
    }

    /// Merges the records of another holder, and returns when they are durable.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn receive(&self, name: &str, update: Update) -> Result<(), RecordError> {
        let (shared, now, mut rows) = (Arc::clone(&self.0), SystemTime::now(), Batch::new());
        let mut is_outdated = false;
        self.0.holders.send_modify(|holders| is_outdated = holders.on_contact(name, now));
        if is_outdated {
            rows = rows.put(HOLDERS, name, to_micros(now).to_be_bytes());
        }
        let Update { records, is_complete, is_current } = update;
        if is_outdated || !records.is_empty() {
            let records = records.into_iter().map(Arc::unwrap_or_clone).collect();
            self.0.pool.run(move || shared.store(|_| records, rows, 2 * MAX_RECORDS)).await??;
        }
        if is_complete {
            self.0.holders.send_modify(|holders| holders.on_sent_all(name, is_current));
        }
        Ok(())
    }

    /// Returns when this node stops waiting for members, or `None` if it no longer waits.
    fn catch_up_deadline(&self) -> Option<Instant> {
        let holders = self.0.holders.borrow();
        let limit = if holders.is_empty() { DISCOVERY_TIMEOUT } else { CATCH_UP_TIMEOUT };
        Some(self.0.opened + limit).filter(|deadline| !holders.is_current && Instant::now() < *deadline)
    }

    /// Stores the record that `make` returns for the table and the number of this writer.
    async fn write(
        &self,
        make: impl FnOnce(&Table, u32) -> Record + Send + 'static,
    ) -> Result<Arc<Record>, RecordError> {
        // Otherwise a node with a new volume and a slow clock would write records that are already replaced.
        self.caught_up().await;
        let shared = Arc::clone(&self.0);
        let write = move || {
            let mut written = None;
            let make = |table: &Table| vec![written.insert(make(table, shared.writer)).clone()];
            shared.store(make, Batch::new(), MAX_RECORDS)?;
            Ok(Arc::new(written.expect("a successful store has made the record")))
        };
        self.0.pool.run(write).await?
    }
}

impl SharedRecords {
    /// Merges records, and writes them to disk together with `rows`. Blocks the thread.
    fn store(
        &self,
        make: impl FnOnce(&Table) -> Vec<Record>,
        mut rows: Batch,
        limit: usize,
    ) -> Result<(), RecordError> {
        let writing = self.writing.lock();
        let table = self.table.read();
        let mut records = make(&table);
        records.retain(|record| table.is_new(record));
        // Of several rows with one key, the last one stays.
        records.sort_by_key(|record| record.stamp);
        for record in &records {
            record.check()?;
            // A folder that replaces records makes room.
            let is_known = |known: &Arc<Record>| known.key == record.key || record.key.ends_with('/');
            if table.len() >= limit && !table.list(&record.key).next().is_some_and(is_known) {
                return Err(RecordError::Full(table.len()));
            }
            rows = rows.put(RECORDS, &record.key, record.to_row());
        }
        drop(table);
        if !rows.is_empty() {
            self.state.apply_unsynced(rows)?;
        }
        let (mut table, mut replaced) = (self.table.write(), Vec::new());
        let (received, is_changed) = (SystemTime::now(), !records.is_empty());
        for record in records {
            replaced.extend(table.merge(Record { received, ..record }));
        }
        replaced.retain(|key| table.get(key).is_none());
        let change = table.last_change();
        drop(table);
        if is_changed {
            self.changed.send_replace(());
        }
        if !replaced.is_empty() {
            // Rows that a crash leaves behind are replaced again when they are loaded.
            self.state
                .apply_unsynced(replaced.iter().fold(Batch::new(), |rows, key| rows.delete(RECORDS, key)))?;
        }
        drop(writing);
        // Also without a change: another thread may have merged the same records, and not have synced them yet.
        if self.synced.load(Ordering::Acquire) < change {
            self.state.sync()?;
            self.synced.fetch_max(change, Ordering::Release);
        }
        Ok(())
    }
}
