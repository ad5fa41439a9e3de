//! Sweeps, which free the responses that no request can use: those that were purged or removed, or whose zones have changed.
//!
//! Each request checks the same, so a sweep is only for the space, and for the bodies that can be read by CID. It reads the whole cache.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pop_store::Batch;
use pop_task::error_chain;
use tokio::time::{Instant, sleep};

use crate::entry::Entry;
use crate::{Zones, purge, writer};

/// How often the need for a sweep is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How many times its own duration the next sweep for purges waits.
const PAUSE_FACTOR: u32 = 100;
/// The table whose one row has the hash of the settings for which the last sweep was made.
const TABLE: &str = "store/zone-sweep";

impl Zones {
    /// Sweeps after each change of the zones, and after purges as often as that takes a hundredth of the time. Cancel safe.
    pub(crate) async fn sweep_when_due(&self) {
        let (cache, state) = (&self.cache, self.cache.store.state());
        let read = cache.pool.run(move || state.get(TABLE, &[]).ok().flatten()).await;
        let mut settings = read.ok().flatten().and_then(|row| Some(u64::from_be_bytes(*row.first_chunk()?)));
        let (mut version, mut not_before) = (cache.first_version, Instant::now());
        loop {
            sleep(CHECK_INTERVAL).await;
            let (new_settings, new_version) =
                (cache.settings.load(Ordering::Relaxed), purge::version(&cache.records));
            // A restart forgets purges that are only in memory.
            let may_purge = Instant::now() >= not_before || cache.records.storage_failure().is_some();
            if settings == Some(new_settings) && (version == new_version || !may_purge) {
                continue;
            }
            let (zones, started, is_new) = (self.clone(), Instant::now(), settings != Some(new_settings));
            let sweep = move || {
                if zones.sweep_until(|| zones.cache.stop.is_cancelled()) && is_new {
                    // Without the row, the next start sweeps again.
                    let row = Batch::new().put(TABLE, [], new_settings.to_be_bytes());
                    let _ = zones.cache.store.state().apply_unsynced(row);
                }
            };
            let _ = cache.pool.run(sweep).await;
            (settings, version) = (Some(new_settings), new_version);
            not_before = Instant::now() + started.elapsed() * PAUSE_FACTOR;
        }
    }

    /// Removes the entries that no request can use, until `is_cancelled`. Returns whether it has seen all. Blocks the thread.
    /// That is only for the crates of this workspace.
    #[doc(hidden)]
    pub fn sweep_until(&self, is_cancelled: impl Fn() -> bool) -> bool {
        let cache = &self.cache;
        self.sweep_pins();
        self.sweep_entries(cache.entries.in_memory());
        let finished = cache.entries.objects.for_each(|found| {
            self.sweep_entries(
                cache.entries.adopt(&found).unwrap_or_else(|| cache.entries.load(&found.object.key)),
            );
            if cache.entries.has_backlog() {
                writer::save(cache);
            }
            !is_cancelled()
        });
        writer::save(cache);
        finished
            .inspect_err(
                |error| tracing::warn!(error = %error_chain(error), "cannot free responses of zones"),
            )
            .unwrap_or(false)
    }

    /// A pin outlasts a zone that is missing or has other terms, because that can be a mistake in the settings. But what is now
    /// restricted must not stay readable by its CID.
    fn sweep_pins(&self) {
        let is_dropped = |entry: &Entry| {
            let Some(handler) = self.table.read().find_id(entry.zone).cloned() else { return false };
            let zone = &handler.zone;
            let is_plain = entry.parts.key.is_none() && entry.parts.small.is_none();
            purge::is_purged(&self.cache.records, &zone.config, entry)
                || (is_plain
                    && self.find_entry(entry).is_none()
                    && (zone.access.restricts() || zone.source.is_private(&entry.target)))
        };
        if let Err(error) = self.cache.pins.drop_entries(is_dropped) {
            tracing::warn!(%error, "cannot remove files of a pin");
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
