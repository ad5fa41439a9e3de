//! API methods for the members of a cluster.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use pop_api_error::{ApiError, Result};
use pop_cluster::records::{ClusterRecords, MemberRole};
use pop_exchange::wire::cluster::MemberStats;
use pop_net::PeerId;
use pop_rpc::{
    CacheCounts, ClusterChange, ClusterInvitation, ClusterInviteParams, ClusterJoinParams, ClusterMember,
    ClusterMemberParams, ClusterRole, ClusterRoleParams, ClusterStatus, ErrorCode, JoinTicket,
    MemberStatistics, NamedMember, Reporter,
};
use pop_trade::{Invitation, RosterEntry, to_member_name};
use pop_units::{AttoFil, ByteCount};

use crate::node::NodeState;
use crate::websites::{HITS_SERVICE, hit_counts};

/// The time for the call of [`hit_counts`] at a member.
const HITS_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks all members of the cluster for their statistics, and returns them with the totals.
async fn collect_statistics(node: &NodeState) -> Result<ClusterStatus> {
    let members = node.trade.members();
    let places =
        node.roster.members().into_iter().map(|member| (member.peer, member.profile.place(&member.peer)));
    let places: std::collections::HashMap<_, _> = places.collect();
    let share = |peer: &PeerId| {
        let count = members.iter().filter(|(_, other)| places.get(other) == places.get(peer)).count();
        1.0 / f64::from(u32::try_from(count).unwrap_or(u32::MAX).max(1))
    };
    let members: Vec<_> = members.iter().map(|(ordinal, peer)| (*ordinal, *peer, share(peer))).collect();
    let own = node.net.local_peer_id();
    let members = members.into_iter().map(|(ordinal, peer, share)| async move {
        let hits = node.roster.call(vec![peer], HITS_SERVICE, Bytes::new(), HITS_TIMEOUT);
        let (stats, mut hits) = tokio::join!(node.trade.member_stats(peer), hits);
        let hits = hits.pop().and_then(|(_, answer)| serde_json::from_slice(&answer.ok()?).ok());
        let hits = hits.or_else(|| (peer == own).then(|| hit_counts(node)));
        // Without that answer, only requests with content count.
        let hits = stats.as_ref().map(|stats| hits.unwrap_or([stats.requests, stats.from_outside]));
        let statistics = stats.map(statistics);
        (ClusterMember { ordinal, peer_id: peer.to_string(), own: peer == own, share, statistics }, hits)
    });
    let (members, hits): (Vec<_>, Vec<_>) = join_all(members).await.into_iter().unzip();
    let [inside, outside] =
        [0, 1].map(|at| hits.iter().flatten().map(|hits| hits[at]).fold(0, u64::saturating_add));
    let total = members.iter().filter_map(|member| member.statistics.as_ref());
    let total = total.fold(MemberStatistics::default(), sum);
    // A single request can need several retrievals, for example for a page and its directory.
    let hit_ratio =
        CacheCounts::new(total.requests, inside.saturating_sub(outside), ByteCount::ZERO).hit_ratio();
    Ok(ClusterStatus { hit_ratio, members, total, ..ClusterStatus::default() })
}

/// Returns the statistics of the cluster, with the names and places of all known members.
pub(super) async fn cluster(node: &NodeState) -> Result<ClusterStatus> {
    crate::problems::note_connected(node);
    let (status, answered) =
        tokio::join!(collect_statistics(node), crate::cluster::dns::answered_members(node));
    let named = |RosterEntry { peer, profile, role, is_own, is_reachable, other_version, .. }| {
        let mut member = NamedMember::new(
            profile.name,
            peer.to_string(),
            is_own || is_reachable,
            profile.http_port.is_some(),
        );
        member.location = profile.location;
        member.domain = profile.domain;
        member.name_server = profile.has_dns.then_some(true);
        member.in_dns = answered.as_ref().map(|peers| peers.contains(&member.peer_id));
        member.role = Some(match role {
            MemberRole::All => ClusterRole::All,
            MemberRole::Serve => ClusterRole::Serve,
        });
        member.other_version = other_version.map(|version| version.agent);
        let is_away = !member.connected && member.other_version.is_none();
        member.last_seen_s = crate::problems::last_seen(node, &peer).filter(|_| is_away);
        member
    };
    let open_invitations = node.roster.open_invitations().await?;
    Ok(ClusterStatus {
        roster: node.trade.cluster().map(|_| node.roster.members().into_iter().map(named).collect()),
        removed: node.roster.is_removed().then_some(true),
        invitations: open_invitations.try_into().ok().filter(|count| *count > 0),
        dns_name: crate::cluster::dns::delegated_name(&node.records),
        ..status?
    })
}

