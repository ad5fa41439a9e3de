//! Deploys a declared site without any version when its directory arrives, for example with a disk after the node's start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::folder_scan::scan;
use crate::folder_state::{Folder, FolderSource};
use crate::sites::Sites;

/// How long a directory must stay unchanged, so that a running copy is not published in part.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// Deploys each such site once for each lasting state of its directory. Never returns. Cancel safe.
pub async fn deploy_late_folders(sites: Sites) {
    // For each site and fingerprint of the last round, the number of rounds in a row that have seen it.
    let mut seen: BTreeMap<(String, u64), u8> = BTreeMap::new();
    loop {
        tokio::time::sleep(QUIET_TIME).await;
        let earlier = std::mem::take(&mut seen);
        for source in unserved(&sites) {
            let directory = source.directory.clone();
            let Ok(Ok(found)) = sites.0.parts.pool.run(move || scan(&directory)).await else { continue };
            let state = (source.site.clone(), found.fingerprint);
            let rounds = earlier.get(&state).map_or(1, |rounds| rounds.saturating_add(1));
            seen.insert(state, rounds);
            if rounds == 2 {
                sites.update_folder(&source.site, true).await;
            }
        }
    }
}

/// Returns the declared sites whose deploys have all failed. No request for a watched one arrives without a certificate.
fn unserved(sites: &Sites) -> Vec<Arc<FolderSource>> {
    let failed = |state: &Folder| state.failure.is_some().then(|| Arc::clone(&state.source));
    let mut sources: Vec<_> = sites.0.folders.read().declared.values().filter_map(failed).collect();
    sources.retain(|source| sites.served(&source.site).is_none());
    sources
}
