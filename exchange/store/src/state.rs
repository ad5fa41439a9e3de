//! A small, durable key-value store for refs, payments and other data that must never be lost.
//!
//! sled's own flush does not survive a power failure, because it syncs neither the file's metadata nor the device. A
//! commit is therefore a flush followed by an explicit fsync of sled's file, which concurrent callers share. Values are
//! limited to 4 KiB, because sled moves larger pages to files that it never syncs.
//!
//! The file `GENERATION` contains a random number that is also stored in the database. If the database does not contain
//! the same number, its content was lost, and opening it fails instead of starting with an empty database.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pop_platform::internal::{DEFAULT_MODE, replace_file};

use crate::bytes_at::{random_generation_id, sync_dir, u32_at, u64_at};
use crate::error::KeyValueError;
use crate::group_sync::GroupSync;
use crate::reserve_file::{ReserveFile, Urgency};

/// The maximum size of a value. Sixteen values share a page, which stays below 128 KiB including the keys. Sled writes
/// larger pages to separate files.
pub(crate) const VALUE_LIMIT: usize = 4 << 10;
/// The maximum size of a key, for the same reason as [`VALUE_LIMIT`].
const KEY_LIMIT: usize = 2 << 10;
const TABLE_LIMIT: usize = 64;
/// The size of sled's cache. It counts the bytes on disk, and uses about twice as much memory.
const CACHE: u64 = 24 << 20;
/// The number of attempts to open the database: two seconds in total, longer than a write takes on a slow disk.
const OPEN_TRIES: u32 = 100;
const OPEN_PAUSE: Duration = Duration::from_millis(20);
/// The key of the generation. It cannot collide with a row, whose key starts with the length of a table name.
const GENERATION: &[u8] = b"\xffgeneration";
/// The bytes that sled writes for a changed row besides its content, when it also writes the rest of some pages again.
const ROW_OVERHEAD: usize = 512;
/// The size of the database for each byte of the snapshot that sled writes when it is opened, at least.
const SNAPSHOT_RATIO: u64 = 32;
const MARKER: &str = "GENERATION";
const MARKER_MAGIC: &[u8; 8] = b"POPSTATE";

/// The key and the value of a row in a table.
pub type Row = (Vec<u8>, Vec<u8>);

/// Changes to database rows of one or more tables that are written atomically.
#[derive(Debug, Default)]
pub struct Batch {
    rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    refused: Option<KeyValueError>,
    /// Whether the batch can be written on a nearly full disk.
    uses_reserve: bool,
}

impl Batch {
    /// Returns an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the batch set a row. If the row exceeds the limits, [`KeyValueStore::apply`] rejects the whole
    /// batch.
    #[must_use]
    pub fn put(mut self, table: &str, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.set_row(table, key.as_ref(), value.as_ref().to_vec());
        self
    }

    /// Makes the batch delete a row, if it exists.
    #[must_use]
    pub fn delete(mut self, table: &str, key: impl AsRef<[u8]>) -> Self {
        self.delete_row(table, key.as_ref());
        self
    }

    /// Lets the batch be written on a nearly full disk, in the space that is reserved for deletions. This is only for a few small
    /// rows without which money would be lost, or wrong content be served.
    #[must_use]
    pub fn use_reserve(mut self) -> Self {
        self.uses_reserve = true;
        self
    }

    /// Returns true if the batch changes nothing.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Makes the batch set a row.
    pub(crate) fn set_row(&mut self, table: &str, key: &[u8], value: Vec<u8>) {
        self.check_length("value", value.len(), VALUE_LIMIT);
        self.push_change(table, key, Some(value));
    }

    /// Makes the batch delete a row.
    pub(crate) fn delete_row(&mut self, table: &str, key: &[u8]) {
        self.push_change(table, key, None);
    }

    /// Makes the batch set a row to `value`, or delete it if `value` is `None`.
    fn push_change(&mut self, table: &str, key: &[u8], value: Option<Vec<u8>>) {
        self.check_length("table name", table.len(), TABLE_LIMIT);
        self.check_length("key", key.len(), KEY_LIMIT);
        self.rows.push((row_key(table, key), value));
    }

    /// Records an error if a length exceeds its limit.
    fn check_length(&mut self, what: &'static str, length: usize, limit: usize) {
        if length > limit && self.refused.is_none() {
            self.refused = Some(KeyValueError::TooLarge { what, length, limit });
        }
    }

