//! Markers for the private sites of the setting `sites`. They lie outside of the store, after whose loss a start would deploy these
//! folders as new, public sites.

use std::io;
use std::path::Path;

use pop_sites::internal::is_private;

use crate::node::NodeState;

/// The folder of the repo with an empty file for each such site.
const FOLDER: &str = "protected-sites";

pub(crate) fn has_marker(repo: &Path, site: &str) -> bool {
    repo.join(FOLDER).join(site).exists()
}

/// Keeps the markers up to date. Never returns. Cancel safe.
pub(crate) async fn follow(node: NodeState) {
    let mut records = node.records.subscribe_lasting();
    let mut settings = node.settings.subscribe();
    loop {
        let own = node.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || update(&own)).await {
            tracing::warn!(%error, "cannot mark the private sites");
        }
        tokio::select! {
            _ = records.changed() => {}
            _ = settings.changed() => {}
        }
    }
}

/// Blocks the thread.
fn update(node: &NodeState) -> io::Result<()> {
    let folder = node.repo.join(FOLDER);
    let mut sites = node.settings.borrow().sites.clone();
    sites.retain(|site| {
        is_private(&node.sites, site.name()).unwrap_or_else(|| has_marker(&node.repo, site.name()))
    });
    for site in sites.iter().filter(|site| !has_marker(&node.repo, site.name())) {
        std::fs::create_dir_all(&folder)?;
        pop_config::repo::write_private_file(&folder.join(site.name()), &[])?;
    }
    let markers = std::fs::read_dir(&folder).into_iter().flatten().flatten();
    let mut outdated = markers.filter(|marker| sites.iter().all(|site| marker.file_name() != site.name()));
    outdated.try_for_each(|marker| std::fs::remove_file(marker.path()))
}
