//! The object log: a cache for small values that are too many to be refs, such as the responses of zones.
//!
//! Objects are appended to files without a sync, and each read checks the whole record, so a crash only loses some.
//! Memory has a slot for each key, and the place of each body that is not hidden. Space is freed by whole files.

mod evict;
mod file;
pub(crate) mod record;
mod table;
mod visit;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use pop_dag::hash::Digest;
use pop_units::ByteCount;

use self::file::{Listing, ObjectFile, Queue, Row};
use self::record::{BodyKind, Object};
use self::table::{Fingerprint, Ghosts, Table, fingerprint};
use crate::bytes_at::{len_u64, sync_dir};

/// The number of uses that an object can save up. Each lets it survive the eviction of its file once.
const MAX_USES: u8 = 7;
/// Uses of the newest eighth of the objects on probation do not count, because they come right after the first use.
const YOUNG_SHARE: u64 = 8;
/// The size of the largest file, whatever that of segments is. Offsets have 32 bits.
const MAX_FILE: u64 = 256 << 20;
/// The number of bodies of an object that are listed.
const LISTED_BODIES: usize = 32;

/// A number by which objects are selected without reading them. Only memory and hints have it, so a crash can lose it.
pub type ObjectTag = std::num::NonZeroU16;

/// The files of the log, with the tables that lead to their records.
pub(crate) struct ObjectLog {
    dir: PathBuf,
    files: ArcSwap<BTreeMap<u32, Arc<ObjectFile>>>,
    slots: Table<Slot>,
    /// The last record that was written or read with each body.
    bodies: Table<Place>,
    /// Held for each change of the files. It comes after the lock `eviction` of the store.
    writer: Mutex<Writer>,
    /// The size of all files, which counts against the capacity of the store.
    size: Arc<AtomicU64>,
    /// The place from which the objects on probation are young, as [`Place::to_bits`].
    young: AtomicU64,
    /// The files that no table leads to, but that could not be deleted. A start would find their objects again.
    undeleted: Mutex<Vec<Arc<ObjectFile>>>,
    latest_time: AtomicU64,
    damage_count: AtomicU64,
    /// The number of objects for which the tables have memory, or `usize::MAX`.
    pub(crate) max_count: AtomicUsize,
}

#[derive(Default)]
struct Writer {
    /// The file of each queue to which records are appended.
    active: BTreeMap<Queue, Arc<ObjectFile>>,
    next_id: u32,
    ghosts: Ghosts,
    /// The number of bytes that the log has yet to evict, as its share of what refs have lost.
    owed: u64,
}

/// The place of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    file: u32,
    offset: u32,
}

#[derive(Clone, Copy)]
struct Slot {
    place: Place,
    len: u32,
    uses: u8,
    queue: Queue,
    tag: Option<ObjectTag>,
}

/// An object that was read, with its place.
#[derive(Debug)]
pub struct StoredObject {
    /// The object.
    pub object: Object,
    place: Place,
}

/// A body that can be read by its CID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedBody {
    pub(crate) digest: Digest,
    pub(crate) size: ByteCount,
    pub(crate) time: u64,
    pub(crate) uses: u8,
}

/// A record that is about to be appended.
pub(crate) struct NewRecord {
    pub(crate) bytes: Bytes,
    pub(crate) uses: u8,
    pub(crate) tag: Option<ObjectTag>,
}

impl ObjectLog {
    /// Opens the log in a folder that need not exist, and keeps the size of its files in `size`.
    pub(crate) fn open(dir: PathBuf, size: Arc<AtomicU64>) -> io::Result<Self> {
        let names = match fs::read_dir(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?,
        };
        let log = Self {
            dir,
            files: ArcSwap::default(),
            slots: Table::new(),
            bodies: Table::new(),
            writer: Mutex::default(),
            size,
            young: u64::MAX.into(),
            undeleted: Mutex::default(),
            latest_time: 0.into(),
            damage_count: 0.into(),
            max_count: usize::MAX.into(),
        };
        // After a crash, hints can list records that were replaced. The newer one is later in this order.
        let mut found: Vec<_> = names.iter().filter_map(|name| Queue::parse(name.to_str()?)).collect();
        found.sort();
        for (queue, id) in found {
            if log.files.load().contains_key(&id) {
                continue;
            }
            let file = log.add_file(&mut log.writer.lock(), queue, id)?;
            let Listing { rows, time, end } = file.list()?;
            file.truncate(end)?;
            log.latest_time.fetch_max(time, Relaxed);
            rows.iter().for_each(|row| _ = log.index(&file, row));
        }
        Ok(log)
    }

    /// Returns whether there probably is an object with this key. Does not block.
    pub(crate) fn contains(&self, key: &Digest) -> bool {
        self.slots.get(fingerprint(key)).is_some()
    }

