//! Answering repeated hits with prepared responses, for CIDs, sites and zones.
//!
//! A request that was answered from a stored file leaves its response in a table, so that the next one with the same key
//! is not parsed, resolved and formatted again. Nothing is ever removed from the table to make a change take effect.
//! Instead, each use checks all that can have changed: see [`PreparedResponse::is_current`]. In any doubt, the request is
//! handled in full.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::Body as _;
use pop_dag::Buf;
use pop_serving::RetrievalRequest;
use pop_units::ByteCount;

use crate::extensions::{ClientConnection, NoTimeLimit, SentFile};
use crate::file_spans::MIN_SPAN;
use crate::hosts::{Hosted, ReusableResponse};
use crate::prepared::key::RequestKey;
use crate::prepared::{Preconditions, PreparedResponse};
use crate::reader::ContentReader;
use crate::reader::request_blocks::load_block;
use crate::request::range::{self, RequestedRange};
use crate::request::{client, host};
use crate::response::{body, file};
use crate::state::GatewayState;

/// The length of the longest header value that is copied for an entry. The longer ones are mostly the same for all.
const MAX_PACKED: usize = 200;

/// A request that may be answered from the table, or leave its response there.
pub(super) struct PlainRequest<'a> {
    state: &'a Arc<GatewayState>,
    key: RequestKey,
    peer: IpAddr,
}

impl<'a> PlainRequest<'a> {
    /// Returns `None` if the request has a body, conditions, or anything else that needs the full handler.
    pub(super) fn new(state: &'a Arc<GatewayState>, head: &Parts, body: &Body, peer: IpAddr) -> Option<Self> {
        if head.extensions.get().is_some_and(ClientConnection::has_logins) {
            return None;
        }
        let key = RequestKey::of(&state.settings, head, peer).filter(|_| body.is_end_stream())?;
        Some(Self { state, key, peer })
    }

    /// Returns the prepared response, if there is one that is still right and whose first bytes are stored. Cancel safe.
    pub(super) async fn respond(&self, head: &Parts) -> Option<Response<Body>> {
        let prepared = self.state.prepared.table.get(&self.key)?;
        if !prepared.is_current(self.state, head, self.peer) {
            return None;
        }
        let age = match &prepared.zone_entry {
            Some(entry) if !entry.applies_to(&head.headers) => return None,
            Some(entry) => Some(entry.age_if_current()?),
            None => None,
        };
        let range = prepared.select_range(&head.headers)?;
        let span = head.extensions.get().filter(|_| prepared.file.size.get() >= MIN_SPAN).and_then(|spans| {
            let (cid, state) = (prepared.file.cid, Arc::clone(self.state));
            body::span_of_leaf(&ContentReader::for_stored(state, cid), &cid, range.clone(), spans)
        });
        let data = match prepared.data.get() {
            _ if span.is_some() => span,
            Some(data) => Some(slice(data, &range)),
            None if prepared.fits_in_memory() => None,
            None => body::read_short_range(self.state, &prepared.file.cid, range.clone()),
        };
        let body = match data {
            Some(data) => Body::from(data),
            // Only the zone can replace a leaf that turns out to be damaged after the head.
            None if prepared.zone_entry.is_some() && !prepared.fits_in_memory() => return None,
            None => Box::pin(self.read_body(&prepared, head, &range)).await?,
        };
        let mut response = prepared.to_response(&range, body);
        if let Some(age) = age {
            response.headers_mut().insert(header::AGE, age.as_secs().into());
        }
        Some(response)
    }

    /// Returns what [`Self::insert`] needs. Must be called before the request is handled in full.
    pub(super) fn preconditions(&self, head: &Parts, hosted: Option<Hosted>) -> Option<Preconditions> {
        let host = host::of_request(&self.state.settings, head, self.peer).ok()?;
        Some(Preconditions {
            host_name: host.name.to_ascii_lowercase(),
            host,
            hosted,
            removal_count: self.state.content.removal_count(),
            list_version: self.state.lists.version(),
        })
    }

    /// Keeps a response if it is a hit whose body is one stored file.
    pub(super) fn insert(self, preconditions: Preconditions, response: &mut Response<Body>) {
        let (status, extensions) = (response.status(), response.extensions_mut());
        let (file, zone_entry) = match extensions.remove::<ReusableResponse>() {
            Some(ReusableResponse { root, size, entry }) => {
                (Some(SentFile { cid: root, size, path: Vec::new(), retrieval: None }), Some(entry))
            }
            None => (extensions.remove::<SentFile>(), None),
        };
        let Some(file) = file.filter(|_| matches!(status, StatusCode::OK | StatusCode::PARTIAL_CONTENT))
        else {
            return;
        };
        let counters = extensions.get().cloned();
        let (served_root, mut headers) = (extensions.get().copied(), pack(response.headers()));
        if let Some(timing) = headers.get_mut("server-timing").filter(|_| preconditions.hosted.is_none()) {
            *timing = HeaderValue::from_static("resolve;dur=0.0");
        }
        let data = OnceLock::new();
        if let Some(body) = zone_entry.as_ref().and_then(|entry| entry.body()) {
            let Some(memory) = self.state.prepared.bodies.try_reserve(file.size) else { return };
            data.get_or_init(|| memory.attach(body));
        }
        let prepared = PreparedResponse {
            preconditions,
            status,
            headers,
            file,
            data,
            served_root,
            counters,
            zone_entry,
        };
        self.state.prepared.table.insert(self.key, Arc::new(prepared));
    }

