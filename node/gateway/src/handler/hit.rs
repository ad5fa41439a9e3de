//! Sends the hits of a zone.
//!
//! Only a body that is complete before the head is sent in this way. Any other needs the zone, which can replace a leaf that
//! turns out to be damaged or evicted.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use futures::future::{Either, ready};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode, header};
use pop_dag::{Buf, Cid, is_leaf};
use pop_server::hosts::StoredRange;
use pop_server::{CacheResult, Hit, HitAttempt, HitBody, HitSource, NoTimeLimit, Peer, Route, Visitor};
use pop_units::ByteCount;
use pop_web_rules::BodyKey;

use super::prepared::slice;
use crate::content::cache::MAX_BLOCK;
use crate::prepared::key::RequestKey;
use crate::prepared::{Preconditions, PreparedResponse};
use crate::reader::ContentReader;
use crate::reader::request_blocks::load_block;
use crate::response::body;
use crate::sent_file::SentFile;
use crate::state::GatewayState;

/// The size up to which a range is read at once for a single client. More would leave the cache of the core before it is sent.
const MAX_READ: ByteCount = ByteCount::new(512 << 10);

/// A request without a body that the filters have passed.
pub(super) struct HitRequest<'a> {
    pub(super) state: &'a Arc<GatewayState>,
    pub(super) route: &'a Arc<Route>,
    pub(super) visitor: &'a Visitor,
    pub(super) peer: &'a Peer,
}

impl<'a> HitRequest<'a> {
    /// Returns the hit for the request, if there is one. Only one that has to wait allocates a future. Cancel safe.
    pub(super) fn respond(
        self,
        hits: &'a dyn HitSource,
        head: &'a Parts,
    ) -> impl Future<Output = Option<Response<Body>>> {
        if head.headers.contains_key(header::UPGRADE) {
            return Either::Left(ready(None));
        }
        match hits.try_hit(head, self.visitor) {
            HitAttempt::Now(None) => Either::Left(ready(None)),
            HitAttempt::Now(Some(Hit { head, body: HitBody::Memory { data, root } })) => {
                Either::Left(ready(self.is_allowed(root.as_ref()).then(|| to_response(head, data))))
            }
            attempt => Either::Right(Box::pin(self.complete(attempt))),
        }
    }

    async fn complete(self, attempt: HitAttempt<'_>) -> Option<Response<Body>> {
        let Hit { head, body } = attempt.finish().await?;
        let data = match body {
            HitBody::Memory { data, root } => self.is_allowed(root.as_ref()).then_some(data)?,
            HitBody::File(part, key) => self.read(part, key).await?,
        };
        Some(to_response(head, data))
    }

    fn is_allowed(&self, root: Option<&Cid>) -> bool {
        root.is_none_or(|root| self.state.lists.check_block(root, &[]).is_ok())
    }

    async fn read(&self, part: StoredRange, key: Option<BodyKey>) -> Option<Buf> {
        let StoredRange { root: cid, size, range } = part;
        let state = self.state;
        state.lists.check_block(&cid, &[]).ok()?;
        let reader = || ContentReader::for_stored(Arc::clone(state), cid);
        if let Some(spans) = self.peer.spans.as_ref().filter(|_| key.is_none())
            && let Some(span) = body::span_of_leaf(&reader(), &cid, range.clone(), spans)
        {
            return Some(span);
        }
        let decrypt = |start, data: Buf| key.map(|key| key.apply(start, &data)).unwrap_or(data);
        if !is_leaf(&cid) {
            return body::read_short_range(&reader(), &cid, range.clone())
                .map(|data| decrypt(range.start, data));
        }
        let file = SentFile { cid, size, key, path: Vec::new(), retrieval: None };
        let load = async || {
            let data = reader().read_cached(move |blocks| load_block(blocks, &cid)).await;
            data.ok().filter(|data| ByteCount::of(data) == size)
        };
        if let Some(kept) = self.kept_body(&file) {
            if kept.data.get().is_none() {
                let memory = state.prepared.bodies.try_reserve(size)?;
                let data = match self.read_verified(&file, 0..size.get()) {
                    // The buffers of the store can be larger than their data.
                    Some(data) => Buf::copy_from_slice(&data),
                    None => load().await?,
                };
                kept.data.get_or_init(|| memory.attach(decrypt(0, data)));
            }
            return Some(slice(kept.data.get()?, &range));
        }
        if size <= MAX_BLOCK {
            return Some(decrypt(range.start, slice(&load().await?, &range)));
        }
        let length = Some(ByteCount::new(range.end - range.start)).filter(|length| *length <= MAX_READ)?;
        // A buffer of the store is at least half full.
        let memory = state.prepared.bodies.try_reserve(length.saturating_mul(2))?;
        Some(memory.attach(decrypt(range.start, self.read_verified(&file, range)?)))
    }

    /// Returns the place for a leaf in the table of prepared responses. A first request only creates it.
    fn kept_body(&self, file: &SentFile) -> Option<Arc<PreparedResponse>> {
        let table = &self.state.prepared.table;
        let key = RequestKey::of_body(&file.cid);
        let kept = table.get(&key).filter(|kept| kept.is_current(self.state, self.route, self.visitor));
        if kept.is_none() {
            let place = PreparedResponse {
                preconditions: Preconditions::now(self.state, self.route),
                status: StatusCode::OK,
                headers: HeaderMap::new(),
                file: file.clone(),
                data: OnceLock::new(),
                served_root: None,
                result: CacheResult::Hit,
            };
            table.insert(key, Arc::new(place));
        }
        kept.filter(|kept| kept.fits_in_memory())
    }

    /// Returns a range of a leaf whose hash was verified, if it is in the page cache.
    fn read_verified(&self, leaf: &SentFile, range: Range<u64>) -> Option<Buf> {
        self.state.cache.verified_leaf(&leaf.cid).filter(|size| *size == leaf.size.get())?;
        let data = self.state.content.blocks().try_read_range(&leaf.cid, range.clone())?;
        (ByteCount::of(&data).get() == range.end - range.start).then_some(data)
    }
}

fn to_response(mut head: Response<()>, data: Buf) -> Response<Body> {
    head.extensions_mut().insert(NoTimeLimit);
    head.map(|()| Body::from(data))
}
