//! The cached roots that have a leaked file but are in no history, such as those of expired previews.

use std::collections::BTreeSet;
use std::time::Duration;

use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::unixfs::{EntryKind, resolve};
use pop_serving::internal::with_derived;
use pop_store::{Batch, Store};
use pop_units::ByteCount;

use crate::history::{LeakedFile, Removal, removals, site_of};
use crate::sites::Sites;

/// The table with the keys of the records whose leftovers this node has deleted. Later content with the file stays.
/// A value has the members with an earlier release at that time, one in each line.
const SWEPT: &str = "sites/swept";

/// What the roots outside of all histories have at the path of a leaked file.
#[derive(Default)]
pub(crate) struct Leftovers {
    /// The files in the roots that were deployed to the site or to its previews.
    pub(crate) files: Vec<LeakedFile>,
    /// The other cached roots with a file at the path. A release that marks no roots may have deployed them.
    pub(crate) unmarked: BTreeSet<Cid>,
}

impl Sites {
    /// Deletes the leftovers that a record of a site names, unless this node has done so. An earlier release keeps its own, and
    /// this node can fetch them from there, so the upgrade of such a member repeats that. Cancel safe.
    pub(crate) async fn sweep_once(&self, site: &str, record_key: String, removal: Removal) -> Result<()> {
        let (sites, site) = (self.clone(), site.to_owned());
        self.with_store(move |store| {
            let older = sites.older_holders(Duration::MAX);
            let has_no_upgrade = |row: &[u8]| {
                String::from_utf8_lossy(row).lines().all(|member| older.iter().any(|other| other == member))
            };
            if store.state().get(SWEPT, record_key.as_bytes())?.is_some_and(|row| has_no_upgrade(&row)) {
                return Ok(());
            }
            // Only a file can be recognized in a root that this node has not deployed.
            let row = if matches!(removal, Removal::File(_)) { older.join("\n") } else { String::new() };
            let files = match removal {
                Removal::File(file) => vec![file],
                Removal::Path { path } => sites.find_leftovers(store, &site, &path)?.files,
                Removal::Unlisted { .. } => sites.sweep_unlisted(store, &site).map(|()| Vec::new())?,
                Removal::Root(_)
                | Removal::Replacement { .. }
                | Removal::Searched { .. }
                | Removal::Tracked { .. }
                | Removal::Delivered { .. }
                | Removal::Announced { .. } => return Ok(()),
            };
            for file in &files {
                sites.sweep(store, file)?;
            }
            store.state().apply(Batch::new().put(SWEPT, record_key, row).use_reserve())?;
            Ok(())
        })
        .await
    }

    /// Deletes the cached roots that were deployed to a site, and that no history lists. Blocks the thread.
    pub(crate) fn sweep_unlisted(&self, store: &Store, site: &str) -> Result<()> {
        let listed = self.listed_roots();
        for found in
            store.ref_metas()?.into_iter().filter(|found| !found.pinned && !listed.contains(&found.root))
        {
            if store.get_annotation(&found.root, &mark_name(site))?.is_some() {
                store.remove(&found.root)?;
            }
        }
        Ok(())
    }

    /// Searches the roots that no history lists for a file and its derived files. Blocks the thread.
    pub(crate) fn find_leftovers(&self, store: &Store, site: &str, path: &str) -> Result<Leftovers> {
        let (listed, paths) = (self.listed_roots(), with_derived(path));
        let mut leftovers = Leftovers::default();
        for found in store.ref_metas()? {
            if listed.contains(&found.root) {
                continue;
            }
            for path in &paths {
                let Some(cid) = file_at(store, &found.root, path) else { continue };
                let file = LeakedFile { path: path.clone(), cid: cid.into() };
                if store.get_annotation(&found.root, &mark_name(site))?.is_none() {
                    leftovers.unmarked.extend((!found.pinned).then_some(found.root));
                } else if !leftovers.files.contains(&file) {
                    leftovers.files.push(file);
                }
            }
        }
        Ok(leftovers)
    }

    /// Deletes and withholds the leftovers of a file. Returns the roots that still have it at its path, because they are
    /// pinned or belong to a site. Blocks the thread.
    pub(crate) fn sweep(&self, store: &Store, file: &LeakedFile) -> Result<Vec<Cid>> {
        let mut remaining = Vec::new();
        if !store.has(&file.cid.0)? {
            return Ok(remaining);
        }
        let listed = self.listed_roots();
        for found in store.ref_metas()? {
            if file_at(store, &found.root, &file.path) != Some(file.cid.0) {
                continue;
            }
            if found.pinned || listed.contains(&found.root) {
                remaining.push(found.root);
            } else {
                store.withhold(&found.root, store)?;
                store.remove(&found.root)?;
            }
        }
        Ok(remaining)
    }

    /// Deletes the leftovers of the removed files in a bundle that no history has, and withholds it. A change that has
    /// failed may have stored it after the removal had searched the store. Call it before the bundle is removed. Blocks the thread.
    pub(crate) fn sweep_abandoned(&self, store: &Store, host: &str, bundle: &Cid) -> Result<()> {
        let site = site_of(host).unwrap_or(host);
        for record in self.0.parts.records.list(&removals(site)) {
            if let Ok(Removal::File(file)) = serde_json::from_slice(&record.value)
                && file_at(store, bundle, &format!("{host}/{}", file.path)) == Some(file.cid.0)
            {
                self.sweep(store, &file)?;
                store.withhold(bundle, store)?;
            }
        }
        Ok(())
    }

    /// Returns the CIDs of files, and of the compressed variants that any site has for them. Blocks the thread.
    pub(crate) fn with_variants(&self, store: &Store, files: &[LeakedFile]) -> BTreeSet<Cid> {
        let mut cids: BTreeSet<Cid> = files.iter().map(|file| file.cid.0).collect();
        for site in self.names() {
            for bundle in self.load(&site).listed().map(|version| version.bundle) {
                for file in files {
                    if file_at(store, &bundle.root.0, &file.path) == Some(file.cid.0) {
                        let paths = with_derived(&file.path);
                        cids.extend(paths.iter().filter_map(|path| file_at(store, &bundle.variants.0, path)));
                    }
                }
            }
        }
        cids
    }

    /// Returns the roots of the listed versions of all sites and previews.
    fn listed_roots(&self) -> BTreeSet<Cid> {
        let mut listed = BTreeSet::new();
        for site in self.names() {
            listed.extend(self.load(&site).listed().map(|version| version.bundle.root.0));
        }
        listed
    }
}

/// Marks a cached root as deployed to a site or a preview, because the root can outlast their records. Blocks the thread.
pub(crate) fn mark(store: &Store, root: &Cid, host: &str) -> Result<()> {
    store.set_annotation(root, &mark_name(site_of(host).unwrap_or(host)), Some(&[][..]))?;
    Ok(())
}

/// Returns the name of the annotation of the roots that were deployed to a site.
fn mark_name(site: &str) -> String {
    format!("deployed to {site}")
}

/// Returns the file at a path below a root, unless it is empty or cannot be read. Blocks the thread.
fn file_at(store: &Store, root: &Cid, path: &str) -> Option<Cid> {
    let names: Vec<_> = path.split('/').map(str::to_owned).collect();
    let entry = resolve(root, &names, store).ok()?;
    (matches!(entry.kind, EntryKind::File | EntryKind::Raw) && entry.size != ByteCount::ZERO)
        .then_some(entry.cid)
}
