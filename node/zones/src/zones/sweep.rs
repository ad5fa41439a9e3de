//! Sweeps, which free the responses that no request can use: those that were purged or removed, or whose zones have changed.
//!
//! Each request checks the same, so a sweep is for the space, for the bodies that a zone has published, and so that old purges can be
//! forgotten. It reads the whole cache, except after purges of URLs and paths.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use pop_cluster::records::CACHE_FOLDER;
use pop_store::{Batch, StoredObject};
use pop_task::error_chain;
use tokio::time::{Instant, sleep};

use crate::Zones;
use crate::cache::{Cache, writer};
use crate::storage::disk_access::DiskAccess;
use crate::storage::entry::Entry;
use crate::storage::purge::tags;
use crate::storage::purge::tags::PurgedTags;
use crate::storage::{detached, purge};

/// How often the need for a sweep is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How many times its own duration the next sweep for purges waits.
const PAUSE_FACTOR: u32 = 100;
/// The table with what the last sweep was made for.
const TABLE: &str = "store/zone-sweep";
/// Its row with the hash of the settings.
const SETTINGS: &[u8] = b"";
/// Its row with the arrival of the last purge.
const SWEPT: &[u8] = b"purge";

impl Zones {
    /// Sweeps after each change of the zones, and after purges as often as that takes a hundredth of the time. Cancel safe.
    pub(crate) async fn sweep_when_due(&self) {
        let cache = &self.cache;
        let mut settings = state_row(cache, SETTINGS).await;
        // The first sweep is for the purges that the last run has left.
        let swept_earlier = UNIX_EPOCH + Duration::from_micros(state_row(cache, SWEPT).await.unwrap_or(0));
        let mut has_failed = false;
        let mut version = 0;
        let mut not_before = Instant::now();
        let mut forget_from = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            if Instant::now() >= forget_from {
                let started = Instant::now();
                let pause = if self.forget_purges().await { 0 } else { PAUSE_FACTOR };
                forget_from = Instant::now() + started.elapsed() * pause;
            }
            let new_settings = cache.settings.load(Ordering::Relaxed);
            // A restart forgets purges that are only in memory.
            let may_purge = Instant::now() >= not_before || cache.records.storage_failure().is_some();
            if settings == Some(new_settings) && (version == cache.records.version() || !may_purge) {
                continue;
            }
            let purge_time = last_purge(cache);
            let purged = PurgedTags::since(&cache.records, &mut version, swept_earlier)
                .filter(|_| settings == Some(new_settings) && !has_failed);
            if purged.as_ref().is_some_and(PurgedTags::is_empty) {
                continue;
            }
            let (zones, started) = (self.clone(), Instant::now());
            let sweep = move || {
                let is_finished = zones.sweep(purged.as_ref(), &|| zones.cache.stop.is_cancelled());
                if is_finished {
                    // Without the rows, the next start sweeps again.
                    let rows = Batch::new().put(TABLE, SETTINGS, new_settings.to_be_bytes()).put(
                        TABLE,
                        SWEPT,
                        purge_time.to_be_bytes(),
                    );
                    let _ = zones.cache.store.state().apply_unsynced(rows);
                }
                is_finished
            };
            has_failed = !cache.pool.run(sweep).await.unwrap_or(false);
            settings = Some(new_settings);
            not_before = Instant::now() + started.elapsed() * PAUSE_FACTOR;
        }
    }

    /// Durably applies all purges if there are many, and forgets the older half. Returns whether few are left. Cancel safe.
    pub(crate) async fn forget_purges(&self) -> bool {
        let cache = &self.cache;
        if cache.records.count_unshared_purges().is_none_or(|count| count <= cache.limits.purges) {
            return true;
        }
        let zones = self.clone();
        let apply = move || {
            let cache = &zones.cache;
            let mut times = Vec::from_iter(cache.records.list(CACHE_FOLDER).iter().map(|one| one.received));
            times.sort_unstable();
            let until = *times.get(times.len() / 2)?;
            // A fetch from before one of these purges can still be running.
            cache.entries.refuse_until(until);
            let is_applied = zones.sweep_pins()
                && zones.sweep_until(|| cache.stop.is_cancelled())
                && !cache.is_full()
                && cache.entries.objects.sync().is_ok();
            is_applied.then_some(until)
        };
        let Ok(Some(until)) = cache.pool.run(apply).await else { return false };
        cache.records.discard_purges(until).await;
        true
    }

    /// Removes the entries that no request can use, until `is_cancelled`. Returns whether it has seen all. Blocks the thread.
    pub fn sweep_until(&self, is_cancelled: impl Fn() -> bool) -> bool {
        self.sweep(None, &is_cancelled)
    }

    /// The same for the objects with some tags, or for all.
    pub(crate) fn sweep(&self, purged: Option<&PurgedTags>, is_cancelled: &dyn Fn() -> bool) -> bool {
        let cache = &self.cache;
        self.sweep_pins();
        self.sweep_entries(cache.entries.in_memory());
        let visit = |found| {
            self.sweep_object(&found);
            if cache.entries.has_backlog() {
                writer::save(cache);
            }
            !is_cancelled()
        };
        let finished = cache
            .entries
            .objects
            .for_each_tagged(|tag| purged.is_none_or(|purged| purged.contains(tag)), visit);
        writer::save(cache);
        finished
            .inspect_err(
                |error| tracing::warn!(error = %error_chain(error), "cannot free responses of zones"),
            )
            .unwrap_or(false)
    }

    /// A pin outlasts a zone that is missing or has other terms, because that can be a mistake in the settings. Returns whether
    /// the purges were applied to all pins.
    fn sweep_pins(&self) -> bool {
        let has_all_zones = Cell::new(true);
        let is_dropped = |entry: &Entry| {
            let handler = self.table.read().find_id(entry.zone).cloned();
            has_all_zones.update(|has_all| has_all && handler.is_some());
            handler.is_some_and(|found| {
                purge::is_purged_from_pin(&self.cache.records, &found.zone.config, entry)
            })
        };
        let dropped = self.cache.pins.drop_entries(is_dropped);
        dropped.inspect_err(|error| tracing::warn!(%error, "cannot remove files of a pin")).is_ok()
            && has_all_zones.get()
    }

    fn sweep_object(&self, found: &StoredObject) {
        let entries = &self.cache.entries;
        let key = found.object.key;
        let owner = detached::owner(&found.object);
        let adopted = if owner == key { entries.adopt(found, DiskAccess::Blocking) } else { None };
        let loaded = adopted.unwrap_or_else(|| entries.load(&owner));
        entries.objects.set_tag(&key, tags::of(&loaded));
        self.sweep_entries(loaded.clone());
        // A body can outlast the eviction of its entry.
        if let Some(body) = found.object.bodies.first().filter(|_| owner != key)
            && !entries
                .get(&owner)
                .iter()
                .flat_map(|entry| &entry.parts.small)
                .any(|kept| kept.digest == body.digest)
        {
            entries.objects.remove(&key);
            if let Err(error) = entries.objects.release(vec![body.cid()], pop_units::ByteCount::ZERO) {
                tracing::warn!(error = %error_chain(&error), "cannot free responses of zones");
            }
        }
    }

    fn sweep_entries(&self, entries: Vec<Arc<Entry>>) {
        let cache = &self.cache;
        for entry in entries {
            if self.find_entry(&entry).is_some_and(|handler| cache.is_usable(&handler.zone, &entry))
                && !cache.is_withheld(&entry)
            {
                cache.forget_evicted(&entry);
            } else {
                cache.entries.remove(&entry);
            }
        }
    }
}

async fn state_row(cache: &Cache, key: &'static [u8]) -> Option<u64> {
    let state = cache.store.state();
    let row = cache.pool.run(move || state.get(TABLE, key)).await.ok()?.ok()??;
    Some(u64::from_be_bytes(*row.first_chunk()?))
}

/// Returns when the last purge has arrived, in microseconds since 1970.
fn last_purge(cache: &Cache) -> u64 {
    let since = cache.records.last_purge().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| since.as_micros().try_into().ok()).unwrap_or(0)
}
