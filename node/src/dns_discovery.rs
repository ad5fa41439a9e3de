//! Finds all nodes behind a DNS name, like the headless service of a Kubernetes StatefulSet.
//!
//! A bootstrap address such as `/dns/pop.default.svc/tcp/41504`, without a peer ID, stands for all nodes at the addresses
//! of this name. They are looked up again at intervals, as nodes are added and get new addresses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt;
use multiaddr::Protocol;
use pop_net::{DialError, Multiaddr, NetHandle, PeerId};

/// The interval between two lookups, and the maximum delay after an error.
const INTERVAL: Duration = Duration::from_secs(30);
/// The delay after the first error. It doubles with each further one.
const MIN_DELAY: Duration = Duration::from_secs(1);
/// The timeout of a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of addresses that are used of one lookup.
const MAX_ADDRESSES: usize = 256;
/// The maximum number of nodes that are dialled at the same time.
const MAX_DIALS: usize = 8;

/// A bootstrap address whose DNS name resolves to the IP addresses of several nodes. All of them listen on the same
/// port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceAddress {
    name: String,
    /// Whether to use IPv4 and IPv6 addresses.
    families: [bool; 2],
    /// The part of the multiaddr after the name.
    transport: Multiaddr,
}

impl ServiceAddress {
    /// Parses a multiaddr with a DNS name and a port for TCP or QUIC. Returns `None` for all others: those with a peer ID
    /// belong to a single node, and WebSocket needs the name for TLS.
    fn new(address: &Multiaddr) -> Option<Self> {
        let mut parts = address.iter();
        let (name, families) = match parts.next()? {
            Protocol::Dns(name) => (name, [true, true]),
            Protocol::Dns4(name) => (name, [true, false]),
            Protocol::Dns6(name) => (name, [false, true]),
            _ => return None,
        };
        let transport: Vec<_> = parts.collect();
        let is_supported = matches!(transport[..], [Protocol::Tcp(_)] | [Protocol::Udp(_), Protocol::QuicV1]);
        is_supported.then(|| Self {
            name: name.into_owned(),
            families,
            transport: transport.into_iter().collect(),
        })
    }

    /// Returns the multiaddr of the node with this IP address, or `None` if the service does not use its family.
    fn with_ip(&self, ip: IpAddr) -> Option<Multiaddr> {
        let [use_ipv4, use_ipv6] = self.families;
        let is_used = if ip.is_ipv4() { use_ipv4 } else { use_ipv6 };
        is_used.then(|| Multiaddr::from(ip).into_iter().chain(&self.transport).collect())
    }
}

/// Splits the bootstrap list into DNS names of several nodes, and addresses of single nodes.
pub(crate) fn split_bootstrap(list: &[Multiaddr]) -> (Vec<ServiceAddress>, Vec<Multiaddr>) {
    let services = list.iter().filter_map(ServiceAddress::new).collect();
    let others = list.iter().filter(|address| ServiceAddress::new(address).is_none()).cloned().collect();
    (services, others)
}

/// Keeps this node connected to all nodes behind a DNS name. Never returns.
pub(crate) async fn run_discovery(service: ServiceAddress, net: NetHandle) {
    let mut nodes = ServiceNodes::new(service, net.local_peer_id());
    loop {
        match look_up(&nodes.service.name).await {
            Ok(found) => connect_all(&mut nodes, found, &net).await,
            Err(error) => {
                if nodes.failures == 0 {
                    tracing::warn!(name = nodes.service.name, %error, "cannot resolve a bootstrap name");
                }
                nodes.on_round_finished(false);
            }
        }
        tokio::time::sleep(nodes.next_lookup_delay(rand::random())).await;
    }
}

/// Resolves a name with the system's resolver.
async fn look_up(name: &str) -> std::io::Result<Vec<IpAddr>> {
    // The port is not used.
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await??;
    Ok(found.map(|address| address.ip()).collect())
}

