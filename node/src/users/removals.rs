//! The records by which the members agree that a host has no site or zone any more.
//!
//! The member that removes the last one it knows only suspends the users. Each other member answers when it learns of that: it cancels
//! the removal if it has the host, and confirms it otherwise. The users are deleted when all have confirmed.
//!
//! An earlier release begins no removal. Its deletion of a site implies one, which counts at once and which any member records.

use std::collections::BTreeMap;
use std::sync::Arc;

use pop_records::internal::{ClusterRecords, is_same_process};
use pop_records::{Record, RecordError, Records, Stamp};
use pop_sites::internal::{is_site_continued, site_removal_after};
use pop_zones::internal::has_lost_entries;
use serde_json::Value;

/// The folder of the records. A key goes on with `HOST/RANDOM/PEER`. A confirmation is empty.
const FOLDER: &str = "unused-host/";
/// The value of the record that begins a removal. For an implied one, the stamp of the site's deletion follows in JSON.
const REMOVED: &[u8] = b"removed";
/// The folder of the empty records which say that the deletion of a site implies nothing more. A key goes on with `HOST/STAMP`.
/// It covers the deletion with that stamp, and those by the process that has written it.
const HANDLED: &str = "unused-site/";

/// The pending removal of the older users of a host.
pub(crate) struct HostRemoval {
    pub(crate) host: String,
    pub(super) record: Arc<Record>,
    /// The stamp of the deletion of a site that implies it.
    implied_by: Option<Stamp>,
    /// The folder with the record and its confirmations.
    folder: String,
    /// The peer ID of the member that has begun it.
    writer: String,
}

impl HostRemoval {
    fn parse(record: Arc<Record>) -> Option<Self> {
        let (folder, writer) = record.key.rsplit_once('/').filter(|_| record.value.starts_with(REMOVED))?;
        let host = folder.split('/').nth(1)?.to_owned();
        let implied_by = serde_json::from_slice(record.value.strip_prefix(REMOVED)?).ok();
        Some(Self { host, implied_by, folder: format!("{folder}/"), writer: writer.to_owned(), record })
    }

    /// Returns whether the record of a user is for its host, and older.
    pub(super) fn covers(&self, user: &Record) -> bool {
        user.key.split('/').nth(1) == Some(self.host.as_str()) && user.stamp < self.stamp()
    }

    /// Returns whether the host had a site or a zone that the writer did not know.
    pub(super) fn has_moved(&self, records: &Records) -> bool {
        let is_unknown = |found: &Record| self.implied_by.is_some() || !found.key.ends_with(&self.writer);
        uses(records, &self.host).iter().any(|found| found.stamp < self.stamp() && is_unknown(found))
            || is_site_continued(records, &self.host, self.stamp())
    }

