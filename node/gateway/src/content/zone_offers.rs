//! The stored responses of zones that are offered as dictionaries.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};
use pop_server::dictionary::{self, SIZES, USE_AS_DICTIONARY};
use pop_server::{CacheResult, Encoding, Storable, headers};
use quick_cache::sync::Cache;

/// The number of patterns whose largest file is remembered.
const MAX_PATTERNS: usize = 4096;
/// How long a file keeps smaller ones with its pattern from being offered.
const MEMORY: Duration = Duration::from_secs(24 * 3600);
/// By how much scripts are usually compressed.
const USUAL_RATIO: u64 = 4;

/// The size of the largest file that was recently served for each pattern. A browser keeps only one file for a pattern.
pub(crate) struct ZoneOffers {
    largest: Cache<u64, (u64, Instant)>,
    hasher: RandomState,
}

/// A response that can be a dictionary or a difference.
pub(crate) struct Candidate {
    key: u64,
    size: u64,
    offer: HeaderValue,
}

impl ZoneOffers {
    pub(crate) fn new() -> Self {
        Self { largest: Cache::new(MAX_PATTERNS), hasher: RandomState::new() }
    }

    /// Finds out whether a response is a script, a style or WebAssembly for all clients, and offers it if it is the largest.
    pub(crate) fn consider(&self, host: &str, url: &Uri, response: &mut Response<Body>) -> Option<Candidate> {
        let fields = response.headers();
        let extensions = response.extensions();
        let is_storable =
            extensions.get() == Some(&CacheResult::Hit) || extensions.get::<Storable>().is_some();
        let kind = fields.get(header::CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
        let encoding = Encoding::of(fields)?;
        let size = headers::content_length(fields)?.get();
        let least = SIZES.start() / if encoding == Encoding::Identity { 1 } else { USUAL_RATIO };
        let is_fit = is_storable
            && response.status() == StatusCode::OK
            && ["javascript", "/css", "/wasm"].iter().any(|ending| kind.ends_with(ending))
            && (least..=*SIZES.end()).contains(&size)
            && !fields.contains_key(USE_AS_DICTIONARY)
            && is_same_for_all_users(fields)
            && !headers::has_directive(fields, &header::CACHE_CONTROL, "no-transform");
        let key = self.hasher.hash_one((host, dictionary::pattern(url).filter(|_| is_fit)?, encoding.name()));
        let candidate = Candidate { key, size, offer: dictionary::offer(url)? };
        match self.largest.get(&key).filter(|(_, since)| since.elapsed() < MEMORY) {
            Some((largest, _)) if size < largest => {}
            Some((largest, _)) if size == largest => {
                _ = response.headers_mut().insert(USE_AS_DICTIONARY, candidate.offer.clone())
            }
            Some(_) | None => self.offer(&candidate, response.headers_mut()),
        }
        Some(candidate)
    }

    /// Offers a response, and makes it the one for its pattern. The next version of the largest file can be smaller.
    pub(crate) fn offer(&self, candidate: &Candidate, response: &mut HeaderMap) {
        self.largest.insert(candidate.key, (candidate.size, Instant::now()));
        response.insert(USE_AS_DICTIONARY, candidate.offer.clone());
    }
}

/// A response that varies by a cookie or by any other header of a user can hold a secret, which the size of a difference would reveal.
fn is_same_for_all_users(response: &HeaderMap) -> bool {
    headers::joined(response, "vary").split(',').map(str::trim).all(|name| {
        ["", "accept-encoding", "origin"].iter().any(|harmless| name.eq_ignore_ascii_case(harmless))
    })
}
