//! What a deploy changes for returning visitors. It makes the differences from the previous version, so that none of them waits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, header};
use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::hash::sha256;
use pop_dag::unixfs::{self, Entry};
use pop_rpc::{SiteChange, SiteUpdate};
use pop_server::Encoding;
use pop_server::dictionary::{self, Differences, DirectoryOffers, EncodedFile, SIZES};
use pop_store::Store;
use pop_units::ByteCount;
use pop_web_rules::{RedirectRule, RulePath, RuleRequest, SiteHeaders, SiteRedirects, encode_path};
use tokio::task::JoinHandle;

use crate::files::stored_files::is_directory;
use crate::records::history::Bundle;
use crate::sites::Sites;

/// The number of changed directories and scripts above which a deploy makes no differences. Requests then make them.
const MAX_CHANGES: usize = 5000;
/// How long the result of a deploy waits for its differences, once the new version is served.
const WAIT: Duration = Duration::from_secs(3);

/// A function that tells whether two paths of the site have the same readers.
type ReaderCheck = Box<dyn Fn(&str, &str) -> bool + Send + Sync>;

/// What a deploy needs for the differences from the previous version.
pub struct UpdateOptions {
    /// The cache that gets them.
    pub cache: Arc<Differences>,
    /// Called once the new version is served.
    pub has_same_readers: ReaderCheck,
}

/// The task that makes the differences of a deploy. It goes on if this is dropped.
pub(super) struct PendingUpdate {
    host: String,
    previous: Cid,
    has_same_readers: ReaderCheck,
    task: JoinHandle<Result<Vec<ChangedFile>>>,
}

/// A script, a style or WebAssembly that the previous version does not have.
struct ChangedFile {
    directory: Vec<String>,
    entry: Entry,
    /// The file that browsers have for its pattern.
    dictionary: Option<Entry>,
    difference: Option<ByteCount>,
    /// The pattern for a rule that gives it a lifetime, if it was renamed and `_headers` has no such rule.
    missing_rule: Option<String>,
}

/// The comparison of the served version with new files.
struct Comparison<'a> {
    store: &'a Store,
    host: &'a str,
    /// The rules of both.
    rules: [(SiteRedirects, SiteHeaders); 2],
    changed: Vec<ChangedFile>,
    directories: usize,
}

impl Sites {
    /// Starts to make the differences between the served version of a host and new files.
    pub(super) fn begin_update(
        &self,
        options: UpdateOptions,
        host: &str,
        root: Cid,
    ) -> Option<PendingUpdate> {
        let UpdateOptions { cache, has_same_readers } = options;
        let previous = self.served(host).filter(|served| served.terms.key.is_none())?.version.root;
        let sites = self.clone();
        let name = host.to_owned();
        let task = tokio::spawn(async move { sites.make_differences(&cache, name, [previous, root]).await });
        Some(PendingUpdate { host: host.to_owned(), previous, has_same_readers, task })
    }

    /// Adds to the result of a deploy what returning visitors load, unless the differences take long. Cancel safe.
    pub(super) async fn finish_update(
        &self,
        pending: PendingUpdate,
        bundle: Bundle,
        change: &mut SiteChange,
    ) {
        let PendingUpdate { host, previous, has_same_readers, task } = pending;
        let is_usable = self
            .served(&host)
            .is_some_and(|served| served.version.earlier.iter().any(|earlier| earlier.root == previous));
        if is_usable && let Ok(Ok(Ok(changed))) = tokio::time::timeout(WAIT, task).await {
            change.warnings.extend(advise_lifetime(&changed));
            change.update = self.sum_sizes(changed, has_same_readers, bundle).await;
        }
    }

