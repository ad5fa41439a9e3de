//! The files of a site that are offered.

use std::collections::HashMap;

use http::{HeaderMap, HeaderValue, Uri, header};
use pop_dag::unixfs::{Entry, ExportError, ListingCursor};
use pop_dag::{BlockSource, Cid};
use pop_web_rules::HeaderChanges;

use super::{SIZES, USE_AS_DICTIONARY, find_hash, has_ending, offer};
use crate::headers::has_directive;

/// The number of entries above which a directory offers nothing.
const MAX_ENTRIES: usize = 20_000;

/// The largest file for each pattern of a directory, by the parts of its name before and after the hash. A browser keeps only one.
#[derive(Debug, Default)]
pub struct DirectoryOffers(HashMap<(String, String), Entry>);

/// Returns the entries of a directory, or none if it is too large. Blocks the thread.
///
/// # Errors
/// A block is missing or invalid.
pub fn list_directory(directory: &Cid, blocks: &dyn BlockSource) -> Result<Vec<Entry>, ExportError> {
    let mut cursor = ListingCursor::open(directory, blocks)?;
    let entries = std::iter::from_fn(|| cursor.next(blocks).transpose()).take(MAX_ENTRIES + 1);
    let entries: Vec<_> = entries.collect::<Result<_, _>>()?;
    Ok(if entries.len() > MAX_ENTRIES { Vec::new() } else { entries })
}

impl DirectoryOffers {
    /// Chooses among the entries of a directory.
    pub fn new(entries: &[Entry]) -> Self {
        let mut files = Vec::from_iter(entries.iter().filter(|entry| SIZES.contains(&entry.tsize.get())));
        files.sort_by_key(|entry| (entry.tsize, &entry.name));
        Self(
            files
                .into_iter()
                .filter_map(|entry| Some((split_at_hash(&entry.name)?, entry.clone())))
                .collect(),
        )
    }

    /// Returns the file that is offered for the pattern of a name.
    pub fn for_pattern_of(&self, name: &str) -> Option<&Entry> {
        self.0.get(&split_at_hash(name)?)
    }
}

/// Returns the value that offers a file of a site, unless it has no lifetime or `_headers` decides otherwise.
///
/// A browser keeps no dictionary without a lifetime, and only the owner knows that a name changes with its content.
pub fn offer_of_site(url: &Uri, changes: &HeaderChanges) -> Option<HeaderValue> {
    let offer = offer(url)?;
    let mut changed = HeaderMap::from_iter([(USE_AS_DICTIONARY, offer.clone())]);
    changes.apply(&mut changed);
    (has_lifetime(&changed) && changed.get(USE_AS_DICTIONARY) == Some(&offer)).then_some(offer)
}

/// Returns whether the `Cache-Control` of a response lets a browser keep it as a dictionary.
fn has_lifetime(response: &HeaderMap) -> bool {
    let has = |name: &str| has_directive(response, &header::CACHE_CONTROL, name);
    let lines = response.get_all(header::CACHE_CONTROL).iter().filter_map(|line| line.to_str().ok());
    let mut directives = lines.flat_map(|line| line.split(',')).filter_map(|one| one.trim().split_once('='));
    let is_lifetime = |name: &str| {
        name.eq_ignore_ascii_case("max-age")
            || (name.eq_ignore_ascii_case("stale-while-revalidate") && !has("must-revalidate"))
    };
    directives
        .any(|(name, seconds)| is_lifetime(name) && seconds.parse::<u64>().is_ok_and(|seconds| seconds > 0))
        && !["no-store", "no-cache", "no-transform"].into_iter().any(has)
}

/// Returns the parts of a name before and after its hash.
pub fn split_at_hash(name: &str) -> Option<(String, String)> {
    let hash = find_hash(name).filter(|_| has_ending(name))?;
    Some((name.get(..hash.start)?.to_owned(), name.get(hash.end..)?.to_owned()))
}
