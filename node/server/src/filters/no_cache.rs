//! The filter that makes browsers ask again for each file of a watched directory.

use axum::body::Body;
use http::{HeaderValue, Response, header};

use super::Filter;
use crate::headers::REVALIDATE;

/// A filter that replaces the default value of `Cache-Control` of a site. A value from `_headers` stays.
pub(super) struct NoCache;

impl Filter for NoCache {
    fn on_response(&self, response: &mut Response<Body>) {
        if response.headers().get(header::CACHE_CONTROL) == Some(&REVALIDATE) {
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        }
    }
}
