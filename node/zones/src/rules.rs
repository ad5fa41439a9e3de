//! The rules of a shared HTTP cache, without I/O. Sections are those of RFC 9111 unless another RFC is named.
//!
//! These tests of `http-tests/cache-tests` (commit `b55b8bd`) are known to fail:
//!
//! - `headers-store-Set-Cookie` (required), `other-set-cookie`: no client must get another's session.
//! - `interim-not-cached` (required), `interim-102`, `interim-103`, `interim-no-header-reuse`: the gateway's
//!   HTTP server cannot send 1xx responses.
//! - `other-authorization-public`, `-must-revalidate`, `-smaxage`, `other-cookie`, `vary-cache-key`: only the response to a
//!   request without credentials is shared, and a request with one gets no page that is not marked as public.
//! - `partial-store-partial-*`: parts are stored only from multiples of 1 MiB and with a strong validator.
//!   The ranges of the tests also contradict their length or the request.
//! - `vary-normalise-lang-order`, `vary-normalise-lang-select`: origins differ in how they read
//!   `Accept-Language`.
//! - `method-POST`: responses to `POST` are not stored.
//! - `conditional-lm-fresh-no-lm`: it expects 304 for an `If-Modified-Since` before the response's `Date`.
//! - `freshness-expires-ansi-c`: its date has the wrong day of the week, and counts as invalid.

pub(crate) mod bucket;
pub(crate) mod compression;
pub(crate) mod credentials;
pub(crate) mod directives;
pub(crate) mod entity_tags;
pub(crate) mod fields;
pub(crate) mod freshness;
pub(crate) mod likeness;
pub(crate) mod location;
#[cfg(test)]
mod oddity_tests;
pub(crate) mod range;
pub(crate) mod segments;
pub(crate) mod signature;
pub(crate) mod terms;
#[cfg(test)]
mod tests;
pub(crate) mod validation;
pub(crate) mod vary;
