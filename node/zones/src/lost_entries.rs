//! The restrictions that a holder has published, and has then lost with a restore of an older backup.
//!
//! The members send it its own later record. It then publishes nothing for that zone until its settings have these restrictions again.

use pop_config::ZonePolicy;
use pop_config::internal::published_options;
use pop_records::{Record, RecordError, Records};
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{AccessEntry, CheckStatus, Finding};

use crate::published::{FOLDER, Publication};

/// The folder of the records that mark such a zone across restarts. A key goes on with that of the zone's record.
const MARKS: &str = "lost-entries/";

/// Returns whether the record of a zone must stay as it is. `is_unknown` tells whether this repo has neither had nor written it,
/// and `policy` is `None` for a zone that is removed.
pub(crate) async fn must_keep(
    records: &Records,
    published: &Record,
    is_unknown: bool,
    policy: Option<&ZonePolicy>,
) -> Result<bool, RecordError> {
    let mark = format!("{MARKS}{}", published.key);
    let is_marked = records.get(&mark).is_some();
    let lacks_any = |policy: &ZonePolicy| {
        let old = entries(published);
        let new = entries_in(&published_options(policy));
        let mut restrictions = old.iter().filter(|entry| entry.restricts());
        let has_new_exception = new.iter().any(|entry| entry.public && !old.contains(entry));
        restrictions.any(|entry| has_new_exception || !new.contains(entry))
    };
    let is_lost = (is_unknown || is_marked) && policy.is_some_and(lacks_any);
    if is_lost && !is_marked {
        records.put(&mark, Vec::new()).await?;
    } else if is_marked && !is_lost {
        records.delete(&mark).await?;
    }
    Ok(is_lost)
}

/// Returns an error for each marked zone.
pub(crate) fn findings(records: &Records, name_of: impl Fn(&str) -> String) -> Vec<SubjectFinding> {
    let describe = |mark: &std::sync::Arc<Record>| {
        let published = records.get(mark.key.strip_prefix(MARKS)?)?;
        let (label, holder) = published.key.strip_prefix(FOLDER)?.rsplit_once('/')?;
        let entries: Vec<_> =
            entries(&published).iter().map(|entry| format!("{} {entry}", entry.path)).collect();
        let holder = name_of(holder);
        let finding = Finding {
            check: "holders".to_owned(),
            status: CheckStatus::Error,
            message: format!(
                "{holder} has lost access entries of {label}, and all members still apply these: {}",
                entries.join("; ")
            ),
            next_step: Some(format!(
                "make the entries on {holder} the same with `pop access add --replace` and `pop access rm`; until then, misses can fail"
            )),
        };
        Some(SubjectFinding::about(label, finding))
    };
    records.list(MARKS).iter().filter_map(describe).collect()
}

/// Returns the number of marked zones.
pub(crate) fn count(records: &Records) -> usize {
    records.list(MARKS).len()
}

/// Returns the published entries of the marked zones with a label, which their holder must apply too.
pub(crate) fn of_zone(records: &Records, label: &str) -> Vec<Vec<AccessEntry>> {
    let marks = records.list(&format!("{MARKS}{FOLDER}{label}/"));
    marks
        .iter()
        .filter_map(|mark| records.get(mark.key.strip_prefix(MARKS)?))
        .map(|published| entries(&published))
        .collect()
}

fn entries(published: &Record) -> Vec<AccessEntry> {
    serde_json::from_slice::<Publication>(&published.value)
        .map(|zone| entries_in(&zone.options))
        .unwrap_or_default()
}

fn entries_in(options: &serde_json::Value) -> Vec<AccessEntry> {
    options.get("access").and_then(|access| serde_json::from_value(access.clone()).ok()).unwrap_or_default()
}
