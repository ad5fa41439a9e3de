//! The short way of a hit: from the client's head and a summary to the response, without a lock that all requests take.
//!
//! In any doubt there is no hit, and [`Lookup`](crate::cache::lookup::Lookup) answers. `tests/hits.rs` compares the two.

mod request;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Response, header};
use pop_server::hosts::StoredRange;
use pop_server::{CacheStatus, Hit, HitAttempt, HitBody, HitSource, Visitor};
use pop_store::ObjectBody;
use pop_units::ByteCount;

use self::request::PlainRead;
use crate::cache::Cache;
use crate::cache::response::Planned;
use crate::handler::Handler;
use crate::rules::fields;
use crate::rules::range::LEAF;
use crate::storage::disk_access::{DiskAccess, WouldBlock};
use crate::storage::entries::Entries;
use crate::storage::entry::parse_head;
use crate::storage::key_versions::KeyVersion;
use crate::storage::parts::indexes;
use crate::storage::popular::PopularSummary;
use crate::storage::summary::{Audience, Summary, Variant, VariantBody};
use crate::storage::{detached, purge, saved};

/// The value in the usual headers of a variant that each hit replaces by its age. A rule can set another one.
const ANY_AGE: HeaderValue = HeaderValue::from_static("?");

/// The search for a hit.
struct HitSearch<'a> {
    cache: &'a Arc<Cache>,
    read: PlainRead<'a>,
    /// From before the summary was read.
    version: KeyVersion,
    /// Since 1970.
    now: Duration,
}

impl HitSource for Handler {
    fn try_hit<'a>(&'a self, head: &'a Parts, visitor: &'a Visitor) -> HitAttempt<'a> {
        let Some(search) = HitSearch::new(self, head, visitor) else { return HitAttempt::Now(None) };
        match search.in_memory() {
            Ok(hit) => HitAttempt::Now(hit),
            Err(WouldBlock) => HitAttempt::Later(Box::pin(search.on_disk())),
        }
    }
}

impl<'a> HitSearch<'a> {
    fn new(handler: &'a Handler, head: &'a Parts, visitor: &'a Visitor) -> Option<Self> {
        let cache = &handler.cache;
        let read = PlainRead::new(handler, head, visitor).filter(|_| cache.records.is_caught_up())?;
        let version = cache.entries.versions.get(&read.key)?;
        Some(Self { cache, read, version, now: SystemTime::UNIX_EPOCH.elapsed().ok()? })
    }

    /// Looks among the popular keys, and in the page cache.
    fn in_memory(&self) -> Result<Option<Hit>, WouldBlock> {
        if let Some(popular) = self.cache.popular.get(&self.read.key)
            && popular.version == self.version
            && Arc::ptr_eq(&popular.rule, self.read.rule)
        {
            return self.answer(&popular.summary, true);
        }
        let summary =
            saved::read_summary(&self.cache.entries.objects, &self.read.key, DiskAccess::PageCache)?;
        summary.map_or(Ok(None), |summary| self.answer_and_keep(summary))
    }

    async fn on_disk(mut self) -> Option<Hit> {
        let key = self.read.key;
        let read = move |Entries { objects, .. }: &Entries| {
            let summary = saved::read_summary(objects, &key, DiskAccess::Blocking).ok()??;
            summary
                .variants
                .iter()
                .for_each(|variant| _ = variant.small_body(objects, &key, DiskAccess::Blocking));
            Some(summary)
        };
        let summary = self.cache.read_disk(read).await??;
        self.now = SystemTime::UNIX_EPOCH.elapsed().ok()?;
        self.answer_and_keep(summary).ok()?
    }

    fn answer_and_keep(&self, summary: Summary) -> Result<Option<Hit>, WouldBlock> {
        let PlainRead { key, rule, .. } = self.read;
        let hit = self.answer(&summary, false);
        if self.cache.popular.is_repeated(&key, self.now) {
            self.cache
                .popular
                .insert(key, PopularSummary { summary, version: self.version, rule: Arc::clone(rule) });
        }
        hit
    }

    fn answer(&self, summary: &Summary, is_popular: bool) -> Result<Option<Hit>, WouldBlock> {
        let Some(variant) = self.select(summary) else { return Ok(None) };
        let Some(age) = variant.age_if_fresh(self.now).map(|age| age.as_secs()) else { return Ok(None) };
        let objects = &self.cache.entries.objects;
        let small = variant.small_body(objects, &self.read.key, DiskAccess::PageCache)?;
        if !self.is_usable(variant, small) {
            return Ok(None);
        }
        let Planned { head, range } =
            if is_popular && !self.read.has_conditions && self.read.head.method == Method::GET {
                self.plan_as_usual(variant, age)
            } else {
                self.plan(variant, fields::from_number(age))
            };
        let body = to_body(variant, small, range).filter(|_| self.count_use(variant, age));
        Ok(body.map(|body| Hit { head, body }))
    }

