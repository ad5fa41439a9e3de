//! The files that `pop site rm --file` has removed, which deploys of working folders leave out.
//!
//! Their records outlast the versions and the site, because a folder that still has such a file is deployed without a command.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::ImportedRoot;
use pop_rpc::{CidText, ErrorCode};
use pop_serving::internal::with_derived;
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

use crate::file_tree::{FileTree, is_within};
use crate::history::{Bundle, LeakedFile};
use crate::leaked_directory::is_directory;
use crate::sealing::plain_cid;
use crate::sites::{Sites, record_error};
use crate::summary::first_warnings;

/// The maximum number of records of a site. The oldest ones are deleted.
const MAX_FILES: usize = 1000;

/// The value of a record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RemovedFile {
    /// With a slash at the end, all files below it match.
    pub(crate) path: String,
    /// The CID of the plain bytes.
    pub(crate) cid: Option<CidText>,
    /// The size, if it is known. Any bytes of this size match if the CID is not.
    pub(crate) size: Option<ByteCount>,
}

/// The removed files of a site at one moment, by the keys of their records.
#[derive(Clone, Default)]
pub(crate) struct RemovedFiles(BTreeMap<String, RemovedFile>);

impl From<&LeakedFile> for RemovedFile {
    fn from(file: &LeakedFile) -> Self {
        Self { path: file.path.clone(), cid: (!is_directory(&file.path)).then_some(file.cid), size: None }
    }
}

impl RemovedFile {
    pub(crate) fn directory(path: &str) -> Self {
        Self { path: path.to_owned(), cid: None, size: None }
    }

    fn is_above(&self, path: &str) -> bool {
        is_directory(&self.path) && path.starts_with(&self.path)
    }

    fn matches(&self, cid: Option<CidText>, size: ByteCount) -> bool {
        self.cid.map_or(self.size == Some(size), |own| cid == Some(own))
    }
}

impl RemovedFiles {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a file can be one of these, changed or renamed.
    pub(crate) fn may_be(&self, path: &str, size: ByteCount) -> bool {
        self.0.values().any(|file| {
            file.path == path || file.is_above(path) || (file.size == Some(size) && size != ByteCount::ZERO)
        })
    }

    /// Takes these files and their derived files out of a deploy, and returns the warnings.
    pub(crate) fn leave_out(&self, tree: &mut FileTree<'_>) -> Vec<String> {
        let is_present = |removed: &&RemovedFile| {
            let file = tree.listing.files.get(&removed.path);
            file.is_some_and(|file| removed.matches(Some(CidText(file.cid)), file.size))
                || tree.below(&removed.path).next().is_some_and(|path| removed.is_above(path))
        };
        let found: BTreeSet<&str> =
            self.0.values().filter(is_present).map(|removed| removed.path.as_str()).collect();
        let paths: BTreeSet<String> = found.iter().copied().flat_map(with_derived).collect();
        tree.retain(|path| !is_within(path, &paths));
        let warnings = found.iter().map(|path| {
            let way = if is_directory(path) { "rename it" } else { "change or rename it" };
            format!("left out {path}, which `pop site rm --file` has removed; to publish it again, {way}")
        });
        first_warnings(warnings, "removed files")
    }
}

impl Sites {
    pub(crate) fn removed_files(&self, site: &str) -> RemovedFiles {
        let records = self.0.parts.records.list(&folder(site));
        let files = records.iter().filter_map(|record| {
            Some((record.key.clone(), serde_json::from_slice::<RemovedFile>(&record.value).ok()?))
        });
        RemovedFiles(files.collect())
    }

    /// Returns the record for the file that a bundle has at a path. Cancel safe.
    pub(crate) async fn identify_file(
        &self,
        bundle: Bundle,
        path: &str,
        file: ImportedRoot,
    ) -> Result<RemovedFile> {
        let cid = match bundle.key.map(|key| key.for_file(path).1) {
            Some(key) => self.with_store(move |store| Ok(plain_cid(store, file.cid, key).ok())).await?,
            None => Some(file.cid),
        };
        Ok(RemovedFile { path: path.to_owned(), cid: cid.map(CidText), size: Some(file.size) })
    }

    /// Records removed files. If the future is dropped, some may be recorded.
    pub(crate) async fn record_removed_files(&self, site: &str, files: &BTreeSet<RemovedFile>) -> Result<()> {
        let records = &self.0.parts.records;
        for file in files {
            let value = serde_json::to_vec(file).expect("a record has plain values");
            records.append(&folder(site), value).await.map_err(record_error)?;
        }
        records.trim(&folder(site), MAX_FILES).await.map_err(record_error)
    }

    /// Fails if a file was removed after a deploy has read `known`.
    pub(crate) fn check_removed_files(&self, site: &str, known: &RemovedFiles) -> Result<()> {
        if self.removed_files(site).0.keys().all(|key| known.0.contains_key(key)) {
            return Ok(());
        }
        let message = format!("another command has just removed files from {site}");
        Err(ApiError::new(ErrorCode::Refused, message).with_hint("run the command again"))
    }

    /// Deletes the records of those `known` files that a command has published in `bundle`. If the future is dropped, some may stay.
    pub(crate) async fn admit_files(&self, known: &RemovedFiles, bundle: Bundle) -> Result<()> {
        if known.is_empty() {
            return Ok(());
        }
        let Some(files) = self.files_of(bundle).await? else { return Ok(()) };
        for (key, removed) in &known.0 {
            let Some(file) = files.find(&removed.path).pop() else { continue };
            if is_directory(&removed.path)
                || removed.matches(self.identify_file(bundle, &removed.path, file).await?.cid, file.size)
            {
                self.0.parts.records.delete(key).await.map_err(record_error)?;
            }
        }
        Ok(())
    }
}

fn folder(site: &str) -> String {
    format!("site-removed/{site}/file/")
}
