//! The restrictions that have left the records without `pop access rm`: with their zone, with their holder, or by the restore of an
//! older backup.
//!
//! A copy of the zone's record is written before such a change. It applies to the other zones of the host until a holder has these
//! restrictions again, or no zone is left.

use std::sync::Arc;

use pop_records::{Record, RecordError, Records};
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{CheckStatus, Finding};

use crate::key::short_hash;
use crate::published::Holder;

/// The folder of the copies. A key goes on with a hash of the value, a slash and the peer ID of the holder.
const FOLDER: &str = "lost-entries/";

/// Returns the zones as they were published.
pub(crate) fn all(records: &Records) -> Vec<Holder> {
    records.list(FOLDER).iter().filter_map(|record| Holder::parse(record)).collect()
}

/// Copies the records of zones that are about to end, as far as the `remaining` zones need their restrictions.
pub(crate) async fn keep(
    records: &Records,
    ending: &[Arc<Record>],
    remaining: &[Holder],
) -> Result<(), RecordError> {
    let is_in_use = |lost: &Holder| remaining.iter().any(|zone| zone.shares_host(lost));
    for record in ending {
        if let Some(lost) = Holder::parse(record)
            && lost.policy.is_restricted()
            && is_in_use(&lost)
            && !remaining.iter().filter(|zone| zone.shares_host(&lost)).all(|zone| replaces(zone, &lost))
        {
            let key = format!("{FOLDER}{:016x}/{}", short_hash(&record.value), lost.id);
            records.put(&key, record.value.clone()).await?;
        }
    }
    Ok(())
}

/// Deletes the copies for the hosts of which `ended` were the last zones.
pub(crate) async fn drop_unused(
    records: &Records,
    ended: &[Arc<Record>],
    remaining: &[Holder],
) -> Result<(), RecordError> {
    let ended: Vec<_> = ended.iter().filter_map(|record| Holder::parse(record)).collect();
    let has_host = |zones: &[Holder], lost: &Holder| zones.iter().any(|zone| zone.shares_host(lost));
    delete(records, |lost, _| has_host(&ended, lost) && !has_host(remaining, lost)).await
}

/// Deletes the copies whose restrictions are among this node's records.
pub(crate) async fn drop_replaced(records: &Records, own: &[Arc<Record>]) -> Result<(), RecordError> {
    delete(records, |lost, copy| {
        own.iter().any(|record| {
            // The copy is written while its original still counts.
            Holder::parse(record).is_some_and(|zone| {
                zone.shares_host(lost)
                    && replaces(&zone, lost)
                    && (zone.id != lost.id || record.stamp > copy.stamp)
            })
        })
    })
    .await
}

/// Returns an error for each copy.
pub(crate) fn findings(records: &Records, name_of: impl Fn(&str) -> String) -> Vec<SubjectFinding> {
    let describe = |lost: &Holder| {
        let entries: Vec<_> =
            lost.policy.access.iter().map(|entry| format!("{} {entry}", entry.path)).collect();
        let label = lost.zone.label();
        let finding = Finding {
            check: "holders".to_owned(),
            status: CheckStatus::Error,
            message: format!(
                "{label} has lost access entries that {} had, and all members still apply these: {}",
                name_of(&lost.id),
                entries.join("; ")
            ),
            next_step: Some(
                "give a holder the same entries with `pop access add --replace`, and no other public paths; `pop access rm` can then remove them".to_owned(),
            ),
        };
        SubjectFinding::about(&label, finding)
    };
    all(records).iter().map(describe).collect()
}

async fn delete(
    records: &Records,
    is_obsolete: impl Fn(&Holder, &Record) -> bool,
) -> Result<(), RecordError> {
    for copy in records.list(FOLDER) {
        if Holder::parse(&copy).is_some_and(|lost| is_obsolete(&lost, &copy)) {
            records.delete(&copy.key).await?;
        }
    }
    Ok(())
}

/// Returns whether a zone has all restrictions of another, and no further exception from them.
fn replaces(zone: &Holder, lost: &Holder) -> bool {
    let old = &lost.policy.access;
    let new = &zone.policy.access;
    old.iter().filter(|entry| entry.restricts()).all(|entry| new.contains(entry))
        && new
            .iter()
            .filter(|entry| entry.public)
            .all(|entry| crate::host_entries::allows_public(old, &entry.path))
}
