//! The deny list and stored responses that are compressed or in several parts. A denial names a whole plain file, so the store cannot
//! find these itself. They may be older than the denial, or have arrived in parts that the screen could not recognize.
//!
//! While the list has entries, a complete response is decoded before its first hit, or in the background if that is earlier.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderMap;
use parking_lot::Mutex;
use pop_dag::Cid;
use pop_dag::hash::{Digest, sha256};
use pop_dag::unixfs::FileReader;
use pop_server::{DeniedFile, Encoding};
use pop_store::ObjectBody;
use pop_units::ByteCount;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::cache::Cache;
use crate::key::Key;
use crate::rules::freshness::Refusal;
use crate::storage::entry::Entry;
use crate::upstream::screen::whole_file;

/// The number of bytes of a response that are checked, which its first hit may wait for.
const MAX_CHECKED: ByteCount = ByteCount::MIB.saturating_mul(256);
/// The number of keys that wait for their check. Beyond it, all responses are checked.
const MAX_UNCHECKED: usize = 100_000;

/// The number of bodies whose result is remembered. Others are decoded again.
const MAX_RESULTS: usize = 65_536;
/// The number of bodies that are decoded at once for requests.
const MAX_DECODERS: usize = 4;

/// The state of the checks.
pub(crate) struct DenialChecks {
    unchecked: Mutex<Unchecked>,
    /// Whether each body is denied.
    results: quick_cache::sync::Cache<CheckedBody, bool>,
    decoders: Arc<Semaphore>,
}

/// A body, and the version of the deny list for which a result holds.
#[derive(Clone, PartialEq, Eq, Hash)]
struct CheckedBody {
    id: Digest,
    encoding: Encoding,
    version: u64,
}

/// What a search for denied responses has done.
#[derive(Debug, Default)]
pub struct DenialSearch {
    /// The number of bytes that it has checked.
    pub checked: u64,
    /// The number of responses that it has removed.
    pub responses: u64,
    /// The refs of their bodies, which are evicted unless they are pinned or being read.
    pub roots: BTreeSet<Cid>,
}

/// The responses that have yet to be checked.
pub(crate) enum Unchecked {
    All,
    Keys(HashSet<Key>),
}

impl DenialChecks {
    pub(crate) fn new() -> Self {
        Self {
            unchecked: Mutex::new(Unchecked::All),
            results: quick_cache::sync::Cache::new(MAX_RESULTS),
            decoders: Arc::new(Semaphore::new(MAX_DECODERS)),
        }
    }
}

impl Cache {
    /// Notes that the responses for a key have changed.
    pub(crate) fn note_unchecked(&self, key: &Key) {
        if !self.store.has_denials() {
            return;
        }
        let mut unchecked = self.denials.unchecked.lock();
        match &mut *unchecked {
            Unchecked::Keys(keys) if keys.len() < MAX_UNCHECKED => _ = keys.insert(*key),
            Unchecked::Keys(_) | Unchecked::All => *unchecked = Unchecked::All,
        }
    }

    pub(crate) fn take_unchecked(&self) -> Unchecked {
        std::mem::replace(&mut self.denials.unchecked.lock(), Unchecked::Keys(HashSet::new()))
    }

    /// Returns whether a complete response needs no check, or has passed it.
    pub(crate) fn has_passed_denials(
        &self,
        head: &HeaderMap,
        small: Option<&ObjectBody>,
        roots: &[Cid],
    ) -> bool {
        self.checked_body(head, small, roots)
            .is_none_or(|body| self.denials.results.get(&body) == Some(false))
    }

    /// Returns whether a body may be a denied file in compressed form. [`Self::drop_if_denied`] then publishes it.
    pub(super) fn defer_publication(&self, entry: &Entry) -> bool {
        let is_deferred =
            self.store.has_denials() && self.checked_body(&entry.headers(), None, &[]).is_some();
        entry.parts.awaits_publication.store(is_deferred, Ordering::Relaxed);
        is_deferred
    }

    /// Removes the entries whose bodies have arrived and are denied, or cannot be checked in time. Cancel safe.
    pub(super) async fn drop_denied_before_use(self: &Arc<Self>, entries: &[Arc<Entry>]) {
        for entry in entries {
            match timeout(self.limits.stall, self.is_denied(entry)).await {
                Ok(Some(false)) => {}
                Ok(Some(true)) => self.refuse(entry),
                Ok(None) | Err(_) => self.entries.remove_body(entry),
            }
        }
    }

