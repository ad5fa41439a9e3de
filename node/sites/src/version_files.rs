//! The files of stored versions, to find a leaked file in them.
//!
//! A protected version hides its paths. It can be asked for a path, but otherwise shows only the sizes of its files.

use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::unixfs::ImportedRoot;
use pop_serving::internal::BodyKey;
use pop_store::Store;
use pop_units::ByteCount;

use crate::file_tree::FileTree;
use crate::history::{Bundle, Version};
use crate::prepare::summarize;
use crate::sites::Sites;

/// The files of one version.
pub(crate) struct VersionFiles {
    key: Option<BodyKey>,
    /// The files by their stored names.
    files: BTreeMap<String, ImportedRoot>,
}

/// Files that are searched for under any name.
#[derive(Clone, Default)]
pub(crate) struct Contents {
    pub(crate) public: BTreeSet<Cid>,
    public_sizes: BTreeSet<ByteCount>,
    sealed_sizes: BTreeSet<ByteCount>,
}

/// The files of a version that the current one lacks.
pub(crate) struct LackingFiles {
    /// The paths that the current version does not have, as far as they are known.
    paths: Vec<String>,
    contents: Contents,
}

impl Contents {
    /// Adds a file of a version. Empty files are all equal, and reveal nothing.
    pub(crate) fn insert(&mut self, file: ImportedRoot, version: &VersionFiles) {
        if file.size == ByteCount::ZERO {
            return;
        }
        if version.key.is_some() {
            self.sealed_sizes.insert(file.size);
        } else {
            self.public.insert(file.cid);
            self.public_sizes.insert(file.size);
        }
    }
}

impl VersionFiles {
    /// Lists the files of a bundle. Returns `None` if this node does not have all of them. Blocks the thread.
    pub(crate) fn read(store: &Store, bundle: Bundle) -> Result<Option<Self>> {
        for cid in [bundle.cid.0, bundle.root.0] {
            let _guard = store.protect(&cid);
            if store.ref_meta(&cid)?.is_some_and(|found| found.complete) {
                let mut listing = FileTree::read(store, bundle.root.0)?.listing;
                crate::symlinks::follow(&mut listing)?;
                return Ok(Some(Self { key: bundle.key, files: listing.files }));
            }
        }
        Ok(None)
    }

    /// Returns the file at a path.
    pub(crate) fn get(&self, path: &str) -> Option<ImportedRoot> {
        self.files.get(&stored_name(self.key, path)).copied()
    }

    /// Describes the files that have the bytes of one of `contents`, or may have them.
    pub(crate) fn describe_copies(&self, contents: &Contents) -> Option<String> {
        let is_public = self.key.is_none();
        let mut same = self.files.iter().filter(|(_, file)| contents.public.contains(&file.cid)).peekable();
        if same.peek().is_some() {
            return Some(format!("the same bytes as {}", summarize(same.map(|(path, _)| path.clone()))));
        }
        let is_similar = |file: &ImportedRoot| {
            contents.sealed_sizes.contains(&file.size)
                || (!is_public && contents.public_sizes.contains(&file.size))
        };
        let similar = self.files.values().any(is_similar);
        similar
            .then(|| "a file of the same size, which cannot be compared because of the encryption".to_owned())
    }

    /// Returns the files that `current` lacks.
    pub(crate) fn lacking_in(&self, current: &Self) -> LackingFiles {
        let cids: BTreeSet<_> = current.files.values().map(|file| file.cid).collect();
        let sizes: BTreeSet<_> = current.files.values().map(|file| file.size).collect();
        let is_comparable = self.key.is_none() && current.key.is_none();
        let mut lacking = LackingFiles { paths: Vec::new(), contents: Contents::default() };
        for (name, file) in &self.files {
            let is_deleted = self.key.is_none() && current.get(name).is_none();
            let is_current =
                if is_comparable { cids.contains(&file.cid) } else { sizes.contains(&file.size) };
            if is_deleted {
                lacking.paths.push(name.clone());
            }
            if !is_current {
                lacking.contents.insert(*file, self);
            }
        }
        lacking
    }

    /// Describes which of these files the version has.
    pub(crate) fn describe_lacking(&self, lacking: &LackingFiles) -> Option<String> {
        let mut paths = lacking.paths.iter().filter(|path| self.get(path).is_some()).cloned().peekable();
        if paths.peek().is_some() { Some(summarize(paths)) } else { self.describe_copies(&lacking.contents) }
    }
}

impl Sites {
    /// Lists the files of a bundle. Returns `None` if this node does not have all of them. Cancel safe.
    pub(crate) async fn files_of(&self, bundle: Bundle) -> Result<Option<VersionFiles>> {
        self.with_store(move |store| VersionFiles::read(store, bundle)).await
    }

    /// Returns the listed versions of a site and of its previews, each with its host name.
    pub(crate) fn all_versions(&self, site: &str) -> Vec<(String, Version)> {
        let mut versions = Vec::new();
        for host in [vec![site.to_owned()], self.previews_of(site)].concat() {
            versions.extend(self.load(&host).listed().map(|version| (host.clone(), *version)));
        }
        versions
    }
}

/// Returns the name under which a version with this key stores the file at a path.
pub(crate) fn stored_name(key: Option<BodyKey>, path: &str) -> String {
    key.map_or_else(|| path.to_owned(), |key| key.for_file(path).0)
}

/// Names a version in a message.
pub(crate) fn version_name(host: &str, version: &Version) -> String {
    let kind = if version.expires.is_some() { "the preview " } else { "" };
    format!("version {} of {kind}{host}", version.number)
}