/// Dials all nodes at the addresses that are not connected, and waits for the results.
async fn connect_all(nodes: &mut ServiceNodes, found: Vec<IpAddr>, net: &NetHandle) {
    let Ok(connected) = net.peers().await else { return };
    let connected: Vec<PeerId> = connected.into_iter().map(|peer| peer.peer).collect();
    let dials = nodes.on_resolved(found, &connected).into_iter().map(|address| async {
        let result = net.dial(address.clone()).await;
        (address, result)
    });
    let mut results = futures::stream::iter(dials).buffer_unordered(MAX_DIALS);
    let mut has_reached_all = true;
    while let Some((address, result)) = results.next().await {
        if let Err(error) = &result
            && *error != DialError::Itself
        {
            has_reached_all = false;
            tracing::debug!(%address, %error, "cannot connect to a node of a service");
        }
        if let Ok(peer) = result {
            net.name_peer(peer, pop_net::NamedBy::BootstrapName);
        }
        nodes.on_dialled(address, result);
    }
    nodes.on_round_finished(has_reached_all);
}

/// The known nodes behind a DNS name, and the time of the next lookup. A state machine without I/O.
struct ServiceNodes {
    service: ServiceAddress,
    local: PeerId,
    /// The node that was last reached at each address.
    known: HashMap<Multiaddr, PeerId>,
    /// The number of consecutive rounds in which the name was not resolved or a node not reached.
    failures: u32,
}

impl ServiceNodes {
    fn new(service: ServiceAddress, local: PeerId) -> Self {
        Self { service, local, known: HashMap::new(), failures: 0 }
    }

    /// Handles the result of a DNS lookup, and returns the addresses to dial: those to which this node is not
    /// connected.
    fn on_resolved(&mut self, found: Vec<IpAddr>, connected: &[PeerId]) -> Vec<Multiaddr> {
        let mut addresses: Vec<_> = found.into_iter().filter_map(|ip| self.service.with_ip(ip)).collect();
        addresses.sort();
        addresses.dedup();
        addresses.truncate(MAX_ADDRESSES);
        self.known.retain(|address, _| addresses.contains(address));
        addresses.retain(|address| {
            let peer = self.known.get(address);
            !peer.is_some_and(|peer| *peer == self.local || connected.contains(peer))
        });
        addresses
    }

    /// Records the result of dialling one of the nodes.
    fn on_dialled(&mut self, address: Multiaddr, result: Result<PeerId, DialError>) {
        match result {
            Ok(peer) => self.known.insert(address, peer),
            Err(DialError::Itself) => self.known.insert(address, self.local),
            Err(_) => self.known.remove(&address),
        };
    }

    /// Handles the end of a DNS lookup and of the connection attempts that followed it. `is_complete` is true if all of
    /// them succeeded.
    fn on_round_finished(&mut self, is_complete: bool) {
        self.failures = if is_complete { 0 } else { self.failures.saturating_add(1) };
    }