    /// Removes the complete responses for a key that are a denied file, and adds to `search` what it has
    /// done. Blocks the thread.
    pub(crate) fn drop_if_denied(&self, key: &Key, search: &mut DenialSearch) {
        for entry in self.entries.load(key).iter().take_while(|_| !self.stop.is_cancelled()) {
            let Some((body, roots)) = self.body_to_check(entry) else { continue };
            let is_denied = self.denials.results.get(&body).or_else(|| {
                let checked = self.decode(entry, &roots)?;
                search.checked += checked.unwrap_or(0);
                self.denials.results.insert(body, checked.is_err());
                Some(checked.is_err())
            });
            if is_denied == Some(true) {
                self.refuse(entry);
                search.responses += 1;
                search.roots.extend(roots);
            } else if is_denied == Some(false)
                && entry.parts.awaits_publication.swap(false, Ordering::Relaxed)
                && let Err(error) = roots.iter().try_for_each(|root| self.store.publish(root).map(drop))
            {
                tracing::warn!(error = %pop_task::error_chain(&error), "cannot publish a response");
            }
        }
    }

    /// Returns `None` if the body cannot be read. Cancel safe.
    async fn is_denied(self: &Arc<Self>, entry: &Arc<Entry>) -> Option<bool> {
        // The commit refuses a plain body, and gives a compressed one its CID.
        let parts = &entry.parts;
        loop {
            let changed = parts.changed.notified();
            if !parts.awaits_commit() || parts.is_dropped.load(Ordering::Relaxed) {
                break;
            }
            changed.await;
        }
        let Some((body, roots)) = self.body_to_check(entry) else { return Some(false) };
        let (cache, entry) = (Arc::clone(self), Arc::clone(entry));
        let decode = async {
            let permit = Arc::clone(&self.denials.decoders).acquire_owned().await.map_err(drop)?;
            let decode = move || {
                let _permit = permit;
                cache.decode(&entry, &roots).map(|checked| checked.is_err())
            };
            self.pool.run(decode).await.ok().flatten().ok_or(())
        };
        self.denials.results.get_or_insert_async(&body, decode).await.ok()
    }

    /// Removes the body of an entry, and stores none for its key for a while.
    pub(super) fn refuse(&self, entry: &Entry) {
        self.flights.set_refusal(&entry.key, Some(Refusal::Withheld));
        self.entries.remove_body(entry);
    }

    /// Returns `None` for a response that is incomplete, or plain and one file.
    fn body_to_check(&self, entry: &Entry) -> Option<(CheckedBody, Vec<Cid>)> {
        let roots = entry.parts.committed_roots()?;
        Some((self.checked_body(&entry.headers(), entry.parts.small.as_ref(), &roots)?, roots))
    }

    fn checked_body(
        &self,
        head: &HeaderMap,
        small: Option<&ObjectBody>,
        roots: &[Cid],
    ) -> Option<CheckedBody> {
        let encoding =
            Encoding::of(head).filter(|encoding| *encoding != Encoding::Identity || roots.len() > 1)?;
        let of_roots = || sha256(&Vec::from_iter(roots.iter().flat_map(Cid::to_bytes)));
        let id = small.map_or_else(of_roots, |body| body.digest);
        Some(CheckedBody { id, encoding, version: self.entries.objects.withheld_version() })
    }

    /// Returns the number of bytes that have passed, or `None` if a ref was evicted. Blocks the thread.
    fn decode(&self, entry: &Entry, roots: &[Cid]) -> Option<Result<u64, DeniedFile>> {
        // An eviction would look like the end of the file.
        let _guards = Vec::from_iter(roots.iter().map(|root| self.store.protect(root)));
        let small = entry.parts.small.as_ref().map_or(&[][..], |body| &body.data);
        let mut body: Box<dyn Read> = Box::new(io::Cursor::new(small));
        for root in roots {
            body = Box::new(body.chain(FileReader::open(root, &self.store).ok()?));
        }
        let file = whole_file(entry.key, &entry.headers(), entry.parts.state.lock().size);
        Some(self.upstream.screen.check_stored(file, &mut body.take(MAX_CHECKED.get())))
    }
}
