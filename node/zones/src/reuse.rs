//! Hits that the gateway sends again by itself, and the check before each of these uses.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use pop_dag::Cid;
use pop_gateway::hosts::{KEYED_HEADERS, ReusableEntry, ReusableResponse};
use pop_units::ByteCount;

use crate::cache::Cache;
use crate::entry::Entry;
use crate::purge;
use crate::rules::freshness::{RequestTraits, Reuse};
use crate::zone::ActiveZone;

/// A fresh entry that has answered a request.
pub(crate) struct FreshHit {
    pub(crate) cache: Arc<Cache>,
    pub(crate) zone: Arc<ActiveZone>,
    pub(crate) entry: Arc<Entry>,
    /// The version of the entries of its key when it was selected among them.
    pub(crate) version: u64,
}

/// A [`FreshHit`] whose body is one ref.
struct StoredHit {
    hit: FreshHit,
    root: Cid,
}

impl FreshHit {
    /// Returns the permission to send the response again, if its body is one ref and the gateway can tell its variants apart.
    pub(crate) fn into_reusable(self) -> Option<ReusableResponse> {
        let is_keyed = self.entry.selector.names.iter().all(|name| KEYED_HEADERS.contains(&name.as_str()));
        let (root, size) = self.entry.parts.state.lock().only_ref()?;
        (is_keyed && self.entry.status == StatusCode::OK).then(|| ReusableResponse {
            root,
            size,
            entry: Arc::new(StoredHit { hit: self, root }),
        })
    }
}

impl ReusableEntry for StoredHit {
    fn age_if_current(&self) -> Option<Duration> {
        let (FreshHit { cache, zone, entry, version }, now) = (&self.hit, SystemTime::now());
        let is_current = entry.freshness.reuse(RequestTraits::default(), now) == Reuse::Fresh
            && cache.entries.use_if_unchanged(&entry.key, *version)
            && !purge::is_purged(&cache.records, &zone.config, entry);
        is_current.then(|| entry.freshness.age(now))
    }

    fn record_hit(&self, size: ByteCount) {
        self.hit.cache.record_use(self.root);
        let stats = &mut *self.hit.zone.stats.lock();
        (stats.requests, stats.hits) = (stats.requests + 1, stats.hits + 1);
        stats.saved = stats.saved.saturating_add(size);
    }
}
