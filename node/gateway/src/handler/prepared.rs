//! Answering repeated hits with prepared responses, for CIDs and sites.
//!
//! A request that was answered from a stored file leaves its response in a table, so that the next one with the same key
//! is not parsed, resolved and formatted again. Nothing is ever removed from the table to make a change take effect.
//! Instead, each use checks all that can have changed: see [`PreparedResponse::is_current`]. In any doubt, the request is
//! handled in full. The filters of the route have passed a request before it comes here.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use pop_dag::{Audience, Buf, is_leaf};
use pop_server::headers::X_REQUEST_ID;
use pop_server::request::range;
use pop_server::request::range::RequestedRange;
use pop_server::{MIN_SPAN, Peer, Route, Visitor};
use pop_units::ByteCount;
use pop_web_rules::{RetrievalRequest, if_range_holds};

use crate::prepared::key::RequestKey;
use crate::prepared::{Preconditions, PreparedResponse};
use crate::reader::ContentReader;
use crate::reader::request_blocks::load_block;
use crate::request::may_retrieve;
use crate::response::{body, file};
use crate::sent_file::SentFile;
use crate::state::GatewayState;

/// The length of the longest header value that is copied for an entry. The longer ones are mostly the same for all.
const MAX_PACKED: usize = 200;

/// A request that may be answered from the table, or leave its response there.
pub(super) struct PlainRequest<'a> {
    state: &'a Arc<GatewayState>,
    route: &'a Arc<Route>,
    visitor: &'a Visitor,
    peer: &'a Peer,
    key: RequestKey,
}

impl<'a> PlainRequest<'a> {
    /// Returns `None` if the request has conditions, or anything else that needs the full handler.
    pub(super) fn new(
        state: &'a Arc<GatewayState>,
        route: &'a Arc<Route>,
        visitor: &'a Visitor,
        peer: &'a Peer,
        head: &Parts,
    ) -> Option<Self> {
        let key = RequestKey::of(visitor, head)?;
        Some(Self { state, route, visitor, peer, key })
    }

    /// Returns the audience whose blocks this client gets, or `None` unless it may get the path of a response by CID that may have
    /// been prepared for another one.
    fn audience(&self, prepared: &PreparedResponse, head: &Parts) -> Option<Audience> {
        if !self.route.is_gateway() {
            return Some(Audience::Members);
        }
        let content = &self.state.content;
        let root = &prepared.file.retrieval.as_deref()?.root;
        let may_fetch = may_retrieve(&self.state.settings, self.visitor, &head.headers);
        content.known_audience(root, may_fetch).filter(|audience| {
            audience.is_members()
                || prepared.file.blocks().all(|cid| content.is_known_open(*audience, root, cid))
        })
    }

    /// Returns the prepared response, if there is one that is still right and whose first bytes are stored. Cancel safe.
    pub(super) async fn respond(&self, head: &Parts) -> Option<Response<Body>> {
        let prepared = self.state.prepared.table.get(&self.key)?;
        if !prepared.is_current(self.state, self.route, self.visitor) {
            return None;
        }
        let audience = self.audience(&prepared, head)?;
        let range = prepared.select_range(&head.headers)?;
        let SentFile { cid, size, key, .. } = &prepared.file;
        let reader = || {
            if audience.is_members() || is_leaf(cid) {
                ContentReader::for_stored(Arc::clone(self.state), *cid)
            } else {
                // The blocks below the file need a check.
                self.reader(&prepared, head, audience)
            }
        };
        let spans = self.peer.spans.as_ref().filter(|_| size.get() >= MIN_SPAN && key.is_none());
        let span = spans.and_then(|spans| body::span_of_leaf(&reader(), cid, range.clone(), spans));
        let data = match prepared.data.get() {
            _ if span.is_some() => span,
            Some(data) => Some(slice(data, &range)),
            None if prepared.fits_in_memory() => None,
            None => body::read_short_range(&reader(), cid, range.clone()),
        };
        let body = match data {
            Some(data) => Body::from(data),
            None => Box::pin(self.read_body(&prepared, head, &range, audience)).await?,
        };
        Some(prepared.to_response(&range, body))
    }

    /// Returns what [`Self::insert`] needs. Must be called before the request is handled in full.
    pub(super) fn preconditions(&self) -> Preconditions {
        Preconditions::now(self.state, self.route)
    }

    /// Keeps a response if it is a hit whose body is one stored file.
    pub(super) fn insert(self, preconditions: Preconditions, response: &mut Response<Body>) {
        let status = response.status();
        let extensions = response.extensions_mut();
        let file = extensions.remove::<SentFile>();
        let Some(file) = file.filter(|_| matches!(status, StatusCode::OK | StatusCode::PARTIAL_CONTENT))
        else {
            return;
        };
        let result = extensions.get().copied().unwrap_or_default();
        let served_root = extensions.get().copied();
        let mut headers = pack(response.headers());
        if let Some(timing) = headers.get_mut("server-timing").filter(|_| self.route.is_gateway()) {
            *timing = HeaderValue::from_static("resolve;dur=0.0");
        }
        // The server replaces it. A clone of the headers has no room for a further one, and would be copied again.
        headers.insert(X_REQUEST_ID, HeaderValue::from_static(""));
        let prepared = PreparedResponse {
            preconditions,
            status,
            headers,
            file,
            data: OnceLock::new(),
            served_root,
            result,
        };
        // Only a body in memory is decrypted.
        if prepared.file.key.is_none() || prepared.fits_in_memory() {
            self.state.prepared.table.insert(self.key, Arc::new(prepared));
        }
    }

