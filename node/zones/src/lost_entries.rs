//! The restrictions that a holder has published, and has then lost with a restore of an older backup.
//!
//! The members send it its own later record. It then publishes nothing for that zone until its settings have these restrictions again.

use pop_config::ZonePolicy;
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
        restrictions(published).iter().any(|old| {
            !policy
                .access
                .iter()
                .any(|new| new.path == old.path && new.restricts() && (new.login || !old.login))
        })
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
            restrictions(&published).iter().map(|entry| format!("{} {entry}", entry.path)).collect();
        let holder = name_of(holder);
        let finding = Finding {
            check: "holders".to_owned(),
            status: CheckStatus::Error,
            message: format!(
                "{holder} has lost access entries of {label}, which the other members still apply: {}",
                entries.join("; ")
            ),
            next_step: Some(format!(
                "run `pop access add` for each on {holder}; until then, misses can fail"
            )),
        };
        Some(SubjectFinding::about(label, finding))
    };
    records.list(MARKS).iter().filter_map(describe).collect()
}

fn restrictions(published: &Record) -> Vec<AccessEntry> {
    let access = |publication: Publication| {
        serde_json::from_value::<Vec<AccessEntry>>(publication.options.get("access")?.clone()).ok()
    };
    let entries = serde_json::from_slice(&published.value).ok().and_then(access).unwrap_or_default();
    entries.into_iter().filter(AccessEntry::restricts).collect()
}