    /// Returns the time until the next DNS lookup. `jitter` in `0.0..1.0` changes it by up to 20 %.
    fn next_lookup_delay(&self, jitter: f64) -> Duration {
        let delay = match self.failures.checked_sub(1) {
            None => INTERVAL,
            Some(doublings) => MIN_DELAY.saturating_mul(2_u32.saturating_pow(doublings)).min(INTERVAL),
        };
        delay.mul_f64(0.8 + 0.4 * jitter.clamp(0.0, 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pop_net::{Keypair, NetConfig, NetEvent};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    fn address(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    fn service(text: &str) -> ServiceAddress {
        ServiceAddress::new(&address(text)).unwrap()
    }

    #[test]
    fn only_dns_names_without_a_peer_id_are_services() {
        let peer = format!("/dns/pop.example/tcp/1/p2p/{}", PeerId::random());
        let others = ["/ip4/192.0.2.1/tcp/1", "/dnsaddr/pop.example", "/dns4/pop.example/tcp/443/wss", &peer]
            .map(address);
        let services = ["/dns/pop.example/tcp/1", "/dns6/pop.example/udp/1/quic-v1"].map(address);
        let list = [&others[..], &services[..]].concat();
        assert_eq!(
            split_bootstrap(&list),
            (services.iter().filter_map(ServiceAddress::new).collect(), others.into())
        );
    }

    #[test]
    fn addresses_have_the_transport_and_family_of_the_service() {
        let [ipv4, ipv6]: [IpAddr; 2] = ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
        let quic = service("/dns/pop.example/udp/1/quic-v1");
        assert_eq!(quic.with_ip(ipv4), Some(address("/ip4/192.0.2.1/udp/1/quic-v1")));
        assert_eq!(quic.with_ip(ipv6), Some(address("/ip6/2001:db8::1/udp/1/quic-v1")));
        assert_eq!(service("/dns4/pop.example/tcp/1").with_ip(ipv6), None);
        assert_eq!(service("/dns6/pop.example/tcp/1").with_ip(ipv4), None);
    }

    #[test]
    fn only_addresses_without_a_connected_node_are_dialled() {
        let (local, peer) = (PeerId::random(), PeerId::random());
        let mut nodes = ServiceNodes::new(service("/dns/pop.example/tcp/1"), local);
        let ips: Vec<IpAddr> = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|ip| ip.parse().unwrap()).into();
        let [own, other, down] =
            ips.iter().map(|ip| nodes.service.with_ip(*ip).unwrap()).collect::<Vec<_>>().try_into().unwrap();
        assert_eq!(nodes.on_resolved(ips.clone(), &[]), [own.clone(), other.clone(), down.clone()]);
        nodes.on_dialled(own, Err(DialError::Itself));
        nodes.on_dialled(other.clone(), Ok(peer));
        nodes.on_dialled(down.clone(), Err(DialError::Aborted));
        assert_eq!(nodes.on_resolved(ips.clone(), &[peer]), std::slice::from_ref(&down));
        assert_eq!(nodes.on_resolved(ips.clone(), &[]), [other, down], "the other node has disconnected");
        assert_eq!(nodes.on_resolved(Vec::new(), &[]), []);
        assert_eq!(
            nodes.on_resolved(ips, &[peer]).len(),
            3,
            "addresses can have new nodes after they were gone"
        );
    }

    #[test]
    fn lookups_are_repeated_every_thirty_seconds_and_sooner_after_errors() {
        const EVEN: f64 = 0.5;
        let mut nodes = ServiceNodes::new(service("/dns/pop.example/tcp/1"), PeerId::random());
        let mut delay_after = |is_complete| {
            nodes.on_round_finished(is_complete);
            nodes.next_lookup_delay(EVEN).as_secs()
        };
        assert_eq!(delay_after(true), 30);
        assert_eq!([false; 7].map(&mut delay_after), [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(delay_after(true), 30);
    }

    /// Starts a node without topics and protocols. Its events must be kept, as the network stops without a receiver.
    fn start(listen: Multiaddr, stop: &CancellationToken) -> (NetHandle, mpsc::Receiver<NetEvent>) {
        let config = NetConfig { listen: vec![listen], ..NetConfig::new(Keypair::generate_ed25519()) };
        let (net, events, driver) = pop_net::start(config, stop.clone()).unwrap();
        tokio::spawn(driver);
        (net, events)
    }

    #[tokio::test]
    async fn a_node_connects_to_all_other_nodes_of_its_service() {
        let stop = CancellationToken::new();
        let _stop_at_the_end = stop.clone().drop_guard();
        let (net, _events) = start(address("/ip4/127.0.0.1/tcp/0"), &stop);
        let listeners = net.listeners().await.unwrap();
        let port = listeners[0].iter().nth(1).unwrap();
        let (second, _events) = start(address("/ip4/127.0.0.2").with(port.clone()), &stop);
        let (third, _events) = start(address("/ip4/127.0.0.3").with(port.clone()), &stop);
        for node in [&second, &third] {
            node.listeners().await.unwrap();
        }
        let mut nodes = ServiceNodes::new(service("/dns/pop.example/tcp/1"), net.local_peer_id());
        nodes.service.transport = Multiaddr::empty().with(port);
        let found = || ["127.0.0.1", "127.0.0.2", "127.0.0.3"].map(|ip| ip.parse().unwrap()).into();
        connect_all(&mut nodes, found(), &net).await;
        let mut connected: Vec<_> = net.peers().await.unwrap().iter().map(|peer| peer.peer).collect();
        let mut expected = vec![second.local_peer_id(), third.local_peer_id()];
        connected.sort();
        expected.sort();
        assert_eq!(connected, expected);
        assert_eq!(nodes.on_resolved(found(), &connected), [], "all nodes are connected");
    }
}
