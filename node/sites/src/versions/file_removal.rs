//! The removal of a leaked file from all versions and previews of a site.
//!
//! One record hides the path, which needs no space in the store. The search before it only finds out which bytes later deploys must
//! leave out, and keeps a mistyped path from looking like a success.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::{ApiError, Result};
use pop_cluster::records::{Confirmations, RecordChange};
use pop_dag::Cid;
use pop_rpc::{ErrorCode, Reporter, SiteFileRemoval, SiteVersionName};
use pop_store::Store;
use pop_units::ByteCount;

use crate::files::file_tree::{is_directory, join};
use crate::records::history::{History, unknown_site};
use crate::records::keys::removed_files;
use crate::records::removed_file::RemovedFile;
use crate::sites::{Sites, parse_name, record_error};
use crate::storage::removed_bytes::{FoundFiles, withhold_removed_files};
use crate::storage::version_files::version_name;
use crate::summary::summarize;

/// The hint for a path that no version has.
const PATH_HINT: &str = "name a file by its path in the deployed directory, like docs/a.pdf, or a directory with a slash at the end, like docs/";
/// The number of records of a site from which the oldest ones are deleted, unless a version needs them.
const MAX_FILES: usize = 1000;

/// What the versions and previews of a site have at a path.
#[derive(Default)]
struct FileSearch {
    /// The versions that have the file.
    versions: Vec<SiteVersionName>,
    /// The names of those that can be served again, but that this node cannot search.
    unreadable: Vec<String>,
    /// Whether one of all these still serves the path.
    is_served: bool,
    /// The CIDs of all forms of the file, and the size of the newest one.
    forms: BTreeSet<Cid>,
    size: Option<ByteCount>,
    /// The CIDs under which the store has them, with those of their compressed variants.
    cids: BTreeSet<Cid>,
}

impl FileSearch {
    /// Searches the versions of one host. Blocks the thread.
    fn add(&mut self, store: &Store, host: &str, history: &History, path: &str, has_backing_store: bool) {
        let mut searched = BTreeMap::new();
        for version in history.listed().rev() {
            let bundle = version.bundle;
            let found =
                searched.entry(bundle.root).or_insert_with(|| FoundFiles::search(store, bundle, path));
            match found {
                Some(found) if !found.files.is_empty() => {
                    if self.versions.is_empty() {
                        self.size = found.files.first().and_then(|file| file.size);
                    }
                    self.versions.push(SiteVersionName::new(host.to_owned(), version.number));
                    self.forms.extend(found.files.iter().filter_map(|file| file.cid));
                    self.cids.extend(found.cids().filter(|_| bundle.key.is_none()));
                }
                None if has_backing_store || history.keeps(&bundle.cid.0) => {
                    self.unreadable.push(version_name(host, version));
                }
                Some(_) | None => continue,
            }
            self.is_served = self.is_served || !history.missed_paths(version).contains(path);
        }
    }

    /// Fails unless a version has the file.
    fn check_found(&self, site: &str, path: &str) -> Result<()> {
        if !self.versions.is_empty() {
            return Ok(());
        }
        let kind = if is_directory(path) { "directory" } else { "file" };
        if self.unreadable.is_empty() {
            let message = format!("no stored version or preview of {site} has the {kind} {path:?}");
            return Err(ApiError::new(ErrorCode::NotFound, message).with_hint(PATH_HINT));
        }
        let unreadable = summarize(self.unreadable.iter().cloned());
        let message = format!("this node cannot search {unreadable}, and no other version has the {kind}");
        Err(ApiError::new(ErrorCode::Storage, message).with_hint(format!(
            "{PATH_HINT}; run the command on a member that stores these versions, or remove each with `pop site rm HOST VERSION`"
        )))
    }
}