    /// Returns whether an object is still where it was read. Does not block.
    pub(crate) fn is_current(&self, found: &StoredObject) -> bool {
        self.slot_at(fingerprint(&found.object.key), found.place).is_some()
    }

    /// Returns an object if it is intact and in the page cache. Does not block.
    pub(crate) fn try_get(&self, key: &Digest) -> Option<StoredObject> {
        let Slot { place, len, .. } = self.slots.get(fingerprint(key))?;
        let record = self.files.load().get(&place.file)?.read_cached(place.offset, len).ok()?;
        self.decode(&record, place).filter(|found| found.object.key == *key)
    }

    /// Returns an object. One that is damaged is dropped, and one that cannot be read is kept for the next call.
    pub(crate) fn get(&self, key: &Digest) -> Option<StoredObject> {
        self.read(fingerprint(key)).ok()?.filter(|found| found.object.key == *key)
    }

    /// Returns an object that has a body with this digest, unless that is hidden.
    pub(crate) fn find_body(&self, digest: &Digest) -> io::Result<Option<StoredObject>> {
        let Some(place) = self.bodies.get(fingerprint(digest)) else { return Ok(None) };
        let Some((key, _)) = self.read_start(place)? else { return Ok(None) };
        let is_named = |body: &record::ObjectBody| body.digest == *digest && body.kind != BodyKind::Hidden;
        Ok(self.read(key)?.filter(|found| found.object.bodies.iter().any(is_named)))
    }

    /// Returns each public body once, without verifying its record.
    pub(crate) fn list_bodies(&self) -> impl Iterator<Item = ListedBody> {
        self.bodies.rows().filter_map(|(wanted, place)| {
            let (key, start) = self.read_start(place).ok()??;
            let body = record::descriptors(&start)
                .find(|body| body.kind == BodyKind::Public && fingerprint(&body.digest) == wanted)?;
            let (size, uses) = (ByteCount::new(body.len.into()), self.slot_at(key, place)?.uses);
            Some(ListedBody { digest: body.digest, size, time: record::time(&start), uses })
        })
    }

    /// Counts a use for eviction, and returns whether the object is there. Does not block.
    pub(crate) fn count_use(&self, key: &Digest) -> bool {
        self.slots.update(fingerprint(key), |slot| {
            if slot.uses < MAX_USES
                && (slot.queue == Queue::Main || slot.place.to_bits() < self.young.load(Relaxed))
            {
                slot.uses += 1;
            }
        })
    }

    /// Appends records in files of `file_size`, and removes those that they replace. One with uses is not on probation.
    pub(crate) fn put(&self, records: Vec<NewRecord>, file_size: u64) -> io::Result<()> {
        let (writer, mut queues) = (&mut *self.writer.lock(), BTreeMap::<_, Vec<_>>::new());
        for NewRecord { bytes, uses, tag } in records {
            let key = fingerprint(&record::key(&bytes));
            let old = self.slots.get(key);
            let is_main =
                uses > 0 || old.map_or_else(|| writer.ghosts.take(key), |old| old.queue == Queue::Main);
            let uses = old.map_or(0, |old| old.uses).max(uses).min(MAX_USES);
            self.latest_time.fetch_max(record::time(&bytes), Relaxed);
            let queue = if is_main { Queue::Main } else { Queue::Probation };
            queues.entry(queue).or_default().push(NewRecord { bytes, uses, tag });
        }
        for (queue, records) in queues {
            let mut replaced = Vec::new();
            let appended = self.append(writer, queue, &records, file_size, &mut replaced);
            replaced.into_iter().for_each(|old| self.erase(writer, old));
            appended?;
        }
        if let Some(file) = writer.active.get(&Queue::Probation) {
            let young = u32::try_from(self.queue_size(Queue::Probation) / YOUNG_SHARE).unwrap_or(u32::MAX);
            self.young
                .store(Place { file: file.id, offset: file.len().saturating_sub(young) }.to_bits(), Relaxed);
        }
        Ok(())
    }

    /// Removes an object. That works on a full disk.
    pub(crate) fn remove(&self, key: &Digest) {
        let writer = &mut *self.writer.lock();
        if let Some(slot) = self.slots.remove_if(fingerprint(key), |_| true) {
            self.subtract_live(slot);
            self.erase(writer, slot);
        }
    }

