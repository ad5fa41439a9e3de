//! Reading many objects: all of them, or those with some tags.

use std::io;

use pop_dag::hash::Digest;

use super::file::{Queue, Row};
use super::table::fingerprint;
use super::{ObjectLog, ObjectTag, StoredObject};

/// The number of objects that are selected in memory. With more, all are read.
const MAX_SELECTED: usize = 1 << 17;

impl ObjectLog {
    /// Reads the objects in the order of their files, until `visit` returns false. One that is moved meanwhile can come twice.
    /// Returns whether it has reached the end, or else the first read error, after it has visited all other objects.
    pub(crate) fn for_each(&self, visit: &mut dyn FnMut(StoredObject) -> bool) -> io::Result<bool> {
        let mut failure = None;
        // Objects move only to later files of their queue, or from probation to the main queue.
        for queue in [Queue::Probation, Queue::Main] {
            let mut next = 0;
            while let Some(file) = self.first_file(queue, next) {
                let rows =
                    file.list().map_err(|error| _ = failure.get_or_insert(error)).unwrap_or_default().rows;
                let read =
                    |row: &Row| self.read(row.key).map_err(|error| _ = failure.get_or_insert(error)).ok()?;
                if !rows.iter().filter_map(read).all(&mut *visit) {
                    return Ok(false);
                }
                next = file.id.saturating_add(1);
            }
        }
        failure.map_or(Ok(true), Err)
    }

    /// Like [`Self::for_each`], but may skip the objects with a tag that is not wanted.
    pub(crate) fn for_each_tagged(
        &self,
        is_wanted: &dyn Fn(ObjectTag) -> bool,
        visit: &mut dyn FnMut(StoredObject) -> bool,
    ) -> io::Result<bool> {
        let wanted = self.slots.rows().filter(|(_, slot)| slot.tag.is_none_or(is_wanted));
        let mut selected = Vec::from_iter(wanted.map(|(key, slot)| (slot.place, key)).take(MAX_SELECTED));
        if selected.len() == MAX_SELECTED {
            drop(selected);
            return self.for_each(visit);
        }
        selected.sort_unstable();
        let mut failure = None;
        let read = |(_, key)| self.read(key).map_err(|error| _ = failure.get_or_insert(error)).ok()?;
        let is_finished = selected.into_iter().filter_map(read).all(visit);
        failure.map_or(Ok(is_finished), Err)
    }

    /// Sets the tag of a key. Does not block.
    pub(crate) fn set_tag(&self, key: &Digest, tag: Option<ObjectTag>) {
        self.slots.update(fingerprint(key), |slot| slot.tag = tag);
    }
}
