//! Compression dictionaries (RFC 9842): a browser keeps a script, and gets the next version of it as a difference.
//!
//! It returns the hash and the URL of the old file, so no index is needed. This module has the headers, without I/O.

mod coding;
mod differences;
mod site_offers;
#[cfg(test)]
mod tests;

use std::ops::{Range, RangeInclusive};

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use pop_dag::hash::Digest;
use pop_units::ByteCount;
use pop_web_rules::coding_weight;

pub use self::differences::{Differences, EncodedFile, PlainHashes, StoredDictionary};
pub use self::site_offers::{DirectoryOffers, list_directory, offer_of_site, split_at_hash};

/// The header with which a response is offered.
pub const USE_AS_DICTIONARY: HeaderName = HeaderName::from_static("use-as-dictionary");
const AVAILABLE_DICTIONARY: HeaderName = HeaderName::from_static("available-dictionary");
/// The sizes of the files that are offered. Chromium keeps 1,000 for all sites together, and a window holds two of the largest.
pub const SIZES: RangeInclusive<u64> = 16 << 10..=(8 << 20) - 8;
const ENDINGS: [&str; 4] = ["js", "mjs", "css", "wasm"];
/// The length of the longest ID.
const MAX_ID: usize = 1024;
/// The length of Vite's hashes, which can contain hyphens.
const SHORT_HASH: usize = 8;

/// The file that a browser has.
#[derive(Debug, PartialEq, Eq)]
pub struct AvailableDictionary {
    /// Its SHA-256 hash.
    pub hash: Digest,
    /// The path and the query under which it was offered.
    pub url: Uri,
}

impl AvailableDictionary {
    /// Reads a request that may get a difference. Other sites get none, because they could measure its size.
    pub fn of(head: &Parts) -> Option<Self> {
        let headers = &head.headers;
        let hash = item(headers, AVAILABLE_DICTIONARY)?.as_byte_sequence()?.try_into().ok()?;
        let id = item(headers, HeaderName::from_static("dictionary-id"))?;
        let url: Uri = id.as_string()?.as_str().parse().ok()?;
        let is_allowed = head.method == Method::GET
            && !headers.contains_key(header::RANGE)
            && headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin")
            && coding_weight(headers, "dcb").is_some_and(|weight| weight > 0.0);
        let is_related = url.authority().is_none() && pattern(&url)? == pattern(&head.uri)?;
        (is_allowed && is_related).then_some(Self { hash, url })
    }
}

fn item(headers: &HeaderMap, name: HeaderName) -> Option<sfv::BareItem> {
    let item: sfv::Item = sfv::Parser::new(headers.get(name)?.as_bytes()).parse().ok()?;
    Some(item.bare_item)
}

/// Returns the value of [`USE_AS_DICTIONARY`] for a URL, if its later versions can be recognized.
pub fn offer(url: &Uri) -> Option<HeaderValue> {
    let quote = |text: &str| Some(sfv::ItemSerializer::new(sfv::StringRef::from_str(text).ok()?).finish());
    let id = url.path_and_query().filter(|id| id.as_str().len() <= MAX_ID)?;
    format!("match={}, id={}", quote(&pattern(url)?)?, quote(id.as_str())?).try_into().ok()
}

/// Returns the URL pattern for all versions of a file: its path with `*` for the hash, or without the version in its query.
pub fn pattern(url: &Uri) -> Option<String> {
    let path = url.path();
    let name = path.rsplit('/').next().filter(|name| has_ending(name))?;
    let Some(hash) = find_hash(name) else { return url.query().is_some().then(|| escape(path)) };
    let start = path.len() - name.len();
    Some(format!("{}*{}", escape(path.get(..start + hash.start)?), escape(path.get(start + hash.end..)?)))
}

/// Returns whether a name is that of a script, a style or WebAssembly.
pub fn has_ending(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, ending)| ENDINGS.contains(&ending))
}

/// Returns whether a difference saves a tenth of the ordinary body.
pub const fn is_worthwhile(difference: ByteCount, ordinary: ByteCount) -> bool {
    difference.get() <= ordinary.get() - ordinary.get() / 10
}

/// Returns the place of the last part of a name that looks like a hash, unless that is its beginning.
fn find_hash(name: &str) -> Option<Range<usize>> {
    let ends = name.rmatch_indices('.').map(|(end, _)| end);
    let mut places = ends.flat_map(|end| {
        let after = |separators: &[char]| Some(name.get(..end)?.rfind(separators)? + 1);
        let short = end.checked_sub(SHORT_HASH + 1).filter(|at| matches!(name.as_bytes()[*at], b'-' | b'.'));
        [short.map(|at| at + 1), after(&['.', '-']), after(&['_'])]
            .into_iter()
            .flatten()
            .map(move |start| start..end)
    });
    places.find(|place| place.start > 1 && name.get(place.clone()).is_some_and(looks_like_hash))
}

/// A word has no digit, and a capital only at its start.
fn looks_like_hash(text: &str) -> bool {
    let is_mixed = |(at, byte): (usize, u8)| byte.is_ascii_digit() || (at > 0 && byte.is_ascii_uppercase());
    (SHORT_HASH..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        && text.bytes().enumerate().any(is_mixed)
}

/// Returns a text that stands for itself in a URL pattern.
fn escape(text: &str) -> String {
    text.chars()
        .flat_map(|letter| "*+?:(){}\\".contains(letter).then_some('\\').into_iter().chain([letter]))
        .collect()
}
