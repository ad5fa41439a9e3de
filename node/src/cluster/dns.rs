//! The name for which the members answer DNS queries: its record, this node's name server, and who is in the answers.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use multiaddr::Multiaddr;
use pop_api_error::{ApiError, Result};
use pop_dns::internal::{DnsSocket, DnsZone, Endpoint, HealthChecks, NameServer, parse_name};
use pop_gateway::hosts::HostService;
use pop_net::internal::ip_address;
use pop_rpc::{ClusterDns, ClusterDnsParams, ErrorCode};
use pop_trade::internal::RosterEntry;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::daemon_error::DaemonError;
use crate::node::NodeState;
use crate::tasks::Tasks;

/// The key of the record with the name.
const KEY: &str = "dns/name";
/// How long a member that is in the answers serves on before it stops: three failed checks, and the lifetime of an answer.
const LEAVE_DELAY: Duration = Duration::from_secs(40);
/// The port at which visitors expect HTTPS.
pub(super) const HTTPS_PORT: u16 = 443;
/// The time for the lookup by which `pop doctor` checks the delegation.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Something that keeps the name from working well, and the next step.
type DnsProblem = (String, &'static str);

/// Binds the addresses of `dns_listen`, and starts the tasks of the name server.
pub(super) async fn start(node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
    if node.config.dns_listen.is_empty() {
        return Ok(());
    }
    let (server, mut bound) = (NameServer::new(NonZeroU32::new(node.config.dns_rate)), Vec::new());
    let own = ip_addresses(&node.net.listeners().await.unwrap_or_default());
    for address in &node.config.dns_listen {
        for socket in bind(*address, &own).await? {
            bound.push(socket.address);
            tasks.spawn("name server", Arc::clone(&server).serve(socket, tasks.workers.clone()));
        }
    }
    if let Some(path) = node.config.geo_file.clone() {
        tasks.spawn_endless("geo_file", Arc::clone(&server).follow_geo_file(path));
    }
    tracing::info!(addresses = ?bound, "name server listening");
    tasks.spawn_endless("health checks", follow_members(node.clone(), Arc::clone(&server)));
    node.dns.server.get_or_init(|| (server, bound));
    Ok(())
}

/// Changes or returns the name. If the future is dropped, it may still change.
pub(crate) async fn configure(node: &NodeState, params: ClusterDnsParams) -> Result<ClusterDns> {
    let failed = |error| ApiError::of(ErrorCode::Storage, &error);
    super::publish(node).await.map_err(failed)?;
    let members = node.roster.members();
    if params.off == Some(true) {
        node.records.delete(KEY).await.map_err(failed)?;
    } else if let Some(text) = params.name {
        let usage = |message: String, hint| ApiError::new(ErrorCode::Usage, message).with_hint(hint);
        let name = parse_name(&text)
            .ok_or_else(|| usage(format!("invalid name {text:?}"), "write it like cdn.example.org"))?;
        let domains = members.iter().filter_map(|member| member.profile.domain.clone());
        let mut hosts = domains.clone().chain(node.host_names.borrow().clone());
        let inside = hosts
            .find(|host| host.ends_with(&format!(".{name}")))
            .or_else(|| domains.clone().find(|own| *own == name));
        if let Some(inside) = inside {
            let hint = "choose a name that is used for nothing else, like cdn.example.org";
            return Err(usage(
                format!(
                    "{inside} would no longer resolve, because the members answer only for {name} itself"
                ),
                hint,
            ));
        }
        if name_servers(&members).is_empty() {
            let hint =
                "on each server, set dns_listen to 0.0.0.0:53 and domains to its own name, and restart it";
            return Err(usage("no member is a name server".to_owned(), hint));
        }
        node.records.put(KEY, name.into_bytes()).await.map_err(failed)?;
    }
    let (mut result, missing) = (ClusterDns::default(), node.records.replicated().await.missing);
    result.name = name(node);
    if let Some(name) = &result.name {
        result.records =
            name_servers(&members).iter().map(|server| format!("{name}. NS {server}.")).collect();
        let hosts =
            node.sites.host_names().borrow().clone().into_iter().chain(node.cluster_zones.hosts(true));
        let servers: Vec<_> = members.iter().flat_map(gateways).map(|address| address.ip()).collect();
        result.records.extend(hosts.flat_map(|host| host_records(&host, name, &servers)));
    }
    result.listening =
        node.dns.server.get().iter().flat_map(|(_, bound)| bound).map(ToString::to_string).collect();
    result.warnings =
        problems(node).into_iter().map(|(problem, next)| format!("{problem}; {next}")).collect();
    result
        .warnings
        .extend(missing.iter().map(|member| format!("{member} learns of the name when it connects again")));
    Ok(result)
}

/// Returns the DNS records that lead visitors of `host` to the members, which answer for `name`. The apex of a domain cannot
/// be a CNAME (RFC 1034, section 3.6.2), so it gets the addresses of the `servers`.
fn host_records(host: &str, name: &str, servers: &[IpAddr]) -> Vec<String> {
    let is_apex = host.matches('.').count() == 1 || name.ends_with(&format!(".{host}"));
    if host == name {
        Vec::new()
    } else if is_apex {
        servers.iter().map(|ip| format!("{host}. {} {ip}", if ip.is_ipv4() { "A" } else { "AAAA" })).collect()
    } else {
        vec![format!("{host}. CNAME {name}.")]
    }
}

/// Returns how long this node serves on after a request to stop, unless `shutdown_delay` is set. Without another member in
/// the answers, that would help no visitor.
pub(crate) fn leave_delay(node: &NodeState) -> Duration {
    let members = node.roster.members();
    let has = |is_wanted: fn(&RosterEntry) -> bool| {
        members.iter().any(|member| is_wanted(member) && !gateways(member).is_empty())
    };
    let is_needed = name(node).is_some() && has(|member| member.is_own) && has(|member| member.is_reachable);
    if is_needed && !node.config.is_set("shutdown_delay") { LEAVE_DELAY } else { Duration::ZERO }
}

/// Fails the health checks, and waits until resolvers have forgotten this node. Cancel safe.
pub(crate) async fn leave(node: &NodeState) {
    let delay = leave_delay(node);
    if !delay.is_zero() {
        tracing::info!(delay_s = delay.as_secs(), "leaving the DNS answers before the stop");
        node.dns.is_leaving.store(true, Ordering::Relaxed);
        tokio::time::sleep(delay).await;
    }
}

/// Returns the problems that the records and the health checks show.
pub(super) fn problems(node: &NodeState) -> Vec<DnsProblem> {
    let (Some(name), members) = (name(node), node.roster.members()) else { return Vec::new() };
    let mut problems = Vec::new();
    if name_servers(&members).len() < 2 {
        let next = "set dns_listen and domains on two members";
        problems.push((
            format!("{name} has fewer than two name servers, so one failure takes all sites offline"),
            next,
        ));
    }
    for RosterEntry { profile, .. } in members.iter().filter(|member| gateways(member).is_empty()) {
        if profile.http_port.is_some() && (profile.location.is_some() || profile.domain.is_some()) {
            let next =
                "it needs a public IP address in listen or announce, and a location or a gateway on port 80";
            problems.push((format!("the member {} is not in the answers for {name}", profile.name), next));
        }
    }
    for (member, address) in node.dns.failing.borrow().iter() {
        let next = "check that it runs, and that its firewall lets ports 80 and 443 in";
        problems.push((
            format!("the member {member} fails the health checks at {address}, so it is not in the answers"),
            next,
        ));
    }
    let has_places = members.iter().any(|member| !member.relation.is_near && !gateways(member).is_empty());
    if has_places && node.config.geo_file.is_none() && !node.config.dns_listen.is_empty() {
        problems.push((
            "this name server sends visitors to all places".to_owned(),
            "set geo_file to send them to the nearest",
        ));
    }
    problems
}

/// Returns a problem if the resolver of this machine does not find a member under the name. Cancel safe.
pub(super) async fn check_delegation(node: &NodeState) -> Option<DnsProblem> {
    let (name, members) = (name(node)?, node.roster.members());
    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(format!("{name}.:80"))).await;
    let is_member = |found: SocketAddr| members.iter().flat_map(gateways).any(|own| own.ip() == found.ip());
    let next = "create the records that `pop cluster dns` prints, and let port 53 in for UDP and TCP";
    (!found.is_ok_and(|found| found.is_ok_and(|mut found| found.any(is_member))))
        .then(|| (format!("{name} does not resolve to a member"), next))
}

