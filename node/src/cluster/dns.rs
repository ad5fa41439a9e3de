//! The name for which the members answer DNS queries: its record, this node's name server, and who is in the answers.

mod answered;
mod cut_off;
mod own_addresses;
mod sockets;

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pop_api_error::{ApiError, Result};
use pop_cluster::dns::{DnsZone, Endpoint, HealthChecks, NameServer, parse_name};
use pop_cluster::records::Records;
use pop_gateway::HostService;
use pop_rpc::{ClusterDns, ClusterDnsParams, ErrorCode};
use pop_trade::{RosterEntry, record_error};
use tokio::time::{MissedTickBehavior, interval, timeout};

pub(crate) use self::answered::answered_members;
use super::public_addresses::PublicAddresses;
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
    let server = NameServer::new(
        NonZeroU32::new(node.config.dns_rate),
        Arc::clone(&node.dns.challenges),
        Arc::clone(&node.geo),
    );
    let sockets = sockets::DnsSockets::bind(node, Arc::clone(&server)).await?;
    tasks.spawn("name server", sockets.serve(tasks.workers.clone()));
    tasks.spawn_endless("health checks", follow_members(node.clone(), Arc::clone(&server)));
    node.dns.server.get_or_init(|| server);
    answered::serve(node);
    own_addresses::serve(node);
    Ok(())
}

/// Changes or returns the name. If the future is dropped, it may still change.
pub(crate) async fn configure(node: &NodeState, params: ClusterDnsParams) -> Result<ClusterDns> {
    super::publish(node).await.map_err(record_error)?;
    let members = node.roster.members();
    if params.off == Some(true) {
        node.records.delete(KEY).await.map_err(record_error)?;
    } else if let Some(text) = params.name {
        let usage = |message: String, hint| ApiError::new(ErrorCode::Usage, message).with_hint(hint);
        let name = parse_name(&text)
            .ok_or_else(|| usage(format!("invalid name {text:?}"), "write it like cdn.example.org"))?;
        let domains = members.iter().filter_map(|member| member.profile.domain.clone());
        let mut hosts = domains.clone().chain(node.host_names.borrow().clone());
        let inside =
            hosts.find(|host| is_below(host, &name)).or_else(|| domains.clone().find(|own| *own == name));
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
        node.records.put(KEY, name.into_bytes()).await.map_err(record_error)?;
    }
    let (mut result, missing) = (ClusterDns::default(), node.records.replicated().await.missing);
    result.name = name(node);
    if let Some(name) = &result.name {
        result.records =
            name_servers(&members).iter().map(|server| format!("{name}. NS {server}.")).collect();
        let servers = server_addresses(&members);
        result.records.extend(cluster_hosts(node).iter().flat_map(|host| host_records(host, name, &servers)));
    }
    result.listening = node.dns.bound.borrow().iter().map(ToString::to_string).collect();
    result.warnings =
        problems(node).into_iter().map(|(problem, next)| format!("{problem}; {next}")).collect();
    result
        .warnings
        .extend(missing.iter().map(|member| format!("{member} learns of the name when it connects again")));
    Ok(result)
}

/// Returns the names that all members serve.
fn cluster_hosts(node: &NodeState) -> Vec<String> {
    let sites = node.sites.host_names().borrow().clone();
    sites.into_iter().chain(node.cluster_zones.hosts(true)).collect()
}

/// Returns whether a host is a subdomain of a name.
pub(crate) fn is_below(host: &str, name: &str) -> bool {
    host.strip_suffix(name).is_some_and(|front| front.ends_with('.'))
}

