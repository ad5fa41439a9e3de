//! Eviction and compaction of the object log, which work on whole files.
//!
//! The order is that of S3-FIFO. The oldest file of a queue is deleted, and its objects that were used are first appended to the
//! main queue with one use less.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use pop_units::ByteCount;

use super::file::{ObjectFile, Queue, Row};
use super::{NewRecord, ObjectLog, Writer, read_or_empty, record};

/// Probation is evicted first while it has more than an eighth of the space.
const PROBATION_SHARE: u64 = 8;
/// If space must be freed, at least a quarter of a file is evicted, so that at most three bytes are moved for each freed one.
const EVICTED_SHARE: u32 = 4;
/// The number of records that are moved at once.
const MOVED_AT_ONCE: usize = 64;
/// With a limit on the number of objects, a file has about a sixteenth of them, so that its eviction leaves most.
const FILES_PER_LIMIT: usize = 16;
/// The size in bytes below which that limit does not make files smaller.
const MIN_LIMITED_FILE: u64 = 64 << 10;

impl ObjectLog {
    /// Returns whether there are more objects than their limit allows.
    pub(crate) fn has_too_many(&self) -> bool {
        let max_count = self.max_count.load(Relaxed);
        max_count != usize::MAX && self.count() > max_count
    }

    /// Returns the size for new files, which is at most that of a segment.
    pub(crate) fn file_size(&self, segment_size: u64) -> u64 {
        let max_count = self.max_count.load(Relaxed);
        if max_count == usize::MAX {
            return segment_size;
        }
        let [count, per_file] = [self.count().max(1), max_count / FILES_PER_LIMIT]
            .map(|count| u64::try_from(count).unwrap_or(u64::MAX));
        (self.size() / count).saturating_mul(per_file).max(MIN_LIMITED_FILE).min(segment_size)
    }

    /// Returns whether the log is evicted before refs, which have `cached` bytes: if it has too many new objects, or has lost less
    /// than its share.
    pub(crate) fn is_due(&self, cached: u64) -> bool {
        let owed = self.writer.lock().owed;
        self.queue_size(Queue::Probation) > self.size().saturating_add(cached) / PROBATION_SHARE
            || self.victim().is_some_and(|file| file.size() <= owed)
    }

    /// Notes that refs have lost `evicted` of `cached` bytes. The log owes the same part of itself.
    pub(crate) fn on_refs_evicted(&self, evicted: u64, cached: u64) {
        let share = u128::from(evicted) * u128::from(self.size()) / u128::from(cached.max(1));
        let owed = &mut self.writer.lock().owed;
        *owed = owed.saturating_add(share.try_into().unwrap_or(u64::MAX)).min(self.size());
    }

    /// Evicts a file, and returns false if there is none. Used objects move to files of `file_size`, if there is space for them.
    /// A file of the main queue can move as a whole, unless the caller `must_free` space.
    pub(crate) fn evict(&self, file_size: Option<u64>, must_free: bool) -> bool {
        let writer = &mut *self.writer.lock();
        let Some(file) = self.victim() else { return false };
        writer.owed = writer.owed.saturating_sub(file.size());
        writer.ghosts.resize(self.count());
        // The slots for a file that cannot be read are dropped when they are used.
        let mut rows = self.rows_with_uses(&file).unwrap_or_default();
        rows.sort_by_key(|row| Reverse(row.uses));
        let is_limited = file.queue == Queue::Main && must_free;
        let mut budget = file.len() - if is_limited { file.len().div_ceil(EVICTED_SHARE) } else { 0 };
        let mut kept = Vec::new();
        for row in &mut rows {
            let Some((uses, left)) = row.uses.checked_sub(1).zip(budget.checked_sub(row.len)) else {
                continue;
            };
            (row.uses, budget) = (uses, left);
            kept.push(&*row);
        }
        kept.sort_by_key(|row| row.offset);
        if let Some(file_size) = file_size {
            // What cannot move is evicted too.
            let _ = self.move_records(writer, &file, &kept, Queue::Main, file_size);
        }
        self.delete_file(writer, &file, &rows);
        true
    }

    /// Frees a file of which more than 1/`share` is no longer needed, and returns how much was moved. Without `file_size`,
    /// nothing can move. The last file of a queue is left alone while it has objects, unless `is_thorough`.
    pub(crate) fn compact(&self, share: u64, file_size: Option<u64>, is_thorough: bool) -> Option<ByteCount> {
        let writer = &mut *self.writer.lock();
        let may_move = |file: &ObjectFile| {
            let is_active = writer.active.values().any(|active| active.id == file.id);
            file_size.is_some() && (is_thorough || !is_active)
        };
        let is_sparse = |file: &ObjectFile| u64::from(file.dead()).saturating_mul(share) > file.len().into();
        let files = self.files.load_full();
        let found =
            files.values().filter(|file| file.dead() == file.len() || (is_sparse(file) && may_move(file)));
        let file = found.min_by_key(|file| file.live.load(Relaxed))?;
        let (rows, moved) = (self.rows_with_uses(file), ByteCount::new(file.live.load(Relaxed).into()));
        let rows = if moved.is_zero() { rows.unwrap_or_default() } else { rows.ok()? };
        if let Some(file_size) = file_size {
            self.move_records(writer, file, &rows.iter().collect::<Vec<_>>(), file.queue, file_size).ok()?;
        }
        self.delete_file(writer, file, &rows);
        Some(moved)
    }

    fn victim(&self) -> Option<Arc<ObjectFile>> {
        let is_new_first = self.queue_size(Queue::Probation) > self.size() / PROBATION_SHARE;
        self.first_file(if is_new_first { Queue::Probation } else { Queue::Main }, 0)
    }

    /// Returns the rows of a file with their current uses, which are none for a removed record.
    fn rows_with_uses(&self, file: &ObjectFile) -> io::Result<Vec<Row>> {
        let mut rows = file.list()?.rows;
        for row in &mut rows {
            (row.uses, row.tag) =
                self.slot_at(row.key, row.place(file.id)).map_or((0, None), |slot| (slot.uses, slot.tag));
        }
        Ok(rows)
    }

    /// Appends the records that are live and intact to a queue. After an error, the rest stays where it is.
    fn move_records(
        &self,
        writer: &mut Writer,
        file: &ObjectFile,
        rows: &[&Row],
        to: Queue,
        file_size: u64,
    ) -> io::Result<()> {
        writer.active.retain(|_, active| active.id != file.id);
        let mut replaced = Vec::new();
        let moved = rows.chunks(MOVED_AT_ONCE).try_for_each(|rows| {
            let mut records = Vec::new();
            for row in rows.iter().filter(|row| self.slot_at(row.key, row.place(file.id)).is_some()) {
                let bytes = read_or_empty(file, row.offset, row.len)?;
                records.extend(record::is_intact(&bytes).then_some(NewRecord {
                    bytes,
                    uses: row.uses,
                    tag: row.tag,
                }));
            }
            self.append(writer, to, &records, file_size, &mut replaced)
        });
        // The file may stay, and a removal marks only the new record.
        moved.inspect_err(|_| replaced.into_iter().for_each(|old| self.erase(writer, old)))
    }
}