/// Keeps the answers up to date. Never returns.
async fn follow_members(node: NodeState, server: Arc<NameServer>) {
    let (mut checks, mut ticks, mut changed) =
        (HealthChecks::default(), interval(HealthChecks::INTERVAL), node.records.subscribe_lasting());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (name, members) = (name(&node), node.roster.members());
        let endpoints = members
            .iter()
            .flat_map(|member| gateways(member).into_iter().map(move |address| (member, address)));
        let endpoint = |(member, address): (&RosterEntry, SocketAddr)| Endpoint {
            place: member.profile.place(&member.peer),
            location: member.profile.location.as_ref().and_then(|location| location.parse().ok()),
            address: address.ip(),
            // Behind a NAT, a node may not reach its own public address.
            is_alive: if member.is_own { node.is_ready() } else { checks.is_alive(&address) },
        };
        let zone = |name: &String| {
            DnsZone::new(name, &name_servers(&members), &endpoints.map(endpoint).collect::<Vec<_>>())
        };
        server.set_zone(name.as_ref().map(zone).unwrap_or_default());
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                let others = members.iter().filter(|member| !member.is_own && name.is_some());
                let secure: Vec<_> = others.clone().filter(|member| member.profile.has_https).flat_map(gateways).collect();
                let https_port = |address: &SocketAddr| secure.contains(address).then_some(HTTPS_PORT);
                checks.check(&others.clone().flat_map(gateways).collect::<Vec<_>>(), https_port).await;
                node.dns.failing.send_replace(others.flat_map(|member| failing_addresses(member, &checks)).collect());
            }
            _ = changed.changed() => {}
        }
    }
}