    /// Returns what a visitor loads who needs all changed files, unless no difference helps. Cancel safe.
    async fn sum_sizes(
        &self,
        changed: Vec<ChangedFile>,
        has_same_readers: ReaderCheck,
        bundle: Bundle,
    ) -> Option<SiteUpdate> {
        changed.iter().find_map(|file| file.difference)?;
        let sum = move |store: &Store| {
            let mut size = ByteCount::ZERO;
            let mut whole_size = ByteCount::ZERO;
            for ChangedFile { mut directory, entry, dictionary, difference, .. } in changed {
                let is_usable = dictionary
                    .is_some_and(|old| has_same_readers(&url(&directory, &old), &url(&directory, &entry)));
                directory.push(format!("{}{}", entry.name, Encoding::Brotli.ending()));
                let find = |root: &pop_rpc::CidText| unixfs::resolve(&root.0, &directory, store).ok();
                let whole = [bundle.variants, bundle.root]
                    .iter()
                    .find_map(find)
                    .map_or(entry.tsize, |copy| copy.size);
                let difference =
                    difference.filter(|size| is_usable && dictionary::is_worthwhile(*size, whole));
                size = size.saturating_add(difference.unwrap_or(whole));
                whole_size = whole_size.saturating_add(whole);
            }
            Ok((size < whole_size).then_some(SiteUpdate { size, whole_size }))
        };
        self.with_store(sum).await.ok()?
    }

    async fn make_differences(
        &self,
        cache: &Arc<Differences>,
        host: String,
        roots: [Cid; 2],
    ) -> Result<Vec<ChangedFile>> {
        let compare = move |store: &Store| {
            let rules = [read_rules(store, &roots[0])?, read_rules(store, &roots[1])?];
            let mut comparison =
                Comparison { store, host: &host, rules, changed: Vec::new(), directories: 0 };
            Ok(if comparison.visit(&mut Vec::new(), Some(roots[0]), roots[1])? {
                comparison.changed
            } else {
                Vec::new()
            })
        };
        let mut changed = self.with_store(compare).await?;
        for file in &mut changed {
            let Some((old, new)) = file.dictionary.as_ref().map(|old| (old.cid, file.entry.cid)) else {
                continue;
            };
            let read = move |store: &Store| {
                let [old, new] = [read_file(store, &old)?, read_file(store, &new)?];
                Ok(((sha256(&old), sha256(&new)), [old, new]))
            };
            let (hashes, plain) = self.with_store(read).await?;
            let files = plain.map(|data| EncodedFile { encoding: Encoding::Identity, data: data.into() });
            file.difference = cache.make(hashes, files).await.map(|body| ByteCount::of(&body));
        }
        Ok(changed)
    }
}

