//! API method for the shared cache of a cluster.

use futures::future::join_all;
use pop_api_error::Result;
use pop_rpc::{ClusterMember, ClusterStatus, MemberStatistics};
use pop_units::AttoFil;
use pop_wire::cluster::MemberStats;

use crate::node::NodeState;

/// Asks all members of the cluster for their statistics, and returns them with the totals.
pub(super) async fn cluster(node: &NodeState) -> Result<ClusterStatus> {
    let members = node.trade.members();
    let share = 1.0 / f64::from(u32::try_from(members.len()).unwrap_or(u32::MAX).max(1));
    let own = node.net.local_peer_id();
    let members = members.into_iter().map(|(ordinal, peer)| async move {
        ClusterMember {
            ordinal,
            peer_id: peer.to_string(),
            own: peer == own,
            share,
            statistics: node.trade.member_stats(peer).await.map(statistics),
        }
    });
    let members = join_all(members).await;
    let total = members.iter().filter_map(|member| member.statistics.as_ref());
    let total = total.fold(MemberStatistics::default(), sum);
    Ok(ClusterStatus { hit_ratio: hit_ratio(&total), members, total })
}

/// Returns the proportion of requests to the cluster that needed no content from outside; `None` without requests.
fn hit_ratio(total: &MemberStatistics) -> Option<f64> {
    let float = |count: u64| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    // A single request can need several retrievals, for example for a page and its directory.
    let hits = total.requests.saturating_sub(total.from_outside);
    (total.requests > 0).then(|| float(hits) / float(total.requests))
}

/// Converts the statistics of a member to their API type.
fn statistics(stats: MemberStats) -> MemberStatistics {
    MemberStatistics {
        requests: stats.requests,
        hits: stats.hits,
        from_members: stats.from_members,
        from_outside: stats.from_outside,
        outside: stats.outside_bytes,
        sent: stats.sent,
        received: stats.received,
        earned_atto: stats.earned,
        spent_atto: stats.spent,
        used: stats.used,
        capacity: stats.capacity,
        refs: stats.roots,
    }
}

/// Adds the statistics of a member to the totals of the cluster.
fn sum(total: MemberStatistics, member: &MemberStatistics) -> MemberStatistics {
    let add = |one: AttoFil, other: AttoFil| AttoFil::new(one.get().saturating_add(other.get()));
    MemberStatistics {
        requests: total.requests.saturating_add(member.requests),
        hits: total.hits.saturating_add(member.hits),
        from_members: total.from_members.saturating_add(member.from_members),
        from_outside: total.from_outside.saturating_add(member.from_outside),
        outside: total.outside.saturating_add(member.outside),
        sent: total.sent.saturating_add(member.sent),
        received: total.received.saturating_add(member.received),
        earned_atto: add(total.earned_atto, member.earned_atto),
        spent_atto: add(total.spent_atto, member.spent_atto),
        used: total.used.saturating_add(member.used),
        capacity: total.capacity.saturating_add(member.capacity),
        refs: total.refs.saturating_add(member.refs),
    }
}
