//! Gives an origin its own entity tags back, after compression has made them weak for the clients.

use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::key::short_hash;
use crate::rules::fields;

/// The number of tags that are remembered. Beyond it, rarely used ones are forgotten.
const MAX_TAGS: usize = 16_384;

/// The tags that the origins themselves have sent as weak ones, by zone and hash. Any other weak tag is taken for the work of
/// this cache: it may be that of another member, and by RFC 9110 §13.1.1 it could never meet `If-Match`.
pub(crate) struct WeakTags(quick_cache::sync::Cache<(u64, u64), ()>);

impl WeakTags {
    pub(crate) fn new() -> Self {
        Self(quick_cache::sync::Cache::new(MAX_TAGS))
    }

    /// Notes the tag of a response as the origin has sent it.
    pub(crate) fn note(&self, zone: u64, response: &HeaderMap) {
        let Some(tag) = response.get(header::ETAG).filter(|tag| tag.as_bytes().starts_with(b"W/")) else {
            return;
        };
        let key = (zone, short_hash(tag.as_bytes()));
        if self.0.get(&key).is_none() {
            self.0.insert(key, ());
        }
    }

    /// Makes the tags in a condition strong again, and returns whether there were any.
    pub(crate) fn restore(&self, zone: u64, request: &mut HeaderMap, condition: HeaderName) -> bool {
        let mut tags = Vec::new();
        let mut has_changed = false;
        for tag in fields::items(request, &condition) {
            let strong = tag.strip_prefix(b"W/").filter(|_| self.0.get(&(zone, short_hash(tag))).is_none());
            has_changed |= strong.is_some();
            tags.push(strong.unwrap_or(tag));
        }
        if has_changed && let Ok(value) = HeaderValue::from_bytes(&tags.join(&b", "[..])) {
            request.insert(condition, value);
        }
        has_changed
    }
}
