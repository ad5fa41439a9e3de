//! The records that keep the restrictions of published zones until a holder removes them.
//!
//! The record of a zone is replaced by any later one, also by that of an old backup, and ends with its holder. So each restricted zone
//! has a second record whose key is its hash, and which only a node that knows it can delete. One without its zone is lost, and still
//! applies to its host.

use pop_records::internal::ClusterRecords;
use pop_records::{RecordError, Records};
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{CheckStatus, Finding};

use crate::host_entries::allows_public;
use crate::key::short_hash;
use crate::published::{self, Holder, Publication};

/// The folder of the records. A key goes on with a hash of the value, a slash and the peer ID of the holder.
const FOLDER: &str = "zone-access/";
/// The folder of the records which say that an owner has removed the last zone of such a record. A key goes on with that of the other.
const RETIRED: &str = "retired/";

/// Returns the restricted zones that are not among the `published` ones, also those that the removal of their holder has undone.
pub(crate) fn lost(records: &Records, published: &[Holder]) -> Vec<Holder> {
    let restricted = published.iter().filter(|zone| zone.policy.is_restricted());
    let current: std::collections::HashSet<_> = restricted.map(|zone| to_record(zone).0).collect();
    let all = records.list(FOLDER).into_iter().filter(|record| !current.contains(&record.key));
    all.filter_map(|record| Holder::parse(records, &record)).chain(undone(records)).collect()
}

/// Writes the records for this node's zones, before these are published.
pub(crate) async fn record(records: &Records, own: &[Holder]) -> Result<(), RecordError> {
    let mut zones = undone(records);
    zones.retain(|_| ClusterRecords(records).check_rights().is_ok());
    zones.extend(own.iter().filter(|zone| zone.policy.is_restricted()).cloned());
    for zone in zones {
        if let Some(entries) = Publication::of_access(&zone).long_entries {
            let parts = published::long_entries(records, short_hash(&entries), &zone.id);
            if !parts.is_stored(&entries) {
                parts.write(&entries).await?;
            }
        }
        let (key, value) = to_record(&zone);
        if records.get(&key).is_none() {
            records.put(&key, value).await?;
        }
        delete_key(records, &retired_key(&zone)).await?;
    }
    Ok(())
}

/// Ends the earlier restrictions of a zone that its holder changes, unless another zone has them only by an alias that is dropped.
pub(crate) async fn on_change(records: &Records, old: &Holder, new: &Holder) -> Result<(), RecordError> {
    if !old.policy.is_restricted() || to_record(old) == to_record(new) {
        return Ok(());
    }
    let is_needed =
        published::all(records).iter().any(|zone| zone.shares_host(old) && !zone.shares_host(new));
    if is_needed { Ok(()) } else { delete(records, old).await }
}

/// Deletes the long entries of a zone that is no longer published, unless they still apply as lost ones.
pub(crate) async fn drop_long_entries(records: &Records, old: &Holder) -> Result<(), RecordError> {
    if let Some(entries) = Publication::of_access(old).long_entries
        && records.get(&to_record(old).0).is_none()
    {
        published::long_entries(records, short_hash(&entries), &old.id).delete().await?;
    }
    Ok(())
}

/// Lets a host begin again without restrictions, if its owner has removed its last zone.
pub(crate) async fn on_removal(records: &Records, removed: &Holder) -> Result<(), RecordError> {
    let published = published::all(records);
    for lost in lost(records, &published) {
        if removed.shares_host(&lost) && !published.iter().any(|zone| zone.shares_host(&lost)) {
            records.put(&retired_key(&lost), Vec::new()).await?;
        }
    }
    Ok(())
}

/// Ends the lost restrictions that this node's zones have again, and those of a host that begins again with an `added` zone.
pub(crate) async fn drop_obsolete(records: &Records, own: &str, added: &[Holder]) -> Result<(), RecordError> {
    let published = published::all(records);
    for lost in lost(records, &published) {
        let users: Vec<_> = published.iter().filter(|zone| zone.shares_host(&lost)).collect();
        let begins_again =
            records.get(&retired_key(&lost)).is_some() && users.iter().all(|zone| added.contains(zone));
        let is_obsolete = begins_again || is_replaced(&lost, &published);
        if is_obsolete && users.iter().any(|zone| zone.id == own) {
            delete(records, &lost).await?;
            drop_long_entries(records, &lost).await?;
        }
    }
    Ok(())
}

/// Returns an error for each lost zone whose restrictions apply, and are in the settings of no holder. `bound` are zones without `--cluster`.
pub(crate) fn findings(
    records: &Records,
    bound: &[Holder],
    name_of: impl Fn(&str) -> String,
) -> Vec<SubjectFinding> {
    let describe = |lost: &Holder| {
        let entries: Vec<_> =
            lost.policy.access.iter().map(|entry| format!("{} {entry}", entry.path)).collect();
        let finding = Finding {
            check: "holders".to_owned(),
            status: CheckStatus::Error,
            message: format!(
                "{} has lost access entries that {} had, and all members still apply these: {}",
                lost.names().collect::<Vec<_>>().join(" or "),
                name_of(&lost.id),
                entries.join("; ").replace(pop_config::internal::AUTH_AT_HOLDER, "with the URL of its auth server")
            ),
            next_step: Some(
                "give a zone of each name the same entries with `pop access add --replace`, and no other public paths; `pop access rm` can then remove them".to_owned(),
            ),
        };
        SubjectFinding::about(&lost.zone.label(), finding)
    };
    let published = published::all(records);
    let all = [&published, bound].concat();
    lost(records, &published).iter().filter(|lost| !is_replaced(lost, &all)).map(describe).collect()
}

fn undone(records: &Records) -> Vec<Holder> {
    let missed = ClusterRecords(records).missed_changes(FOLDER);
    missed
        .iter()
        .filter(|change| !change.is_deletion)
        .filter_map(|change| Holder::parse(records, &change.record))
        .collect()
}

async fn delete(records: &Records, zone: &Holder) -> Result<(), RecordError> {
    delete_key(records, &to_record(zone).0).await?;
    delete_key(records, &retired_key(zone)).await
}

async fn delete_key(records: &Records, key: &str) -> Result<(), RecordError> {
    if records.get(key).is_some() {
        records.delete(key).await?;
    }
    Ok(())
}

fn retired_key(zone: &Holder) -> String {
    format!("{RETIRED}{}", to_record(zone).0)
}

/// Returns the key and the value.
fn to_record(zone: &Holder) -> (String, Vec<u8>) {
    let value = Publication::of_access(zone).to_value();
    (format!("{FOLDER}{:016x}/{}", short_hash(&value), zone.id), value)
}

/// Returns whether each zone to which lost restrictions apply also gets them from a published one, without further public paths.
fn is_replaced(lost: &Holder, published: &[Holder]) -> bool {
    let old = &lost.policy.access;
    let has_all = |zone: &Holder| {
        let new = &zone.policy.access;
        old.iter().filter(|entry| entry.restricts()).all(|entry| new.contains(entry))
            && new.iter().filter(|entry| entry.public).all(|entry| allows_public(old, &entry.path))
    };
    let mut users = published.iter().filter(|zone| zone.shares_host(lost));
    users.all(|user| published.iter().any(|zone| user.shares_host(zone) && has_all(zone)))
}
