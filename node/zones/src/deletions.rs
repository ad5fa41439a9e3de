//! The deletion of the record of a published zone, and what it shows about the release and the intent of its holder.

use pop_config::Zone;
use pop_records::internal::ClusterRecords;
use pop_records::{Record, RecordError, Records};

use crate::{published, purge};

/// The beginning of the key of an empty record that precedes the deletion of a zone, except in a release before 0.1.2.
const DELETING: &str = "deleting/";

/// Deletes the record of a zone. If the future is dropped, that may still happen.
pub(crate) async fn delete(records: &Records, key: &str) -> Result<(), RecordError> {
    records.put(&format!("{DELETING}{key}"), Vec::new()).await?;
    records.delete(key).await
}

/// Returns whether the owner has removed the last zone with this label on a release before 0.1.2, after the write of another record.
pub(crate) fn is_removed_by_old_release_after(records: &Records, zone: &Zone, other: &Record) -> bool {
    let cluster = ClusterRecords(records);
    let folder = published::key(zone, "");
    let mut deletions = cluster.deletions(&folder);
    deletions.retain(|record| !record.key[folder.len()..].contains('/') && other.stamp < record.stamp);
    deletions.iter().max_by_key(|record| record.stamp).is_some_and(|last| {
        // A node that has only lost the zone with its settings deletes the record too, but purges nothing.
        cluster.has_from_process(&purge::folder(zone.name()), last.stamp)
            && !cluster.has_from_process(&format!("{DELETING}{}", last.key), last.stamp)
    })
}