impl Sites {
    /// Removes a file from all versions and previews of a site, on all members; or a directory, if the path ends with a slash. If
    /// the future is dropped, it may still be removed. `unpublish` runs after the removal, and before the search for public copies.
    ///
    /// # Errors
    /// The site does not exist, this node has no version of it with the file, or the record cannot be stored.
    pub async fn remove_file(
        &self,
        site: &str,
        file: &str,
        progress: Reporter,
        unpublish: impl Future<Output = ()>,
    ) -> Result<SiteFileRemoval> {
        let site = parse_name(site)?;
        let mut path = join("", file);
        if is_directory(file) && !path.is_empty() {
            path.push('/');
        }
        let records = &self.0.parts.records;
        records.caught_up().await;
        self.check_rights()?;
        if !self.is_site(&site) && self.previews_of(&site).is_empty() {
            return Err(unknown_site(&site));
        }
        let search = self.search_versions(&site, &path).await?;
        search.check_found(&site, &path)?;
        if search.is_served {
            let append = |file: &RemovedFile| RecordChange::Append {
                folder: removed_files(&site),
                value: file.encode(),
            };
            let changes =
                Vec::from_iter(RemovedFile::parts(&path, search.size, &search.forms).iter().map(append));
            records.apply_all(changes).await.map_err(record_error)?;
        }
        let Confirmations { confirmed, missing } = records.replicated().await;
        unpublish.await;
        progress.note("check", "looking for other copies of the removed bytes");
        let mut warnings = self.describe_remaining(&site, &path, search.cids.clone()).await;
        warnings.extend(self.preview_details(&site).map(|(site, _)| {
            format!("only this preview has lost the file; `pop site rm {site} --file PATH` also removes it from the site and its other previews")
        }));
        if let Err(error) = self.forget_oldest_files(&site).await {
            tracing::warn!(site, %error, "cannot shorten the list of removed files");
        }
        Ok(SiteFileRemoval {
            site,
            file: path,
            rewritten: search.versions,
            removed: Vec::new(),
            cids: search.cids.into_iter().map(Into::into).collect(),
            confirmed,
            missing,
            warnings,
        })
    }

    /// Searches the versions of a site and of its previews for a path. Cancel safe.
    async fn search_versions(&self, site: &str, path: &str) -> Result<FileSearch> {
        let sites = self.clone();
        let hosts = self.with_previews(site);
        let path = path.to_owned();
        let search = move |store: &Store| {
            let mut search = FileSearch::default();
            for host in hosts {
                search.add(store, &host, &sites.load(&host), &path, sites.0.parts.backed.is_some());
            }
            Ok(search)
        };
        self.with_store(search).await
    }

    /// Returns a warning for each way in which strangers can still get the bytes of a removed file. Cancel safe.
    async fn describe_remaining(&self, site: &str, path: &str, cids: BTreeSet<Cid>) -> Vec<String> {
        let sites = self.clone();
        let site = site.to_owned();
        let path = path.to_owned();
        let describe = move |store: &Store| {
            let is_public = |cid: &&Cid| store.is_public(cid) && store.has(cid).unwrap_or(true);
            // Otherwise the clean-up is not urgent, and the tasks for the pins do it.
            if cids.iter().any(|cid| is_public(&cid)) {
                for host in sites.with_previews(&site) {
                    withhold_removed_files(store, &sites.load(&host))?;
                }
            }
            let mut warnings = sites.describe_copies(store, &site, &cids);
            let public = Vec::from_iter(cids.iter().filter(is_public).map(Cid::to_string));
            if !public.is_empty() {
                warnings.push(format!(
                    "{path} stays public as {}, because content that this node publishes has the same bytes; remove that content \
                     with `pop rm ROOT`, or add the `cids` of the JSON output to `gateway_deny_file` on all members",
                    summarize(public.into_iter())
                ));
            }
            Ok(warnings)
        };
        let outcome = self.with_store(describe).await;
        outcome.unwrap_or_else(|error| vec![format!("the file may still be public by its CID: {error}")])
    }

    /// Deletes the oldest records beyond the limit, as far as they hide nothing in a version.
    async fn forget_oldest_files(&self, site: &str) -> Result<()> {
        let records = &self.0.parts.records;
        let all = records.list(&removed_files(site));
        if all.len() <= MAX_FILES {
            return Ok(());
        }
        let histories = Vec::from_iter(self.with_previews(site).iter().map(|host| self.load(host)));
        let is_needed = |file: RemovedFile| {
            let mut versions = histories.iter().flat_map(|history| &history.records);
            versions.any(|version| !version.origin.known_files.contains(&file.id))
        };
        let unneeded =
            all.iter().take_while(|record| !RemovedFile::decode(record).is_some_and(is_needed)).count();
        records.trim(&removed_files(site), MAX_FILES.max(all.len() - unneeded)).await.map_err(record_error)
    }
}
