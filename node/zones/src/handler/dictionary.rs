//! The stored response that a browser has as its dictionary. Neither the origin nor a member is asked for it.

use std::sync::Arc;

use http::StatusCode;
use http::request::Parts;
use pop_dag::hash::sha256;
use pop_server::dictionary::StoredDictionary;
use pop_server::hosts::{Body, StoredRange};
use pop_server::{Encoding, FileSource, HandlerContext};
use pop_units::ByteCount;

use super::Handler;
use crate::request::ZoneRequest;
use crate::storage::entry::Entry;

/// Returns the response that a request would get from the cache, also if it is stale. Cancel safe.
pub(super) async fn find(
    handler: &Handler,
    head: Parts,
    context: HandlerContext,
) -> Option<StoredDictionary> {
    let Handler { cache, zone } = handler;
    let files = Arc::clone(&context.files);
    let request = ZoneRequest::from_client(Arc::clone(zone), head, false, context, &cache.name).ok()?;
    if !request.uses_cache() || !cache.records.is_caught_up() {
        return None;
    }
    let _loaded = cache.load(request.key).await;
    let entry = cache.variants(zone, &request.key).into_iter().find(|entry| entry.matches(&request))?;
    let is_usable = entry.status == StatusCode::OK
        && entry.applies_to(&request)
        && !entry.is_suspect(zone.behaviour)
        && !cache.is_withheld(&entry)
        && entry.parts.key.is_none();
    let encoding = Encoding::of(&entry.headers()).filter(|_| is_usable)?;
    let (id, size, body) = open(&entry, files).await?;
    Some(StoredDictionary { id: sha256(&id), encoding, size, body })
}

/// Returns the CIDs, the size and the bytes of a body, if all of it is stored and none is denied.
async fn open(entry: &Entry, files: Arc<dyn FileSource>) -> Option<(Vec<u8>, ByteCount, Body)> {
    if let Some(small) = &entry.parts.small {
        files.check(&small.cid()).ok()?;
        return Some((small.cid().to_bytes(), ByteCount::of(&small.data), small.data.clone().into()));
    }
    let (root, size) = entry.parts.state.lock().only_ref()?;
    let body = files.read(vec![StoredRange { root, size, range: 0..size.get() }]).await.ok()?;
    Some((root.to_bytes(), size, body))
}
