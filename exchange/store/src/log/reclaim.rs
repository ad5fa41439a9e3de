//! Frees the space of dead records: cuts off the ends of segments, and deletes segments without live blocks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use super::{LogWriter, SegmentLog};
use crate::hint;
use crate::index::BlockLocation;
use crate::segment::Segment;

impl SegmentLog {
    /// Cuts off the copies that a failed compaction has appended from `offset` on, because a rebuild would prefer them. If
    /// that fails, they are dead records.
    pub(crate) fn discard_copies(&self, _writer: &mut LogWriter, target: &Segment, offset: u64) {
        self.cold.store(None);
        let freed = target.len().saturating_sub(offset);
        // A segment that has nothing else is deleted as a whole.
        if offset > 0
            && self.table.load().contains_key(&target.id)
            && self.truncate_unhinted(target, offset).is_ok()
        {
            self.used.fetch_sub(freed, Ordering::Relaxed);
        }
    }

    /// Returns true if the bytes of a dropped block are still in a segment.
    pub(crate) fn still_contains(&self, entry: &BlockLocation) -> bool {
        self.table.load().get(&entry.segment).is_some_and(|segment| entry.offset < segment.len())
    }

    /// Marks a record as dead. Its space is freed by [`Self::reclaim`].
    pub(crate) fn mark_dead(&self, writer: &mut LogWriter, entry: &BlockLocation, span: u64) {
        if let Some(segment) = self.table.load().get(&entry.segment) {
            segment.sub_live(span);
            // A record that a socket may be sending stays until its whole file is deleted.
            if !segment.is_lent(entry.offset) {
                writer.recent.mark_dead(entry.segment, entry.offset);
            }
        }
    }

    /// Marks a damaged record as dead, so that it no longer prevents the compaction of its segment.
    pub(crate) fn mark_damaged_dead(&self, writer: &mut LogWriter, entry: &BlockLocation, span: u64) {
        self.mark_dead(writer, entry, span);
        if let Some(segment) = self.table.load().get(&entry.segment) {
            segment.include_in_compaction();
        }
    }

    /// Deletes dead segments, and truncates the others after the last record that is needed.
    pub(crate) fn reclaim(&self, writer: &mut LogWriter) {
        self.unlink_dead();
        let (table, active) = (self.table(), self.active());
        writer.recent.retain_segments(|id| table.contains_key(&id));
        for (id, offset) in writer.recent.truncation_offsets() {
            let Some(segment) = table.get(&id) else { continue };
            let freed = segment.len().saturating_sub(offset);
            let cut = if active == Some(id) || self.unsealed.is_unsynced(id) {
                segment.truncate(offset)
            } else {
                self.truncate_sealed(segment, offset)
            };
            // If the truncation fails, the dead records stay until a compaction.
            if cut.is_ok() {
                let tombstones = writer.recent.remove_truncated(id, offset);
                segment.add_tombstone_bytes(tombstones.saturating_mul(-64));
                self.used.fetch_sub(freed, Ordering::Relaxed);
            }
        }
    }

    /// Truncates a sealed segment and writes a new hint.
    fn truncate_sealed(&self, segment: &Segment, len: u64) -> io::Result<()> {
        self.truncate_unhinted(segment, len)?;
        // Later syncs do not cover this segment. After an error here, the next rebuild scans the segment.
        if segment.sync().is_ok() {
            self.write_hint(segment);
        }
        Ok(())
    }

    /// Deletes the hint of a segment and then truncates it. Otherwise the segment could grow back to the length in that hint.
    fn truncate_unhinted(&self, segment: &Segment, len: u64) -> io::Result<()> {
        match fs::remove_file(hint::hint_path(&self.dir, segment.id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => self.folder.sync_all()?,
        }
        segment.truncate(len)
    }

    /// Deletes segments without live blocks. The caller must hold the writer lock or be the only user.
    pub(crate) fn unlink_dead(&self) {
        let active = self.active();
        let mut dead: Vec<Arc<Segment>> = Vec::new();
        for segment in self.table.load().values() {
            if segment.live_bytes() == 0 && segment.len() > 0 {
                dead.push(segment.clone());
            }
        }
        if dead.is_empty() {
            return;
        }
        if dead.iter().any(|segment| Some(segment.id) == active) {
            self.active.store(None);
        }
        let cold = self.cold.load_full();
        if cold.is_some_and(|cold| dead.iter().any(|segment| segment.id == cold.id)) {
            self.cold.store(None);
        }
        self.change_table(|table| table.retain(|id, _| !dead.iter().any(|segment| segment.id == *id)));
        for segment in dead {
            self.used.fetch_sub(segment.len(), Ordering::Relaxed);
            self.unsealed.remove(segment.id);
            // A leftover file contains no live block; the next rebuild deletes it.
            let _ = fs::remove_file(hint::hint_path(&self.dir, segment.id));
            let _ = fs::remove_file(Segment::segment_path(&self.dir, segment.id));
        }
    }
}
