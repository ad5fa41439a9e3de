//! The removal of one earlier version, such as one with a leaked file.
//!
//! A removal is a record outside of the history, so it cannot bring back a site that another member removes meanwhile.

use pop_api_error::{ApiError, Result};
use pop_cluster::records::Confirmations;
use pop_content::remove::remove_root;
use pop_rpc::{CidText, ErrorCode, SiteChange};
use pop_store::Store;

use crate::records::history::Bundle;
use crate::records::keys::{folder, removals};
use crate::sites::{Sites, parse_name, record_error};
use crate::storage::pins::OWNER_PIN;
use crate::storage::version_files::VersionFiles;

impl Sites {
    /// Removes an earlier version, and all others with the same files, from the history and the stores of all members.
    /// Returns the current version. If the future is dropped, the version may still be removed.
    ///
    /// # Errors
    /// The version does not exist or has the current files, or the store fails.
    pub async fn remove_version(&self, site: &str, number: u64) -> Result<SiteChange> {
        let site = parse_name(site)?;
        self.prepare_change(&site).await?;
        let lock = self.lock(&site).await;
        let history = self.load(&site);
        let bundle = history.require_version(&site, number)?.bundle;
        let current = history.require_current(&site)?;
        if current.bundle.root == bundle.root {
            let message = format!("{site} serves the files of version {number}");
            return Err(ApiError::new(ErrorCode::Refused, message)
                .with_hint(format!("deploy other files first, or run `pop site rollback {site}`")));
        }
        let find_lacking = move |store: &Store| {
            let [own, kept] = [bundle, current.bundle].map(|one| VersionFiles::read(store, one));
            Ok(own.zip(kept).map(|(own, kept)| &own.cids() - &kept.cids()))
        };
        // A version that cannot be read can still be removed.
        let lacking = self.with_store(find_lacking).await?.unwrap_or_default();
        self.record_removal(&site, bundle.root).await?;
        drop(lock);
        self.release(&site).await?;
        let sites = self.clone();
        let name = site.clone();
        let describe = move |store: &Store| {
            let mut warnings = sites.describe_copies(store, &name, &lacking);
            if !warnings.is_empty() {
                warnings.push(format!(
                    "`pop site rm {name} --file PATH` removes a file from all versions and previews"
                ));
            }
            for cid in [bundle.root, bundle.cid] {
                if store.ref_meta(&cid.0)?.is_some_and(|found| found.pinned) && !sites.is_kept(&cid.0) {
                    warnings.push(format!("{cid} stays on this node, because you have pinned it"));
                }
            }
            Ok(warnings)
        };
        let warnings = self.with_store(describe).await?;
        let Confirmations { confirmed, missing } = self.0.parts.records.replicated().await;
        let current = self.describe(vec![(current, site)]).await?.remove(0);
        Ok(SiteChange { current, changed: false, confirmed, missing, warnings, update: None })
    }

    /// Deletes the files of a removed version as `pop rm` does, so that no request fetches them again. Blocks the thread.
    pub(crate) fn withdraw(&self, store: &Store, bundle: Bundle) -> Result<()> {
        let root = bundle.root.0;
        let cid = bundle.cid.0;
        if store.ref_meta(&root)?.is_some_and(|found| !found.pinned) && !self.is_kept(&root) {
            remove_root(store, &root)?;
        }
        if store.ref_meta(&cid)?.is_none() {
            // The backing store can still have it.
            if !store.is_withheld(&cid) {
                // An absent member can still have the files in its cache.
                if !store.has(&root)? && !self.is_kept(&root) {
                    store.withhold(&root, store)?;
                }
                store.withhold(&cid, store)?;
            }
        } else if !self.is_kept(&cid) && store.get_annotation(&cid, OWNER_PIN)?.is_none() {
            remove_root(store, &cid)?;
        }
        Ok(())
    }

    /// Records the removal of a root. The removals that are older than all versions are deleted.
    async fn record_removal(&self, site: &str, root: CidText) -> Result<()> {
        let records = &self.0.parts.records;
        let removals = removals(site);
        records
            .append(&removals, serde_json::to_vec(&root).expect("a CID is a string"))
            .await
            .map_err(record_error)?;
        let oldest = records.list(&folder(site)).first().map(|record| record.stamp);
        let needed = records.list(&removals).iter().filter(|record| Some(record.stamp) > oldest).count();
        records.trim(&removals, needed).await.map_err(record_error)
    }
}
