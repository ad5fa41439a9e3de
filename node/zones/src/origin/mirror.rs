//! Makes the origin of a mirror look like a plain HTTP server that states the right lifetimes.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use pop_dag::hash::sha256;
use pop_gateway::hosts::Body;
use pop_rpc::OriginCause;
use pop_units::ByteCount;
use serde::de::IgnoredAny;

use super::OriginClient;
use super::exchange::NoResponse;
use super::follow::{Followed, MirrorRequest};
use super::verify::verified;
use crate::mirror::{Class, ContentDigest, MAX_INDEX, MISMATCH, Mirror, TARGET, is_encoded, oci, text};
use crate::request::{CDN_LOOP, ZoneRequest};
use crate::rules::fields;
use crate::rules::range::{ContentRange, content_length};

/// The size of a manifest that every registry must accept.
const MAX_MANIFEST: usize = 4 << 20;
/// The start of the entity tag of an edited index. The origin's tag follows.
const EDITED: &str = "\"pop-";

/// The read of one resource at one origin.
struct MirrorRead<'a> {
    request: MirrorRequest,
    mirror: &'a Mirror,
    origin: &'a str,
    /// The path in the zone.
    path: &'a str,
    /// The entity tag of the stored response.
    known: Option<&'a str>,
}

/// An index as clients get it.
struct EditedIndex {
    body: Vec<u8>,
    tag: String,
    is_redacted: bool,
}