/// Makes a ticket with which one node can join.
pub(super) async fn invite(node: &NodeState) -> Result<ClusterInvitation> {
    invite_as(node, ClusterInviteParams::new(ClusterRole::All)).await
}

/// Makes a ticket with which one node can join in a role.
pub(super) async fn invite_as(node: &NodeState, params: ClusterInviteParams) -> Result<ClusterInvitation> {
    node.net.reachable_addresses().await?;
    publish(node).await?;
    let invitation = node.roster.invite(to_role(params.role)).await?;
    let addresses = invitation.addresses.iter().map(|address| address.to_vec());
    let ticket = JoinTicket::new(invitation.peer.to_bytes(), addresses, invitation.secret).to_text();
    let ticket = ticket
        .map_err(|error| ApiError::of(ErrorCode::Usage, &error).with_hint("announce fewer addresses"))?;
    Ok(ClusterInvitation::new(ticket, Invitation::LIFETIME.as_secs(), invitation.is_private()))
}

/// Joins the cluster of a ticket, and returns when this node serves its zones.
pub(super) async fn join(
    node: &NodeState,
    params: ClusterJoinParams,
    progress: Reporter,
) -> Result<ClusterChange> {
    let invalid = |error: &dyn std::error::Error| ApiError::of(ErrorCode::Usage, error);
    let ticket = JoinTicket::parse(&params.ticket).map_err(|error| invalid(&error))?;
    if let Some(name) = params.name.as_ref().filter(|name| to_member_name(name) != **name) {
        let error = ApiError::new(ErrorCode::Usage, format!("invalid name {name:?}"));
        return Err(
            error.with_hint("write up to 32 lower-case letters, digits and hyphens, with a letter first")
        );
    }
    let peer = PeerId::from_bytes(&ticket.peer).map_err(|error| invalid(&error))?;
    let addresses = ticket.addresses().filter_map(|address| address.to_vec().try_into().ok()).collect();
    publish(node).await?;
    progress.note("connect", "asking the member that has made the ticket");
    let zones = node.settings.borrow().zones.iter().map(|zone| zone.name().to_owned()).collect();
    let invitation = Invitation { peer, addresses, secret: ticket.secret };
    let name = node.roster.join(invitation, params.name, &zones).await?;
    node.cluster_zones.follow();
    let mut holders = node.records.replicated().await;
    // The connections to the other members are only beginning.
    holders.missing.retain(|name| ClusterRecords(&node.records).has_met(name));
    Ok(ClusterChange::new(name, holders.confirmed, holders.missing))
}

/// Removes a member for good.
pub(super) async fn remove(node: &NodeState, params: ClusterMemberParams) -> Result<ClusterChange> {
    let (name, holders) = node.roster.remove(&params.member, params.force == Some(true)).await?;
    node.cluster_zones.follow();
    Ok(ClusterChange::new(name, holders.confirmed, holders.missing))
}

/// Gives a member another role.
pub(super) async fn set_role(node: &NodeState, params: ClusterRoleParams) -> Result<ClusterChange> {
    let is_forced = params.force == Some(true);
    let (name, holders) = node.roster.set_role(&params.member, to_role(params.role), is_forced).await?;
    Ok(ClusterChange::new(name, holders.confirmed, holders.missing))
}

fn to_role(role: ClusterRole) -> MemberRole {
    if role == ClusterRole::All { MemberRole::All } else { MemberRole::Serve }
}

async fn publish(node: &NodeState) -> Result<()> {
    crate::cluster::publish(node).await.map_err(|error| ApiError::of(ErrorCode::Storage, &error))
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
