//! Deletes the cached roots that are in no history, such as those of expired previews, after a restriction or for a leaked file.

use std::collections::BTreeSet;
use std::time::Duration;

use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::unixfs::{EntryKind, resolve};
use pop_serving::internal::with_derived;
use pop_store::{Batch, Store};
use pop_units::ByteCount;

use crate::deployed_roots;
use crate::history::{LeakedFile, Removal, removals, site_of};
use crate::seen::Seen;
use crate::sites::Sites;

/// The table with the keys of the records whose leftovers this node has deleted. Later content with the file stays.
/// A value has the members with an earlier release at that time, one in each line.
const SWEPT: &str = "sites/swept";
/// The number of roots in one record. It leaves room for a path and for what the writer has seen.
const ROOTS_PER_RECORD: usize = 16;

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
        // Only a file can be recognized in a root that this node has not deployed.
        let older = match removal {
            Removal::File(_) => self.older_holders(Duration::MAX),
            Removal::Path { .. } | Removal::Unlisted { .. } | Removal::Copies { .. } => Vec::new(),
            Removal::Root(_)
            | Removal::Replacement { .. }
            | Removal::Searched { .. }
            | Removal::Tracked { .. }
            | Removal::Delivered { .. }
            | Removal::Announced { .. } => return Ok(()),
        };
        let key = record_key.clone();
        let row = self.with_store(move |store| Ok(store.state().get(SWEPT, key.as_bytes())?)).await?;
        let has_no_upgrade = |row: Vec<u8>| {
            String::from_utf8_lossy(&row).lines().all(|member| older.iter().any(|other| other == member))
        };
        if row.is_some_and(has_no_upgrade) {
            return Ok(());
        }
        match removal {
            Removal::File(file) => {
                let sites = self.clone();
                self.with_store(move |store| sites.sweep(store, &file).map(drop)).await?;
            }
            Removal::Path { path } => self.sweep_deployed(site, Some(path)).await?,
            Removal::Copies { copies, leaked } => {
                self.sweep_roots(site, copies.into_iter().map(|root| root.0).collect(), leaked).await?;
            }
            _ => self.sweep_deployed(site, None).await?,
        }
        let row = Batch::new().put(SWEPT, record_key, older.join("\n")).use_reserve();
        self.with_store(move |store| Ok(store.state().apply(row)?)).await
    }

    /// Deletes the roots that this node has deployed to a site and that no history lists, and names them to the other members,
    /// which can have cached them. With the path of a leaked file, spares those that are known to lack it. If the future is
    /// dropped, the next call continues.
    pub(crate) async fn sweep_deployed(&self, site: &str, leaked: Option<String>) -> Result<()> {
        let name = site.to_owned();
        let roots = self.with_store(move |store| deployed_roots::list(store, &name)).await?;
        let deleted = self.sweep_roots(site, roots, leaked.clone()).await?;
        let records = deleted.chunks(ROOTS_PER_RECORD).map(|roots| Removal::Copies {
            copies: roots.iter().copied().map(Into::into).collect(),
            leaked: leaked.clone(),
        });
        self.tell_members(site, records.collect()).await?;
        let site = site.to_owned();
        self.with_store(move |store| deployed_roots::forget(store, &site, &deleted)).await
    }

    /// Deletes those of some roots that no history lists, or only those that may have a leaked file, and returns them. Names such
    /// files to the other members, which can have cached them alone. If the future is dropped, that may still happen.
    async fn sweep_roots(&self, site: &str, mut roots: Vec<Cid>, leaked: Option<String>) -> Result<Vec<Cid>> {
        let sites = self.clone();
        let search = move |store: &Store| {
            let listed = sites.listed_roots();
            roots.retain(|root| !listed.contains(root));
            let mut files = Vec::new();
            if let Some(path) = leaked {
                roots.retain(|root| {
                    let found = files_at(store, root, &path);
                    let may_have_file = !found.is_empty() || !matches!(store.ref_meta(root), Ok(Some(_)));
                    files.extend(found);
                    may_have_file
                });
            }
            Ok((roots, BTreeSet::from_iter(files)))
        };
        let (roots, files) = self.with_store(search).await?;
        // A failure must not keep the files on this node.
        let told = self.tell_members(site, files.iter().cloned().map(Removal::File).collect()).await;
        let sites = self.clone();
        let delete = move |store: &Store| {
            files.iter().try_for_each(|file| sites.sweep(store, file).map(drop))?;
            sites.delete_unlisted(store, roots)
        };
        told.and(self.with_store(delete).await)
    }

    /// Writes records, if this node has the right to. If the future is dropped, some may be written.
    async fn tell_members(&self, site: &str, removals: Vec<Removal>) -> Result<()> {
        if !removals.is_empty() && self.check_rights().is_ok() {
            let mut seen = self.seen(site);
            for removal in &removals {
                self.record_removal(site, removal, &mut seen).await?;
            }
        }
        Ok(())
    }

    /// Deletes and withholds those of some roots that are neither pinned nor in a history, and returns them. Blocks the thread.
    fn delete_unlisted(&self, store: &Store, roots: Vec<Cid>) -> Result<Vec<Cid>> {
        let (listed, mut deleted) = (self.listed_roots(), Vec::new());
        for root in roots.into_iter().filter(|root| !listed.contains(root)) {
            if store.ref_meta(&root)?.is_some_and(|found| found.pinned) {
                continue;
            }
            // Otherwise, a request could fetch the root from a member that has not deleted it yet.
            store.withhold(&root, store)?;
            match store.remove(&root) {
                Ok(_) | Err(pop_store::Error::NoRef { .. }) => deleted.push(root),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(deleted)
    }

    /// Searches the roots that no history lists for a file and its derived files. Blocks the thread.
    pub(crate) fn find_leftovers(&self, store: &Store, site: &str, path: &str) -> Result<Leftovers> {
        let listed = self.listed_roots();
        let deployed = BTreeSet::from_iter(deployed_roots::list(store, site)?);
        let mut leftovers = Leftovers::default();
        for found in store.ref_metas()? {
            if listed.contains(&found.root) {
                continue;
            }
            for file in files_at(store, &found.root, path) {
                if !deployed.contains(&found.root) {
                    leftovers.unmarked.extend((!found.pinned).then_some(found.root));
                } else if !leftovers.files.contains(&file) {
                    leftovers.files.push(file);
                }
            }
        }
        Ok(leftovers)
    }

    /// Deletes and withholds the leftovers of a file. Returns the roots that still lead to it, because they are
    /// pinned or belong to a site. Blocks the thread.
    pub(crate) fn sweep(&self, store: &Store, file: &LeakedFile) -> Result<Vec<Cid>> {
        let mut remaining = Vec::new();
        if !store.has(&file.cid.0)? {
            // Another member can still have it.
            store.withhold(&file.cid.0, store)?;
            return Ok(remaining);
        }
        let listed = self.listed_roots();
        for found in store.ref_metas()? {
            if !leads_to(store, &found.root, file) {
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

    /// Names the files that were found for a path, and their compressed variants, to all members, which can have cached each by
    /// its CID. Returns these CIDs. If the future is dropped, some may be recorded.
    pub(crate) async fn record_leaked(
        &self,
        site: &str,
        path: &str,
        files: &[LeakedFile],
        seen: &mut Seen,
    ) -> Result<BTreeSet<Cid>> {
        let sites = self.clone();
        let mut files = files.to_vec();
        let found = files.clone();
        let cids = self.with_store(move |store| Ok(sites.with_variants(store, &found))).await?;
        for cid in &cids {
            if files.iter().all(|file| file.cid.0 != *cid) {
                files.push(LeakedFile { path: path.to_owned(), cid: (*cid).into() });
            }
        }
        for file in files {
            self.record_removal(site, &Removal::File(file), seen).await?;
        }
        Ok(cids)
    }

    /// Returns the CIDs of files, and of the compressed variants that any site has for them. Blocks the thread.
    fn with_variants(&self, store: &Store, files: &[LeakedFile]) -> BTreeSet<Cid> {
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

/// Returns the file at a path below a root, and its derived files. Blocks the thread.
fn files_at(store: &Store, root: &Cid, path: &str) -> Vec<LeakedFile> {
    let find = |path: String| Some(LeakedFile { cid: file_at(store, root, &path)?.into(), path });
    with_derived(path).into_iter().filter_map(find).collect()
}

/// Returns whether a root has a file at its path, or is the file or one of its directories. Blocks the thread.
fn leads_to(store: &Store, root: &Cid, file: &LeakedFile) -> bool {
    let mut paths = std::iter::successors(Some(file.path.as_str()), |path| Some(path.split_once('/')?.1));
    *root == file.cid.0 || paths.any(|path| file_at(store, root, path) == Some(file.cid.0))
}

/// Returns the file at a path below a root, unless it is empty or cannot be read. Blocks the thread.
fn file_at(store: &Store, root: &Cid, path: &str) -> Option<Cid> {
    let names: Vec<_> = path.split('/').map(str::to_owned).collect();
    let entry = resolve(root, &names, store).ok()?;
    (matches!(entry.kind, EntryKind::File | EntryKind::Raw) && entry.size != ByteCount::ZERO)
        .then_some(entry.cid)
}
