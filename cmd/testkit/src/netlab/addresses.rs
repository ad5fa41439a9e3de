//! The IPv6 addresses of hosts. Each contains the IPv4 address of its host, by which packets are delivered.

use std::net::{Ipv4Addr, Ipv6Addr};

use anyhow::Result;

use super::{Host, run_in_namespace};

/// The first bytes of the IPv6 addresses. Not a reserved range: nodes treat those as private.
const PREFIX: [u8; 2] = [0x26, 0x00];

impl Host {
    /// Returns the IPv6 address that [`Self::enable_ipv6`] adds.
    pub fn ipv6_address(&self) -> Ipv6Addr {
        let [a, b, c, d] = self.address.octets();
        Ipv6Addr::from([PREFIX[0], PREFIX[1], a, b, c, d, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1])
    }

    /// Connects a host without a NAT to the internet with IPv6 too.
    ///
    /// # Errors
    /// Fails for a host behind a NAT, or if the system has no IPv6.
    pub fn enable_ipv6(&self) -> Result<()> {
        let address = format!("{}/128", self.ipv6_address());
        run_in_namespace(&self.namespace, "ip", &["address", "add", &address, "dev", "wan", "nodad"])?;
        run_in_namespace(&self.namespace, "ip", &["-6", "route", "add", "default", "dev", "wan"])
    }
}

/// Returns the IPv4 address of the host that an IP packet is for.
pub(super) fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let octets = match packet.first()? >> 4 {
        4 => packet.get(16..20)?,
        6 => packet.get(24..30)?.strip_prefix(&PREFIX)?,
        _ => return None,
    };
    <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
}