    /// Returns the keys of the sites and zones that an earlier release on this node may have written when it knew of the removal.
    /// That writes no entries, so the order of arrival, which a restore changes, never decides about a zone with a login.
    pub(super) fn reuses(&self, records: &Records) -> Vec<String> {
        let mut all = uses(records, &self.host);
        all.retain(|found| self.record.received < found.received && !has_entries(found));
        all.iter().map(|found| found.key.clone()).collect()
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

    /// Returns whether the member `own` needs the users for a site or a zone whose key is not in `reuses`.
    pub(super) fn is_needed_by(
        &self,
        records: &Records,
        own: &str,
        reuses: &[String],
        has_own_login: impl FnOnce() -> bool,
    ) -> bool {
        let mut all = uses(records, &self.host);
        all.retain(|found| !reuses.contains(&found.key));
        // A new site or zone can be older than the record of an implied removal.
        if self.implied_by.is_some() {
            return all.iter().any(|found| found.key.ends_with(own) && has_entries(found)) || has_own_login();
        }
        // The key of a site names no member, and the members of a seed count as one writer.
        let is_own = |record: &Record| ClusterRecords(records).has_written(&record.key);
        all.iter().any(|found| found.key.ends_with(own) || (is_own(found) && !is_own(&self.record)))
    }

    /// Returns whether the host of an implied removal stays in use. A change gives an older zone a later stamp.
    fn is_needless(&self, records: &Records) -> bool {
        self.has_moved(records)
            || uses(records, &self.host).iter().any(|found| has_entries(found))
            || has_lost_entries(records, &self.host)
    }

    fn stamp(&self) -> Stamp {
        self.implied_by.unwrap_or(self.record.stamp)
    }

    fn key_of(&self, member: &str) -> String {
        format!("{}{member}", self.folder)
    }
}

/// Suspends the users of a host as the member `own`. If the future is dropped, that may still happen.
pub(crate) async fn begin(records: &Records, host: &str, own: &str) -> Result<(), RecordError> {
    records.put(&new_key(host, own), REMOVED.to_vec()).await.map(drop)
}

/// Records the implied removals as the member `own`, which then counts as having confirmed them. So it skips the hosts for which
/// it has an own zone with a login. If the future is dropped, the next call continues.
pub(crate) async fn record_implied(
    records: &Records,
    own: &str,
    has_own_login: impl Fn(&str) -> bool,
) -> Result<(), RecordError> {
    for removal in implied(records) {
        if !removal.is_needless(records) && !has_own_login(&removal.host) {
            let mut value = REMOVED.to_vec();
            value.extend(serde_json::to_vec(&removal.stamp()).unwrap_or_default());
            records.put(&new_key(&removal.host, own), value).await?;
        }
        records.put(&format!("{HANDLED}{}/{}", removal.host, removal.stamp()), Vec::new()).await?;
    }
    Ok(())
}

/// Records that a deletion of a site by this process implies no removal. If the future is dropped, that may still happen.
pub(super) async fn mark_handled(records: &Records, host: &str) -> Result<(), RecordError> {
    records.append(&format!("{HANDLED}{host}/"), Vec::new()).await.map(drop)
}

/// Returns the recorded and the implied removals that suspend users.
pub(super) fn in_force(records: &Records) -> Vec<HostRemoval> {
    // An implied removal ends after it is recorded, so it is read first.
    let mut found = implied(records);
    found.retain(|removal| !removal.is_needless(records));
    found.extend(all(records).into_iter().filter(|removal| !removal.has_moved(records)));
    found
}

/// Returns the recorded removals.
pub(crate) fn all(records: &Records) -> Vec<HostRemoval> {
    records.list(FOLDER).into_iter().filter_map(HostRemoval::parse).collect()
}

/// Returns the records of the site and the cluster zones of a host.
pub(super) fn published(records: &Records, host: &str) -> Vec<Arc<Record>> {
    ["site", "zone"].iter().flat_map(|kind| records.list(&format!("{kind}/{host}/"))).collect()
}

/// Returns those, and the records of the cluster zones that have the host as an alias.
fn uses(records: &Records, host: &str) -> Vec<Arc<Record>> {
    let mut all = records.list("zone/");
    all.retain(|zone| {
        let aliases = zone_option(zone, "aliases").unwrap_or_default();
        aliases.as_array().is_some_and(|names| names.iter().any(|name| name.as_str() == Some(host)))
    });
    all.extend(published(records, host));
    all
}

/// Returns whether a record is that of a zone with access entries.
fn has_entries(record: &Record) -> bool {
    zone_option(record, "access").is_some()
}

fn zone_option(record: &Record, name: &str) -> Option<Value> {
    serde_json::from_slice::<Value>(&record.value).ok()?.get("options")?.get(name).cloned()
}

/// Returns a removal for each deleted site that has older users, unless a member has handled the deletion.
fn implied(records: &Records) -> Vec<HostRemoval> {
    let users = records.list(super::FOLDER);
    let mut oldest = BTreeMap::<&str, Stamp>::new();
    for user in &users {
        let stamp = oldest.entry(user.key.split('/').nth(1).unwrap_or_default()).or_insert(user.stamp);
        *stamp = user.stamp.min(*stamp);
    }
    let of_host = |(host, oldest): (&str, Stamp)| {
        let record = site_removal_after(records, host, oldest)?;
        let stamp = record.stamp.to_string();
        let is_handled = records
            .list(&format!("{HANDLED}{host}/"))
            .iter()
            .any(|marker| marker.key.ends_with(&stamp) || is_same_process(marker.stamp, record.stamp));
        (!is_handled).then(|| HostRemoval {
            host: host.to_owned(),
            implied_by: Some(record.stamp),
            record,
            folder: String::new(),
            writer: String::new(),
        })
    };
    oldest.into_iter().filter_map(of_host).collect()
}

fn new_key(host: &str, own: &str) -> String {
    let number: u64 = rand::random();
    format!("{FOLDER}{host}/{number:016x}/{own}")
}
