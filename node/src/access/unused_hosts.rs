//! The hosts whose last site or zone this node has removed while it reached no member. They may have moved to a member, so their
//! users stay until this node has learned that.

use std::time::Duration;

use bytes::Bytes;
use pop_api_error::Result;
use pop_records::Record;
use pop_records::internal::ClusterRecords;
use pop_trade::internal::record_error;

use super::own_zones;
use crate::node::NodeState;

/// The pause between two checks while a host waits. A new connection need not change a record.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The name of the call that asks whether a member's records have a site or a zone for a host. An empty answer means no.
const SERVICE: &str = "has-host";
/// The time for its answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Removes the users of a host that seems unused, now or after the next contact with a member. Returns whether it has removed any.
/// If the future is dropped, that may still happen.
pub(crate) async fn remove_users(node: &NodeState, host: &str) -> Result<bool> {
    if !has_members(node) || (reaches_member(node) && node.records.is_caught_up()) {
        return node.users.remove(host, None).await;
    }
    let had_local = node.users.remove_local(host).await?;
    let has_users = node.users.list().iter().any(|user| user.host == host);
    if has_users && ClusterRecords(&node.records).check_rights().is_ok() {
        node.records.put(&format!("{}{host}", folder(node)), Vec::new()).await.map_err(record_error)?;
    }
    Ok(had_local)
}

/// Completes the postponed removals. Never returns. Cancel safe.
pub(super) async fn follow(node: NodeState) {
    let own = node.clone();
    node.roster.serve_calls(SERVICE, move |_, host| {
        let host = String::from_utf8_lossy(&host);
        let has_host = !own.records.list(&format!("zone/{host}/")).is_empty()
            || pop_sites::internal::is_site(&own.sites, &host);
        std::future::ready(if has_host { Bytes::from_static(b"yes") } else { Bytes::new() })
    });
    let mut changes = node.records.subscribe_lasting();
    loop {
        let mut waiting = node.records.list(&folder(&node));
        waiting.retain(|_| ClusterRecords(&node.records).check_rights().is_ok());
        for marker in &waiting {
            if let Err(error) = complete(&node, marker).await {
                tracing::debug!(%error, "cannot remove the users of an unused host");
            }
        }
        let pause = if waiting.is_empty() { Duration::MAX } else { CHECK_INTERVAL };
        let _ = tokio::time::timeout(pause, changes.changed()).await;
    }
}

async fn complete(node: &NodeState, marker: &Record) -> Result<()> {
    let host = marker.key.rsplit('/').next().unwrap_or_default();
    let begins_again = own_zones::of_this_node(node).iter().any(|zone| zone.host == host)
        || (node.users.is_sole_publisher(host)
            && node.users.published(host).iter().any(|record| record.stamp > marker.stamp));
    if !begins_again && !has_merged(node).await {
        return Ok(());
    }
    let is_used = node.cluster_zones.is_held_by_others(host)
        || node.cluster_zones.is_alias(host)
        || (!begins_again && pop_sites::internal::is_site(&node.sites, host));
    if !is_used {
        if !begins_again && has_members(node) && !is_unknown_to_members(node, host).await {
            return Ok(());
        }
        node.users.remove_before(host, marker).await?;
    }
    node.records.delete(&marker.key).await.map_err(record_error)
}

/// Returns whether this node has the records of the connected members, and there is one unless it is alone.
async fn has_merged(node: &NodeState) -> bool {
    if !reaches_member(node) {
        return !has_members(node);
    }
    let confirmed = node.records.replicated().await.confirmed;
    for name in &confirmed {
        if !node.records.received_from(name).await {
            return false;
        }
    }
    !confirmed.is_empty()
}

/// Returns whether members answer, and none has a host. After a lost connection, their latest records may still be under way.
async fn is_unknown_to_members(node: &NodeState, host: &str) -> bool {
    let answers = node.roster.links().call_all(SERVICE, Bytes::from(host.to_owned()), TIMEOUT).await;
    let answers: Vec<_> = answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
    !answers.is_empty() && answers.iter().all(Bytes::is_empty)
}

fn has_members(node: &NodeState) -> bool {
    node.roster.members().iter().any(|member| !member.is_own)
}

fn reaches_member(node: &NodeState) -> bool {
    node.roster.members().iter().any(|member| !member.is_own && member.is_reachable)
}

/// Returns the folder of this node's empty records. A key goes on with the host.
fn folder(node: &NodeState) -> String {
    format!("unused-host/{}/", node.roster.own_id())
}
