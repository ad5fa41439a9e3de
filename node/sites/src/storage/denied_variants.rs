//! The search for the compressed variants of denied files, which have CIDs of their own.

use std::collections::{HashMap, HashSet};
use std::io::{self, BufReader, Read};

use pop_api_error::Result;
use pop_dag::unixfs::FileReader;
use pop_dag::{BlockSource, Cid, unixfs};
use pop_server::{Encoding, VariantSearch};
use pop_web_rules::ContentLists;

use crate::sites::Sites;

/// A directory of a version, and the directory with its variants.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct DirectoryPair {
    files: Cid,
    variants: Cid,
}

/// The search in one version.
struct VersionSearch {
    /// The directories that remain. A member can get their blocks after the record of the version.
    unread: Vec<DirectoryPair>,
    /// The denied file of each variant that was found.
    found: HashMap<Cid, Cid>,
    /// The copies of denied files that came with the deploy.
    deployed: Vec<DeployedCopy>,
}

/// A file whose name says that it is the compressed form of another. It can have any bytes, even those of another site's file.
struct DeployedCopy {
    copy: Cid,
    encoding: Encoding,
    file: Cid,
}

impl DeployedCopy {
    /// Returns whether it decodes to its file. Blocks the thread.
    fn is_genuine(&self, blocks: &dyn BlockSource) -> bool {
        let [Ok(copy), Ok(file)] = [&self.copy, &self.file].map(|cid| FileReader::open(cid, blocks)) else {
            return false;
        };
        let decoded = BufReader::new(self.encoding.decoder(copy));
        decoded
            .bytes()
            .map(io::Result::ok)
            .eq(BufReader::new(file).bytes().map_while(io::Result::ok).map(Some))
    }
}

impl VersionSearch {
    fn new(top: DirectoryPair) -> Self {
        Self { unread: vec![top], found: HashMap::new(), deployed: Vec::new() }
    }

    /// Searches the remaining directories, and keeps those that cannot be read. Blocks the thread.
    fn resume(&mut self, blocks: &dyn BlockSource, is_denied: &dyn Fn(&Cid) -> bool) {
        let mut pending = std::mem::take(&mut self.unread);
        let mut visited = HashSet::new();
        while let Some(pair) = pending.pop() {
            if !visited.insert(pair) {
                continue;
            }
            match self.search(pair, blocks, is_denied) {
                Ok(below) => pending.extend(below),
                Err(_) => self.unread.push(pair),
            }
        }
    }

    /// Searches one directory, and returns those below it.
    fn search(
        &mut self,
        pair: DirectoryPair,
        blocks: &dyn BlockSource,
        is_denied: &dyn Fn(&Cid) -> bool,
    ) -> Result<Vec<DirectoryPair>> {
        let variants = unixfs::list(&pair.variants, blocks)?;
        let files: HashMap<String, Cid> =
            unixfs::list(&pair.files, blocks)?.into_iter().map(|entry| (entry.name, entry.cid)).collect();
        let mut below = Vec::new();
        for variant in variants {
            let own = files.get(&variant.name);
            if let Some(&own) = own.filter(|own| **own != variant.cid) {
                below.push(DirectoryPair { files: own, variants: variant.cid });
                continue;
            }
            for encoding in [Encoding::Brotli, Encoding::Gzip] {
                let file = variant.name.strip_suffix(encoding.ending()).and_then(|name| files.get(name));
                match file.copied().filter(is_denied) {
                    Some(file) if own.is_some() => {
                        self.deployed.push(DeployedCopy { copy: variant.cid, encoding, file })
                    }
                    Some(file) => _ = self.found.insert(variant.cid, file),
                    None => {}
                }
            }
        }
        Ok(below)
    }
}

impl Sites {
    /// Returns the compressed variants that the stored versions of all sites have of some files, also deployed ones. Blocks the thread.
    pub fn find_variants(&self, is_wanted: &dyn Fn(&Cid) -> bool) -> Vec<Cid> {
        let search = |top| {
            let mut search = VersionSearch::new(top);
            let store = &self.0.parts.store;
            search.resume(store, is_wanted);
            let genuine = search.deployed.into_iter().filter(|deployed| deployed.is_genuine(store));
            search.found.into_keys().chain(genuine.map(|deployed| deployed.copy))
        };
        plain_versions(self).into_iter().flat_map(search).collect()
    }

    /// Returns the search for the lists of one gateway. It reads each version once for each version of the lists.
    pub fn variant_search(&self) -> VariantSearch {
        let sites = self.clone();
        let mut changes = sites.0.parts.records.subscribe_lasting();
        let mut list_version = None;
        let mut searches: HashMap<DirectoryPair, VersionSearch> = HashMap::new();
        Box::new(move |lists: &ContentLists| {
            let is_new_list = list_version != Some(lists.version());
            if is_new_list {
                searches.clear();
            }
            if is_new_list || changes.has_changed().unwrap_or(false) {
                changes.mark_unchanged();
                let tops = plain_versions(&sites);
                searches.retain(|top, _| tops.contains(top));
                for top in tops {
                    searches.entry(top).or_insert_with(|| VersionSearch::new(top));
                }
            }
            let mut found = HashMap::new();
            for search in searches.values_mut() {
                search.resume(&sites.0.parts.store, &|file| lists.check_block(file, &[]).is_err());
                found.extend(search.found.clone());
            }
            lists.set_variants(&found);
            // New variants change the version too.
            list_version = Some(lists.version());
        })
    }
}

/// Returns the top directories of the pinned versions of all sites and previews. Encrypted files have no variants.
fn plain_versions(sites: &Sites) -> HashSet<DirectoryPair> {
    let bundles = sites.names().into_iter().flat_map(|site| sites.load(&site).kept());
    let plain = bundles.filter(|bundle| bundle.key.is_none());
    plain.map(|bundle| DirectoryPair { files: bundle.root.0, variants: bundle.variants.0 }).collect()
}
