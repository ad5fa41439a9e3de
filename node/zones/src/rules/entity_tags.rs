//! The entity tags of compressed responses, and their way back to the origin.
//!
//! A stored response has the origin's tag as a weak one, and its entry tells which tag that was. A response that is not stored
//! leaves no entry, so its tag gets a suffix too.

use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::fields;

/// The end of the tag of a response that was compressed on its way, with the closing quote.
const STREAMED_END: &[u8] = b"-pop-gzip\"";

/// Makes the tag of a response weak.
pub(crate) fn weaken(response: &mut HeaderMap) {
    change_strong(response, |tag| [b"W/", tag].concat());
}

/// Gives a response that is compressed on its way a tag from which [`restore_streamed`] gets the origin's.
pub(crate) fn mark_streamed(response: &mut HeaderMap) {
    change_strong(response, |tag| match tag.strip_suffix(b"\"") {
        Some(start) => [b"W/", start, STREAMED_END].concat(),
        None => tag.to_vec(),
    });
}

/// Undoes [`mark_streamed`] in a condition, and returns whether that had such a tag.
pub(crate) fn restore_streamed(request: &mut HeaderMap, condition: HeaderName) -> bool {
    restore(request, condition, |tag| {
        let start = tag.strip_prefix(b"W/").unwrap_or(tag).strip_suffix(STREAMED_END)?;
        Some([start, b"\""].concat())
    })
}

/// Undoes [`weaken`] in `If-Match` for these tags of the origin.
pub(crate) fn restore_stored(request: &mut HeaderMap, own: &[HeaderValue]) {
    restore(request, header::IF_MATCH, |tag| {
        let strong = tag.strip_prefix(b"W/")?;
        own.iter().any(|own| own.as_bytes() == strong).then(|| strong.to_vec())
    });
}

/// Returns whether `If-Match` has a weak tag, which by RFC 9110 §13.1.1 matches nothing.
pub(crate) fn has_weak_precondition(request: &HeaderMap) -> bool {
    fields::items(request, header::IF_MATCH).any(|tag| tag.starts_with(b"W/"))
}

fn change_strong(response: &mut HeaderMap, change: impl FnOnce(&[u8]) -> Vec<u8>) {
    if let Some(tag) = response.get_mut(header::ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
        && let Ok(changed) = HeaderValue::try_from(change(tag.as_bytes()))
    {
        *tag = changed;
    }
}

/// Replaces the tags of a condition for which `original` has another one, and returns whether there were any.
fn restore(
    request: &mut HeaderMap,
    condition: HeaderName,
    original: impl Fn(&[u8]) -> Option<Vec<u8>>,
) -> bool {
    let mut tags = Vec::new();
    let mut has_changed = false;
    for tag in fields::items(request, &condition) {
        let restored = original(tag);
        has_changed |= restored.is_some();
        tags.push(restored.unwrap_or_else(|| tag.to_vec()));
    }
    if has_changed && let Ok(value) = HeaderValue::try_from(tags.join(&b", "[..])) {
        request.insert(condition, value);
    }
    has_changed
}
