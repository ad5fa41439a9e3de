//! What a zone does to a client's exchange besides caching: buffering, compression on the way, and entity tags.

use std::sync::Arc;

use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use hyper::body::Body as _;
use pop_gateway::hosts::Body;
use pop_gateway::internal::{Encoding, Relayed};

use crate::cache::Cache;
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::rules::compression;
use crate::rules::signature::is_signed;
use crate::rules::terms::is_open_stream;
use crate::stream_compression::{accepted_encoding, compress_unstored};
use crate::zone::ActiveZone;

/// The changes of compression for one exchange with a client.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientEncoding {
    /// Whether a response that is not stored may be compressed.
    compresses_unstored: bool,
    accepted: Option<Encoding>,
    /// Whether the client has asked with a tag that this cache had made weak.
    has_weakened_tag: bool,
}

impl ClientEncoding {
    /// Reads the request of a client, and gives its conditions the origin's own tags.
    pub(super) fn on_request(cache: &Cache, zone: &ActiveZone, head: &mut Parts) -> Self {
        if !zone.behaviour.weakens_tags || is_signed(&head.headers, head.uri.query()) {
            return Self::default();
        }
        cache.weak_tags.restore(zone.id, &mut head.headers, header::IF_MATCH);
        Self {
            compresses_unstored: zone.policy.compress_unstored && head.method != Method::HEAD,
            accepted: accepted_encoding(&head.headers),
            has_weakened_tag: cache.weak_tags.restore(zone.id, &mut head.headers, header::IF_NONE_MATCH),
        }
    }

    /// Prepares a response that still has the origin's tag.
    pub(super) fn on_response(
        self,
        cache: &Arc<Cache>,
        zone: &ActiveZone,
        mut response: Response<Body>,
    ) -> Response<Body> {
        if zone.behaviour.weakens_tags {
            cache.weak_tags.note(zone.id, response.headers());
        }
        if self.has_weakened_tag && response.status() == StatusCode::NOT_MODIFIED {
            compression::weaken_tag(response.headers_mut());
        }
        if self.compresses_unstored && response.extensions().get::<Relayed>().is_some() {
            return compress_unstored(cache, self.accepted, response);
        }
        response
    }
}

/// Receives the whole body of a request before the origin is asked, if the zone buffers.
pub(super) async fn buffer_upload(
    cache: &Cache,
    request: &mut ZoneRequest,
    body: Body,
) -> Result<Body, Failure> {
    let zone = &request.zone;
    if !zone.policy.buffer
        || body.is_end_stream()
        || !request.sends_body()
        || is_open_stream(&request.headers)
    {
        return Ok(body);
    }
    let upload = cache.buffers.take_upload(zone.id, body, cache.upstream.silence(zone)).await?;
    if let Some(length) = upload.length {
        request.headers.insert(header::CONTENT_LENGTH, length.into());
    }
    Ok(upload.body)
}

/// Receives a relayed response at the pace of the origin, if the zone buffers.
pub(super) fn buffer_download(cache: &Cache, zone: &ActiveZone, response: Response<Body>) -> Response<Body> {
    let is_buffered = zone.policy.buffer
        && response.extensions().get::<Relayed>().is_some()
        && !response.body().is_end_stream()
        && !is_open_stream(response.headers());
    if is_buffered { response.map(|body| cache.buffers.read_ahead(zone.id, body)) } else { response }
}
