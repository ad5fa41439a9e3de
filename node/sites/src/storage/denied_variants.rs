//! The search for the compressed variants of denied files, which have CIDs of their own.

use std::collections::{HashMap, HashSet};
use std::io::Read;

use pop_api_error::{ApiError, Result};
use pop_content::deny::stores;
use pop_content::private::PrivateContent;
use pop_content::retrieval::RefusedEntry;
use pop_dag::unixfs::{Entry, FileReader};
use pop_dag::{BlockSource, Cid, unixfs};
use pop_rpc::ErrorCode;
use pop_server::{Encoding, VariantSearch};
use pop_store::{DenialPlan, Store, read_in_default_chunks};
use pop_units::ByteCount;
use pop_web_rules::{ContentLists, RedirectRule, SiteHeaders};

use crate::files::stored_files::is_directory;
use crate::records::history::Bundle;
use crate::sites::Sites;

/// The number of bytes of a copy that are decoded even if its file seems smaller. A directory need not know the size.
const LEAST_DECODED: ByteCount = ByteCount::MIB.saturating_mul(64);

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
    /// The files that are named as copies of denied ones, also those that came with the deploy.
    copies: Vec<NamedCopy>,
}

/// A file whose name says that it is the compressed form of another. It can have any bytes, even those of another site's file.
struct NamedCopy {
    copy: Cid,
    encoding: Encoding,
    /// The size of that file with its nodes.
    file_size: ByteCount,
}

impl NamedCopy {
    /// Returns the CID of the bytes that it decodes to. The node may never have had these. Blocks the thread.
    fn decoded_cid(&self, blocks: &dyn BlockSource) -> Option<Cid> {
        let decoded = self.encoding.decoder(FileReader::open(&self.copy, blocks).ok()?);
        read_in_default_chunks(&mut decoded.take(self.file_size.max(LEAST_DECODED).get() + 1), drop)
    }
}

impl DirectoryPair {
    /// Returns the top directories of a version, unless it is encrypted and so has no variants.
    fn of(bundle: Bundle) -> Option<Self> {
        bundle.key.is_none().then_some(Self { files: bundle.root.0, variants: bundle.variants.0 })
    }

    /// Searches the stored directories for the variants of some files. Keeps only the copies that decode to one. Blocks the thread.
    fn search(self, store: &Store, is_wanted: &dyn Fn(&Cid) -> bool) -> VersionSearch {
        let mut search = VersionSearch::new(self);
        search.resume(store, is_wanted);
        search.copies.retain(|named| named.decoded_cid(store).is_some_and(|cid| is_wanted(&cid)));
        search
    }
}

impl VersionSearch {
    fn new(top: DirectoryPair) -> Self {
        Self { unread: vec![top], found: HashMap::new(), copies: Vec::new() }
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
        let files = unixfs::list(&pair.files, blocks)?;
        let files: HashMap<&str, &Entry> = files.iter().map(|entry| (&*entry.name, entry)).collect();
        let mut below = Vec::new();
        for variant in variants {
            let own = files.get(&*variant.name).map(|own| own.cid);
            if let Some(own) = own.filter(|own| *own != variant.cid) {
                let is_refused = is_denied(&own) && !blocks.has(&own)? && is_directory(blocks, &variant.cid);
                if is_refused {
                    self.found.insert(variant.cid, own);
                } else {
                    below.push(DirectoryPair { files: own, variants: variant.cid });
                }
                continue;
            }
            for encoding in [Encoding::Brotli, Encoding::Gzip] {
                let file = variant.name.strip_suffix(encoding.ending()).and_then(|name| files.get(name));
                let Some(file) = file.filter(|file| is_denied(&file.cid)) else { continue };
                self.copies.push(NamedCopy { copy: variant.cid, encoding, file_size: file.tsize });
                if own.is_none() {
                    self.found.insert(variant.cid, file.cid);
                }
            }
        }
        Ok(below)
    }
}

impl Sites {
    /// Returns the compressed variants that the stored versions of all sites have of some files, also deployed ones. Blocks the thread.
    pub fn find_variants(&self, is_wanted: &dyn Fn(&Cid) -> bool) -> Vec<Cid> {
        let searches = plain_versions(self).into_iter().map(|top| top.search(&self.0.parts.store, is_wanted));
        let variants = |search: VersionSearch| {
            search.found.into_keys().chain(search.copies.into_iter().map(|named| named.copy))
        };
        searches.flat_map(variants).collect()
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

/// Denies the variants that have arrived with a version whose own files were refused, and records that it is partial. Blocks that
/// other files have too stay. Blocks the thread.
///
/// # Errors
/// The rules of the version were refused, without which it must not be served. Or the store fails.
pub(crate) fn extend_denials(
    store: &Store,
    private: &PrivateContent,
    version: Bundle,
    refused: &[RefusedEntry],
) -> Result<()> {
    for denial in store.denials().into_iter().map(|denial| denial.cid) {
        let files: HashSet<Cid> =
            refused.iter().filter(|entry| entry.denial == denial).map(|entry| entry.cid).collect();
        if files.is_empty() {
            continue;
        }
        let mut plan = DenialPlan::new(denial, stores(store, private))?;
        let is_wanted = |file: &Cid| files.contains(file) || plan.contains(file);
        if let Some(search) = DirectoryPair::of(version).map(|top| top.search(store, &is_wanted)) {
            // Another member has made the version, and could name any content as a variant.
            search.found.into_keys().try_for_each(|variant| plan.add_unless_shared(variant))?;
            search.copies.into_iter().try_for_each(|genuine| plan.add(genuine.copy))?;
        }
        plan.add_root(version.cid.0);
        let shared = plan.search_refs()?;
        plan.keep(&shared);
        store.deny(&plan, pop_task::unix_seconds())?;
    }
    store.finish_denials()?;
    for name in [SiteHeaders::FILE_NAME, RedirectRule::FILE_NAME] {
        let rules = unixfs::lookup(&version.root.0, name, store).ok().flatten().map(|entry| entry.cid);
        if let Some(entry) = refused.iter().find(|entry| Some(entry.cid) == rules) {
            let message =
                format!("its file {name} is denied at this node, and a site is not served without its rules");
            let hint = format!("deploy another file, or run `pop deny rm {}`", entry.denial);
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(hint));
        }
    }
    Ok(())
}

/// Returns the top directories of the pinned versions of all sites and previews.
fn plain_versions(sites: &Sites) -> HashSet<DirectoryPair> {
    let bundles = sites.names().into_iter().flat_map(|site| sites.load(&site).kept());
    bundles.filter_map(DirectoryPair::of).collect()
}
