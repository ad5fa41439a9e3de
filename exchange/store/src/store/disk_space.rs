//! Freeing space on a disk that is full before the capacity is used up.
//!
//! The order is that for the capacity: compaction, unfinished retrievals, eviction. But another program may have filled the
//! disk, and may take whatever becomes free. So only what a write lacks is freed, and nothing if that cannot be reached.

use pop_units::ByteCount;

use super::StoreInner;
use super::compact::{ANY, EIGHTH, HALF, QUARTER};
use super::reservation::MAX_FULL_SEGMENTS;
use crate::error::Error;
use crate::log::RESERVE;

impl StoreInner {
    /// Returns whether the disk has space for new content, or the store has enough that it can give up.
    pub(crate) fn could_free_disk(&self) -> bool {
        !self.log.disk_shortage(0).is_ok_and(|missing| missing > 0 && missing > self.expendable_bytes())
    }

    /// Frees the disk space that a write of `size` bytes lacks. Returns false if the disk still lacks some.
    pub(crate) fn free_disk_space(&self, size: u64) -> Result<bool, Error> {
        let _eviction = self.eviction.lock();
        let missing = self.log.disk_shortage(size)?;
        if missing > self.expendable_bytes() {
            return Ok(false);
        }
        let goal = self.log.used().get().saturating_sub(missing);
        let mut full_steps = 0;
        loop {
            self.check_open()?;
            let missing = self.log.disk_shortage(size)?;
            self.cache.lock().set_object_size(ByteCount::new(self.objects.size()));
            if missing == 0 || self.log.used().get() <= goal {
                return Ok(missing == 0);
            }
            if self.compact_within(QUARTER)?
                || self.objects.compact(HALF, self.object_file_size(), true).is_some()
                || self.discard_oldest_idle()?
                || self.evict_for_disk(missing)?
            {
                continue;
            }
            if full_steps == MAX_FULL_SEGMENTS || !self.compact_within(EIGHTH)? {
                return Ok(false);
            }
            full_steps += 1;
        }
    }

    /// Compacts a segment that is more than half dead, if the disk is nearly full or has less free than the store uses.
    /// Returns whether that has freed space.
    pub(crate) fn compact_on_tight_disk(&self) -> bool {
        let is_tight = |free| free < self.log.used().get().max(self.log.disk_margin().saturating_mul(2));
        self.log.reclaimable(HALF) > 0
            && self.log.free_disk().is_ok_and(is_tight)
            && self.compact_within(HALF).unwrap_or(false)
    }

    /// Evicts for `missing` bytes, and returns false if there is nothing whose eviction would help.
    fn evict_for_disk(&self, missing: u64) -> Result<bool, Error> {
        // The space of evicted refs is mostly freed by compactions. If enough waits for one, they lack space themselves.
        let share = if self.log.free_disk()? < RESERVE { ANY } else { QUARTER };
        if self.log.reclaimable(share) >= missing {
            return Ok(self.objects.evict(self.object_file_size(), true));
        }
        self.evict_objects_or_refs(missing)
    }

    /// Returns about how many bytes compactions and evictions can free.
    fn expendable_bytes(&self) -> u64 {
        let cached = self.cache.lock().totals.cached.get().min(self.log.live());
        [cached, self.idle_bytes(), self.objects.size(), self.log.reclaimable(ANY)]
            .into_iter()
            .fold(0, u64::saturating_add)
    }
}
