//! The search for compressed responses of denied files. It has a task of its own, so that no write waits for a decoder.

use std::time::Duration;

use pop_store::StoredObject;
use pop_task::error_chain;
use tokio::time::sleep;

use crate::Zones;
use crate::cache::denied::{DenialSearch, Unchecked};
use crate::cache::writer;
use crate::key::Key;
use crate::storage::detached;

/// How often new responses are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Zones {
    /// Checks new responses, and all after a start, because a crash can have cut a search short. Cancel safe.
    pub(crate) async fn drop_denied_when_due(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let unchecked = self.cache.take_unchecked();
            if !self.cache.store.has_denials() {
                continue;
            }
            let zones = self.clone();
            let check = move || match unchecked {
                Unchecked::All => zones.drop_denied(&|_| {}).map(drop),
                Unchecked::Keys(keys) => {
                    keys.iter().for_each(|key| zones.cache.drop_if_denied(key, &mut DenialSearch::default()));
                    Ok(())
                }
            };
            if let Ok(Err(error)) = self.cache.pool.run(check).await {
                tracing::warn!(error = %error_chain(&error), "cannot check the responses of zones for denied files");
            }
        }
    }

    /// Stores responses again that were refused for a denial, because one has ended.
    pub fn on_denial_end(&self) {
        self.cache.flights.forget_withheld();
    }

    /// Durably removes the compressed responses of denied files. Decodes all compressed responses, tells `on_progress` the
    /// number of their bytes so far, and blocks the thread.
    ///
    /// # Errors
    /// The store fails.
    pub fn drop_denied(&self, on_progress: &dyn Fn(u64)) -> Result<DenialSearch, pop_store::Error> {
        let cache = &self.cache;
        let mut search = DenialSearch::default();
        let mut check = |key: &Key| {
            cache.drop_if_denied(key, &mut search);
            on_progress(search.checked);
            if cache.entries.has_backlog() {
                writer::save(cache);
            }
            !cache.stop.is_cancelled()
        };
        cache.entries.in_memory().iter().all(|entry| check(&entry.key));
        cache
            .entries
            .objects
            .for_each_tagged(|_| true, |found: StoredObject| check(&detached::owner(&found.object)))?;
        writer::save(cache);
        cache.entries.objects.sync().map(|()| search)
    }
}