    /// Makes all records and removals durable. A file whose sync fails is deleted, because its removals may be lost.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let files = self.files.load_full();
        for file in files.values() {
            file.sync().inspect_err(|_| {
                self.delete_file(&mut self.writer.lock(), file, &file.list().unwrap_or_default().rows)
            })?;
        }
        self.finish_removals()?;
        if files.is_empty() { Ok(()) } else { sync_dir(&self.dir) }
    }

    /// Deletes the files for which that has failed.
    pub(crate) fn finish_removals(&self) -> io::Result<()> {
        let mut outcome = Ok(());
        self.undeleted.lock().retain(|file| file.delete().map_err(|error| outcome = Err(error)).is_err());
        outcome
    }

    /// Writes all hints again, with the uses and without the removed records.
    pub(crate) fn close(&self) {
        let _writer = self.writer.lock();
        self.files.load().values().for_each(|file| self.write_hint(file));
        let _ = self.finish_removals();
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Relaxed)
    }

    /// Returns the length of the records that are no longer needed.
    pub(crate) fn dead(&self) -> u64 {
        self.files.load().values().map(|file| u64::from(file.dead())).sum()
    }

    pub(crate) fn count(&self) -> usize {
        self.slots.len()
    }

    /// Returns the greatest time of all objects.
    pub(crate) fn latest_time(&self) -> u64 {
        self.latest_time.load(Relaxed)
    }

    pub(crate) fn damage_count(&self) -> u64 {
        self.damage_count.load(Relaxed)
    }

    fn slot_at(&self, key: Fingerprint, place: Place) -> Option<Slot> {
        self.slots.get(key).filter(|slot| slot.place == place)
    }

    /// Returns the oldest file of a queue whose ID is at least `from`.
    fn first_file(&self, queue: Queue, from: u32) -> Option<Arc<ObjectFile>> {
        self.files.load().range(from..).map(|(_, file)| file).find(|file| file.queue == queue).cloned()
    }

    fn queue_size(&self, queue: Queue) -> u64 {
        self.files.load().values().filter(|file| file.queue == queue).map(|file| file.size()).sum()
    }

    /// Reads the record of a slot, and follows it if it is moved or replaced meanwhile.
    fn read(&self, key: Fingerprint) -> io::Result<Option<StoredObject>> {
        loop {
            let Some(Slot { place, len, .. }) = self.slots.get(key) else { return Ok(None) };
            let file = self.files.load().get(&place.file).cloned();
            let record = file.as_ref().map(|file| read_or_empty(file, place.offset, len)).transpose()?;
            if let Some(found) = record.as_ref().and_then(|record| self.decode(record, place)) {
                return Ok(Some(found));
            }
            let writer = &mut *self.writer.lock();
            let Some(slot) = self.slots.remove_if(key, |slot| slot.place == place) else { continue };
            self.subtract_live(slot);
            // After a crash, hints can list records that were removed, or have never reached the disk.
            if record
                .is_some_and(|record| !record.starts_with(&record::REMOVED) && !record.starts_with(&[0; 4]))
            {
                self.damage_count.fetch_add(1, Relaxed);
                // The disk may return the right bytes later, when a removal has missed the object.
                self.erase(writer, slot);
            }
            return Ok(None);
        }
    }

    fn decode(&self, record: &Bytes, place: Place) -> Option<StoredObject> {
        let object = Object::decode(record)?;
        // Another object with the same body may have taken its row along.
        for body in object.bodies.iter().filter(|body| body.kind != BodyKind::Hidden) {
            let body = fingerprint(&body.digest);
            if self.bodies.get(body).is_none() && self.slot_at(fingerprint(&object.key), place).is_some() {
                self.bodies.insert(body, place);
            }
        }
        Some(StoredObject { object, place })
    }

    /// Returns the key of a record, and its start with the descriptors of the listed bodies.
    fn read_start(&self, place: Place) -> io::Result<Option<(Fingerprint, Bytes)>> {
        let Some(file) = self.files.load().get(&place.file).cloned() else { return Ok(None) };
        let len = u32::try_from(record::prefix_len(LISTED_BODIES)).unwrap_or(u32::MAX);
        let start = read_or_empty(&file, place.offset, len.min(file.len().saturating_sub(place.offset)))?;
        Ok((!start.is_empty()).then(|| (fingerprint(&record::key(&start)), start)))
    }

    /// Appends records to a queue, and adds the slots that they replace to `replaced`, also before an error.
    fn append(
        &self,
        writer: &mut Writer,
        queue: Queue,
        mut records: &[NewRecord],
        file_size: u64,
        replaced: &mut Vec<Slot>,
    ) -> io::Result<()> {
        let file_size = file_size.min(MAX_FILE);
        while let Some(first) = records.first() {
            let file = self.active_file(writer, queue, file_size.saturating_sub(len_u64(&first.bytes)))?;
            let mut end = u64::from(file.len());
            let fitting = records.iter().take_while(|record| {
                end += len_u64(&record.bytes);
                end <= file_size
            });
            let (batch, later) = records.split_at(fitting.count().max(1));
            let mut offset =
                file.append(&batch.iter().map(|record| &*record.bytes).collect::<Vec<_>>().concat())?;
            for record in batch {
                let row = Row { tag: record.tag, ..Row::of(&record.bytes, offset, record.uses) };
                replaced.extend(self.index(&file, &row));
                offset += row.len;
            }
            records = later;
        }
        Ok(())
    }

    /// Returns the last file of a queue, or a new one if that is longer than `max_len`.
    fn active_file(&self, writer: &mut Writer, queue: Queue, max_len: u64) -> io::Result<Arc<ObjectFile>> {
        match writer.active.get(&queue) {
            Some(file) if u64::from(file.len()) <= max_len => return Ok(Arc::clone(file)),
            Some(full) => self.write_hint(full),
            None => fs::create_dir_all(&self.dir)?,
        }
        self.add_file(writer, queue, writer.next_id)
    }

    fn add_file(&self, writer: &mut Writer, queue: Queue, id: u32) -> io::Result<Arc<ObjectFile>> {
        let file = Arc::new(ObjectFile::open(&self.dir, queue, id, &self.size)?);
        let mut files = BTreeMap::clone(&self.files.load());
        files.insert(id, Arc::clone(&file));
        self.files.store(files.into());
        writer.next_id = writer.next_id.max(id.saturating_add(1));
        writer.active.insert(queue, Arc::clone(&file));
        Ok(file)
    }

    fn write_hint(&self, file: &ObjectFile) {
        let Ok(mut listing) = file.list() else { return };
        listing.rows.retain_mut(|row| {
            self.slot_at(row.key, row.place(file.id))
                .map(|slot| (row.uses, row.tag) = (slot.uses, slot.tag))
                .is_some()
        });
        file.write_hint(&listing);
    }

    /// Makes the tables lead to a record, and returns the slot that it replaces.
    fn index(&self, file: &ObjectFile, row: &Row) -> Option<Slot> {
        let place = row.place(file.id);
        file.live.fetch_add(row.len, Relaxed);
        let old = self
            .slots
            .insert(row.key, Slot { place, len: row.len, uses: row.uses, queue: file.queue, tag: row.tag });
        row.bodies.iter().for_each(|body| _ = self.bodies.insert(*body, place));
        old.inspect(|old| self.subtract_live(*old))
    }

    fn subtract_live(&self, slot: Slot) {
        if let Some(file) = self.files.load().get(&slot.place.file) {
            file.live.fetch_sub(slot.len, Relaxed);
        }
    }

    /// Marks the record of a former slot as removed, so that no start finds it. If that fails, its file is deleted.
    fn erase(&self, writer: &mut Writer, Slot { place, len, .. }: Slot) {
        let Some(file) = self.files.load().get(&place.file).cloned() else { return };
        let start = file.read_descriptors(place.offset, len).unwrap_or_default();
        self.forget_bodies(&Row::of(&start, place.offset, 0), file.id);
        if file.mark_removed(place.offset).is_err() {
            self.delete_file(writer, &file, &file.list().unwrap_or_default().rows);
        }
    }

    fn forget_bodies(&self, row: &Row, file: u32) {
        row.bodies
            .iter()
            .for_each(|body| _ = self.bodies.remove_if(*body, |place| *place == row.place(file)));
    }

    /// Deletes a file with these rows. Its objects that were not moved leave ghosts.
    fn delete_file(&self, writer: &mut Writer, file: &ObjectFile, rows: &[Row]) {
        for row in rows {
            if self.slots.remove_if(row.key, |slot| slot.place == row.place(file.id)).is_some() {
                writer.ghosts.insert(row.key);
            }
            self.forget_bodies(row, file.id);
        }
        writer.active.retain(|_, active| active.id != file.id);
        let mut files = BTreeMap::clone(&self.files.load());
        if let Some(file) = files.remove(&file.id) {
            self.files.store(files.into());
            self.size.fetch_sub(file.size(), Relaxed);
            if file.delete().is_err() {
                self.undeleted.lock().push(file);
            }
        }
    }
}

impl Place {
    /// Returns a number with the same order.
    fn to_bits(self) -> u64 {
        u64::from(self.file) << u32::BITS | u64::from(self.offset)
    }
}

impl Row {
    const fn place(&self, file: u32) -> Place {
        Place { file, offset: self.offset }
    }
}

/// Reads a range of a file, and returns no bytes if the file is too short for it.
fn read_or_empty(file: &ObjectFile, offset: u32, len: u32) -> io::Result<Bytes> {
    match file.read(offset, len) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Bytes::new()),
        read => read,
    }
}
