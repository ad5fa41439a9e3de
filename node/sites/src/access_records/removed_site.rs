//! How the records show that a site was removed. An earlier release deletes only the versions, and leaves entries and users.
//!
//! The deletion of the folder is no proof: a shortened history has one too, and an absent member can deploy after it. In both
//! cases the numbers of the versions go on, whereas those of a new site begin at 1.

use std::sync::Arc;

use pop_records::internal::ClusterRecords;
use pop_records::{Record, Records, Stamp};
use serde::Deserialize;

/// The length at which all releases shorten a history.
const SHORTENED_LENGTH: usize = 100;

#[derive(Deserialize)]
struct NumberedVersion {
    number: u64,
}

/// Returns the deletion that has ended a site after `stamp`, even if a new site has its name.
pub fn site_removal_after(records: &Records, site: &str, stamp: Stamp) -> Option<Arc<Record>> {
    let deletion = ClusterRecords(records).deletion(&folder(site)).filter(|found| stamp < found.stamp)?;
    let versions = records.list(&folder(site));
    // Two members can both write a first version, so a shortened history can begin at 1.
    (versions.len() < SHORTENED_LENGTH && !has_gap(&versions)).then_some(deletion)
}

/// Returns whether a site has a version that builds on those which were deleted by the time of `stamp`.
pub fn is_site_continued(records: &Records, site: &str, stamp: Stamp) -> bool {
    let cluster = ClusterRecords(records);
    cluster.deletion(&folder(site)).is_some_and(|deletion| deletion.stamp <= stamp)
        && has_gap(&records.list(&folder(site)))
        && cluster.last_undone(&folder(site)).is_none()
}

pub(crate) fn has_versions(records: &Records, site: &str) -> bool {
    records.last(&folder(site)).is_some()
}

fn folder(site: &str) -> String {
    format!("site/{site}/")
}

/// Returns whether the writer of a version may have known more versions than there are before it.
fn has_gap(versions: &[Arc<Record>]) -> bool {
    versions.iter().zip(1_u64..).any(|(record, place)| {
        !serde_json::from_slice::<NumberedVersion>(&record.value).is_ok_and(|version| version.number <= place)
    })
}
