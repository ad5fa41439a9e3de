//! Records when restrictions reach the members whose release does not record what it knew.

use std::time::Duration;

use pop_api_error::Result;
use pop_records::internal::ClusterRecords;
use pop_records::{BACKING_STORE, Confirmations, Stamp};

use crate::history::{Bundle, History, Removal, Version, folder, site_of};
use crate::sites::{Sites, record_error};

/// The pause between two checks for absent members, which read only memory.
const RETRY: Duration = Duration::from_secs(2);
/// How long a member of a seed can be away with such a release, and still check the passwords of sites when it returns.
pub(crate) const EXPECTED_ABSENCE: Duration = Duration::from_secs(90 * 24 * 3600);
/// How long the placeholder of a lost preview waits for absent members. The others report that they cannot fetch it.
const PLACEHOLDER_TIME: Duration = Duration::from_secs(600);

/// Sets the function that names the holders of records which may run such a release. Only the first call has an effect.
pub fn set_older_holders(sites: &Sites, list: impl Fn(Duration) -> Vec<String> + Send + Sync + 'static) {
    sites.0.older_holders.get_or_init(|| Box::new(list));
}

impl Sites {
    /// Makes the next restrictions of a host hold against such members, if there are any. If the future is dropped, that may
    /// still happen.
    pub(crate) async fn track_restrictions(&self, host: &str) -> Result<()> {
        if self.older_holders(Duration::MAX).is_empty() {
            return Ok(());
        }
        let site = self.preview_details(host).map_or(host, |(site, _)| site);
        self.record_removal(site, &Removal::Tracked { tracked: true }, &mut self.seen(site)).await
    }

    /// Waits until all members have the tracked restrictions of a host, and records that. Cancel safe.
    pub(crate) async fn record_delivery(&self, host: &str) {
        if !self.load(host).has_undelivered {
            return;
        }
        // One record covers all that a running command writes.
        drop(self.0.locks.lock(host).await);
        let site = self.preview_details(host).map_or(host, |(site, _)| site);
        let mut seen = self.seen(site);
        while self.check_rights().is_ok() {
            if self.is_in_sync().await {
                match self.record_removal(site, &Removal::Delivered { delivered: true }, &mut seen).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::debug!(site, %error, "cannot record that all members have a restriction")
                    }
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Records that such a member is connected while it deploys a bundle, so that it need not wait for absent ones. If the
    /// future is dropped, that may still happen.
    pub(crate) async fn record_announcement(&self, host: &str, bundle: Bundle) -> Result<()> {
        let site = site_of(host).unwrap_or(host);
        if [host, site].into_iter().any(|name| self.load(name).has_undelivered) && self.check_rights().is_ok()
        {
            self.record_removal(site, &Removal::Announced { announced: bundle.cid }, &mut self.seen(site))
                .await?;
            // The sender gets the record before the response, so its version has a later stamp.
            drop(self.0.parts.records.replicated().await);
        }
        Ok(())
    }

    /// Deletes a preview that has lost all its versions. Such a member would go on serving it, and give its terms to the next
    /// deploy. If the future is dropped, the next call continues.
    pub(crate) async fn remove_lost_preview(&self, host: &str) -> Result<()> {
        let history = self.load(host);
        if !history.is_lost_preview() || self.check_rights().is_err() {
            return Ok(());
        }
        // Only the records say which files to withhold.
        self.release(host).await?;
        let stamp = self.supersede(host, &history).await?;
        let _lock = self.0.locks.lock(host).await;
        if self.load(host).stamp == stamp {
            tracing::warn!(site = host, "removing a preview that has missed a restriction; deploy it again");
            // Unlike a deletion, this spares a later deploy of another member.
            self.0.parts.records.trim(&folder(host), 0).await.map_err(record_error)?;
        }
        Ok(())
    }

    /// Makes such members delete the files of a lost preview, which they would serve by CID. They apply the removal of a root only
    /// to an earlier version, so a placeholder follows it. Returns the stamp of that. If the future is dropped, the next call continues.
    async fn supersede(&self, host: &str, history: &History) -> Result<Option<Stamp>> {
        let records = &self.0.parts.records;
        let Some(mut last) = records.last(&folder(host)).filter(|last| Some(last.stamp) == history.stamp)
        else {
            return Ok(history.stamp);
        };
        if let Ok(lost) = serde_json::from_slice::<Version>(&last.value)
            && !lost.is_placeholder()
        {
            let value = serde_json::to_vec(&lost.placeholder()).expect("a version has plain values");
            last = ClusterRecords(records)
                .insert_after(&folder(host), last.stamp, value)
                .await
                .map_err(record_error)?;
        }
        let has_all = async {
            loop {
                let confirmed = records.replicated().await.confirmed;
                // A member confirms a record before it acts on it.
                tokio::time::sleep(RETRY).await;
                if self.older_holders(Duration::MAX).iter().all(|holder| confirmed.contains(holder)) {
                    return;
                }
            }
        };
        if tokio::time::timeout(PLACEHOLDER_TIME, has_all).await.is_err() {
            let root = history.versions.last().map(|lost| lost.bundle.root.to_string());
            tracing::warn!(site = host, root, "an absent member may keep a lost preview until `pop rm ROOT`");
        }
        Ok(Some(last.stamp))
    }

    pub(crate) fn older_holders(&self, max_absence: Duration) -> Vec<String> {
        self.0.older_holders.get().map(|list| list(max_absence)).unwrap_or_default()
    }

    /// Returns whether all members have the records of this node, and have sent theirs.
    async fn is_in_sync(&self) -> bool {
        let records = &self.0.parts.records;
        records.caught_up().await;
        let Confirmations { mut confirmed, missing } = records.replicated().await;
        confirmed.retain(|holder| holder != BACKING_STORE);
        // A member that has been away for long is no longer reported as missing.
        if missing.iter().any(|holder| holder != BACKING_STORE)
            || !self.older_holders(Duration::MAX).iter().all(|holder| confirmed.contains(holder))
        {
            return false;
        }
        for member in &confirmed {
            if !records.received_from(member).await {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
