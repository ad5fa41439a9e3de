//! The choice of the addresses at which a stranger is dialled. Names are resolved here, so that the transport dials the IP
//! address that was checked.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use tokio::time::timeout;

use crate::address::{ip_address, is_public, is_relayed, is_web_socket};
use crate::bootstrap::peer_id_of;
use crate::dns::{pin_host, query_txt};

/// Maximum number of direct addresses at which a stranger is dialled.
const MAX_ADDRESSES: usize = 8;
/// Maximum number of relays of a stranger. Kubo uses two.
const MAX_RELAYS: usize = 2;
/// Maximum number of lookups for `/dnsaddr`, whose records can lead to further ones, and of addresses with a host name.
const MAX_LOOKUPS: usize = 4;
/// Timeout for one lookup in DNS.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// A source of DNS records. A lookup that fails has no records.
pub(crate) trait DnsRecords {
    async fn ips(&self, host: &str) -> Vec<IpAddr>;
    async fn texts(&self, host: &str) -> Vec<Vec<u8>>;
}

/// The resolver of the system.
pub(crate) struct SystemDns;

impl DnsRecords for SystemDns {
    async fn ips(&self, host: &str) -> Vec<IpAddr> {
        let found = timeout(DNS_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
        found.into_iter().flatten().flatten().map(|address| address.ip()).collect()
    }

    async fn texts(&self, host: &str) -> Vec<Vec<u8>> {
        let found = timeout(DNS_TIMEOUT, query_txt(host)).await;
        found.into_iter().flatten().flat_map(|records| crate::dns::texts(&records)).collect()
    }
}

/// Returns whether an address of a stranger can be dialled, as far as that is known without DNS.
pub fn is_dialable(address: &Multiaddr) -> bool {
    let first = first_hop(address);
    let names: Vec<_> = first.protocol_stack().collect();
    let is_supported = matches!(
        names[..],
        [_, "tcp"]
            | [_, "udp", "quic-v1"]
            | [_, "tcp", "ws" | "wss"]
            | [_, "tcp", "tls", "ws"]
            | [_, "tcp", "tls", "sni", "ws"]
    );
    let has_host = is_public(&first) || host_name(&first).is_some();
    (names == ["dnsaddr"] || (is_supported && has_host))
        && (!is_relayed(address) || relay_of(address).is_some())
}

/// Returns the place of an address in the order of dialling: direct ones first, then by the number of round trips.
pub fn dial_order(address: &Multiaddr) -> impl Ord + use<> {
    (is_relayed(address), is_web_socket(address), ip_address(address).is_none_or(|ip| ip.is_ipv6()))
}

/// Returns the relay through which an address leads.
pub(crate) fn relay_of(address: &Multiaddr) -> Option<PeerId> {
    address.iter().zip(address.iter().skip(1)).find_map(|pair| match pair {
        (Protocol::P2p(relay), Protocol::P2pCircuit) => Some(relay),
        _ => None,
    })
}

/// Returns the first relays in these addresses, each with its own addresses.
pub(crate) fn relays(addresses: &[Multiaddr]) -> Vec<(PeerId, Vec<Multiaddr>)> {
    let mut relays: Vec<(PeerId, Vec<Multiaddr>)> = Vec::new();
    for (relay, address) in addresses.iter().filter_map(|at| Some((relay_of(at)?, first_hop(at)))) {
        match relays.iter_mut().find(|(known, _)| *known == relay) {
            Some((_, known)) => known.push(address),
            None => relays.push((relay, vec![address])),
        }
    }
    relays.truncate(MAX_RELAYS);
    relays
}

/// Returns the dialable addresses of a peer, with each `/dnsaddr` replaced by its records for that peer.
pub(crate) async fn expand(peer: PeerId, announced: &[Multiaddr], dns: &impl DnsRecords) -> Vec<Multiaddr> {
    let is_usable = |at: &Multiaddr| is_dialable(at) && peer_id_of(at).is_none_or(|id| id == peer);
    let domain = |address: &Multiaddr| match address.iter().next() {
        Some(Protocol::Dnsaddr(name)) if !is_relayed(address) => Some(format!("_dnsaddr.{name}")),
        _ => None,
    };
    let mut addresses: Vec<_> = announced.iter().filter(|address| is_usable(address)).cloned().collect();
    for _ in 0..MAX_LOOKUPS {
        let Some(host) = addresses.iter().find_map(domain) else { break };
        addresses.retain(|address| domain(address).as_ref() != Some(&host));
        let parse = |text: &Vec<u8>| str::from_utf8(text).ok()?.strip_prefix("dnsaddr=")?.parse().ok();
        addresses.extend(dns.texts(&host).await.iter().filter_map(parse).filter(is_usable));
    }
    addresses.retain(|address| domain(address).is_none());
    addresses
}

/// Returns the direct ones of some dialable addresses with public and allowed IP addresses, the best first.
pub(crate) async fn resolve(
    addresses: &[Multiaddr],
    dns: &impl DnsRecords,
    is_allowed: impl Fn(&Multiaddr) -> bool,
) -> Vec<Multiaddr> {
    let direct = addresses.iter().filter(|address| !is_relayed(address)).map(first_hop);
    let (named, plain): (Vec<_>, Vec<_>) = direct.partition(|address| host_name(address).is_some());
    // Most servers also have a name for browsers, which is not worth a lookup.
    let has_ipv4 = plain.iter().any(|at| !is_web_socket(at) && ip_address(at).is_some_and(|ip| ip.is_ipv4()));
    let named: Vec<_> =
        named.into_iter().filter(|at| !(has_ipv4 && is_automatic_name(at))).take(MAX_LOOKUPS).collect();
    let hosts: Vec<_> = named.iter().filter_map(host_name).collect();
    let ips = join_all(hosts.iter().map(|host| dns.ips(host))).await;
    let mut found: Vec<_> = plain.into_iter().map(|address| (address, None)).collect();
    for ((address, host), ips) in named.iter().zip(hosts).zip(ips) {
        let resolved = ips.into_iter().filter_map(|ip| address.replace(0, |_| Some(ip.into())));
        found.extend(resolved.map(|address| (address, Some(host.clone()))));
    }
    found.retain(|(address, _)| is_public(address) && is_allowed(address));
    found.sort_by_key(|(address, _)| dial_order(address));
    let mut chosen = Vec::new();
    for address in found.into_iter().map(|(address, host)| pin_host(address, host)) {
        if chosen.len() < MAX_ADDRESSES && !chosen.contains(&address) {
            chosen.push(address);
        }
    }
    chosen
}

/// Returns the part of an address before its first peer ID.
fn first_hop(address: &Multiaddr) -> Multiaddr {
    address.iter().take_while(|part| !matches!(part, Protocol::P2p(_))).collect()
}

/// Returns the host name at the beginning of an address.
fn host_name(address: &Multiaddr) -> Option<String> {
    match address.iter().next()? {
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => Some(name.into_owned()),
        _ => None,
    }
}

/// Returns whether the host is a name of Kubo's AutoTLS, which only repeats an IP address of the peer.
fn is_automatic_name(address: &Multiaddr) -> bool {
    host_name(address).is_some_and(|host| host.ends_with(".libp2p.direct"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: &str = "/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA";
    const OTHER: &str = "/p2p/QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N";

    struct TestDns;

    impl DnsRecords for TestDns {
        async fn ips(&self, host: &str) -> Vec<IpAddr> {
            let public = (host != "private.test").then_some([5, 6, 7, 8]);
            [[192, 168, 1, 1]].into_iter().chain(public).map(IpAddr::from).collect()
        }

        async fn texts(&self, host: &str) -> Vec<Vec<u8>> {
            let records = match host {
                "_dnsaddr.a.test" => "/dnsaddr/b.testPEER /ip4/9.9.9.9/tcp/1OTHER /ip4/10.0.0.1/tcp/1PEER",
                "_dnsaddr.b.test" => "/dns4/a.test/tcp/3/wsPEER /dns4/private.test/tcp/1PEER",
                _ => "/dnsaddr/loop.test",
            };
            parse(records).iter().map(|address| format!("dnsaddr={address}").into_bytes()).collect()
        }
    }

    fn parse(list: &str) -> Vec<Multiaddr> {
        list.replace("PEER", PEER)
            .replace("OTHER", OTHER)
            .split_whitespace()
            .map(|at| at.parse().unwrap())
            .collect()
    }

    async fn expanded(list: &str) -> Vec<Multiaddr> {
        expand(peer_id_of(&PEER.parse().unwrap()).unwrap(), &parse(list), &TestDns).await
    }

    #[tokio::test]
    async fn strangers_get_only_public_addresses_also_after_dns() {
        for (announced, expected) in [
            ("/ip4/127.0.0.1/tcp/1 /ip4/10.0.0.1/udp/1/quic-v1 /ip6/fd00::1/tcp/1/ws", ""),
            ("/ip4/1.2.3.4/udp/1/quic-v1/webtransport /ip4/1.2.3.4/tcp/1/tls/http /dnsaddr/loop.test", ""),
            ("/ip4/1.2.3.4/ip4/10.0.0.1/tcp/1 /dns/a.test/tcp/1/ip4/10.0.0.1/tcp/1/ws", ""),
            ("/dns4/private.test/tcp/1 /dns4/private.test/tcp/1/wss", ""),
            ("/ip4/1.2.3.4/tcp/1PEER/ip4/10.0.0.1/tcp/1", "/ip4/1.2.3.4/tcp/1"),
            (
                "/dns4/a.test/tcp/1 /ip4/1.2.3.4/tcp/1PEER /ip4/1.2.3.4/tcp/1",
                "/ip4/1.2.3.4/tcp/1 /ip4/5.6.7.8/tcp/1",
            ),
            ("/dns4/a.libp2p.direct/tcp/1/tls/ws /ip4/1.2.3.4/tcp/1", "/ip4/1.2.3.4/tcp/1"),
            (
                "/ip6/2606:4700::1/tcp/1 /ip4/1.2.3.4/udp/1/quic-v1",
                "/ip4/1.2.3.4/udp/1/quic-v1 /ip6/2606:4700::1/tcp/1",
            ),
            ("/dns4/a.test/tcp/443/wss", "/dns/a.test/tcp/443/ip4/5.6.7.8/tcp/443/wss"),
            ("/ip4/1.2.3.4/tcp/1/tls/sni/a.test/ws", "/dns/a.test/tcp/1/ip4/1.2.3.4/tcp/1/tls/sni/a.test/ws"),
            ("/dnsaddr/a.test", "/dns/a.test/tcp/3/ip4/5.6.7.8/tcp/3/ws"),
        ] {
            assert_eq!(
                resolve(&expanded(announced).await, &TestDns, |_| true).await,
                parse(expected),
                "{announced}"
            );
        }
        let many: String = (1..99).map(|port| format!("/ip4/1.2.3.4/tcp/{port} ")).collect();
        assert_eq!(resolve(&parse(&many), &TestDns, |_| true).await.len(), MAX_ADDRESSES);
        assert_eq!(resolve(&parse("/dns4/a.test/tcp/443/wss"), &TestDns, |_| false).await, []);
    }

    #[tokio::test]
    async fn only_public_relays_with_a_peer_id_are_used() {
        let announced = "/ip4/10.0.0.1/tcp/1OTHER/p2p-circuit /ip4/1.2.3.4/tcp/1/p2p-circuit /ip4/1.2.3.4/tcp/2OTHER/p2p-circuitPEER";
        let relay = peer_id_of(&OTHER.parse().unwrap()).unwrap();
        assert_eq!(relays(&expanded(announced).await), [(relay, parse("/ip4/1.2.3.4/tcp/2"))]);
    }
}
