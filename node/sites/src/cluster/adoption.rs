//! The adoption of sites that nodes with other peer IDs have left in the backing store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::access_folders;
use pop_cluster::records::{ClusterRecords, Confirmations, Record, Update};
use pop_content::backup::backing_store::ForeignRecords;
use pop_rpc::{ErrorCode, SiteChange};

use crate::migrate::versions::hold_key;
use crate::records::history::{History, HostRecords};
use crate::records::keys::{ALIASES, FOLDER, REMOVALS, folder, removals, removed_files, site_of};
use crate::sites::{Sites, parse_name, record_error};
use crate::summary::summarize;

/// What brings back the sites of a node whose key this one lacks.
pub(crate) const KEY_STEP: &str = "only that node, its members and the nodes of its seed can read them: run `pop restore` \
    with its backup in a new repo, or start a new repo with its seed or its identity.key";

/// A site that the backing store has only in the records of other nodes.
#[derive(Clone, Debug)]
pub struct ForeignSite {
    /// The host name.
    pub site: String,
    /// The peer ID of the node with the last deploy.
    pub peer: String,
    records: Vec<Arc<Record>>,
}

/// What other nodes have left in the backing store.
pub(crate) struct ForeignSites {
    /// The sites that this node can read, and neither has nor has removed.
    pub(crate) sites: Vec<ForeignSite>,
    /// The peer IDs of the nodes with sites whose key this node lacks.
    pub(crate) encrypted: BTreeSet<String>,
}

/// Returns the statement that these nodes have sites for which this one lacks the key.
pub(crate) fn describe_encrypted(peers: BTreeSet<String>) -> String {
    format!("the backing store has encrypted sites of {}", summarize(peers.into_iter()))
}

impl Sites {
    /// Returns the named sites of other nodes in the backing store, or all of them without names. Cancel safe.
    ///
    /// # Errors
    /// There is no such site, this node lacks its key, or the backing store fails.
    pub async fn select_foreign_sites(&self, names: &[String]) -> Result<Vec<ForeignSite>> {
        let names = names.iter().map(|name| parse_name(name)).collect::<Result<Vec<_>>>()?;
        let ForeignSites { sites: mut found, encrypted } = self.foreign_sites().await?;
        found.retain(|found| names.is_empty() || names.contains(&found.site));
        let message = match names.iter().find(|name| found.iter().all(|found| found.site != **name)) {
            None if !found.is_empty() => return Ok(found),
            Some(name) => format!("the backing store has no site {name} that this node lacks"),
            None => "the backing store has no sites that this node lacks".to_owned(),
        };
        if !encrypted.is_empty() {
            return Err(ApiError::new(ErrorCode::NotFound, describe_encrypted(encrypted)).with_hint(KEY_STEP));
        }
        Err(ApiError::new(ErrorCode::NotFound, message)
            .with_hint("`pop site list` shows the sites of this node"))
    }

    /// Returns the sites of other nodes in the backing store. Cancel safe.
    pub(crate) async fn foreign_sites(&self) -> Result<ForeignSites> {
        let backed = self.0.parts.backed.as_ref().ok_or_else(|| {
            ApiError::new(ErrorCode::Usage, "the node has no backing store")
                .with_hint("run `pop config set backing_store URL`, and then `pop restart`")
        })?;
        self.0.parts.records.caught_up().await;
        let ForeignRecords { mut copies, encrypted } = backed.foreign_records().await?;
        copies.push((String::new(), self.0.parts.records.lasting()));
        // Members of one cluster have copies of different ages. The last record decides, which can be a removal.
        let mut last: BTreeMap<&str, (&Record, &String, &Update)> = BTreeMap::new();
        for (peer, copy) in &copies {
            for record in &copy.records {
                let Some((site, _)) = record.key.strip_prefix(FOLDER).and_then(|key| key.split_once('/'))
                else {
                    continue;
                };
                if last.get(site).is_none_or(|(known, ..)| known.stamp <= record.stamp) {
                    last.insert(site, (&**record, peer, copy));
                }
            }
        }
        let names = self.names();
        let mut found = Vec::new();
        for (site, (record, peer, copy)) in last {
            if !record.key.ends_with('/') && !names.contains(site) && parse_name(site).is_ok() {
                let mut folders = vec![folder(site), removals(site), removed_files(site), hold_key(site)];
                folders.extend(access_folders(site));
                // A preview has the removed files and the protection of its site, unless that is a site of this node.
                folders.extend(site_of(site).map(removed_files));
                let parent = site_of(site).filter(|parent| !names.contains(*parent));
                folders.extend(parent.into_iter().flat_map(access_folders));
                let is_of_site = |record: &&Arc<Record>| {
                    folders.iter().any(|own| record.key.starts_with(own))
                        || (record.key.starts_with(ALIASES) && record.value == site.as_bytes())
                };
                let records = copy.records.iter().filter(is_of_site).cloned().collect();
                found.push(ForeignSite { site: site.to_owned(), peer: peer.clone(), records });
            }
        }
        Ok(ForeignSites { sites: found, encrypted })
    }

    /// Makes a site of another node one of this node, with its history. If the future is dropped, it may still be adopted.
    ///
    /// # Errors
    /// The backing store lacks the current version or fails, or the store fails.
    pub async fn adopt(&self, foreign: ForeignSite) -> Result<SiteChange> {
        let (ForeignSite { site, peer, records }, parts) = (foreign, &self.0.parts);
        let lock = self.lock(&site).await;
        let unreadable =
            || ApiError::new(ErrorCode::BadInput, format!("{peer} has no readable version of {site}"));
        let is_version = |record: &&Arc<Record>| record.key.starts_with(FOLDER) && !record.key.ends_with('/');
        let versions: Vec<_> = records.iter().filter(is_version).cloned().collect();
        let is_removal = |record: &&Arc<Record>| record.key.starts_with(REMOVALS);
        let removals: Vec<_> = records.iter().filter(is_removal).cloned().collect();
        let history = History::resolve(HostRecords { versions, removals, ..HostRecords::default() });
        let current = history.current().ok_or_else(unreadable)?;
        let warnings = self.pin_with_room(&site, current.bundle).await?;
        if let Some(backed) = self.writable_backing_store() {
            backed.upload(current.bundle.cid.0, &parts.retriever).await?;
        }
        ClusterRecords(&parts.records).adopt(records).await.map_err(record_error)?;
        drop(lock);
        self.publish(&site);
        tracing::info!(site, peer, "site adopted");
        let Confirmations { confirmed, missing } = parts.records.replicated().await;
        let current = self.load(&site).current().ok_or_else(unreadable)?;
        let current = self.describe(vec![(current, site.clone())]).await?.remove(0);
        Ok(SiteChange { current, changed: true, confirmed, missing, warnings, update: None })
    }
}
