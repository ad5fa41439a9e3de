//! The responses that earlier releases have stored.
//!
//! Up to 0.1.2, a response to a cookie was stored for everyone if it stated a lifetime. So such an entry is not confirmed,
//! and is fetched again before it is used.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode, header};
use pop_store::{Batch, KeyValueError, KeyValueStore, Row, Store};
use pop_task::error_chain;

use crate::cache::Cache;
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::rules::fields;
use crate::rules::freshness::Reuse;
use crate::rules::terms::{TERMS_HEADER, Terms, has_type};
use crate::storage::entry::Entry;
use crate::storage::saved;
use crate::storage::saved_set::SavedSet;
use crate::zone::ActiveZone;

/// The table in which 0.1.0 keeps the entries of a key, in rows whose keys end with their number.
pub(crate) const ENTRY_ROWS: &str = "store/zone-entry";
/// The table with the row [`ANSWERED`].
const MARKS: &str = "store/zone-marks";
const ANSWERED: &str = "answered";
/// The lifetime from which an origin means that a file never changes.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// The types of the files that come with a website. Pages, the answers of an API, images and documents often belong to a user.
const STATIC_TYPES: [&str; 6] =
    ["text/plain", "text/css", "text/javascript", "application/javascript", "application/wasm", "font/"];

/// The time from an upgrade to the first response of an origin or a member. Only in it can an unconfirmed entry replace
/// a failure, so that an upgrade during an outage does not take a zone down.
pub(crate) struct GracePeriod {
    pub(crate) has_ended: AtomicBool,
    marks: SavedSet,
}

impl GracePeriod {
    /// Reads whether it has ended. Blocks the thread.
    pub(crate) fn open(state: &KeyValueStore) -> Result<Self, KeyValueError> {
        let marks = SavedSet::open(state, MARKS)?;
        Ok(Self { has_ended: marks.contains(ANSWERED).into(), marks })
    }

    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Durably writes whether it has ended. Blocks the thread.
    pub(crate) fn save(&self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        self.marks.set(ANSWERED.to_owned(), self.has_ended.load(Ordering::Relaxed));
        self.marks.save(state)
    }

    /// Returns whether an unconfirmed entry may answer a request in place of a failure.
    pub(crate) fn allows(&self, entry: &Entry, request: &ZoneRequest, failure: &Failure) -> bool {
        let freshness = &entry.freshness;
        // Strangers can make an origin slow, so a timeout does not count. A member would store its copy as confirmed.
        *failure == Failure::Unreachable
            && !self.has_ended.load(Ordering::Relaxed)
            && !request.is_from_member()
            // A stale entry could reach strangers for as long as the outage lasts.
            && freshness.reuse(request.traits, SystemTime::now()) == Reuse::Fresh
            // Protected files usually have only a `Last-Modified`, or the `public` that frameworks write by themselves.
            && !freshness.is_heuristic
            && !freshness.is_public
            // No release has stored the response to a cookie for the lifetime of a rule.
            && (!freshness.is_explicit || is_static_file(entry))
    }
}

/// Returns whether an entry looks like a file that is the same for all visitors. Nothing records whether its request had a cookie.
fn is_static_file(entry: &Entry) -> bool {
    let headers = entry.headers();
    entry.status == StatusCode::OK
        && entry.freshness.lifetime >= FOREVER
        && !entry.target.contains('?')
        && headers.contains_key(header::LAST_MODIFIED)
        && !headers.contains_key(header::CONTENT_DISPOSITION)
        && STATIC_TYPES.iter().any(|prefix| has_type(&headers, prefix))
}

/// Returns whether the headers of an entry of 0.1.2 show that its request had a credential. It noted that only for applications.
pub(crate) fn was_for_credential(headers: &HeaderMap) -> bool {
    Terms::of(headers).is_app && !fields::items(headers, TERMS_HEADER).any(|term| term == b"covered")
}

/// Drops a stored index of a mirror that is redacted, here and at the members. 0.1.1 has stored those for ever.
pub(crate) async fn drop_redacted_index(cache: &Cache, zone: &ActiveZone, target: &str) {
    let key = zone.key("", target);
    cache.upstream.invalidate(zone, "", target, &cache.upstream.members_with_copies(zone, &key)).await;
    cache.entries.invalidate(&key, cache.records.now());
}

/// Turns the rows in which 0.1.0 keeps its responses into objects. Without space for those, the responses are dropped, so that
/// a full disk does not prevent the start. Blocks the thread.
///
/// # Errors
/// The store cannot be read or written.
pub fn convert_entries(store: &Store) -> Result<(), pop_store::Error> {
    let state = store.state();
    let rows = state.scan(ENTRY_ROWS, &[])?;
    if rows.is_empty() {
        return Ok(());
    }
    let objects = store.objects();
    let convert = |rows: &[Row]| {
        let key = *rows.first()?.0.first_chunk()?;
        let head: Vec<u8> = rows.iter().flat_map(|(_, row)| row).copied().collect();
        let entries: Vec<Arc<Entry>> =
            saved::decode(&head).into_iter().filter_map(|saved| Entry::restore(key, saved, &[])).collect();
        let object = saved::to_object(key, &entries)?;
        objects.get(&key).is_none_or(|known| known.object.time < object.time).then_some(object)
    };
    let keys = rows.chunk_by(|one, other| one.0.first_chunk::<32>() == other.0.first_chunk());
    match objects.put(&keys.filter_map(convert).collect::<Vec<_>>()).and_then(|()| objects.sync()) {
        Err(error) if error.is_full() => {
            tracing::warn!(error = %error_chain(&error), "cannot convert the stored responses of zones; they are fetched again");
        }
        outcome => outcome?,
    }
    let batch = rows.into_iter().fold(Batch::new(), |batch, (key, _)| batch.delete(ENTRY_ROWS, key));
    Ok(state.apply(batch.use_reserve())?)
}
