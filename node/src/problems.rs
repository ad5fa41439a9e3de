//! The problems of the node's job that are cheap to find. `pop doctor` has their next steps.

use std::collections::BTreeSet;

use pop_net::PeerId;
use pop_rpc::ZoneEntry;
use pop_task::unix_seconds;
use pop_trade::internal::RosterEntry;

use crate::node::NodeState;

/// The finding for a node that listens only on loopback.
pub(crate) const ONLY_THIS_MACHINE: &str = "the node listens only on this machine";
/// How long a member with the seed of this node counts as missing. The cluster may have been made smaller.
const SEED_MEMBER_ABSENCE_S: u64 = 86_400;
/// The number of errors in a row from which an origin that answers counts as failing.
const ERRORS_IN_A_ROW: u64 = 3;

/// Something that keeps the node from doing its job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    /// `origin`, `certificate`, `site`, `gateway` or `member`; in metrics also `store` and `wallet`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
}

impl Problem {
    /// Returns whether it is one of the site or zone with this name and host.
    pub(crate) fn concerns(&self, name: &str, host: &str) -> bool {
        self.kind != "member" && (self.name == name || (self.kind == "certificate" && self.name == host))
    }

    pub(crate) fn log(&self) {
        let name = self.name.as_str();
        match self.kind {
            "origin" => tracing::warn!(zone = name, "the origin is failing"),
            "certificate" => {
                tracing::warn!(domains = name, "the certificate is missing, invalid or expires soon")
            }
            "site" => tracing::warn!(site = name, "the node lacks the files of a site"),
            "member" => tracing::warn!(member = name, "a member of the cluster is not connected"),
            _ => tracing::warn!("this node has no gateway, so it does not serve its sites and zones"),
        }
    }
}

/// Returns the current problems.
pub(crate) fn find(node: &NodeState) -> BTreeSet<Problem> {
    let of = |kind| move |name| Problem { kind, name };
    let name = |zone: ZoneEntry| {
        if zone.path != "/" && zone.zone.contains('.') { zone.zone + &zone.path } else { zone.zone }
    };
    let origins = node.zones.stats().into_iter().filter(is_failing).map(name);
    let certificates =
        crate::certificates::list(node).into_iter().filter(|entry| entry.problem(unix_seconds()).is_some());
    let lacks_gateway = node.config.gateway_listen.is_none()
        && crate::settings_check::check_hosts(node).iter().any(|finding| finding.check == "gateway");
    let problems =
        origins.map(of("origin")).chain(certificates.map(|entry| entry.name).map(of("certificate")));
    problems
        .chain(node.sites.failing().into_iter().map(of("site")))
        .chain(lacks_gateway.then(String::new).map(of("gateway")))
        .chain(missing_members(node).into_iter().map(|member| member.profile.name).map(of("member")))
        .collect()
}

/// Returns whether the last request to the origin of a zone got no response, or the last few got errors.
pub(crate) const fn is_failing(zone: &ZoneEntry) -> bool {
    zone.origin_error.is_some() || zone.origin_errors_in_a_row >= ERRORS_IN_A_ROW
}

/// Returns the members that should be connected, but are not.
pub(crate) fn missing_members(node: &NodeState) -> Vec<RosterEntry> {
    let mut members = node.roster.members();
    let has_address = members.iter().any(|member| member.is_own && !member.profile.addresses.is_empty());
    let is_expected = |member: &RosterEntry| {
        if member.relation.has_seed {
            return last_seen(node, &member.peer)
                .is_some_and(|seen| unix_seconds().saturating_sub(seen) < SEED_MEMBER_ABSENCE_S);
        }
        // Two homes cannot reach each other, and need not.
        has_address || !member.profile.addresses.is_empty()
    };
    members.retain(|member| !member.is_own && !member.is_reachable && is_expected(member));
    members
}

/// Returns when a member was last connected, in seconds since 1970.
pub(crate) fn last_seen(node: &NodeState, member: &PeerId) -> Option<u64> {
    node.seen_members.lock().ok()?.get(member).copied()
}

/// Notes that the connected members are seen now.
pub(crate) fn note_connected(node: &NodeState) {
    let connected = node.roster.members().into_iter().filter(|member| member.is_reachable);
    note_seen(node, connected.map(|member| (member.peer, unix_seconds())));
}

pub(crate) fn note_seen(node: &NodeState, times: impl Iterator<Item = (PeerId, u64)>) {
    if let Ok(mut seen) = node.seen_members.lock() {
        seen.extend(times);
    }
}