    /// Converts the batch for sled, or returns the recorded error if a row is too large.
    fn into_sled(self) -> Result<sled::Batch, KeyValueError> {
        if let Some(error) = self.refused {
            return Err(error);
        }
        let mut batch = sled::Batch::default();
        for (key, value) in self.rows {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        Ok(batch)
    }
}

/// A handle to the durable key-value store.
#[derive(Clone)]
pub struct KeyValueStore {
    inner: Arc<KeyValueStoreInner>,
}

/// The state that all handles of the key-value store share.
struct KeyValueStoreInner {
    dir: PathBuf,
    db: sled::Db,
    file: File,
    generation: u64,
    group: GroupSync,
    reserve_file: ReserveFile,
    /// The number of [`ReserveGuard`]s.
    reserve_guards: AtomicUsize,
}

/// The permission for all writes to a [`KeyValueStore`] to use its reserve on a full disk, until it is dropped.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReserveGuard(KeyValueStore);

impl Drop for ReserveGuard {
    fn drop(&mut self) {
        self.0.inner.reserve_guards.fetch_sub(1, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for KeyValueStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyValueStore").field("dir", &self.inner.dir).finish_non_exhaustive()
    }
}

impl KeyValueStore {
    /// Opens the database in a folder, creating it if there is none.
    ///
    /// # Errors
    /// Another process uses the database, its files are damaged or missing, or an I/O error occurs.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self, KeyValueError> {
        Self::open_with(dir.as_ref().to_owned(), true)
    }

    /// Opens the database in a folder. A missing database is created if `may_create` is set, and otherwise an error.
    pub(crate) fn open_with(dir: PathBuf, may_create: bool) -> Result<Self, KeyValueError> {
        let io = |source| KeyValueError::Io { path: dir.clone(), source };
        fs::create_dir_all(&dir).map_err(io)?;
        let marked = read_marker(&dir)?;
        let reserve_file = ReserveFile::new(&dir);
        let snapshot = fs::metadata(dir.join("db")).map_or(0, |found| found.len() / SNAPSHOT_RATIO);
        reserve_file.prepare(Urgency::Deletion, snapshot).map_err(io)?;
        let db = open_db(&dir)?;
        let file = File::open(dir.join("db")).map_err(io)?;
        let found = catch_panics(|| db.get(GENERATION)).map_err(|error| state_error(&dir, error))?;
        let found = found.map(|value| u64_at(&value, 0));
        let generation = match (marked, found) {
            (Some(marked), Some(found)) if marked == found => marked,
            (Some(_), _) => return Err(damaged_error(&dir, "its rows are missing")),
            (None, Some(found)) => found,
            (None, None) if may_create && db.is_empty() => random_generation_id(),
            (None, None) if !may_create => {
                return Err(damaged_error(&dir, "it is missing, although there are blocks"));
            }
            (None, None) => return Err(damaged_error(&dir, "its first row is missing")),
        };
        let (group, reserve_guards) = (GroupSync::default(), AtomicUsize::new(0));
        let inner = KeyValueStoreInner { dir, db, file, generation, group, reserve_file, reserve_guards };
        let state = Self { inner: Arc::new(inner) };
        if marked.is_none() {
            state.write_marker()?;
        }
        Ok(state)
    }

    /// Writes the generation (a number that identifies the database) to the database and then to the marker file. In
    /// this order, a crash in between does not look like a loss of data.
    fn write_marker(&self) -> Result<(), KeyValueError> {
        let generation = self.inner.generation.to_le_bytes();
        self.call_sled(|db| db.insert(GENERATION, &generation))?;
        self.sync()?;
        let mut marker = MARKER_MAGIC.to_vec();
        marker.extend_from_slice(&generation);
        marker.extend_from_slice(&crc_fast::crc32_iscsi(&marker).to_le_bytes());
        let dir = &self.inner.dir;
        let write = || {
            sync_dir(dir)?;
            replace_file(&dir.join(MARKER), &marker, DEFAULT_MODE)?;
            dir.parent().map_or(Ok(()), sync_dir)
        };
        write().map_err(|source| self.io_error(source))
    }

