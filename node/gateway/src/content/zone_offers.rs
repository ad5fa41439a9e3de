//! The stored responses of zones that are offered as dictionaries.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use axum::body::Body;
use http::{Response, StatusCode, Uri, header};
use pop_server::dictionary::{self, SIZES, USE_AS_DICTIONARY};
use pop_server::{CacheResult, Encoding, Stored, headers};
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

impl ZoneOffers {
    pub(crate) fn new() -> Self {
        Self { largest: Cache::new(MAX_PATTERNS), hasher: RandomState::new() }
    }

    /// Offers a stored script, style or WebAssembly, unless its origin has an offer of its own. Its lifetime stays.
    pub(crate) fn offer(&self, host: &str, url: &Uri, response: &mut Response<Body>) -> Option<()> {
        let (fields, extensions) = (response.headers(), response.extensions());
        let is_stored = extensions.get() == Some(&CacheResult::Hit) || extensions.get::<Stored>().is_some();
        let kind = fields.get(header::CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim();
        let encoding = Encoding::of(fields)?;
        let size = headers::content_length(fields)?.get();
        let least = SIZES.start() / if encoding == Encoding::Identity { 1 } else { USUAL_RATIO };
        let is_fit = is_stored
            && response.status() == StatusCode::OK
            && ["javascript", "/css", "/wasm"].iter().any(|ending| kind.ends_with(ending))
            && (least..=*SIZES.end()).contains(&size)
            && !fields.contains_key(USE_AS_DICTIONARY)
            && !headers::has_directive(fields, &header::CACHE_CONTROL, "no-transform");
        let key = self.hasher.hash_one((host, dictionary::pattern(url).filter(|_| is_fit)?, encoding.name()));
        match self.largest.get(&key).filter(|(_, since)| since.elapsed() < MEMORY) {
            // The next version of the largest file can be a little smaller.
            Some((largest, _)) if size < largest - largest / 4 => return None,
            Some((largest, _)) if size <= largest => {}
            Some(_) | None => self.largest.insert(key, (size, Instant::now())),
        }
        response.headers_mut().insert(USE_AS_DICTIONARY, dictionary::offer(url)?);
        Some(())
    }
}
