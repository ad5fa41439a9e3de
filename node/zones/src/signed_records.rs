//! The records that keep a published zone's need for signed URLs when its holder is restored from an older backup.
//!
//! Only a repo that has had the option deletes such a record. For any other, the option is lost, and still applies.

use std::collections::BTreeSet;

use pop_config::{Zone, ZonePolicies, ZonePolicy};
use pop_records::{RecordError, Records};
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{CheckStatus, Finding};

use crate::key::short_hash;
use crate::saved_set::SavedSet;

/// The folder of the empty records. A key goes on with a hash of the zone's label, a slash and the peer ID of the holder.
const FOLDER: &str = "zone-signed/";

/// This node's records of which its repo does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LostSigning {
    own: String,
    keys: BTreeSet<String>,
}

impl LostSigning {
    pub(crate) fn read(records: &Records, known: &SavedSet, own: &str) -> Self {
        let all = records.list(FOLDER).into_iter().map(|record| record.key.clone());
        let keys: BTreeSet<_> = all.filter(|key| key.ends_with(own) && !known.contains(key)).collect();
        if keys.is_empty() { Self::default() } else { Self { own: own.to_owned(), keys } }
    }

    /// Gives the option back to this node's zones.
    pub(crate) fn apply(&self, zones: &mut [Zone], policies: &mut ZonePolicies) {
        for zone in zones.iter_mut().filter(|zone| self.contains(zone)) {
            let label = zone.label();
            let Some(mut policy) = policies.get(&label).filter(|policy| policy.cluster).cloned() else {
                continue;
            };
            require(zone, &mut policy);
            if let Err(error) = policies.set(&label, policy) {
                tracing::warn!(zone = label, %error, "cannot require signed URLs");
            }
        }
    }

    /// Returns an error if a zone has lost the option.
    pub(crate) fn finding(&self, zone: &Zone) -> Option<SubjectFinding> {
        let label = self.contains(zone).then(|| zone.label())?;
        let finding = Finding {
            check: "holders".to_owned(),
            status: CheckStatus::Error,
            message: format!(
                "{label} has lost the option --signed, and all members still require signed URLs"
            ),
            next_step: Some(
                "add the zone again with --signed; adding it without that then makes it public".to_owned(),
            ),
        };
        Some(SubjectFinding::about(&label, finding))
    }

    fn contains(&self, zone: &Zone) -> bool {
        !self.keys.is_empty() && self.keys.contains(&key(zone, &self.own))
    }
}

pub(crate) fn key(zone: &Zone, holder: &str) -> String {
    format!("{FOLDER}{:016x}/{holder}", short_hash(zone.label().as_bytes()))
}

/// Makes a zone need signed URLs, which excludes sharing its bodies.
pub(crate) fn require(zone: &mut Zone, policy: &mut ZonePolicy) {
    policy.signed = true;
    if zone.is_shared()
        && let Ok(unshared) = Zone::new(zone.name(), zone.origin(), Some(zone.path()), false)
    {
        *zone = unshared;
    }
}

/// Writes the records with the `wanted` keys, and deletes the other `known` ones. If the future is dropped, the next call continues.
pub(crate) async fn update(
    records: &Records,
    known: &SavedSet,
    wanted: &BTreeSet<String>,
) -> Result<(), RecordError> {
    for key in wanted {
        known.set(key.clone(), true);
        if records.get(key).is_none() {
            records.put(key, Vec::new()).await?;
        }
    }
    for rest in known.all_after(FOLDER) {
        let key = format!("{FOLDER}{rest}");
        if !wanted.contains(&key) {
            if records.get(&key).is_some() {
                records.delete(&key).await?;
            }
            known.set(key, false);
        }
    }
    Ok(())
}
