//! The filter that keeps a protected response out of shared caches, which would check neither password nor signature.

use axum::body::Body;
use http::{HeaderValue, Response, header};

use super::Filter;
use crate::headers;

/// The headers that tell only shared caches how long to keep a response.
pub(crate) const CDN_CACHE_HEADERS: [&str; 5] = [
    "cdn-cache-control",
    "cloudflare-cdn-cache-control",
    "edge-control",
    "surrogate-control",
    "x-accel-expires",
];

/// A filter that makes `Cache-Control` private, and keeps its other directives for the browser.
pub(super) struct PrivateCaching;

impl Filter for PrivateCaching {
    fn on_response(&self, response: &mut Response<Body>) {
        let sent = headers::joined(response.headers(), "cache-control").to_ascii_lowercase();
        let is_kept = |directive: &&str| {
            !directive.is_empty()
                && !["public", "private", "s-maxage"].iter().any(|name| directive.starts_with(name))
        };
        let directives: Vec<_> =
            ["private"].into_iter().chain(sent.split(',').map(str::trim).filter(is_kept)).collect();
        let value =
            HeaderValue::try_from(directives.join(", ")).unwrap_or(HeaderValue::from_static("no-store"));
        response.headers_mut().insert(header::CACHE_CONTROL, value);
        for name in CDN_CACHE_HEADERS {
            response.headers_mut().remove(name);
        }
    }
}
