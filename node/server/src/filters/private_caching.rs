//! The filter that keeps a protected response out of shared caches, which would check no access entry.

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, header};

use super::Filter;
use crate::headers::REVALIDATE;

/// The headers that tell only shared caches how long to keep a response.
pub const CDN_CACHE_HEADERS: [&str; 5] = [
    "cdn-cache-control",
    "cloudflare-cdn-cache-control",
    "edge-control",
    "surrogate-control",
    "x-accel-expires",
];

/// The result for [`REVALIDATE`], which nearly all hits of sites have.
const PRIVATE_REVALIDATE: HeaderValue = HeaderValue::from_static("private, max-age=0, must-revalidate");

/// A filter that makes `Cache-Control` private, and keeps its other directives for the browser.
pub(super) struct PrivateCaching;

impl Filter for PrivateCaching {
    fn on_response(&self, response: &mut Response<Body>) {
        make_private(response.headers_mut());
    }
}

/// Keeps a response out of shared caches.
pub fn make_private(headers: &mut HeaderMap) {
    let lines = headers.get_all(header::CACHE_CONTROL);
    let private = if lines.iter().eq([&REVALIDATE]) { PRIVATE_REVALIDATE } else { to_private(lines.iter()) };
    headers.insert(header::CACHE_CONTROL, private);
    // Each hit passes here, and few responses have any of them.
    if headers.keys().any(|name| CDN_CACHE_HEADERS.contains(&name.as_str())) {
        CDN_CACHE_HEADERS.into_iter().for_each(|name| _ = headers.remove(name));
    }
}

/// Returns one line with `private` and the directives of these lines that are not meant for shared caches.
fn to_private<'a>(lines: impl Iterator<Item = &'a HeaderValue>) -> HeaderValue {
    let mut kept = Vec::with_capacity(64);
    kept.extend_from_slice(b"private");
    for directive in
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
    {
        let begins = |name: &&str| {
            directive.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
        };
        if !directive.is_empty() && !["public", "private", "s-maxage"].iter().any(begins) {
            kept.extend_from_slice(b", ");
            kept.extend_from_slice(directive);
        }
    }
    kept.make_ascii_lowercase();
    HeaderValue::try_from(kept).unwrap_or(HeaderValue::from_static("no-store"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prepared_value_equals_the_computed_one() {
        assert_eq!(to_private([&REVALIDATE].into_iter()), PRIVATE_REVALIDATE);
    }
}
