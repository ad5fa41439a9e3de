//! Makes the origin of a mirror look like a plain HTTP server that states the right lifetimes.

pub(crate) mod body_hasher;
mod continued;
pub(crate) mod follow;
mod index;
mod mirror_login;
mod package;
pub(crate) mod refusal;
pub(crate) mod verify;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use pop_config::MirrorKind;
use pop_dag::hash::sha256;
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use serde::de::IgnoredAny;

use self::continued::ContinuedBody;
use self::follow::{Followed, MirrorRequest};
use self::mirror_login::LoginChoice;
use self::verify::verified;
use crate::mirror::protocol::refused::{RENAMED, Refused};
use crate::mirror::protocol::{huggingface, oci};
use crate::mirror::{Class, ContentDigest, MAX_POSTED, MISMATCH, Mirror, TARGET, is_encoded, is_json, text};
use crate::origin::OriginClient;
use crate::origin::RequestBody;
use crate::origin::exchange::NoResponse;
use crate::request::{CDN_LOOP, ZoneRequest};
use crate::rules::fields;
use crate::rules::range::{ContentRange, content_length};

/// The size of a manifest that every registry must accept.
const MAX_MANIFEST: usize = 4 << 20;

/// The read of one resource at one origin.
struct MirrorRead<'a> {
    request: MirrorRequest,
    mirror: &'a Mirror,
    origin: &'a str,
    target: &'a str,
    /// The path in the zone.
    path: &'a str,
    /// The entity tag of the stored response.
    known: Option<&'a str>,
    refused: Option<Refused>,
    renamed: Option<HeaderValue>,
}