impl Comparison<'_> {
    /// Compares two versions of a directory. Returns false if too much has changed. The depth limit of imports bounds the recursion.
    fn visit(&mut self, path: &mut Vec<String>, old: Option<Cid>, new: Cid) -> Result<bool> {
        let old =
            old.map(|old| dictionary::list_directory(&old, self.store)).transpose()?.unwrap_or_default();
        let new = dictionary::list_directory(&new, self.store)?;
        let offers = [DirectoryOffers::new(&old), DirectoryOffers::new(&new)];
        let names: BTreeMap<&str, &Cid> = new.iter().map(|entry| (&*entry.name, &entry.cid)).collect();
        let old: HashMap<_, _> = old.into_iter().map(|entry| (entry.name, entry.cid)).collect();
        for entry in new.iter().filter(|entry| old.get(&entry.name) != Some(&entry.cid)).cloned() {
            if self.changed.len() + self.directories > MAX_CHANGES {
                return Ok(false);
            } else if is_directory(self.store, &entry.cid) {
                self.directories += 1;
                let before = old.get(&entry.name).copied().filter(|cid| is_directory(self.store, cid));
                path.push(entry.name);
                let is_whole = self.visit(path, before, entry.cid)?;
                path.pop();
                if !is_whole {
                    return Ok(false);
                }
            } else if dictionary::has_ending(&entry.name) {
                let [before, own] = offers.each_ref().map(|offers| offers.for_pattern_of(&entry.name));
                let is_usable = |before: &&Entry| {
                    own == Some(&entry) && self.may_use([before, &entry].map(|file| url(path, file)))
                };
                let dictionary = before.filter(is_usable).cloned();
                let is_renamed =
                    own == Some(&entry) && before.is_some_and(|before| !names.contains_key(&*before.name));
                let lacks_rule = is_renamed && !self.has_caching_rule(&url(path, &entry));
                let missing_rule = lacks_rule.then(|| self.exact_rule(path, &entry.name, &names)).flatten();
                self.changed.push(ChangedFile {
                    directory: path.clone(),
                    entry,
                    dictionary,
                    difference: None,
                    missing_rule,
                });
            }
        }
        Ok(true)
    }

    /// Returns the pattern of `_headers` for all versions of a file, unless it would cover one with a fixed name too.
    fn exact_rule(&self, directory: &[String], name: &str, names: &BTreeMap<&str, &Cid>) -> Option<String> {
        let own = dictionary::split_at_hash(name)?;
        let (start, end) = &own;
        let is_covered = |name: &str, cid: &Cid| name.ends_with(end) || is_directory(self.store, cid);
        let mut similar = names.range(&**start..).take_while(|(name, _)| name.starts_with(start));
        let is_exact = similar.all(|(name, cid)| {
            !is_covered(name, cid) || dictionary::split_at_hash(name).as_ref() == Some(&own)
        });
        let start = encode_path(directory.iter().chain([start]).map(String::as_str), false);
        is_exact.then(|| {
            format!("{start}*{}", encode_path([end.as_str()].into_iter(), false).trim_start_matches('/'))
        })
    }

    /// Returns whether the new `_headers` sets `Cache-Control` for a URL.
    fn has_caching_rule(&self, url: &str) -> bool {
        let [_, (_, rules)] = &self.rules;
        let mut headers = HeaderMap::new();
        rules.changes(self.host, url).apply(&mut headers);
        headers.contains_key(header::CACHE_CONTROL)
    }

    /// Returns whether the rules let the gateway offer an old and a new file, and use the old one.
    fn may_use(&self, urls: [String; 2]) -> bool {
        let host = self.host;
        let headers = &HeaderMap::new();
        let [old, new] = urls.each_ref().map(|url| RuleRequest {
            host,
            port: None,
            is_https: true,
            path: RulePath::new(url),
            query: "",
            headers,
        });
        let [(before, _), (now, _)] = &self.rules;
        let is_offered = |(url, (_, rules)): (&String, &(SiteRedirects, SiteHeaders))| {
            url.parse()
                .is_ok_and(|parsed| dictionary::offer_of_site(&parsed, &rules.changes(host, url)).is_some())
        };
        !(before.hides(&old) || now.hides(&old) || now.says_gone(&old) || now.hides(&new))
            && urls.iter().zip(&self.rules).all(is_offered)
    }
}

/// Returns the step that would give returning visitors the difference of the largest renamed file.
fn advise_lifetime(changed: &[ChangedFile]) -> Option<String> {
    let largest =
        changed.iter().filter(|file| file.missing_rule.is_some()).max_by_key(|file| file.entry.tsize)?;
    let pattern = largest.missing_rule.as_ref()?;
    Some(format!(
        "returning visitors load renamed files such as `{pattern}` whole; if their names always change with their content, give \
         them the header `Cache-Control: max-age=31536000, immutable` in _headers, and Chrome and Edge get only the differences"
    ))
}

fn url(directory: &[String], file: &Entry) -> String {
    encode_path(directory.iter().chain([&file.name]).map(String::as_str), false)
}

fn read_rules(store: &Store, root: &Cid) -> Result<(SiteRedirects, SiteHeaders)> {
    let read = |name: &str| -> Result<String> {
        let file = unixfs::lookup(root, name, store)?;
        let bytes = file.map(|file| read_file(store, &file.cid)).transpose()?.unwrap_or_default();
        Ok(pop_os::text::migrate::decode_stored_rules(&bytes))
    };
    Ok((
        SiteRedirects::parse(&read(RedirectRule::FILE_NAME)?, "").0,
        SiteHeaders::parse(&read(SiteHeaders::FILE_NAME)?).0,
    ))
}

/// Returns a file that the rules or [`SIZES`] have limited.
fn read_file(store: &Store, cid: &Cid) -> Result<Vec<u8>> {
    let mut data = Vec::new();
    unixfs::read_range(cid, 0..*SIZES.end(), store, &mut data, &mut |_| {})?;
    Ok(data)
}
