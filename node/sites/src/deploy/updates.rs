//! What a deploy changes for returning visitors. It makes the differences from the previous version, so that none of them waits.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, header};
use pop_api_error::Result;
use pop_dag::unixfs::{self, Entry, EntryKind};
use pop_dag::{BlockSource, Cid};
use pop_rpc::SiteUpdate;
use pop_server::Encoding;
use pop_server::dictionary::{self, Differences, DirectoryOffers, Effort, EncodedFile, LASTING, SIZES};
use pop_server::hosts::SiteVersion;
use pop_store::Store;
use pop_units::ByteCount;
use pop_web_rules::{SiteHeaders, encode_path};
use tokio::task::JoinHandle;

use crate::records::history::Bundle;
use crate::sites::Sites;

/// The number of changed directories and scripts above which a deploy makes no differences. Requests then make them.
const MAX_CHANGES: usize = 5000;
/// How long the result of a deploy waits for its differences, once the new version is served.
const WAIT: Duration = Duration::from_secs(3);

/// A script, a style or WebAssembly that the previous version does not have.
struct ChangedFile {
    path: Vec<String>,
    entry: Entry,
    /// The file that browsers have for its pattern.
    dictionary: Option<Entry>,
    difference: Option<ByteCount>,
}

/// The comparison of new files with the served version.
struct Comparison<'a> {
    blocks: &'a dyn BlockSource,
    host: &'a str,
    /// The `_headers` of the served version, and of the new one.
    rules: [SiteHeaders; 2],
    changed: Vec<ChangedFile>,
    directories: usize,
}

/// The task that makes the differences of a deploy. It goes on if this is dropped.
pub(super) struct PendingUpdate(JoinHandle<Result<Vec<ChangedFile>>>);

impl Sites {
    /// Starts to make the differences between the served version of a host and new files.
    pub(super) fn begin_update(
        &self,
        cache: Arc<Differences>,
        host: &str,
        root: Cid,
    ) -> Option<PendingUpdate> {
        let served = self.served(host).filter(|served| served.terms.key.is_none())?.version;
        let (sites, host) = (self.clone(), host.to_owned());
        let make = async move { sites.make_differences(&cache, host, served, root).await };
        Some(PendingUpdate(tokio::spawn(make)))
    }

    /// Returns what a visitor loads who needs all changed files, unless no difference helps or they take long. Cancel safe.
    pub(super) async fn finish_update(
        &self,
        pending: Option<PendingUpdate>,
        bundle: Bundle,
    ) -> Option<SiteUpdate> {
        let changed = tokio::time::timeout(WAIT, pending?.0).await.ok()?.ok()?.ok()?;
        if changed.iter().any(|file| file.difference.is_some()) {
            self.sum_update(bundle, changed).await
        } else {
            None
        }
    }

    async fn make_differences(
        &self,
        differences: &Arc<Differences>,
        host: String,
        served: Arc<SiteVersion>,
        root: Cid,
    ) -> Result<Vec<ChangedFile>> {
        let compare = move |store: &Store| {
            let rules = [read_rules(store, &served.root)?, read_rules(store, &root)?];
            let mut comparison =
                Comparison { blocks: store, host: &host, rules, changed: Vec::new(), directories: 0 };
            let versions = Vec::from_iter([root].into_iter().chain(served.with_earlier()).map(Some));
            Ok(if comparison.visit(&mut Vec::new(), &versions)? { comparison.changed } else { Vec::new() })
        };
        let mut changed = self.with_store(compare).await?;
        for file in &mut changed {
            let Some(old) = file.dictionary.as_ref().map(|old| old.cid) else { continue };
            let new = file.entry.cid;
            let read = move |store: &Store| {
                let [old, new] = [read_file(store, &old)?, read_file(store, &new)?];
                Ok(((pop_dag::hash::sha256(&old), pop_dag::hash::sha256(&new)), [old, new]))
            };
            let (hashes, plain) = self.with_store(read).await?;
            let files = plain.map(|data| EncodedFile { encoding: Encoding::Identity, data: data.into() });
            file.difference =
                differences.make(hashes, files, Effort::Thorough).await.map(|body| ByteCount::of(&body));
        }
        Ok(changed)
    }

