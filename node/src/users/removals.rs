//! The records by which the members agree that a host has no site or zone any more.
//!
//! The member that removes the last one it knows only suspends the users. Each other member answers when it learns of that: it cancels
//! the removal if it has the host, and confirms it otherwise. The users are deleted when all have confirmed.

use std::sync::Arc;

use pop_records::internal::ClusterRecords;
use pop_records::{Record, RecordError, Records};

/// The folder of the records. A key goes on with `HOST/RANDOM/PEER`. A confirmation is empty.
const FOLDER: &str = "unused-host/";
/// The value of the record that begins a removal.
const REMOVED: &[u8] = b"removed";

/// The pending removal of the users of a host that are older than its record.
pub(crate) struct HostRemoval {
    pub(crate) host: String,
    pub(super) record: Arc<Record>,
    /// The folder with the record and its confirmations.
    folder: String,
    /// The peer ID of the member that has begun it.
    writer: String,
}

impl HostRemoval {
    fn parse(record: Arc<Record>) -> Option<Self> {
        let (folder, writer) = record.key.rsplit_once('/').filter(|_| record.value.starts_with(REMOVED))?;
        let host = folder.split('/').nth(1)?.to_owned();
        Some(Self { host, folder: format!("{folder}/"), writer: writer.to_owned(), record })
    }

    /// Returns whether the record of a user is for its host, and older.
    pub(super) fn covers(&self, user: &Record) -> bool {
        user.key.split('/').nth(1) == Some(self.host.as_str()) && user.stamp < self.record.stamp
    }

    /// Returns whether the host had a site or a zone that the writer did not know.
    pub(super) fn has_moved(&self, records: &Records) -> bool {
        let all = published(records, &self.host);
        all.iter().any(|found| found.stamp < self.record.stamp && !found.key.ends_with(&self.writer))
    }

    /// Returns whether the host has sites or zones, and this node has learned of the removal before all of them.
    pub(super) fn is_name_reused(&self, records: &Records) -> bool {
        let first = published(records, &self.host).iter().map(|found| found.received).min();
        first.is_some_and(|first| self.record.received < first)
    }

    /// Cancels or confirms it as the member `own`. If the future is dropped, the next call continues.
    pub(super) async fn answer(
        &self,
        records: &Records,
        own: &str,
        has_host: impl FnOnce() -> bool,
    ) -> Result<(), RecordError> {
        let is_new = records.get(&self.key_of(own)).is_none();
        if self.has_moved(records) || (is_new && has_host()) {
            self.end(records).await?;
        } else if is_new {
            records.put(&self.key_of(own), Vec::new()).await?;
        }
        Ok(())
    }

    /// Returns whether the member `own` has begun it, and all `members` have confirmed it.
    pub(crate) fn is_agreed(&self, records: &Records, own: &str, members: &[String]) -> bool {
        self.writer == own
            && members.iter().all(|member| records.get(&self.key_of(member)).is_some())
            && records.get(&self.record.key).is_some()
            && !self.has_moved(records)
    }

    pub(super) async fn end(&self, records: &Records) -> Result<(), RecordError> {
        records.delete(&self.folder).await
    }

    pub(super) fn is_published_by(&self, records: &Records, own: &str) -> bool {
        // The key of a site names no member, and the members of a seed count as one writer.
        let is_own = |record: &Record| ClusterRecords(records).has_written(&record.key);
        let all = published(records, &self.host);
        all.iter().any(|found| found.key.ends_with(own) || (is_own(found) && !is_own(&self.record)))
    }

    fn key_of(&self, member: &str) -> String {
        format!("{}{member}", self.folder)
    }
}

/// Suspends the users of a host as the member `own`. If the future is dropped, that may still happen.
pub(crate) async fn begin(records: &Records, host: &str, own: &str) -> Result<(), RecordError> {
    let number: u64 = rand::random();
    records.put(&format!("{FOLDER}{host}/{number:016x}/{own}"), REMOVED.to_vec()).await.map(drop)
}

pub(crate) fn all(records: &Records) -> Vec<HostRemoval> {
    records.list(FOLDER).into_iter().filter_map(HostRemoval::parse).collect()
}

/// Returns the records of the site and the cluster zones of a host.
pub(super) fn published(records: &Records, host: &str) -> Vec<Arc<Record>> {
    ["site", "zone"].iter().flat_map(|kind| records.list(&format!("{kind}/{host}/"))).collect()
}