    /// Opens a body that is not in memory.
    async fn read_body(
        &self,
        prepared: &PreparedResponse,
        head: &Parts,
        range: &Range<u64>,
        audience: Audience,
    ) -> Option<Body> {
        let SentFile { cid, size, .. } = prepared.file;
        let reader = self.reader(prepared, head, audience);
        if prepared.fits_in_memory()
            && let Some(memory) = self.state.prepared.bodies.try_reserve(size)
        {
            let data = reader.read_cached(move |blocks| load_block(blocks, &cid)).await.ok();
            let data = data.filter(|data| ByteCount::of(data) == size)?;
            return Some(
                slice(prepared.data.get_or_init(|| memory.attach(prepared.file.decrypt(data))), range).into(),
            );
        }
        if prepared.file.key.is_some() {
            return None;
        }
        let body =
            file::file_body(cid, reader.clone(), range, size.get(), self.peer.spans.as_ref()).await.ok()?;
        reader.set_head_complete();
        Some(body)
    }

    /// Returns a reader that retrieves what is missing after the first bytes, under the same rules as the full handler.
    fn reader(&self, prepared: &PreparedResponse, head: &Parts, audience: Audience) -> ContentReader {
        let state = self.state;
        let Some(request) = prepared.file.retrieval.as_deref() else {
            return ContentReader::for_stored(Arc::clone(state), prepared.file.cid);
        };
        let request = RetrievalRequest { bytes: range::requested_bytes(&head.headers), ..request.clone() };
        let reader = if self.route.is_gateway() {
            let may_fetch = may_retrieve(&state.settings, self.visitor, &head.headers);
            ContentReader::for_client(Arc::clone(state), request, audience, may_fetch)
        } else {
            ContentReader::for_site(Arc::clone(state), request)
        };
        reader.require_stored_head();
        reader
    }
}

impl Preconditions {
    pub(super) fn now(state: &GatewayState, route: &Arc<Route>) -> Self {
        Self {
            route: Arc::clone(route),
            removal_count: state.content.removal_count(),
            list_version: state.lists.version(),
        }
    }
}

impl PreparedResponse {
    /// Returns whether the full handler would still give this response: the target is the same, the lists are unchanged,
    /// the blocks of the path are stored, and the client does not have to pay.
    pub(super) fn is_current(&self, state: &GatewayState, route: &Route, visitor: &Visitor) -> bool {
        let Preconditions { route: prepared_for, removal_count, list_version } = &self.preconditions;
        let content = &state.content;
        let is_free_cid = || {
            content.names().is_none_or(|names| !names.is_dnslink_host(visitor.host_name()))
                && !content.may_require_payment()
        };
        route.has_target_of(prepared_for)
            && (!route.is_gateway() || is_free_cid())
            && *list_version == state.lists.version()
            && (*removal_count == content.removal_count()
                || !self.file.blocks().any(|cid| content.is_removed_since(cid, *removal_count)))
    }

    /// Returns the bytes that a request asks for; `None` unless that is all of them without `Range`, or one valid range.
    fn select_range(&self, request: &HeaderMap) -> Option<Range<u64>> {
        let size = self.file.size.get();
        let Some(wanted) = request.get(header::RANGE) else { return Some(0..size) };
        let is_own_tag = |tag: &[u8]| {
            tag.starts_with(b"\"") && self.headers.get(header::ETAG).is_some_and(|own| own == tag)
        };
        let is_simple = self.status == StatusCode::PARTIAL_CONTENT
            && !wanted.as_bytes().contains(&b',')
            && if_range_holds(request, is_own_tag);
        match range::parse_range_header(request, size) {
            RequestedRange::Partial(range) if is_simple => Some(range),
            RequestedRange::Partial(_) | RequestedRange::Full | RequestedRange::Unsatisfiable => None,
        }
    }

    /// Returns the response with a range of the file as its body.
    fn to_response(&self, range: &Range<u64>, body: Body) -> Response<Body> {
        let length = range.end.saturating_sub(range.start);
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers.clone();
        if self.status == StatusCode::PARTIAL_CONTENT {
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_LENGTH, length.into());
            headers.insert(header::CONTENT_RANGE, range::content_range(range, self.file.size.get()));
        }
        if let Some(root) = self.served_root {
            response.extensions_mut().insert(root);
        }
        response.extensions_mut().insert(self.result);
        response
    }
}

/// Returns a range of a file that is in memory.
pub(super) fn slice(data: &Buf, range: &Range<u64>) -> Buf {
    data.slice(ByteCount::new(range.start).as_usize()..ByteCount::new(range.end).as_usize())
}

/// Returns a copy of headers whose short values are in one allocation. Each further one is a cache miss for every hit.
fn pack(headers: &HeaderMap) -> HeaderMap {
    let mut packed = headers.clone();
    let is_short = |value: &HeaderValue| value.len() <= MAX_PACKED;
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