    /// Opens a body that is not in memory.
    async fn read_body(&self, prepared: &PreparedResponse, head: &Parts, range: &Range<u64>) -> Option<Body> {
        let (cid, size, reader) = (prepared.file.cid, prepared.file.size, self.reader(prepared, head));
        if prepared.fits_in_memory()
            && let Some(memory) = self.state.prepared.bodies.try_reserve(size)
        {
            let data = reader.read_cached(move |blocks| load_block(blocks, &cid)).await.ok();
            let data = data.filter(|data| ByteCount::of(data) == size)?;
            return Some(slice(prepared.data.get_or_init(|| memory.attach(data)), range).into());
        }
        let body =
            file::file_body(cid, reader.clone(), range, size.get(), head.extensions.get()).await.ok()?;
        reader.set_head_complete();
        Some(body)
    }

    /// Returns a reader that retrieves what is missing after the first bytes, under the same rules as the full handler.
    fn reader(&self, prepared: &PreparedResponse, head: &Parts) -> ContentReader {
        let (state, Preconditions { host, hosted, .. }) = (self.state, &prepared.preconditions);
        let Some(request) = prepared.file.retrieval.as_deref() else {
            return ContentReader::for_stored(Arc::clone(state), prepared.file.cid);
        };
        let request = RetrievalRequest { bytes: range::requested_bytes(&head.headers), ..request.clone() };
        let reader = if hosted.is_some() {
            ContentReader::for_site(Arc::clone(state), request)
        } else {
            let may_fetch = client::may_retrieve(&state.settings, head, self.peer, host);
            ContentReader::for_client(Arc::clone(state), request, may_fetch)
        };
        reader.require_stored_head();
        reader
    }
}

impl PreparedResponse {
    /// Returns whether the full handler would still give this response: the host means the same, the lists are unchanged,
    /// the blocks of the path are stored, and the client has neither to pay nor to use HTTPS.
    fn is_current(&self, state: &GatewayState, head: &Parts, peer: IpAddr) -> bool {
        let Preconditions { host_name, hosted, removal_count, list_version, .. } = &self.preconditions;
        let (settings, content) = (&state.settings, &state.content);
        let is_same_host = match (hosted, content.hosted(host_name, head.uri.path())) {
            (Some(Hosted::Site(then)), Some(Hosted::Site(now))) => Arc::ptr_eq(then, &now),
            (Some(Hosted::Zone(then)), Some(Hosted::Zone(now))) => Arc::ptr_eq(then, &now),
            (None, None) => {
                content.names().is_none_or(|names| !names.is_dnslink_host(host_name))
                    && (!content.may_require_payment() || client::is_local(settings, &head.headers, peer))
            }
            (Some(Hosted::Site(_) | Hosted::Zone(_)) | None, _) => false,
        };
        is_same_host
            && *list_version == state.lists.version()
            && (*removal_count == content.removal_count()
                || !self.file.blocks().any(|cid| content.is_removed_since(cid, *removal_count)))
            && state
                .https_redirect
                .as_ref()
                .is_none_or(|https| https.redirect(settings, head, peer).is_none())
    }

    /// Returns the bytes that a request asks for; `None` unless that is all of them without `Range`, or one valid range.
    fn select_range(&self, request: &HeaderMap) -> Option<Range<u64>> {
        let size = self.file.size.get();
        let Some(wanted) = request.get(header::RANGE) else { return Some(0..size) };
        let is_own_tag = |tag: &HeaderValue| {
            tag.as_bytes().starts_with(b"\"") && self.headers.get(header::ETAG) == Some(tag)
        };
        let is_simple = self.status == StatusCode::PARTIAL_CONTENT
            && !wanted.as_bytes().contains(&b',')
            && request.get_all(header::IF_RANGE).iter().all(is_own_tag);
        match range::parse_range_header(request, size) {
            RequestedRange::Partial(range) if is_simple => Some(range),
            RequestedRange::Partial(_) | RequestedRange::Full | RequestedRange::Unsatisfiable => None,
        }
    }

    /// Returns the response with a range of the file as its body, and counts the hit of a zone.
    fn to_response(&self, range: &Range<u64>, body: Body) -> Response<Body> {
        let (mut response, length) = (Response::new(body), range.end.saturating_sub(range.start));
        (*response.status_mut(), *response.headers_mut()) = (self.status, self.headers.clone());
        if self.status == StatusCode::PARTIAL_CONTENT {
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_LENGTH, length.into());
            headers.insert(header::CONTENT_RANGE, range::content_range(range, self.file.size.get()));
        }
        if let Some(root) = self.served_root {
            response.extensions_mut().insert(root);
        }
        if let Some(counters) = &self.counters {
            response.extensions_mut().insert(Arc::clone(counters));
        }
        if let Some(entry) = &self.zone_entry {
            entry.record_hit(ByteCount::new(length));
            response.extensions_mut().insert(NoTimeLimit);
        }
        response
    }
}

/// Returns a range of a file that is in memory.
fn slice(data: &Buf, range: &Range<u64>) -> Buf {
    data.slice(ByteCount::new(range.start).as_usize()..ByteCount::new(range.end).as_usize())
}

/// Returns a copy of headers whose short values are in one allocation. Each further one is a cache miss for every hit.
fn pack(headers: &HeaderMap) -> HeaderMap {
    let (mut packed, is_short) = (headers.clone(), |value: &HeaderValue| value.len() <= MAX_PACKED);
    let values: Vec<_> =
        headers.values().filter(|value| is_short(value)).map(HeaderValue::as_bytes).collect();
    let mut values = Buf::from(values.concat());
    for value in packed.values_mut().filter(|value| is_short(value)) {
        if let Ok(copy) = HeaderValue::from_maybe_shared(values.split_to(value.len())) {
            *value = copy;
        }
    }
    packed
}
