//! The addresses at which the members serve the public. The DNS answers, the printed records, the health checks and
//! `pop doctor` all use this list.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use multiaddr::Multiaddr;
use pop_net::ip_address;
use pop_task::limiter::is_public_address;
use pop_trade::{MemberProfile, RosterEntry};

/// The rule for the members of one cluster.
#[derive(Clone, Copy)]
pub(super) struct PublicAddresses {
    /// Whether visitors expect HTTPS, because a name server has it.
    needs_https: bool,
    /// Whether any member has a public address. Visitors then come from the internet, and reach no private one.
    needs_public: bool,
}

impl PublicAddresses {
    pub(super) fn new(members: &[RosterEntry]) -> Self {
        Self::of_profiles(members.iter().map(|member| &member.profile))
    }

    fn of_profiles<'a>(profiles: impl Iterator<Item = &'a MemberProfile> + Clone) -> Self {
        let needs_https = profiles.clone().any(|profile| profile.has_dns && profile.has_https);
        let any = Self { needs_https, needs_public: false };
        let needs_public =
            profiles.flat_map(|profile| any.of(profile)).any(|address| is_public_address(address.ip()));
        Self { needs_public, ..any }
    }

    /// Returns the addresses to which visitors are sent for a member, with its port for plain HTTP.
    pub(super) fn of(self, profile: &MemberProfile) -> Vec<SocketAddr> {
        // A gateway for a home network has neither port 80 nor a location.
        let port = profile.http_port.filter(|port| *port == 80 || profile.location.is_some());
        let port = port.filter(|_| profile.has_https || !self.needs_https);
        let usable =
            profile.gateway_addresses.iter().filter(|ip| !self.needs_public || is_public_address(**ip));
        usable.filter_map(|ip| Some(SocketAddr::new(*ip, port?))).collect()
    }

    /// Returns the next step for a member that looks like a public server, but gets no visitors.
    pub(super) fn advice(self, profile: &MemberProfile) -> Option<&'static str> {
        // A home often has a public IPv6 address.
        let has_public_ipv4 =
            ip_addresses(&profile.addresses).into_iter().any(|ip| ip.is_ipv4() && is_public_address(ip));
        let is_server = profile.location.is_some()
            || profile.domain.is_some()
            || (has_public_ipv4 && profile.http_port == Some(80));
        if profile.http_port.is_none() || !is_server || !self.of(profile).is_empty() {
            None
        } else if self.needs_https && !profile.has_https {
            Some("it has no HTTPS on port 443; run `pop serve NAME` there, with a name of its own")
        } else {
            Some(
                "it needs a public IP address in listen or announce, a gateway that listens there, and port 80 or a location",
            )
        }
    }
}

/// Returns those of a node's addresses at which its listener for HTTP accepts connections, and that for HTTPS if it has one.
pub(super) fn with_listeners(
    addresses: &[Multiaddr],
    http: Option<IpAddr>,
    https: Option<IpAddr>,
) -> Vec<IpAddr> {
    let mut ips = ip_addresses(addresses);
    ips.retain(|ip| {
        http.is_some_and(|listener| accepts(listener, *ip))
            && https.is_none_or(|listener| accepts(listener, *ip))
    });
    ips
}

pub(super) fn ip_addresses(addresses: &[Multiaddr]) -> Vec<IpAddr> {
    addresses.iter().filter_map(ip_address).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns whether connections to an address can arrive at a listener.
fn accepts(listener: IpAddr, address: IpAddr) -> bool {
    if listener.is_unspecified() {
        return listener.is_ipv6() || address.is_ipv4();
    }
    let may_be_behind_nat = listener.is_ipv4() && !listener.is_loopback() && !is_public_address(listener);
    listener == address || (may_be_behind_nat && address.is_ipv4() && is_public_address(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: [&str; 3] = ["/ip4/11.0.0.1/tcp/1", "/ip4/11.0.0.2/tcp/1", "/ip6/2600::1/tcp/1"];

    fn addresses() -> Vec<Multiaddr> {
        ADDRESSES.map(|text| text.parse().unwrap()).into()
    }

    #[test]
    fn an_address_needs_both_listeners() {
        for (http, https, expected) in [
            ("::", "::", "11.0.0.1 11.0.0.2 2600::1"),
            ("0.0.0.0", "", "11.0.0.1 11.0.0.2"),
            ("::", "0.0.0.0", "11.0.0.1 11.0.0.2"),
            ("11.0.0.2", "::", "11.0.0.2"),
            ("10.0.0.7", "", "11.0.0.1 11.0.0.2"),
            ("127.0.0.1", "", ""),
            ("", "", ""),
        ] {
            let found = with_listeners(&addresses(), http.parse().ok(), https.parse().ok());
            assert_eq!(
                found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
                expected,
                "{http} {https}"
            );
        }
    }

    #[test]
    fn private_addresses_count_only_while_no_member_serves_at_a_public_one() {
        let member = |addresses: &str, http_port| MemberProfile {
            gateway_addresses: addresses.split(' ').map(|address| address.parse().unwrap()).collect(),
            http_port,
            ..MemberProfile::default()
        };
        for (other, expected) in [
            (member("10.0.0.2", Some(80)), "10.0.0.1 fd00::1 10.0.0.2"),
            (member("10.0.0.2 11.0.0.2", Some(80)), "11.0.0.2"),
            (member("11.0.0.2", None), "10.0.0.1 fd00::1"),
        ] {
            let members = [member("10.0.0.1 fd00::1", Some(80)), other];
            let public = PublicAddresses::of_profiles(members.iter());
            let all =
                members.iter().flat_map(|member| public.of(member)).map(|address| address.ip().to_string());
            assert_eq!(Vec::from_iter(all).join(" "), expected);
        }
    }

    #[test]
    fn a_member_without_https_is_left_out_and_only_a_server_gets_advice() {
        let server = MemberProfile {
            addresses: addresses(),
            gateway_addresses: ip_addresses(&addresses()),
            http_port: Some(80),
            ..MemberProfile::default()
        };
        let home = MemberProfile { addresses: addresses().split_off(2), ..server.clone() };
        let secure = MemberProfile { has_https: true, ..server.clone() };
        for (profile, needs_https, count, has_advice) in [
            (&server, false, 3, false),
            (&server, true, 0, true),
            (&home, true, 0, false),
            (&secure, true, 3, false),
        ] {
            let public = PublicAddresses { needs_https, needs_public: true };
            assert_eq!(
                (public.of(profile).len(), public.advice(profile).is_some()),
                (count, has_advice),
                "{profile:?}"
            );
        }
    }
}