    /// Returns the value of a row.
    ///
    /// # Errors
    /// The database returns an error.
    pub fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.call_sled(|db| db.get(row_key(table, key)))?.map(|value| value.to_vec()))
    }

    /// Returns the rows of a table whose keys start with `prefix`, in key order.
    ///
    /// # Errors
    /// The database returns an error.
    pub fn scan(&self, table: &str, prefix: &[u8]) -> Result<Vec<Row>, KeyValueError> {
        self.scan_first(table, prefix, usize::MAX)
    }

    /// Like [`Self::scan`], but reads at most `limit` rows.
    pub(crate) fn scan_first(
        &self,
        table: &str,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, KeyValueError> {
        self.rows(table, prefix).take(limit).collect()
    }

    /// Like [`Self::scan`], but reads each row when it is needed. The caller must stop at the first error.
    pub(crate) fn rows(
        &self,
        table: &str,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<Row, KeyValueError>> + use<'_> {
        let (cut, mut rows) = (row_key(table, &[]).len(), self.inner.db.scan_prefix(row_key(table, prefix)));
        let rows = std::iter::from_fn(move || self.call_sled(|_| rows.next().transpose()).transpose());
        rows.map(move |row| row.map(|(key, value)| (key.get(cut..).unwrap_or(&[]).to_vec(), value.to_vec())))
    }

    /// Returns the greatest key of a table, or `None` if the table is empty.
    ///
    /// # Errors
    /// The database returns an error.
    pub fn last_key(&self, table: &str) -> Result<Option<Vec<u8>>, KeyValueError> {
        let cut = row_key(table, &[]).len();
        let last = self.call_sled(|db| db.scan_prefix(row_key(table, &[])).next_back().transpose())?;
        Ok(last.map(|(key, _)| key.get(cut..).unwrap_or(&[]).to_vec()))
    }

    /// Returns the names of all tables that have rows.
    ///
    /// # Errors
    /// The database returns an error.
    pub fn tables(&self) -> Result<Vec<String>, KeyValueError> {
        self.call_sled(|db| {
            let (mut tables, mut start) = (Vec::new(), Vec::new());
            while let Some(row) = db.range(start..).next() {
                let (key, _) = row?;
                let table = key.split_first().and_then(|(len, rest)| rest.get(..usize::from(*len)));
                // The key of the generation comes last, and is in no table.
                let Some(table) = table else { break };
                tables.push(String::from_utf8_lossy(table).into_owned());
                // The first key after all rows of the table. Names are ASCII, so the last byte can be incremented.
                start = key.get(..=table.len()).unwrap_or(&[]).to_vec();
                start.last_mut().into_iter().for_each(|byte| *byte = byte.saturating_add(1));
            }
            Ok(tables)
        })
    }

    /// Writes a batch atomically and durably.
    ///
    /// # Errors
    /// A row exceeds the limits, or an I/O error occurs. After an I/O error, the batch may or may not exist after a
    /// restart.
    pub fn apply(&self, batch: Batch) -> Result<(), KeyValueError> {
        if self.apply_unsynced(batch)? { self.sync() } else { Ok(()) }
    }

    /// Writes a batch atomically, but not durably: it may be lost in a crash within the next second. Returns false for
    /// an empty batch.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn apply_unsynced(&self, batch: Batch) -> Result<bool, KeyValueError> {
        let has_rows = !batch.is_empty();
        if has_rows {
            self.check_disk(&batch)?;
        }
        let batch = batch.into_sled()?;
        if has_rows {
            self.call_sled(|db| db.apply_batch(batch))?;
        }
        Ok(has_rows)
    }

    /// Returns an error for a batch that adds rows if the disk is nearly full, because sled does not recover from a
    /// full disk. Deletions are always allowed, and batches with [`Batch::use_reserve`] for longer than others.
    fn check_disk(&self, batch: &Batch) -> Result<(), KeyValueError> {
        let urgency = if batch.rows.iter().all(|(_, value)| value.is_none()) {
            Urgency::Deletion
        } else if self.inner.reserve_guards.load(Ordering::Relaxed) > 0 {
            Urgency::Start
        } else if batch.uses_reserve {
            Urgency::Important
        } else {
            Urgency::Ordinary
        };
        let sizes = batch.rows.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        let bytes = sizes.map(|size| size + ROW_OVERHEAD).sum::<usize>().try_into().unwrap_or(u64::MAX);
        self.inner.reserve_file.prepare(urgency, bytes).map_err(|source| self.io_error(source))
    }

    /// Lets all writes use the reserve, so that a node can start on a full disk.
    pub fn lend_reserve(&self) -> ReserveGuard {
        self.inner.reserve_guards.fetch_add(1, Ordering::Relaxed);
        ReserveGuard(self.clone())
    }

    /// Returns an error if the disk is too full for a batch with [`Batch::use_reserve`].
    pub(crate) fn check_reserve(&self) -> Result<(), KeyValueError> {
        self.inner.reserve_file.prepare(Urgency::Important, 0).map_err(|source| self.io_error(source))
    }

    /// Makes all rows written so far durable. Concurrent calls share a sync.
    ///
    /// # Errors
    /// An I/O error occurs, or occurred during an earlier sync.
    pub fn sync(&self) -> Result<(), KeyValueError> {
        self.sync_after(self.last_sync())
    }

    /// Returns the number of the last sync that has started. Later syncs include all rows written before this call.
    pub(crate) fn last_sync(&self) -> u64 {
        self.inner.group.last()
    }

    /// Waits for a later sync than the one with the number `last`, or starts one.
    pub(crate) fn sync_after(&self, last: u64) -> Result<(), KeyValueError> {
        let sync = || {
            catch_panics(|| self.inner.db.flush())?;
            self.inner.file.sync_all()
        };
        self.inner.group.sync_after(last, sync).map_err(|source| self.io_error(source))
    }

    /// Returns the random number that identifies this database.
    pub(crate) fn generation(&self) -> u64 {
        self.inner.generation
    }

    /// Calls sled and converts its errors.
    fn call_sled<T>(&self, call: impl FnOnce(&sled::Db) -> sled::Result<T>) -> Result<T, KeyValueError> {
        catch_panics(|| call(&self.inner.db)).map_err(|error| state_error(&self.inner.dir, error))
    }

    /// Converts an I/O error in the folder of the database.
    fn io_error(&self, source: io::Error) -> KeyValueError {
        KeyValueError::Io { path: self.inner.dir.clone(), source }
    }
}

