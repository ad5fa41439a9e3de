//! Hits that the gateway sends again by itself, and the check before each of these uses.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode};
use pop_dag::Cid;
use pop_gateway::hosts::KEYED_HEADERS;
use pop_gateway::internal::{OfferedEntry, ReuseOffer};
use pop_units::ByteCount;

use crate::access::REMOTE_USER;
use crate::cache::Cache;
use crate::entry::Entry;
use crate::policy::PathRule;
use crate::purge;
use crate::request::ZoneRequest;
use crate::rules::fields::FORWARDED_HOST;
use crate::rules::freshness::{RequestTraits, Reuse};
use crate::zone::ActiveZone;

/// A fresh entry that has answered a request, and whose body is small or one ref.
struct StoredHit {
    cache: Arc<Cache>,
    zone: Arc<ActiveZone>,
    rule: Arc<PathRule>,
    /// It leaves memory when it is no longer used, whatever the gateway keeps.
    entry: Weak<Entry>,
    root: Cid,
    /// The clock of the table from before the entry was selected among those of its key.
    clock: u64,
    /// The age in seconds at which the last use was counted for memory and for the ref. One in a second is all that counts.
    used_at: AtomicU64,
}

/// Returns the permission to send a hit again, if its body has one CID and the gateway can tell its variants apart.
pub(crate) fn offer(
    cache: &Arc<Cache>,
    request: &ZoneRequest,
    entry: &Arc<Entry>,
    clock: u64,
) -> Option<ReuseOffer> {
    let is_for_user = request.zone.access.has_login() && entry.selector.names.contains(&REMOTE_USER);
    let user = request.headers.get(REMOTE_USER).filter(|_| is_for_user).cloned();
    let is_keyed = entry.selector.names.iter().all(|name| {
        name == FORWARDED_HOST
            || (name == REMOTE_USER && user.is_some())
            || KEYED_HEADERS.contains(&name.as_str())
    });
    let small = entry.parts.small.as_ref().map(|body| (body.cid(), ByteCount::of(&body.data)));
    let (root, size) = small
        .or_else(|| entry.parts.state.lock().only_ref())
        .filter(|_| is_keyed && entry.status == StatusCode::OK)?;
    let hit = StoredHit {
        cache: Arc::clone(cache),
        zone: Arc::clone(&request.zone),
        rule: Arc::clone(&request.rule),
        entry: Arc::downgrade(entry),
        root,
        clock,
        used_at: AtomicU64::new(u64::MAX),
    };
    let body = entry.parts.small.as_ref().map(|body| body.data.clone());
    Some(ReuseOffer { root, size, body, user, key: entry.parts.key, entry: Arc::new(hit) })
}

impl OfferedEntry for StoredHit {
    fn age_if_current(&self) -> Option<Duration> {
        let Self { cache, zone, .. } = self;
        let entry = &self.entry.upgrade()?;
        let now = SystemTime::now();
        if entry.freshness.reuse(RequestTraits::default(), now) != Reuse::Fresh
            || entry.changed_at.load(Ordering::Acquire) > self.clock
            || purge::is_purged(&cache.records, &zone.config, entry)
        {
            return None;
        }
        let age = entry.freshness.age(now);
        cache.entries.objects.count_use(&entry.key);
        if self.used_at.swap(age.as_secs(), Ordering::Relaxed) != age.as_secs() {
            cache.entries.try_load(&entry.key);
            if entry.parts.small.is_none() {
                cache.record_use(self.root);
            }
        }
        Some(if self.rule.browser_ttl(entry.status).is_some() { Duration::ZERO } else { age })
    }

    fn applies_to(&self, request: &HeaderMap) -> bool {
        !self.rule.bypasses(request)
    }
}
