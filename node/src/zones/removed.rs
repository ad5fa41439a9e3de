//! Zones that were removed while the node was stopped. They start empty, even if they have been added again.

use std::fs;

use pop_config::repo::Repo;

use crate::node::NodeState;
use crate::tasks::Tasks;

/// Activates the configured zones, and starts the task that purges the removed ones on all members.
pub(super) fn start(node: &NodeState, tasks: &mut Tasks) {
    let (folder, zones) = (Repo::removed_zones(&node.repo), node.zones.clone());
    let files = fs::read_dir(&folder).into_iter().flatten().flatten();
    let names: Vec<String> = files.filter_map(|file| file.file_name().into_string().ok()).collect();
    if !names.is_empty() {
        // This drops their entries at once. A purge first waits for the members.
        let kept = node.config.zones.iter().filter(|zone| !names.iter().any(|name| name == zone.name()));
        zones.set_zones(&kept.cloned().collect::<Vec<_>>());
    }
    zones.set_zones(&node.config.zones);
    let purge = async move {
        for name in names {
            match zones.purge_removed(&name).await {
                // A file that stays only causes another purge.
                Ok(()) => drop(fs::remove_file(folder.join(name))),
                Err(error) => tracing::warn!(zone = name, %error, "cannot purge a removed zone"),
            }
        }
        let _ = fs::remove_dir(folder);
        std::future::pending::<()>().await;
    };
    tasks.spawn_endless("removed zones", purge);
}