/// Answers a read of the cache. The origin learns nothing about the client, unless the response is not stored.
pub(crate) async fn read(
    origins: &Arc<OriginClient>,
    request: &ZoneRequest,
    mirror: &Mirror,
    origin: &str,
    head: &Request<()>,
    body: &RequestBody,
    silence: Duration,
) -> Result<Response<Body>, NoResponse> {
    let (zone, target) = (&request.zone, request.target.as_str());
    let found = mirror.classify(target).zip(head.uri().to_string().parse().ok());
    let path = mirror.path(target);
    let found = found.filter(|_| head.method().is_safe() || mirror.kind.is_posted(path));
    let (resource, url) = found.ok_or_else(|| NoResponse::new(OriginCause::Other, "invalid path"))?;
    let is_file = matches!(resource.class, Class::File(_));
    let accept = mirror.kind.accept(&resource.class, head.headers());
    let mut headers = headers_for_origin(head, is_file, request.is_bypass);
    headers.insert(header::ACCEPT, accept.clone().unwrap_or(HeaderValue::from_static("*/*")));
    let sent = MirrorRequest {
        origins: Arc::clone(origins),
        zone: Arc::clone(zone),
        method: head.method().clone(),
        repository: mirror.kind.repository(path).filter(|_| zone.policy.is_registry()),
        login: None,
        body: bytes::Bytes::new(),
        url,
        headers,
        silence,
    };
    let known = text(head.headers(), header::IF_NONE_MATCH);
    let read =
        MirrorRead { request: sent, mirror, origin, target, path, known, refused: None, renamed: None };
    let started = Instant::now();
    let mut response = match &resource.class {
        Class::Pointer => read.pointer().await?,
        Class::Index => read.index().await?,
        Class::File(_) if zone.policy.kind == Some(MirrorKind::Pypi) => {
            Box::pin(read.package(head.headers())).await?
        }
        Class::File(digest) => read.file(digest.as_ref()).await?,
        Class::Relayed => read.relay(body).await?,
    };
    if matches!(resource.class, Class::Pointer | Class::Index) && !response.status().is_server_error() {
        zone.state.mirror.lock().on_answer(started.elapsed());
    }
    if refusal::is_from_intermediary(&zone.policy, &response, known.is_some()) && !request.is_bypass {
        return Err(NoResponse::of_mirror(format!(
            "a server in front of the origin answers {}",
            response.status()
        )));
    }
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

fn headers_for_origin(head: &Request<()>, is_file: bool, is_bypass: bool) -> HeaderMap {
    let is_forwarded = |name: &header::HeaderName| {
        name == CDN_LOOP
            || (name == header::RANGE && is_file)
            || (name == header::AUTHORIZATION && is_bypass)
            || (name == header::CONTENT_TYPE && head.method() == Method::POST)
    };
    let forwarded = head.headers().iter().filter(|(name, _)| is_forwarded(name));
    let mut headers: HeaderMap = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.insert(header::USER_AGENT, HeaderValue::from_static(concat!("pop/", env!("CARGO_PKG_VERSION"))));
    headers
}

impl MirrorRead<'_> {
    async fn send(&mut self) -> Result<Followed, NoResponse> {
        Box::pin(LoginChoice { request: &mut self.request, mirror: self.mirror, target: self.target }.send())
            .await
    }

    /// Notes whether the origin still serves a name that can move. Fails if its refusal counts as an outage.
    async fn check_refusal(&mut self, answer: &mut Followed) -> Result<(), NoResponse> {
        let name = self
            .mirror
            .repository(self.target)
            .filter(|_| !self.request.headers.contains_key(header::AUTHORIZATION));
        let Some(name) = name else { return Ok(()) };
        let is_private = self.mirror.is_private(self.target);
        let status = answer.response.status();
        self.renamed = refusal::new_name(self.mirror, self.origin, &name, answer);
        self.refused = Box::pin(refusal::scope(&self.request, &name, is_private, answer)).await;
        // A scanner holds back a single new image in this way.
        if status == StatusCode::FORBIDDEN
            && self.known.is_none()
            && answer.url.path().contains("/manifests/")
        {
            self.refused.take_if(|refused| *refused == Refused::Repository);
        }
        if !is_private && status.as_u16() < 400 {
            refusal::on_served(&self.request, name);
        } else if self.refused == Some(Refused::Everything) && self.known.is_some() {
            self.request.zone.state.mirror.lock().all_refused = Some(Instant::now());
            return Err(NoResponse::of_mirror(format!(
                "the origin answers {status} for what was public, and is not known to serve anything"
            )));
        }
        Ok(())
    }

    async fn relay(mut self, body: &RequestBody) -> Result<Response<Body>, NoResponse> {
        let has_body = self.request.method == Method::POST;
        if has_body {
            self.request.body = self.request.read_body(Body::new(body.clone()), MAX_POSTED).await?;
            self.request.headers.insert(header::CONTENT_LENGTH, self.request.body.len().into());
        }
        // The next origin would get no body.
        let answer = self
            .send()
            .await
            .map_err(|error| NoResponse { is_unsent: error.is_unsent && !has_body, ..error })?;
        Ok(self.filter(answer))
    }

    /// Asks with `HEAD`, which registries do not count as a pull.
    async fn pointer(mut self) -> Result<Response<Body>, NoResponse> {
        self.request.method = Method::HEAD;
        let mut followed = self.send().await?;
        self.check_refusal(&mut followed).await?;
        let status = followed.response.status();
        let lacks_digest = status.is_success() && !followed.response.headers().contains_key(oci::DIGEST);
        // Only a body has the code of an error.
        if self.request.repository.is_some() && (lacks_digest || matches!(status.as_u16(), 400 | 404)) {
            self.request.method = Method::GET;
            let whole = self.send().await?;
            if !lacks_digest && matches!(whole.response.status().as_u16(), 429 | 500..) {
                return Ok(with_body(self.filter(followed), Vec::new()));
            }
            if !whole.response.status().is_success() {
                return Ok(self.filter(whole));
            }
            followed = whole;
            let manifest =
                self.request.read_body(std::mem::take(followed.response.body_mut()), MAX_MANIFEST).await?;
            serde_json::from_slice::<HashMap<String, IgnoredAny>>(&manifest)
                .ok()
                .filter(|fields| {
                    ["schemaVersion", "layers", "manifests"].iter().any(|name| fields.contains_key(*name))
                })
                .ok_or_else(|| NoResponse::of_mirror("the origin sent a page instead of a manifest"))?;
            let digest = fields::value(format!("sha256:{}", hex::encode(sha256(&manifest))));
            followed.response.headers_mut().insert(oci::DIGEST, digest);
        }
        // An encoded length is not the size of the file, and without a length, `HEAD` fetches the manifest by its tag.
        if is_encoded(followed.response.headers()) || self.request.method == Method::GET {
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
        if let Some((path, [.., tag])) =
            text(headers, TARGET).zip(oci::split(self.path)).filter(|_| self.request.method == Method::GET)
        {
            headers.insert(TARGET, fields::value(format!("{path}{}{tag}", oci::BY_TAG)));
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

    async fn file(mut self, digest: Option<&ContentDigest>) -> Result<Response<Body>, NoResponse> {
        let mut followed = self.send().await?;
        if matches!(followed.response.status().as_u16(), 400 | 404 | 500)
            && let Some((_, tag)) = self.target.split_once(oci::BY_TAG).filter(|_| digest.is_some())
            && let Ok(url) = self.request.url.join(&crate::mirror::protocol::listing::escape(tag))
        {
            self.request.url = url;
            self.request.headers.remove(header::RANGE);
            followed = self.send().await?;
        }
        self.stream_file(followed, digest).await
    }

    /// Turns the answer for a file into a response whose body resumes, and is verified if it has a digest.
    async fn stream_file(
        self,
        followed: Followed,
        digest: Option<&ContentDigest>,
    ) -> Result<Response<Body>, NoResponse> {
        let mut response = self.filter(followed);
        let (status, headers) = (response.status(), response.headers_mut());
        let range = match (status, ContentRange::parse(headers)) {
            (StatusCode::OK, _) => 0..u64::MAX,
            (StatusCode::PARTIAL_CONTENT, Some(part)) if part.range.end == part.size => {
                part.range.start..u64::MAX
            }
            (StatusCode::PARTIAL_CONTENT, Some(part)) => part.range,
            _ if status.as_u16() >= 400 => return Ok(response),
            _ => return Err(NoResponse::of_mirror(format!("the origin answers {status} for a file"))),
        };
        headers.remove(header::LINK);
        headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        let continued = |body, tag| ContinuedBody::new(self.request.clone(), body, range.clone(), tag);
        let Some(digest) = digest else {
            // Only a strong tag shows that the rest belongs to the same bytes.
            let tag = headers
                .get(header::ETAG)
                .filter(|tag| !tag.as_bytes().starts_with(b"W/") && !is_encoded(headers))
                .cloned();
            return Ok(if tag.is_some() {
                response.map(|body| continued(body, tag).into_body())
            } else {
                response
            });
        };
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
        if range != (0..u64::MAX) || self.request.method == Method::HEAD {
            return Ok(response.map(|body| continued(body, None).into_body()));
        }
        // Bytes that match the digest are the file itself, such as an archive that a bucket labels as encoded.
        headers.remove(header::CONTENT_ENCODING);
        let is_empty = content_length(headers) == Some(0);
        let mut response =
            response.map(|body| verified(self.request.clone(), continued(body, None), digest.clone()));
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
        *response.headers_mut() =
            self.mirror.filter_headers(self.origin, self.path, &url, response.headers());
        response.headers_mut().extend(self.renamed.clone().map(|name| (RENAMED, name)));
        let status = response.status();
        if status.as_u16() < 400 {
            return response;
        }
        response.headers_mut().remove(header::ETAG);
        if let Some(refused) = self.refused {
            refused.add_to(response.headers_mut());
        }
        if self.request.zone.policy.kind == Some(MirrorKind::HuggingFace)
            && self.mirror.repository(self.target).is_some()
        {
            huggingface::explain_refusal(status, response.headers_mut());
        }
        if self.request.repository.is_some() && matches!(status.as_u16(), 401 | 403) {
            *response.status_mut() = StatusCode::NOT_FOUND;
            return with_body(response, Vec::new());
        }
        // The error page of a bucket repeats the signature.
        if url == self.request.url || (url.query() == self.request.url.query() && is_json(response.headers()))
        {
            response
        } else {
            with_body(response, Vec::new())
        }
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
