//! The removal of the users of a site that a member of an earlier release has removed. That knows no users.

use super::commands::forget_if_gone;
use super::unused_hosts::{RETRY, may_write};
use crate::node::NodeState;

/// Removes such users while the cluster has such a member. Never returns. Cancel safe.
pub(super) async fn follow(node: NodeState) {
    let mut changes = node.records.subscribe_lasting();
    node.records.caught_up().await;
    loop {
        if may_write(&node) && !node.roster.members_without_access().is_empty() {
            for host in node.users.removed_sites() {
                if let Err(error) = forget_if_gone(&node, &host).await {
                    tracing::debug!(%error, "cannot remove the users of a removed site");
                }
            }
        }
        let _ = tokio::time::timeout(RETRY, changes.changed()).await;
    }
}