/// Answers a `GET` or `HEAD` of the cache. The origin learns nothing about the client, unless the response is not stored.
pub(super) async fn read(
    origins: &Arc<OriginClient>,
    request: &ZoneRequest,
    mirror: &Mirror,
    origin: &str,
    head: &Request<()>,
    silence: Duration,
) -> Result<Response<Body>, NoResponse> {
    let (zone, target) = (&request.zone, request.target.as_str());
    let found = mirror.classify(target).zip(head.uri().to_string().parse().ok());
    let (resource, url) = found.ok_or_else(|| NoResponse::new(OriginCause::Other, "invalid path"))?;
    let is_file = matches!(resource.class, Class::File(_));
    let is_forwarded = |name: &header::HeaderName| {
        name == CDN_LOOP
            || (name == header::RANGE && is_file)
            || (name == header::AUTHORIZATION && request.is_bypass)
    };
    let forwarded = head.headers().iter().filter(|(name, _)| is_forwarded(name));
    let mut headers: HeaderMap = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
    let accept = mirror.kind.accept(&resource.class, head.headers());
    headers.insert(header::ACCEPT, accept.clone().unwrap_or(HeaderValue::from_static("*/*")));
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.insert(header::USER_AGENT, HeaderValue::from_static(concat!("pop/", env!("CARGO_PKG_VERSION"))));
    let path = mirror.path(target);
    let repository = oci::split(path).filter(|_| zone.policy.is_registry()).map(|[name, ..]| name.to_owned());
    let (origins, method) = (Arc::clone(origins), head.method().clone());
    let sent = MirrorRequest { origins, zone: Arc::clone(zone), method, url, headers, repository, silence };
    let read = MirrorRead {
        request: sent,
        mirror,
        origin,
        path,
        known: text(head.headers(), header::IF_NONE_MATCH),
    };
    let mut response = match &resource.class {
        Class::Pointer => read.pointer().await?,
        Class::Index => read.index().await?,
        Class::File(digest) => read.file(digest.as_ref()).await?,
        Class::Relayed => read.file(None).await?,
    };
    let is_page =
        text(response.headers(), header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"));
    let is_unverified = matches!(resource.class, Class::Index | Class::File(None));
    if is_page
        && is_unverified
        && response.status().is_success()
        && !mirror.kind.allows_html(&resource.class, response.headers())
    {
        return Err(NoResponse::of_mirror("the origin sent a web page instead of a list or a file"));
    }
    let lifetime = if request.is_bypass {
        HeaderValue::from_static("no-store")
    } else {
        resource.cache_control(response.status())
    };
    response.headers_mut().entry(header::CACHE_CONTROL).or_insert(lifetime);
    response.headers_mut().extend(accept.filter(|_| !is_file).map(|_| (header::VARY, header::ACCEPT.into())));
    Ok(response)
}

impl MirrorRead<'_> {
    /// Asks with `HEAD`, which registries do not count as a pull.
    async fn pointer(mut self) -> Result<Response<Body>, NoResponse> {
        self.request.method = Method::HEAD;
        let mut followed = self.request.send().await?;
        if self.request.repository.is_some()
            && followed.response.status().is_success()
            && !followed.response.headers().contains_key(oci::DIGEST)
        {
            self.request.method = Method::GET;
            followed = self.request.send().await?;
            let manifest =
                self.request.read_body(std::mem::take(followed.response.body_mut()), MAX_MANIFEST).await?;
            serde_json::from_slice::<IgnoredAny>(&manifest)
                .map_err(|_| NoResponse::of_mirror("the origin sent a manifest that is not JSON"))?;
            let digest = fields::value(format!("sha256:{}", hex::encode(sha256(&manifest))));
            followed.response.headers_mut().insert(oci::DIGEST, digest);
        }
        // That length is not the size of the file.
        if is_encoded(followed.response.headers()) {
            followed.response.headers_mut().remove(header::CONTENT_LENGTH);
        }
        let pointer = self.mirror.kind.pointer(self.path, followed.response.headers(), self.known);
        let mut response = with_body(self.filter(followed), Vec::new());
        if response.status().as_u16() >= 400 {
            return Ok(response);
        }
        let headers = response.headers_mut();
        headers.remove(header::CONTENT_TYPE);
        headers.remove(header::ETAG);
        headers.extend(
            pointer.into_iter().flatten().filter_map(|(name, value)| Some((name, value.try_into().ok()?))),
        );
        if !headers.contains_key("x-xet-hash") {
            headers.remove(header::LINK);
        }
        let content = text(headers, TARGET).map(|path| format!("{}{path}", self.request.zone.config.path()));
        let content = content.and_then(|target| self.mirror.classify(&target));
        if !content.is_some_and(|content| matches!(content.class, Class::File(_))) {
            return Err(NoResponse::of_mirror(
                "the origin names no valid digest or commit, so it may be of another kind",
            ));
        }
        *response.status_mut() = self.status_for(response.headers());
        Ok(response)
    }

    async fn index(mut self) -> Result<Response<Body>, NoResponse> {
        let known = self.known.and_then(|tag| format!("\"{}", tag.strip_prefix(EDITED)?).try_into().ok());
        self.request.headers.extend(known.map(|tag: HeaderValue| (header::IF_NONE_MATCH, tag)));
        self.request.headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        self.request.method = Method::GET;
        let followed = self.request.send().await?;
        let (page, sent) = (followed.url.clone(), followed.response.headers());
        let is_packed = is_encoded(sent);
        let tag =
            text(sent, header::ETAG).map(|tag| tag.trim_start_matches("W/").trim_matches('"').to_owned());
        let mut response = self.filter(followed);
        response.headers_mut().remove(header::ETAG);
        if response.status() != StatusCode::OK {
            return Ok(if is_packed { with_body(response, Vec::new()) } else { response });
        }
        let permit = tokio::time::timeout(self.request.silence, self.request.origins.edits.acquire()).await;
        let _permit =
            permit.map_err(|_| NoResponse::new(OriginCause::Other, "too many indexes arrive at once"))?;
        let body = self.request.read_body(std::mem::take(response.body_mut()), MAX_INDEX.as_usize()).await?;
        let (zone, origin, path) =
            (Arc::clone(&self.request.zone), self.origin.to_owned(), self.path.to_owned());
        let edit = move || {
            let mirror = zone.source.as_mirror()?;
            let body: Vec<u8> = if is_packed { unpack(&body)? } else { body.into() };
            let is_redacted = mirror.kind.is_redacted(&body);
            let edited = mirror
                .kind
                .edit(&path, &String::from_utf8_lossy(&body), &|link| mirror.to_link(&origin, &page, link));
            let body = edited.map_or(body, String::into_bytes);
            let tag = tag.map_or_else(
                || format!("\"{}\"", hex::encode(sha256(&body))),
                |tag| format!("{EDITED}{tag}\""),
            );
            Some(EditedIndex { body, tag, is_redacted })
        };
        let edited = tokio::task::spawn_blocking(edit).await.ok().flatten();
        let EditedIndex { body, tag, is_redacted } = edited.ok_or_else(|| {
            NoResponse::of_mirror(format!(
                "the origin sent an index that is damaged, or larger than {MAX_INDEX}"
            ))
        })?;
        response.headers_mut().insert(header::ETAG, fields::value(tag));
        if is_redacted {
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            return Ok(with_body(response, body));
        }
        *response.status_mut() = self.status_for(response.headers());
        let is_new = response.status() == StatusCode::OK;
        Ok(with_body(response, if is_new { body } else { Vec::new() }))
    }

    async fn file(self, digest: Option<&ContentDigest>) -> Result<Response<Body>, NoResponse> {
        let mut response = self.filter(self.request.send().await?);
        let (status, headers) = (response.status(), response.headers_mut());
        let is_whole = match (status, ContentRange::parse(headers)) {
            (StatusCode::OK, _) => true,
            (StatusCode::PARTIAL_CONTENT, Some(part)) => part.range == (0..part.size),
            _ if status.as_u16() >= 400 => return Ok(response),
            _ => return Err(NoResponse::of_mirror(format!("the origin answers {status} for a file"))),
        };
        headers.remove(header::LINK);
        headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        let Some(digest) = digest else { return Ok(response) };
        // The digest is that of the plain file, and the client would keep the bytes that precede the mismatch.
        if is_encoded(headers) && !self.mirror.kind.has_verifying_clients() {
            return Err(NoResponse::of_mirror(
                "the origin compresses a file unasked, so its digest cannot be verified",
            ));
        }
        headers.insert(header::ETAG, fields::value(format!("\"{}\"", digest.text)));
        headers.extend(
            self.request.repository.as_ref().map(|_| (oci::DIGEST, fields::value(digest.text.clone()))),
        );
        headers.extend(
            self.request.origins.mismatches.get(&digest.bytes).map(|()| (MISMATCH, HeaderValue::from(1))),
        );
        if !is_whole || self.request.method == Method::HEAD {
            return Ok(response);
        }
        // Bytes that match the digest are the file itself, such as an archive that a bucket labels as encoded.
        headers.remove(header::CONTENT_ENCODING);
        let is_empty = content_length(headers) == Some(0);
        let mut response = response.map(|body| verified(self.request.clone(), body, digest.clone()));
        // It has no bytes to hold back.
        if is_empty {
            self.request.read_body(std::mem::take(response.body_mut()), 0).await?;
        }
        Ok(response)
    }

    /// Returns a response with only the headers for clients.
    ///
    /// A registry's refusal becomes 404, so that the client asks the registry directly, with its login.
    fn filter(&self, Followed { mut response, url, .. }: Followed) -> Response<Body> {
        if response.headers().contains_key(header::TRANSFER_ENCODING) {
            response.headers_mut().remove(header::CONTENT_LENGTH);
        }
        if !is_encoded(response.headers()) {
            response.headers_mut().remove(header::CONTENT_ENCODING);
        }
        *response.headers_mut() = self.mirror.filter_headers(self.origin, &url, response.headers());
        if self.request.repository.is_some() && matches!(response.status().as_u16(), 401 | 403) {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        if response.status().as_u16() < 400 {
            return response;
        }
        response.headers_mut().remove(header::ETAG);
        // The error page of a bucket repeats the signature.
        if url == self.request.url { response } else { with_body(response, Vec::new()) }
    }

    fn status_for(&self, headers: &HeaderMap) -> StatusCode {
        if text(headers, header::ETAG) == self.known { StatusCode::NOT_MODIFIED } else { StatusCode::OK }
    }
}

/// Replaces the body of a response by one that is not encoded.
fn with_body(mut response: Response<Body>, body: Vec<u8>) -> Response<Body> {
    response.headers_mut().remove(header::CONTENT_ENCODING);
    response.headers_mut().insert(header::CONTENT_LENGTH, body.len().into());
    response.map(|_| body.into())
}

fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    MultiGzDecoder::new(packed).take(MAX_INDEX.get() + 1).read_to_end(&mut plain).ok()?;
    (ByteCount::of(&plain) <= MAX_INDEX).then_some(plain)
}
