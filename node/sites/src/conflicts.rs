//! Reports deploys of members that did not know of each other, between which only their clocks have decided.

use std::collections::BTreeSet;

use pop_records::Records;

use crate::history::{FOLDER, History, Version, folder};

/// Logs the lost deploys of the sites that have changed since `cursor`, and advances it.
pub(crate) fn log_new(records: &Records, cursor: &mut u64) {
    let changes = records.changes(cursor);
    let sites = changes.iter().filter_map(|record| record.key.strip_prefix(FOLDER)?.split('/').next());
    for site in sites.collect::<BTreeSet<_>>() {
        let written =
            records.last(&folder(site)).and_then(|last| serde_json::from_slice::<Version>(&last.value).ok());
        // A history gives a version another number than its writer did only if that has missed an earlier one.
        let [.., lost, served] = History::load(records, site).versions[..] else { continue };
        let Some(written) = written else { continue };
        if written.bundle == served.bundle && written.number < served.number {
            tracing::warn!(
                site, served = served.number, served_root = %served.bundle.root, lost = lost.number, lost_root = %lost.bundle.root,
                "members have deployed without knowing of each other, and a deploy has lost to one with a later clock; \
                 if the wrong version is served, deploy again or roll back",
            );
        } else if written.bundle != served.bundle {
            tracing::warn!(
                site, served = served.number, lost = lost.number, lost_root = %lost.bundle.root,
                "a member has deployed public files without knowing that the site is protected, so they are not served; \
                 deploy them again, and remove the public version if they are private",
            );
        }
    }
}
