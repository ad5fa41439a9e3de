//! The entity tags of compressed responses, and their way back to the origin.
//!
//! A stored response has the origin's tag as a weak one, and its entry tells which tag that was. A response that is not stored
//! leaves no entry, so its tag gets a suffix too.

use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::fields;

/// The end of the tag of a response that was compressed on its way, with the closing quote.
const STREAMED_END: &str = "-pop-gzip\"";

/// Makes the tag of a response weak.
pub(crate) fn weaken(response: &mut HeaderMap) {
    change_strong(response, |tag| [b"W/", tag].concat());
}

/// Gives a response that is compressed on its way a tag from which [`restore_streamed`] gets the origin's.
pub(crate) fn mark_streamed(response: &mut HeaderMap) {
    change_strong(response, |tag| match tag.strip_suffix(b"\"") {
        Some(start) => [b"W/", start, STREAMED_END.as_bytes()].concat(),
        None => tag.to_vec(),
    });
}

/// Returns whether a condition has a tag from [`mark_streamed`].
pub(crate) fn is_streamed(condition: &HeaderValue) -> bool {
    condition.to_str().is_ok_and(|text| text.contains(STREAMED_END))
}

/// Undoes [`mark_streamed`] in a condition, and returns whether that had such a tag. The syntax around the tags stays, so this
/// also suits the `If` of WebDAV.
pub(crate) fn restore_streamed(request: &mut HeaderMap, condition: HeaderName) -> bool {
    let header::Entry::Occupied(mut lines) = request.entry(condition) else { return false };
    let mut has_changed = false;
    for line in lines.iter_mut() {
        let Some(mut text) = line.to_str().ok().filter(|text| text.contains(STREAMED_END)) else { continue };
        let mut restored = String::new();
        while let Some((before, after)) = text.split_once(STREAMED_END) {
            let (outside, opaque) = before.rsplit_once('"').unwrap_or(("", before));
            restored.extend([outside.strip_suffix("W/").unwrap_or(outside), "\"", opaque, "\""]);
            text = after;
        }
        *line = fields::value(restored + text);
        has_changed = true;
    }
    has_changed
}

/// Undoes [`weaken`] in `If-Match` for these tags of the origin.
pub(crate) fn restore_stored(request: &mut HeaderMap, own: &[HeaderValue]) {
    let is_own = |strong: &&[u8]| own.iter().any(|own| own.as_bytes() == *strong);
    let tags = fields::items(request, header::IF_MATCH);
    let tags: Vec<_> = tags.map(|tag| tag.strip_prefix(b"W/").filter(is_own).unwrap_or(tag)).collect();
    if !own.is_empty()
        && let Ok(value) = HeaderValue::try_from(tags.join(&b", "[..]))
    {
        request.insert(header::IF_MATCH, value);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marked_tags_are_restored() {
        for (sent, expected) in [
            (r#"W/"a-pop-gzip""#, r#""a""#),
            (r#"W/"a", "b-pop-gzip", W/"c-pop-gzip""#, r#"W/"a", "b", "c""#),
            (r#"(<urn:lock> [W/"a-pop-gzip"])"#, r#"(<urn:lock> ["a"])"#),
            (r#"W/"a""#, r#"W/"a""#),
        ] {
            let mut request = HeaderMap::from_iter([(header::IF_MATCH, HeaderValue::from_static(sent))]);
            assert_eq!(restore_streamed(&mut request, header::IF_MATCH), sent != expected);
            assert_eq!(request[header::IF_MATCH], expected);
        }
    }
}
