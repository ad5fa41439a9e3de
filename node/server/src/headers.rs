//! Response headers that are common to all formats, and functions for headers that contain lists.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

/// The `Cache-Control` of a site, which makes a deploy visible at once.
pub const REVALIDATE: HeaderValue = HeaderValue::from_static("public, max-age=0, must-revalidate");

/// The response headers that scripts from other origins may read.
const EXPOSED: &str = "Accept-Ranges, Cache-Status, Content-Disposition, Content-Length, Content-Location, \
    Content-Range, Etag, Ipfs-Hash, Ipfs-Uri, Link, Location, Retry-After, Server-Timing, X-Chunked-Output, X-Ipfs-Path, \
    X-Ipfs-Roots, X-Request-Id, X-Stream-Output";

/// The request headers that scripts from other origins may send.
const ALLOWED: &str = "Accept, Authorization, Cache-Control, Codec-Type, Content-Disposition, Content-Replication, \
    Content-Type, If-Match, If-Modified-Since, If-None-Match, If-Range, If-Unmodified-Since, Range, Service-Worker, \
    Traceparent, User-Agent, X-Requested-With, X-Request-Id";

/// The content security policy for content that can run scripts on a shared origin. It gives the content an opaque
/// origin.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-popups allow-downloads";

/// The browser features that pages on a shared origin may not use.
const PERMISSIONS: &str = "camera=(), geolocation=(), microphone=(), payment=(), usb=()";

/// The header with the `ipfs://` URI of the requested content.
pub const IPFS_URI: HeaderName = HeaderName::from_static("ipfs-uri");

/// The header with the request ID, in requests and responses.
pub const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Returns the supported methods as the value of `Allow`.
pub fn allowed_methods(has_uploads: bool) -> HeaderValue {
    HeaderValue::from_static(if has_uploads { "GET, HEAD, OPTIONS, POST" } else { "GET, HEAD, OPTIONS" })
}

/// Adds the headers that are common to all responses. Scripts from any origin may read responses, because content is
/// public and requires no credentials.
pub fn add_common_headers(headers: &mut HeaderMap, has_uploads: bool) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, allowed_methods(has_uploads));
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED));
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("86400"));
    let policy = HeaderName::from_static("cross-origin-resource-policy");
    headers.insert(policy, HeaderValue::from_static("cross-origin"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

/// Adds the headers that isolate content from different authors on a shared origin.
pub fn add_isolation_headers(headers: &mut HeaderMap) {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if can_run_scripts(kind) && !headers.contains_key(header::CONTENT_SECURITY_POLICY) {
        headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
    }
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(HeaderName::from_static("permissions-policy"), HeaderValue::from_static(PERMISSIONS));
}

/// Returns whether browsers run scripts in content of this media type.
fn can_run_scripts(kind: &str) -> bool {
    let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_xml = kind.ends_with("+xml") || kind.ends_with("/xml") || kind.ends_with("/xsl");
    is_xml || kind == "text/html" || kind == "multipart/related" || kind == "application/x-mimearchive"
}

/// Returns whether a body consists of server-sent events.
#[must_use]
pub fn is_event_stream(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let media_type = value.split(|byte| matches!(byte, b';' | b',')).next().unwrap_or_default();
    media_type.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}

/// Returns whether a response is an event stream without a length, for whose end a stopping node cannot wait.
#[must_use]
pub fn is_endless(headers: &HeaderMap, body: &impl http_body::Body) -> bool {
    body.size_hint().exact().is_none()
        && !headers.contains_key(header::CONTENT_LENGTH)
        && is_event_stream(headers)
}

/// Adds a header name to `Vary` unless it is already listed.
pub fn add_vary(headers: &mut HeaderMap, name: &str) {
    let value = headers.get(header::VARY).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if value == "*" || value.split(',').any(|other| other.trim().eq_ignore_ascii_case(name)) {
        return;
    }
    let all = if value.is_empty() { name.to_owned() } else { format!("{value}, {name}") };
    if let Ok(all) = HeaderValue::from_bytes(all.as_bytes()) {
        headers.insert(header::VARY, all);
    }
}

/// Returns all values of a list header as one list. Skips values that are not visible ASCII.
pub fn joined(headers: &HeaderMap, name: &str) -> String {
    let values: Vec<_> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
    values.join(", ")
}

/// Returns whether a header with a list of directives contains `directive`.
pub fn has_directive(headers: &HeaderMap, name: &HeaderName, directive: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    let mut members = values.flat_map(|value| value.split(','));
    members.any(|member| member.split('=').next().unwrap_or_default().trim().eq_ignore_ascii_case(directive))
}

/// Returns the declared size of a body.
pub fn content_length(headers: &HeaderMap) -> Option<pop_units::ByteCount> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok().map(pop_units::ByteCount::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vary_names_a_header_once() {
        let mut headers = HeaderMap::new();
        for name in ["Accept", "accept", "Accept-Encoding", "ACCEPT"] {
            add_vary(&mut headers, name);
        }
        assert_eq!(headers["vary"], "Accept, Accept-Encoding");
    }

    #[test]
    fn directives_are_found_in_lists() {
        let cases = [
            ("only-if-cached", true),
            ("max-age=0, Only-If-Cached", true),
            ("max-age=0 ,only-if-cached , x", true),
            ("only-if-cached=1", true),
            ("not-only-if-cached", false),
            ("", false),
        ];
        for (value, expected) in cases {
            let headers = [(header::CACHE_CONTROL, HeaderValue::from_static(value))].into_iter().collect();
            assert_eq!(
                has_directive(&headers, &header::CACHE_CONTROL, "only-if-cached"),
                expected,
                "{value}"
            );
        }
    }

    #[test]
    fn content_with_scripts_is_sandboxed() {
        let cases = [
            ("text/html", true),
            ("Text/HTML; charset=utf-8", true),
            ("application/xhtml+xml", true),
            ("image/svg+xml", true),
            ("text/xml", true),
            ("application/xml", true),
            ("application/rss+xml", true),
            ("text/xsl", true),
            ("text/plain; charset=utf-8", false),
            ("application/javascript", false),
            ("application/pdf", false),
            ("image/png", false),
        ];
        for (kind, expected) in cases {
            let mut headers: HeaderMap =
                [(header::CONTENT_TYPE, HeaderValue::from_static(kind))].into_iter().collect();
            add_isolation_headers(&mut headers);
            assert_eq!(headers.contains_key("content-security-policy"), expected, "{kind}");
            assert_eq!(headers["referrer-policy"], "no-referrer");
        }
    }
}
