//! Which responses a zone compresses, and their headers.
//!
//! A compressed body is stored as the variant for its `Accept-Encoding`. It keeps the origin's entity tag, so that the origin
//! can validate it. Clients get that tag as a weak one, and get ranges only of the plain variant.

use std::ops::RangeInclusive;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use pop_server::{Encoding, is_event_stream};

use super::{entity_tags, fields};

/// The mark of a stored response that this cache has compressed, or has had no time for. Clients never get it.
pub(crate) const COMPRESSED_HEADER: HeaderName = HeaderName::from_static("pop-compressed");
/// The sizes of bodies that are compressed. A smaller one fits into a packet, and a body is in memory meanwhile.
pub(crate) const SIZES: RangeInclusive<u64> = 256..=8 << 20;
const DONE: HeaderValue = HeaderValue::from_static("yes");
const POSTPONED: HeaderValue = HeaderValue::from_static("later");
/// The endings of the media types outside of `text/` that are not compressed already.
const TYPES: [&str; 9] = ["json", "xml", "javascript", "wasm", "yaml", "ttf", "otf", "icon", "mpegurl"];

/// Returns whether a response is plain text that may be changed. `size` is that of the whole body, if it is declared.
pub(crate) fn is_compressible(response: &HeaderMap, size: Option<u64>) -> bool {
    let kind = response.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    (kind.starts_with("text/") || TYPES.iter().any(|end| kind.ends_with(end)))
        && size.is_none_or(|size| SIZES.contains(&size))
        && !is_event_stream(response)
        && !response.contains_key(header::CONTENT_ENCODING)
        && !fields::items(response, header::CACHE_CONTROL)
            .any(|word| word.eq_ignore_ascii_case(b"no-transform"))
}

/// Returns the encoding for a request whose `Accept-Encoding` is reduced.
pub(crate) fn encoding_for(request: &HeaderMap) -> Option<Encoding> {
    let first = fields::items(request, header::ACCEPT_ENCODING).next()?;
    [Encoding::Brotli, Encoding::Gzip]
        .into_iter()
        .find(|encoding| encoding.name().map(str::as_bytes) == Some(first))
}

/// Makes a response vary by `Accept-Encoding`.
pub(crate) fn add_vary(response: &mut HeaderMap) {
    if !fields::items(response, header::VARY).any(|name| name.eq_ignore_ascii_case(b"accept-encoding")) {
        response.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

/// Changes the headers of a response to those of its compressed body.
pub(crate) fn mark_done(response: &mut HeaderMap, encoding: Encoding, size: usize) {
    mark_encoded(response, encoding);
    response.insert(header::CONTENT_LENGTH, size.into());
}

/// Changes the headers of a response to those of a compressed body whose size is unknown.
pub(crate) fn mark_encoded(response: &mut HeaderMap, encoding: Encoding) {
    remove_digests(response);
    response.remove(header::ACCEPT_RANGES);
    response.remove(header::CONTENT_LENGTH);
    response.extend(encoding.name().map(|name| (header::CONTENT_ENCODING, HeaderValue::from_static(name))));
    response.insert(COMPRESSED_HEADER, DONE);
}

/// Removes the digests of the plain body from headers or trailers.
pub(crate) fn remove_digests(headers: &mut HeaderMap) {
    fields::remove_content_digests(headers);
    headers.remove("digest");
    headers.remove("repr-digest");
}

/// Marks a response that stays plain only until it is stale.
pub(crate) fn mark_postponed(response: &mut HeaderMap) {
    response.insert(COMPRESSED_HEADER, POSTPONED);
}

pub(crate) fn is_done(response: &HeaderMap) -> bool {
    response.get(COMPRESSED_HEADER) == Some(&DONE)
}

pub(crate) fn is_postponed(response: &HeaderMap) -> bool {
    response.get(COMPRESSED_HEADER) == Some(&POSTPONED)
}

/// Removes the mark, and weakens the entity tag of a compressed body.
pub(crate) fn for_client(response: &mut HeaderMap) {
    if response.remove(COMPRESSED_HEADER) == Some(DONE) {
        entity_tags::weaken(response);
    }
}