    /// Returns the newest variant for the request.
    fn select<'s>(&self, summary: &'s Summary) -> Option<&'s Variant> {
        for variant in &summary.variants {
            if variant.is_https == self.read.visitor.is_https() && self.read.matches(&variant.selector)? {
                return Some(variant);
            }
        }
        None
    }

    /// Returns whether a variant is for this client and the zone as it is now, and is neither purged nor withheld.
    fn is_usable(&self, variant: &Variant, small: Option<&ObjectBody>) -> bool {
        let Cache { records, entries, store, .. } = &**self.cache;
        let PlainRead { zone, target, .. } = &self.read;
        let is_in_audience = match variant.audience {
            Audience::All => true,
            Audience::Anonymous => self.read.is_anonymous(&variant.selector),
            Audience::Unknown => false,
        };
        if variant.requested < zone.added || (zone.behaviour.is_proxy && !is_in_audience) {
            return false;
        }
        let version = records.version().wrapping_add(entries.objects.withheld_version());
        if variant.checked_at.load(Relaxed) != version {
            if purge::has_record(records, &zone.config, target, variant.requested, &variant.head)
                || small.map_or(matches!(variant.body, VariantBody::Detached(..)), |body| {
                    store.is_withheld(&body.cid())
                })
                || (store.has_denials() && !self.has_passed_denials(variant, small))
            {
                return false;
            }
            variant.checked_at.store(version, Relaxed);
        }
        true
    }

    fn has_passed_denials(&self, variant: &Variant, small: Option<&ObjectBody>) -> bool {
        let root = if let VariantBody::Ref(root) = &variant.body { Some(**root) } else { None };
        self.cache.has_passed_denials(&parse_head(&variant.head), small, root.as_slice())
    }

    fn plan(&self, variant: &Variant, age: HeaderValue) -> Planned {
        let PlainRead { head, rule, has_conditions, .. } = self.read;
        let mut planned = Planned::whole(variant.status, parse_head(&variant.head), Some(variant.size), age);
        if has_conditions || head.method != Method::GET {
            planned.narrow(&head.method, &head.headers, Some(variant.size));
        }
        rule.for_client(planned.head.status(), planned.head.headers_mut(), true);
        CacheStatus::Hit.apply(&mut planned.head);
        planned
    }

    /// Like [`Self::plan`] for a `GET` without conditions, whose headers differ only in their age.
    fn plan_as_usual(&self, variant: &Variant, age: u64) -> Planned {
        let usual = variant.usual_headers.get_or_init(|| self.plan(variant, ANY_AGE).head.headers().clone());
        let mut head = Response::new(());
        *head.status_mut() = variant.status;
        *head.headers_mut() = usual.clone();
        if let Some(value) = head.headers_mut().get_mut(header::AGE).filter(|value| **value == ANY_AGE) {
            *value = fields::from_number(age);
        }
        head.extensions_mut().insert(CacheStatus::Hit.result());
        Planned { head, range: 0..variant.size }
    }

    /// Counts a use for eviction. Returns false if the variant was evicted meanwhile.
    fn count_use(&self, variant: &Variant, age: u64) -> bool {
        let objects = &self.cache.entries.objects;
        let has_body = match &variant.body {
            VariantBody::Detached(digest, _) => objects.count_use(&detached::key(&self.read.key, digest)),
            VariantBody::Ref(root) => {
                // The store counts one use in a second.
                if variant.used_at.swap(age, Relaxed) != age {
                    self.cache.record_use(**root);
                }
                true
            }
            VariantBody::Parts | VariantBody::Empty | VariantBody::Inline(_) => true,
        };
        has_body && objects.count_use(&self.read.key)
    }
}

/// Returns a range of the body of a variant, unless that must be streamed.
fn to_body(variant: &Variant, small: Option<&ObjectBody>, range: Range<u64>) -> Option<HitBody> {
    match &variant.body {
        VariantBody::Inline(_) | VariantBody::Detached(..) => {
            let data = small?.data.slice(indexes(range.clone()));
            let data = variant.key.map(|key| key.apply(range.start, &data)).unwrap_or(data);
            Some(HitBody::Memory { data, root: small.map(ObjectBody::cid) })
        }
        VariantBody::Empty | VariantBody::Ref(_) if range.is_empty() => {
            Some(HitBody::Memory { data: Bytes::new(), root: None })
        }
        VariantBody::Ref(root) if range.end - range.start <= LEAF => Some(HitBody::File(
            StoredRange { root: **root, size: ByteCount::new(variant.size), range },
            variant.key,
        )),
        VariantBody::Parts | VariantBody::Empty | VariantBody::Ref(_) => None,
    }
}
