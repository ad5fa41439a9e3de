//! Sites and zones that answer only signed URLs, and sites with a password.

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};

use base64::Engine;
use futures::TryStreamExt;
use http_body::Body as _;
use pop_serving::internal::{BodyKey, PasswordHash};

use crate::error::{ErrorCaching, HttpError};
use crate::extensions::SentFile;
use crate::headers;
use crate::hosts::ReusableResponse;
use crate::state::GatewayState;

/// The headers that tell only shared caches how long to keep a response.
pub(super) const CDN_CACHE_HEADERS: [&str; 5] = [
    "cdn-cache-control",
    "cloudflare-cdn-cache-control",
    "edge-control",
    "surrogate-control",
    "x-accel-expires",
];

/// Checks the password of a request (RFC 7617), with any user name.
///
/// # Errors
/// It is missing or wrong.
pub(super) fn check_password(password: &PasswordHash, head: &Parts) -> Result<(), HttpError> {
    let sent = || {
        let (scheme, login) = head.headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let login = base64::prelude::BASE64_STANDARD.decode(login.trim()).ok()?;
        Some(
            scheme.eq_ignore_ascii_case("basic")
                && password.matches(str::from_utf8(&login).ok()?.split_once(':')?.1),
        )
    };
    if sent() == Some(true) {
        return Ok(());
    }
    let challenge = HeaderValue::from_static("Basic realm=\"site\", charset=\"UTF-8\"");
    let error = HttpError::new(StatusCode::UNAUTHORIZED, "this site needs a password");
    Err(error.with_header(header::WWW_AUTHENTICATE, challenge).with_caching(ErrorCaching::Never))
}

/// Checks the signature of a request, and removes it from the URL.
///
/// # Errors
/// The request gets no access, or the node has no keys.
pub(super) async fn admit(state: &GatewayState, host: &str, head: &mut Parts) -> Result<(), HttpError> {
    // A signature does not cover the method.
    if !matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
        return Err(super::method_not_allowed_error(false));
    }
    let unavailable = || {
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "this server cannot check signatures")
            .with_hint("`pop doctor` tells its owner why")
    };
    let path = state.content.hosts().and_then(|hosts| hosts.signing_key_file()).ok_or_else(unavailable)?;
    let keys = state.signing_keys.get(&path).await.map_err(|_| unavailable())?;
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let plain = keys.verify(host, target, now).map_err(|error| {
        HttpError::new(StatusCode::FORBIDDEN, error.to_string()).with_caching(ErrorCaching::Never)
    })?;
    head.uri = plain.parse().map_err(|_| HttpError::bad_request("invalid URL"))?;
    Ok(())
}

/// Decrypts the body of a response with a file, or with one range of it.
pub(super) fn decrypt(response: Response<Body>, key: BodyKey) -> Response<Body> {
    if response.body().is_end_stream() {
        return response;
    }
    let range = response.headers().get(header::CONTENT_RANGE).and_then(|range| range.to_str().ok());
    let start = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.parse().ok());
    let mut offset: u64 = start.unwrap_or(0);
    response.map(|body| {
        Body::from_stream(body.into_data_stream().map_ok(move |data| {
            let plain = key.apply(offset, &data);
            offset = offset.saturating_add(pop_units::ByteCount::of(&data).get());
            plain
        }))
    })
}

/// Keeps a response from the caches that would not check when its URL expires: the gateway's own, and shared ones.
pub(super) fn keep_private(response: &mut Response<Body>) {
    response.extensions_mut().remove::<SentFile>();
    response.extensions_mut().remove::<ReusableResponse>();
    let sent = headers::joined(response.headers(), "cache-control").to_ascii_lowercase();
    let is_kept = |directive: &&str| {
        !directive.is_empty()
            && !["public", "private", "s-maxage"].iter().any(|name| directive.starts_with(name))
    };
    let directives: Vec<_> =
        ["private"].into_iter().chain(sent.split(',').map(str::trim).filter(is_kept)).collect();
    let value = HeaderValue::try_from(directives.join(", ")).unwrap_or(HeaderValue::from_static("no-store"));
    response.headers_mut().insert(header::CACHE_CONTROL, value);
    for name in CDN_CACHE_HEADERS {
        response.headers_mut().remove(name);
    }
}
