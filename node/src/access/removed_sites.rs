//! The deletion of the users and entries that an earlier release leaves when it removes a site. Readers already ignore them.

use pop_sites::internal::delete_entries_of_replaced_sites;

use super::unused_hosts::{RETRY, has_own_login, may_write};
use crate::node::NodeState;
use crate::users::removals;

/// Deletes such entries, and begins the removal of such users. Never returns. Cancel safe.
pub(super) async fn follow(node: NodeState) {
    let own = node.roster.own_id().to_string();
    let mut changes = node.records.subscribe_lasting();
    node.records.caught_up().await;
    loop {
        if may_write(&node) {
            let users =
                removals::record_implied(&node.records, &own, |host| has_own_login(&node, host)).await;
            let entries = delete_entries_of_replaced_sites(&node.records).await;
            if let Err(error) = users.and(entries) {
                tracing::debug!(%error, "cannot remove the users and entries of a removed site");
            }
        }
        let _ = tokio::time::timeout(RETRY, changes.changed()).await;
    }
}
