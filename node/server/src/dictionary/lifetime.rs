//! The lifetime with which Chromium keeps a file of a site as a dictionary, and still asks for it before each use.
//!
//! It keeps a dictionary only for the lifetime of its response, and a file can change under any name. `Vary: *` solves both: such a
//! response matches no later request (RFC 9111, section 4.1), so the lifetime counts only for the dictionary.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};

use super::USE_AS_DICTIONARY;
use crate::headers::{PRIVATE_REVALIDATE, REVALIDATE};
use crate::request::facts::{RareField, RequestFacts};

/// Thirty days. Without the first seconds, a page would ask twice for a file that it has preloaded.
const LIFETIME: HeaderValue = HeaderValue::from_static("private, max-age=10, stale-while-revalidate=2592000");

/// Returns whether the response to a request may have `Vary: *`.
///
/// - Only Chromium sends `Sec-CH-UA`. Other browsers may not store such a response, and would load the whole file each time.
/// - The Cache API refuses it, but gets only responses to `fetch`, which has another destination.
/// - A proxy may remove the header or add to it.
pub fn accepts_vary_star(head: &Parts, facts: RequestFacts) -> bool {
    let headers = &head.headers;
    !facts.may_have(RareField::Forwarding)
        && !facts.may_have(RareField::Loop)
        && headers.get("sec-fetch-dest").is_some_and(|kind| kind == "script" || kind == "style")
        && headers.contains_key("sec-ch-ua")
}

/// Gives a lifetime to an offered response that has a site's default `Cache-Control`. Its request must [accept](accepts_vary_star)
/// that, and no later step may add to `Vary`.
pub fn keep_as_dictionary(response: &mut HeaderMap) {
    let is_default = |value: &HeaderValue| value == REVALIDATE || value == PRIVATE_REVALIDATE;
    if response.contains_key(USE_AS_DICTIONARY) && response.get(header::CACHE_CONTROL).is_some_and(is_default)
    {
        response.insert(header::CACHE_CONTROL, LIFETIME);
        response.insert(header::VARY, HeaderValue::from_static("*"));
    }
}
