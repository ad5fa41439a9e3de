//! Reports deploys of members that did not know of each other.

use pop_records::Records;

use crate::history::{History, Version, folder};

/// Logs the deploy that has lost, if the last two versions of a site were written without knowing of each other.
pub(crate) fn log(records: &Records, site: &str) {
    let written =
        records.last(&folder(site)).and_then(|last| serde_json::from_slice::<Version>(&last.value).ok());
    // A history gives a version another number than its writer did only if that has missed an earlier one.
    let [.., lost, served] = History::load(records, site).versions[..] else { return };
    let Some(written) = written else { return };
    if written.bundle == served.bundle && written.number < served.number {
        tracing::warn!(
            site, served = served.number, served_root = %served.bundle.root, lost = lost.number, lost_root = %lost.bundle.root,
            "members have deployed without knowing of each other, and a deploy has lost to one with a later clock; \
             if the wrong version is served, deploy again or roll back",
        );
    } else if written.bundle.key.is_none() && served.bundle.key.is_some() {
        tracing::warn!(
            site, served = served.number, lost = lost.number, lost_root = %lost.bundle.root,
            "a member has deployed public files without knowing that the site is protected, so they are not served; \
             deploy them again, and remove the public version if they are private",
        );
    }
}
