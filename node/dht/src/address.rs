//! The addresses in records: which of them can be dialled, and from where.

use multiaddr::{Multiaddr, Protocol};
use pop_limiter::is_public_address;

/// Returns whether the host of an address is a name or a public IP address.
pub(crate) fn is_public(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => is_public_address(ip.into()),
        Some(Protocol::Ip6(ip)) => is_public_address(ip.into()),
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)) => true,
        Some(_) | None => false,
    }
}

/// Returns whether an address leads through a relay.
pub(crate) fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Returns whether an address is public and direct, and uses TCP or QUIC. IPFS peers also list many addresses for browsers.
pub(crate) fn is_dialable(address: &Multiaddr) -> bool {
    let transport: Vec<_> = address.protocol_stack().skip(1).filter(|name| *name != "p2p").collect();
    is_public(address) && matches!(transport[..], ["tcp"] | ["udp", "quic-v1"])
}

/// Returns the network of an address that one operator may easily fill: a /16 for IPv4, and a /32 for IPv6.
pub(crate) fn network(address: &Multiaddr) -> Option<Vec<u8>> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.octets()[..2].to_vec()),
        Protocol::Ip6(ip) => Some(ip.octets()[..4].to_vec()),
        _ => None,
    }
}