fn failing_addresses(member: &RosterEntry, checks: &HealthChecks) -> Vec<(String, IpAddr)> {
    let failing = gateways(member).into_iter().filter(|address| !checks.is_alive(address));
    failing.map(|address| (member.profile.name.clone(), address.ip())).collect()
}

/// Binds an address. A wildcard stands for each of this node's addresses: on it, answers could come from another address than
/// the one that was asked, and a local resolver may hold the port on loopback.
async fn bind(address: SocketAddr, own: &[IpAddr]) -> Result<Vec<DnsSocket>, DaemonError> {
    let mut sockets = Vec::new();
    let is_meant = |ip: &&IpAddr| {
        address.ip().is_unspecified() && ip.is_ipv6() == address.is_ipv6() && !ip.is_loopback()
    };
    for ip in own.iter().filter(is_meant) {
        // Some are only those of a NAT.
        sockets.extend(DnsSocket::bind(SocketAddr::new(*ip, address.port())).await);
    }
    if sockets.is_empty() {
        let failed = |error: std::io::Error| {
            let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied;
            let next = if is_denied { "; a port below 1024 needs CAP_NET_BIND_SERVICE" } else { "" };
            DaemonError::Dns(format!("cannot listen on {address}: {error}{next}"))
        };
        sockets.push(DnsSocket::bind(address).await.map_err(failed)?);
    }
    Ok(sockets)
}

fn name(node: &NodeState) -> Option<String> {
    parse_name(str::from_utf8(&node.records.get(KEY)?.value).ok()?)
}

fn name_servers(members: &[RosterEntry]) -> Vec<String> {
    let servers = members
        .iter()
        .filter(|member| member.profile.has_dns)
        .filter_map(|member| member.profile.domain.clone());
    servers.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Returns the addresses to which visitors are sent for a member. A gateway for a home network has neither port 80 nor a location.
fn gateways(member: &RosterEntry) -> Vec<SocketAddr> {
    let port = member.profile.http_port.filter(|port| *port == 80 || member.profile.location.is_some());
    ip_addresses(&member.profile.addresses)
        .into_iter()
        .filter_map(|ip| Some(SocketAddr::new(ip, port?)))
        .collect()
}

fn ip_addresses(addresses: &[Multiaddr]) -> Vec<IpAddr> {
    addresses.iter().filter_map(ip_address).collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apex_gets_addresses_and_other_hosts_a_cname() {
        let servers = ["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()];
        let table: [(&str, &[&str]); 4] = [
            ("cdn.example.co.uk", &[]),
            ("www.example.org", &["www.example.org. CNAME cdn.example.co.uk."]),
            ("example.org", &["example.org. A 192.0.2.1", "example.org. AAAA 2001:db8::1"]),
            ("example.co.uk", &["example.co.uk. A 192.0.2.1", "example.co.uk. AAAA 2001:db8::1"]),
        ];
        for (host, expected) in table {
            assert_eq!(host_records(host, "cdn.example.co.uk", &servers), expected);
        }
    }
}