    async fn sum_update(&self, bundle: Bundle, changed: Vec<ChangedFile>) -> Option<SiteUpdate> {
        let sum = move |store: &Store| {
            let (mut size, mut whole_size) = (ByteCount::ZERO, ByteCount::ZERO);
            for ChangedFile { mut path, entry, difference, .. } in changed {
                path.push(format!("{}{}", entry.name, Encoding::Brotli.ending()));
                let copy = [bundle.variants, bundle.root]
                    .iter()
                    .find_map(|root| unixfs::resolve(&root.0, &path, store).ok());
                let whole = copy.map_or(entry.tsize, |copy| copy.size);
                size = size.saturating_add(
                    difference.filter(|size| dictionary::is_worthwhile(*size, whole)).unwrap_or(whole),
                );
                whole_size = whole_size.saturating_add(whole);
            }
            Ok((size < whole_size).then_some(SiteUpdate { size, whole_size }))
        };
        self.with_store(sum).await.ok()?
    }
}

impl Comparison<'_> {
    /// Compares a directory in the new files, the served version and the earlier ones. Returns false if too much has changed. The
    /// depth limit of imports bounds the recursion.
    fn visit(&mut self, path: &mut Vec<String>, versions: &[Option<Cid>]) -> Result<bool> {
        let list = |cid: &Option<Cid>| {
            cid.map_or(Ok(Vec::new()), |cid| dictionary::list_directory(&cid, self.blocks))
        };
        let mut entries = versions.iter().map(list).collect::<std::result::Result<Vec<_>, _>>()?;
        entries
            .iter_mut()
            .for_each(|entries| entries.sort_unstable_by(|one, other| one.name.cmp(&other.name)));
        let offers = [DirectoryOffers::new(path, &entries[1..]), DirectoryOffers::new(path, &entries)];
        for entry in &entries[0] {
            let find = |entries: &Vec<Entry>| {
                Some(entries[entries.binary_search_by(|other| other.name.cmp(&entry.name)).ok()?].cid)
            };
            if self.changed.len() + self.directories > MAX_CHANGES {
                return Ok(false);
            } else if find(&entries[1]) == Some(entry.cid) {
                continue;
            } else if self.is_directory(entry.cid)? {
                self.directories += 1;
                let below = entries
                    .iter()
                    .map(|entries| find(entries).filter(|cid| self.is_directory(*cid).unwrap_or(false)));
                let below = Vec::from_iter(below);
                path.push(entry.name.clone());
                let is_whole = self.visit(path, &below)?;
                path.pop();
                if !is_whole {
                    return Ok(false);
                }
            } else if dictionary::has_ending(&entry.name) {
                let [old, new] =
                    [0, 1].map(|side| self.offered(path, &offers[side], &self.rules[side], &entry.name));
                let dictionary = old.filter(|_| new.as_ref() == Some(entry));
                self.changed.push(ChangedFile {
                    path: path.clone(),
                    entry: entry.clone(),
                    dictionary,
                    difference: None,
                });
            }
        }
        Ok(true)
    }

    /// Returns the file that browsers keep for the pattern of a name.
    fn offered(
        &self,
        path: &[String],
        offers: &DirectoryOffers,
        rules: &SiteHeaders,
        name: &str,
    ) -> Option<Entry> {
        let offered = offers.for_pattern_of(name)?;
        let mut response =
            HeaderMap::from_iter(offered.is_named_by_content.then_some((header::CACHE_CONTROL, LASTING)));
        let url = encode_path(path.iter().chain([&offered.entry.name]).map(String::as_str), false);
        rules.changes(self.host, &url).apply(&mut response);
        dictionary::is_kept_by_browsers(&response).then(|| offered.entry.clone())
    }

    fn is_directory(&self, cid: Cid) -> Result<bool> {
        Ok(!pop_dag::is_leaf(&cid) && unixfs::resolve(&cid, &[], self.blocks)?.kind == EntryKind::Directory)
    }
}

fn read_rules(store: &Store, root: &Cid) -> Result<SiteHeaders> {
    let file = unixfs::lookup(root, SiteHeaders::FILE_NAME, store)?;
    let bytes = file.map(|file| read_file(store, &file.cid)).transpose()?.unwrap_or_default();
    Ok(SiteHeaders::parse(&pop_os::text::migrate::decode_stored_rules(&bytes)).0)
}

/// Returns a file that the rules or [`SIZES`] have limited.
fn read_file(store: &Store, cid: &Cid) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    unixfs::read_range(cid, 0..*SIZES.end(), store, &mut data, &mut |_| {})?;
    Ok(data)
}
