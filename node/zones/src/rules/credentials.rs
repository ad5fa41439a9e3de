//! The request headers that can tell an origin who the client is.
//!
//! Applications invent their own, such as `X-Api-Key`. So each header counts as a credential unless it is known not to be one.

use http::{HeaderMap, HeaderName};

/// The beginnings of further anonymous headers. Of the `X-Forwarded-` headers, the origin gets only those that this cache sets.
const ANONYMOUS_PREFIXES: &[&str] =
    &["accept-", "amz-sdk-", "if-", "pacote-", "sec-ch-", "sec-fetch-", "x-b3-", "x-forwarded-"];

/// Returns the first header of a request that may be a credential.
pub(crate) fn find(request: &HeaderMap) -> Option<&HeaderName> {
    request.keys().find(|name| is_credential(name.as_str()))
}

/// Returns the credentials of a request that are not among the headers by which a response varies.
pub(crate) fn uncovered<'a>(
    request: &'a HeaderMap,
    vary: &'a [HeaderName],
) -> impl Iterator<Item = &'a HeaderName> {
    request.keys().filter(|name| is_credential(name.as_str()) && !vary.contains(name))
}

fn is_credential(name: &str) -> bool {
    !is_anonymous(name) && !ANONYMOUS_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether browsers, package managers, proxies, test clients or this cache add a header to the requests of all users.
fn is_anonymous(name: &str) -> bool {
    matches!(
        name,
        "a-im"
            | "accept"
            | "alt-used"
            | "available-dictionary"
            | "baggage"
            | "cache-control"
            | "cdn-loop"
            | "cf-ipcountry"
            | "cf-ray"
            | "cf-visitor"
            | "content-type"
            | "dictionary-id"
            | "dnt"
            | "early-data"
            | "from"
            | "icy-metadata"
            | "max-forwards"
            | "npm-auth-type"
            | "npm-command"
            | "npm-in-ci"
            | "npm-scope"
            | "npm-session"
            | "origin"
            | "pragma"
            | "priority"
            | "purpose"
            | "range"
            | "referer"
            | "req-num"
            | "save-data"
            | "sec-gpc"
            | "sec-purpose"
            | "service-worker"
            | "test-id"
            | "test-name"
            | "traceparent"
            | "tracestate"
            | "upgrade-insecure-requests"
            | "user-agent"
            | "via"
            | "x-amz-checksum-mode"
            | "x-amz-cf-id"
            | "x-amzn-trace-id"
            | "x-cloud-trace-context"
            | "x-envoy-attempt-count"
            | "x-envoy-expected-rq-timeout-ms"
            | "x-playback-session-id"
            | "x-request-id"
            | "x-requested-with"
            | "x-varnish"
    )
}
