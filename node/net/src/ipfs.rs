//! The peers of the IPFS network, and the choice of the addresses at which strangers may be dialled.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use tokio::time::timeout;

use crate::address::is_public;
use crate::bootstrap::peer_id_of;

/// Maximum number of addresses at which a stranger is dialled.
const MAX_ADDRESSES: usize = 4;
/// Timeout for resolving the host name of a stranger.
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// The configuration of the connections to IPFS peers.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct IpfsConfig {
    /// The entry points to the network. Addresses without a peer ID are ignored.
    pub bootstrap: Vec<Multiaddr>,
    /// Maximum number of connections while this node is not publicly reachable. Many home routers fail with more.
    pub connections_behind_nat: usize,
    /// Maximum number of connections of a public node.
    pub connections: usize,
    /// Time after which a peer to which this node has no stream open is disconnected.
    pub idle: Duration,
}

impl IpfsConfig {
    /// Creates a configuration with the default limits.
    pub const fn new(bootstrap: Vec<Multiaddr>) -> Self {
        Self { bootstrap, connections_behind_nat: 32, connections: 128, idle: Duration::from_secs(20) }
    }

    /// Returns the bootstrap peers, each with all of its addresses.
    pub(super) fn bootstrap_peers(&self) -> Arc<[IpfsPeer]> {
        let mut peers: Vec<IpfsPeer> = Vec::new();
        for (id, address) in self.bootstrap.iter().filter_map(|at| Some((peer_id_of(at)?, at.clone()))) {
            match peers.iter_mut().find(|known| known.id == id) {
                Some(known) => known.addresses.push(address),
                None => peers.push(IpfsPeer::trusted(id, vec![address])),
            }
        }
        peers.into()
    }
}

/// A peer of the IPFS network with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IpfsPeer {
    /// Its peer ID.
    pub id: PeerId,
    /// Its addresses. A connected peer needs none.
    pub addresses: Vec<Multiaddr>,
    /// Whether the owner of this node has named it. Otherwise, it is dialled only at public addresses.
    pub is_trusted: bool,
}

impl IpfsPeer {
    /// Creates a peer whose addresses come from others.
    pub const fn stranger(id: PeerId, addresses: Vec<Multiaddr>) -> Self {
        Self { id, addresses, is_trusted: false }
    }

    /// Creates a peer that the owner of this node has named.
    pub const fn trusted(id: PeerId, addresses: Vec<Multiaddr>) -> Self {
        Self { id, addresses, is_trusted: true }
    }
}

/// Returns the IP addresses of a host, or none if it cannot be resolved.
pub(super) async fn resolve(host: String) -> Vec<IpAddr> {
    let found = timeout(DNS_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.into_iter().flatten().flatten().map(|address| address.ip()).collect()
}

/// Returns the few addresses at which a stranger is dialled: public IP addresses for TCP or QUIC, those of IPv4 first. If there
/// are none, the first host name is resolved here, so that the transport dials the address that was checked.
pub(super) async fn public_addresses<F: Future<Output = Vec<IpAddr>>>(
    announced: &[Multiaddr],
    resolve: impl FnOnce(String) -> F,
) -> Vec<Multiaddr> {
    let usable: Vec<Multiaddr> = announced.iter().filter_map(direct_address).collect();
    let mut public: Vec<Multiaddr> = usable.iter().filter(|address| is_public(address)).cloned().collect();
    if let Some(host) = usable.iter().find_map(host_name).filter(|_| public.is_empty()) {
        let ips = resolve(host.clone()).await;
        for address in usable.iter().filter(|address| host_name(address).as_ref() == Some(&host)) {
            let resolved = ips.iter().filter_map(|ip| address.replace(0, |_| Some((*ip).into())));
            public.extend(resolved.filter(is_public));
        }
    }
    public.sort_by_key(|address| (matches!(address.iter().next(), Some(Protocol::Ip6(_))), address.to_vec()));
    public.dedup();
    public.truncate(MAX_ADDRESSES);
    public
}

/// Returns an address without its peer ID if it is for a direct connection over TCP or QUIC.
fn direct_address(address: &Multiaddr) -> Option<Multiaddr> {
    let parts: Vec<_> = address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect();
    matches!(parts[..], [_, Protocol::Tcp(_)] | [_, Protocol::Udp(_), Protocol::QuicV1])
        .then(|| parts.into_iter().collect())
}

/// Returns the host name at the beginning of an address.
fn host_name(address: &Multiaddr) -> Option<String> {
    match address.iter().next()? {
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => Some(name.into_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn strangers_get_only_public_addresses_also_after_dns() {
        let peer = PeerId::random();
        let (with_id, relayed) =
            (format!("/ip4/1.2.3.4/tcp/1/p2p/{peer}"), format!("/ip4/1.2.3.4/tcp/1/p2p/{peer}/p2p-circuit"));
        let cases: [(&[&str], &[&str]); 7] = [
            (&["/ip4/127.0.0.1/tcp/1", "/ip4/10.0.0.1/udp/1/quic-v1", "/ip6/fd00::1/tcp/1"], &[]),
            (&[&relayed, "/ip4/1.2.3.4/udp/1/quic-v1/webtransport", "/dnsaddr/public.test"], &[]),
            (&["/ip4/1.2.3.4/ip4/10.0.0.1/tcp/1", "/dns4/public.test/tcp/443/tls/ws"], &[]),
            (&["/dns4/private.test/tcp/1"], &[]),
            (&["/dns4/public.test/tcp/1", "/ip4/10.0.0.1/tcp/1"], &["/ip4/5.6.7.8/tcp/1"]),
            (&["/dns4/public.test/tcp/1", &with_id, "/ip4/1.2.3.4/tcp/1"], &["/ip4/1.2.3.4/tcp/1"]),
            (
                &["/ip6/2606:4700::1/tcp/1", "/ip4/1.2.3.4/udp/1/quic-v1"],
                &["/ip4/1.2.3.4/udp/1/quic-v1", "/ip6/2606:4700::1/tcp/1"],
            ),
        ];
        let parse = |all: &[&str]| all.iter().map(|text| text.parse().unwrap()).collect::<Vec<Multiaddr>>();
        let resolve = async |host: String| -> Vec<IpAddr> {
            let public = (host == "public.test").then_some([5, 6, 7, 8]);
            [[192, 168, 1, 1]].into_iter().chain(public).map(IpAddr::from).collect()
        };
        for (announced, expected) in cases {
            assert_eq!(public_addresses(&parse(announced), resolve).await, parse(expected), "{announced:?}");
        }
        let many: Vec<Multiaddr> =
            (1..99).map(|port| format!("/ip4/1.2.3.4/tcp/{port}").parse().unwrap()).collect();
        assert_eq!(public_addresses(&many, resolve).await.len(), MAX_ADDRESSES);
    }
}