/// Calls a function of sled and converts its panics to errors.
pub(crate) fn catch_panics<T>(call: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::other(error.to_string())),
        Err(_) => Err(io::Error::other("the database panicked")),
    }
}

/// Opens the database. Retries for up to two seconds, because sled may release its lock only some time after the last
/// handle was dropped.
fn open_db(dir: &Path) -> Result<sled::Db, KeyValueError> {
    let mut tries = 1;
    loop {
        let db = catch_panics(|| {
            let config = sled::Config::new().path(dir).cache_capacity(CACHE).use_compression(false);
            config.flush_every_ms(Some(1000)).open()
        });
        match db.map_err(|error| state_error(dir, error)) {
            Err(KeyValueError::InUse { .. }) if tries < OPEN_TRIES => {
                tries += 1;
                std::thread::sleep(OPEN_PAUSE);
            }
            other => return other,
        }
    }
}

/// Returns the key of a row in the database.
fn row_key(table: &str, key: &[u8]) -> Vec<u8> {
    let table_len = u8::try_from(table.len()).unwrap_or(u8::MAX);
    [&[table_len], table.as_bytes(), key].concat()
}

/// Returns the generation (a number that identifies the database) in the marker file, or `None` if there is no file.
fn read_marker(dir: &Path) -> Result<Option<u64>, KeyValueError> {
    let bytes = match fs::read(dir.join(MARKER)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(KeyValueError::Io { path: dir.join(MARKER), source }),
    };
    let is_valid = bytes.len() == 20
        && bytes.starts_with(MARKER_MAGIC)
        && bytes.get(..16).is_some_and(|body| crc_fast::crc32_iscsi(body) == u32_at(&bytes, 16));
    if is_valid {
        Ok(Some(u64_at(&bytes, 8)))
    } else {
        Err(damaged_error(dir, "its GENERATION file is invalid"))
    }
}

/// Converts an error from sled, and distinguishes I/O errors from a damaged database.
fn state_error(dir: &Path, error: io::Error) -> KeyValueError {
    if error.to_string().contains("could not acquire lock") {
        return KeyValueError::InUse { path: dir.to_owned() };
    }
    match error.kind() {
        io::ErrorKind::Other | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            damaged_error(dir, &error.to_string())
        }
        _ => KeyValueError::Io { path: dir.to_owned(), source: error },
    }
}

/// Returns the error for a damaged database.
fn damaged_error(dir: &Path, what: &str) -> KeyValueError {
    let advice = "restore the folder from a backup, or move it and the folder `blocks` beside it away to start without their content and money";
    KeyValueError::Damaged { path: dir.to_owned(), what: format!("{what}; {advice}") }
}
