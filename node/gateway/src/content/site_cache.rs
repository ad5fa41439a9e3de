//! The cache for lookups in the roots of sites.

use std::borrow::Cow;
use std::sync::Arc;

use pop_dag::Cid;
use pop_server::dictionary::DirectoryOffers;
use pop_web_rules::{SiteHeaders, SiteRedirects};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

/// The maximum number of paths that are remembered as missing, at about 60 bytes each.
const MAX_MISSING: usize = 1 << 15;
/// The maximum number of pages whose encodings are remembered, at about 150 bytes each.
const MAX_PAGES: usize = 1 << 13;
/// The maximum number of directories whose dictionaries are remembered.
const MAX_DIRECTORIES: usize = 512;
/// The maximum size of the files whose rules are kept, in bytes. Parsed rules take about eight times as much.
const MAX_RULE_BYTES: u64 = 16 << 20;

/// Facts about the roots of sites. They never become invalid, because a root never changes.
pub(crate) struct SiteCache {
    /// The hashes of paths without a file. Many requests try such paths: for a clean URL, or for a compressed copy.
    pub(crate) missing: Cache<[u8; 32], ()>,
    pub(crate) page_types: Cache<Cid, Cow<'static, str>>,
    /// The dictionaries of directories, by the hash of their roots and paths.
    pub(crate) offers: Cache<[u8; 32], Arc<DirectoryOffers>>,
    pub(crate) rules: Cache<Cid, Arc<SiteRules>, RulesWeight>,
}

/// The rules in the files of a root.
#[derive(Debug)]
pub(crate) struct SiteRules {
    pub(crate) redirects: SiteRedirects,
    pub(crate) headers: SiteHeaders,
    /// The size of both files in bytes.
    pub(crate) size: u64,
}

/// A [`Weighter`] that weighs rules by the size of their files.
#[derive(Clone)]
pub(crate) struct RulesWeight;

impl SiteCache {
    pub(crate) fn new() -> Self {
        // With one shard, the largest files fit.
        let mut options = OptionsBuilder::new();
        let options = options.shards(1).weight_capacity(MAX_RULE_BYTES).estimated_items_capacity(256).build();
        let (hasher, lifecycle) = (DefaultHashBuilder::default(), DefaultLifecycle::default());
        Self {
            missing: Cache::new(MAX_MISSING),
            page_types: Cache::new(MAX_PAGES),
            offers: Cache::new(MAX_DIRECTORIES),
            rules: Cache::with_options(
                options.expect("both capacities are set"),
                RulesWeight,
                hasher,
                lifecycle,
            ),
        }
    }
}

impl Weighter<Cid, Arc<SiteRules>> for RulesWeight {
    fn weight(&self, _: &Cid, rules: &Arc<SiteRules>) -> u64 {
        rules.size.max(4 << 10)
    }
}
