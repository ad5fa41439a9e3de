//! The syntax of header fields: lists, numbers, dates, and the fields for one hop.

use std::time::SystemTime;

use http::header::{self, AsHeaderName};
use http::{HeaderMap, HeaderName, HeaderValue};

pub(crate) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// The fields that [`groups`] reads.
pub(crate) const GROUP_FIELDS: [&str; 3] = ["cache-groups", "surrogate-key", "cache-tag"];

/// Returns the members of a list in all lines of a field, without the space around them. Commas in quotes do not count.
pub(crate) fn items(headers: &HeaderMap, name: impl AsHeaderName) -> impl Iterator<Item = &[u8]> {
    headers.get_all(name).into_iter().flat_map(|line| items_in(line.as_bytes()))
}

/// The same for one line.
pub(crate) fn items_in(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let items = line.split(move |byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = is_quoted && !is_escaped && *byte == b'\\';
        *byte == b',' && !is_quoted
    });
    items.map(<[u8]>::trim_ascii).filter(|item| !item.is_empty())
}

/// Splits a member of a list at all likely separators, and skips its quoted argument.
pub(super) fn words(item: &[u8]) -> impl Iterator<Item = &[u8]> {
    let argument = item.windows(2).position(|pair| pair == b"=\"").unwrap_or(item.len());
    let (before, rest) = item.split_at(argument);
    let after = rest.rsplit(|byte| *byte == b'"').next().unwrap_or_default();
    [before, after].into_iter().flat_map(|part| part.split(|byte| b",;: \t\"'".contains(byte)))
}

/// Returns the value of a field that has exactly one line.
pub(crate) fn single(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&HeaderValue> {
    let mut lines = headers.get_all(name).into_iter();
    lines.next().filter(|_| lines.next().is_none())
}

/// Returns all lines of a field, joined by `separator`.
pub(crate) fn joined(headers: &HeaderMap, name: impl AsHeaderName, separator: &[u8]) -> Vec<u8> {
    headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(separator)
}

/// Parses a number without a sign. One that does not fit in 64 bits is clamped.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let add = |sum: u64, digit: &u8| {
        Some(sum.saturating_mul(10).saturating_add(char::from(*digit).to_digit(10)?.into()))
    };
    digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())
}

/// Parses a field with a date, in upper or lower case (§4.2).
pub(crate) fn date(headers: &HeaderMap, name: impl AsHeaderName) -> Option<SystemTime> {
    let text = single(headers, name)?.to_str().ok()?;
    if let Ok(time) = httpdate::parse_http_date(text) {
        return Some(time);
    }
    let mut is_first = true;
    let capitalize = |letter: char| {
        let is_capital = std::mem::replace(&mut is_first, !letter.is_ascii_alphabetic());
        if is_capital { letter.to_ascii_uppercase() } else { letter.to_ascii_lowercase() }
    };
    let text: String = text.chars().map(capitalize).collect();
    httpdate::parse_http_date(&text.replace("Gmt", "GMT")).ok()
}

/// Returns the names in `Cache-Groups` (RFC 9875), Fastly's `Surrogate-Key` and Cloudflare's `Cache-Tag`.
pub(crate) fn groups(headers: &HeaderMap) -> Vec<String> {
    let [groups, surrogate_key, cache_tag] = GROUP_FIELDS;
    let list: sfv::List = sfv::Parser::new(&joined(headers, groups, b",")).parse().unwrap_or_default();
    let name = |entry: &sfv::ListEntry| match entry {
        sfv::ListEntry::Item(item) => Some(item.bare_item.as_string()?.as_str().to_owned()),
        sfv::ListEntry::InnerList(_) => None,
    };
    let keys = joined(headers, surrogate_key, b" ");
    let others = keys.split(u8::is_ascii_whitespace).chain(items(headers, cache_tag));
    let others =
        others.filter(|name| !name.is_empty()).map(|name| String::from_utf8_lossy(name).into_owned());
    list.iter().filter_map(name).chain(others).collect()
}

/// Removes the fields that apply to one connection, and those for which `is_unwanted` returns true.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    remove_hop_by_hop_except(headers, &[], |name, _| is_unwanted(name.as_str()));
}

/// The same, but the fields in `kept` stay. `is_unwanted` sees every line, so the caller needs no pass of its own.
pub(crate) fn remove_hop_by_hop_except(
    headers: &mut HeaderMap,
    kept: &[HeaderName],
    mut is_unwanted: impl FnMut(&HeaderName, &HeaderValue) -> bool,
) {
    let mut removed = Vec::new();
    for (name, line) in &*headers {
        if name == header::CONNECTION {
            // The usual value names a field that is removed anyway.
            let named = items_in(line.as_bytes()).filter(|name| *name != b"keep-alive");
            removed.extend(named.filter_map(|name| HeaderName::from_bytes(name).ok()));
        }
        if is_unwanted(name, line) || is_hop_by_hop(name.as_str()) {
            removed.push(name.clone());
        }
    }
    for name in removed.iter().filter(|name| !kept.contains(name)) {
        headers.remove(name);
    }
}

/// Removes the digests that a client compares with the bytes that it gets, for a response with other bytes or none.
pub(crate) fn remove_content_digests(headers: &mut HeaderMap) {
    let is_digest = |name: &&HeaderName| {
        matches!(name.as_str(), "content-digest" | "content-md5")
            || name.as_str().starts_with("x-amz-checksum-")
    };
    for name in Vec::from_iter(headers.keys().filter(is_digest).cloned()) {
        headers.remove(name);
    }
}

/// Converts a text that this crate has made from visible ASCII characters to the value of a field.
pub(crate) fn value(text: String) -> HeaderValue {
    HeaderValue::try_from(text.into_bytes()).expect("the text has no control characters")
}

/// Converts a number to the value of a field, with one allocation instead of the two of `From`.
pub(crate) fn from_number(number: u64) -> HeaderValue {
    HeaderValue::from_bytes(itoa::Buffer::new().format(number).as_bytes()).expect("digits are valid")
}

/// Returns whether a field is neither forwarded nor stored (§3.1).
fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-authenticate"
            | "proxy-authentication-info"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "trailer"
            | "transfer-encoding"
            | "upgrade"
    )
}
