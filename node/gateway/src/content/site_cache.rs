//! The cache for lookups in the roots of sites.

use std::sync::Arc;

use pop_dag::Cid;
use quick_cache::sync::Cache;

use crate::hosts::HeaderRules;

/// The maximum number of paths that are remembered as missing, at about 60 bytes each.
const MAX_MISSING: usize = 1 << 15;
/// The maximum number of parsed `_headers` files.
const MAX_RULE_SETS: usize = 256;

/// Facts about the roots of sites. They never become invalid, because a root never changes.
pub(crate) struct SiteCache {
    /// The hashes of paths without a file. Many requests try such paths: for a clean URL, or for a compressed copy.
    pub(crate) missing: Cache<[u8; 32], ()>,
    pub(crate) rules: Cache<Cid, Arc<HeaderRules>>,
}

impl SiteCache {
    pub(crate) fn new() -> Self {
        Self { missing: Cache::new(MAX_MISSING), rules: Cache::new(MAX_RULE_SETS) }
    }
}
