//! Which of a name server's own addresses are dead. Behind a NAT, it may not reach any of them, so it asks the other name servers.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use pop_trade::RosterEntry;

use crate::node::NodeState;

const SERVICE: &str = "dns-failing";
/// Less than the time between two rounds of checks.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Tells other members from now on which addresses fail this node's checks.
pub(super) fn serve(node: &NodeState) {
    let answering = node.clone();
    node.roster.links().serve_calls(SERVICE, move |_, _| {
        std::future::ready(serde_json::to_vec(&*answering.dns.failing.borrow()).unwrap_or_default().into())
    });
}

/// Returns the dead ones among this node's `addresses`. Cancel safe.
pub(super) async fn find_dead(
    node: &NodeState,
    members: &[RosterEntry],
    addresses: &[SocketAddr],
) -> Vec<IpAddr> {
    let own = Vec::from_iter(addresses.iter().map(SocketAddr::ip));
    if !own.iter().any(|address| relatives(&own, address).next().is_some()) {
        return Vec::new();
    }
    let servers =
        members.iter().filter(|member| member.profile.has_dns && !member.is_own && member.is_reachable);
    let answers =
        node.roster.call(servers.map(|member| member.peer).collect(), SERVICE, Bytes::new(), TIMEOUT).await;
    let parse = |answer: Bytes| serde_json::from_slice::<Vec<(String, IpAddr)>>(&answer).ok();
    let reports = answers.into_iter().filter_map(|(_, answer)| parse(answer.ok()?));
    let reports =
        Vec::from_iter(reports.map(|report| report.into_iter().map(|(_, address)| address).collect()));
    judge(&own, &reports)
}

/// Returns the addresses that fail for all reporters, while another one of the same family passes for one of them. Otherwise,
/// the fault may be that of their networks.
fn judge(own: &[IpAddr], reports: &[Vec<IpAddr>]) -> Vec<IpAddr> {
    let fails = |address: &IpAddr| reports.iter().all(|failing| failing.contains(address));
    let is_dead = |address: &&IpAddr| fails(address) && !relatives(own, address).all(fails);
    own.iter().filter(is_dead).copied().collect()
}

/// Returns the other addresses of the same family.
fn relatives<'a>(own: &'a [IpAddr], address: &'a IpAddr) -> impl Iterator<Item = &'a IpAddr> {
    own.iter().filter(move |other| *other != address && other.is_ipv4() == address.is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn an_address_is_dead_if_all_others_reach_only_another_one_of_its_family() {
        let cases: [(&[&str], &str); 6] = [
            (&["11.0.0.1"], "11.0.0.1"),
            (&["11.0.0.1 12.0.0.1", "11.0.0.1 11.0.0.2"], "11.0.0.1"),
            (&["11.0.0.1", ""], ""),
            (&["11.0.0.1 11.0.0.2"], ""),
            (&["2600::1"], ""),
            (&[], ""),
        ];
        for (reports, expected) in cases {
            let reports = Vec::from_iter(reports.iter().map(|report| addresses(report)));
            assert_eq!(
                judge(&addresses("11.0.0.1 11.0.0.2 2600::1"), &reports),
                addresses(expected),
                "{reports:?}"
            );
        }
    }
}