/// Returns the DNS records that lead visitors of `host` to the members, which answer for `name`. The apex of a domain cannot
/// be a CNAME (RFC 1034, section 3.6.2), so it gets the addresses of the `servers`.
fn host_records(host: &str, name: &str, servers: &[IpAddr]) -> Vec<String> {
    let is_apex = host.matches('.').count() == 1 || name.ends_with(&format!(".{host}"));
    if host == name || is_below(host, name) {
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
    let public = PublicAddresses::new(&members);
    let has = |is_wanted: fn(&RosterEntry) -> bool| {
        members.iter().any(|member| is_wanted(member) && !public.of(&member.profile).is_empty())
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
    let public = PublicAddresses::new(&members);
    for RosterEntry { profile, .. } in &members {
        let message = || format!("the member {} is not in the answers for {name}", profile.name);
        problems.extend(public.advice(profile).map(|next| (message(), next)));
    }
    for host in cluster_hosts(node).iter().filter(|host| is_below(host, &name)) {
        let message = format!("{host} cannot resolve, because the members answer only for {name} itself");
        problems.push((message, "give it a name that is not below that one"));
    }
    for (member, address) in node.dns.failing.borrow().iter() {
        let next = "check that it runs, and that its firewall lets ports 80 and 443 in";
        problems.push((
            format!("the member {member} fails the health checks at {address}, so it is not in the answers"),
            next,
        ));
    }
    for member in node.dns.cut_off.borrow().iter() {
        problems.push((
            format!(
                "the member {member} has no connection to the holders of zones, so it is not in the answers"
            ),
            "check that its firewall lets port 41504 in and out; `pop cluster` there shows its connections",
        ));
    }
    let has_places =
        members.iter().any(|member| !member.relation.is_near && !public.of(&member.profile).is_empty());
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
    let is_member = |found: SocketAddr| server_addresses(&members).contains(&found.ip());
    let next = "create the records that `pop cluster dns` prints, and let port 53 in for UDP and TCP";
    (!found.is_ok_and(|found| found.is_ok_and(|mut found| found.any(is_member))))
        .then(|| (format!("{name} does not resolve to a member"), next))
}

/// Keeps the answers up to date. Never returns.
async fn follow_members(node: NodeState, server: Arc<NameServer>) {
    let (mut checks, mut ticks, mut changed) =
        (HealthChecks::default(), interval(HealthChecks::INTERVAL), node.records.subscribe_lasting());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut dead = Vec::new();
    loop {
        let (name, members) = (name(&node), node.roster.members());
        let public = PublicAddresses::new(&members);
        let gateways = |member: &RosterEntry| public.of(&member.profile);
        let endpoints = members
            .iter()
            .flat_map(|member| gateways(member).into_iter().map(move |address| (member, address)));
        let endpoint = |(member, address): (&RosterEntry, SocketAddr)| Endpoint {
            place: member.profile.place(&member.peer),
            location: member.profile.location.as_ref().and_then(|location| location.parse().ok()),
            address: address.ip(),
            // Behind a NAT, a node may not reach its own public address.
            is_alive: !node.dns.cut_off.borrow().contains(&member.profile.name)
                && if member.is_own {
                    node.is_ready() && !dead.contains(&address.ip())
                } else {
                    checks.is_alive(&address)
                },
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
                let mut failing: Vec<_> = others.flat_map(|member| failing_addresses(member, public, &checks)).collect();
                dead.clear();
                if let Some(own) = members.iter().find(|member| member.is_own && name.is_some()) {
                    dead = own_addresses::find_dead(&node, &members, &gateways(own)).await;
                    failing.extend(dead.iter().map(|address| (own.profile.name.clone(), *address)));
                }
                node.dns.failing.send_replace(failing);
                let is_alive = |member: &RosterEntry| gateways(member).iter().any(|address| checks.is_answering(address));
                node.dns.cut_off.send_replace(cut_off::find(&node, &members, is_alive).await);
            }
            _ = changed.changed() => {}
        }
    }
}

fn failing_addresses(
    member: &RosterEntry,
    public: PublicAddresses,
    checks: &HealthChecks,
) -> Vec<(String, IpAddr)> {
    let failing = public.of(&member.profile).into_iter().filter(|address| !checks.is_alive(address));
    failing.map(|address| (member.profile.name.clone(), address.ip())).collect()
}

/// Returns the name for which the members answer.
pub(crate) fn delegated_name(records: &Records) -> Option<String> {
    parse_name(str::from_utf8(&records.get(KEY)?.value).ok()?)
}

fn name(node: &NodeState) -> Option<String> {
    // Resolvers still ask a removed node, which knows no members. After a refusal, they ask the next server.
    delegated_name(&node.records).filter(|_| !node.roster.is_removed())
}

fn name_servers(members: &[RosterEntry]) -> Vec<String> {
    let servers = members
        .iter()
        .filter(|member| member.profile.has_dns)
        .filter_map(|member| member.profile.domain.clone());
    servers.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Returns the IP addresses at which all members serve the public.
fn server_addresses(members: &[RosterEntry]) -> Vec<IpAddr> {
    let public = PublicAddresses::new(members);
    members.iter().flat_map(|member| public.of(&member.profile)).map(|address| address.ip()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_apex_gets_addresses_and_other_hosts_a_cname() {
        let servers = ["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()];
        let table: [(&str, &[&str]); 5] = [
            ("img.cdn.example.co.uk", &[]),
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
