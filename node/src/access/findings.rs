//! The ways around access entries, and the entries that cannot work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pop_config::internal::server_of;
use pop_gateway::internal::AccessGuard;
use pop_rpc::internal::SubjectFinding;
use pop_rpc::{CheckStatus, Finding};
use pop_serving::internal::AccessRule;
use pop_sites::internal::{has_public_versions, site_guards};
use pop_zones::internal::{GuardedZone, guarded_zones};

use crate::node::NodeState;

/// How long the check waits for the first reading of `geo_file`.
const GEO_TIMEOUT: Duration = Duration::from_secs(3);

/// The findings by their messages, because several zones and previews have the entries of one host.
#[derive(Default)]
struct AccessFindings(BTreeMap<String, SubjectFinding>);

/// Returns all findings, each about its host. Cancel safe.
pub(super) async fn find(node: &NodeState) -> Vec<SubjectFinding> {
    let zones = guarded_zones(&node.zones);
    let sites = site_guards(&node.sites);
    let all: Vec<_> = zones.iter().map(|zone| &zone.guard).chain(&sites).collect();
    if all.iter().any(|guard| has_countries(guard)) {
        let _ = tokio::time::timeout(GEO_TIMEOUT, node.geo.load()).await;
    }
    let mut found = AccessFindings::default();
    all.iter().for_each(|guard| found.check_guard(node, guard));
    for guard in all.iter().filter(|guard| guard.restricts()) {
        found.check_rest_of_host(guard, &zones, &sites);
    }
    for zone in zones.iter().filter(|zone| zone.guard.restricts() && !zone.is_remote) {
        found.check_own_zone(zone, &zones);
    }
    for host in sites.iter().filter(|guard| guard.restricts()).map(|guard| &guard.realm.host) {
        if has_public_versions(&node.sites, host) {
            found.add(
                CheckStatus::Error,
                host,
                format!("versions of {host} are still public by their CIDs"),
                "repeat `pop access add`",
            );
        }
    }
    found.0.into_values().collect()
}

impl AccessFindings {
    fn check_guard(&mut self, node: &NodeState, guard: &AccessGuard) {
        let host = &guard.realm.host;
        if let Some(address) = guard.single_address() {
            let message = format!(
                "nearly all visitors of {host} have the address {address}, so networks, rates and budgets cannot tell them apart"
            );
            self.add(CheckStatus::Warning, host, message, "a proxy must set X-Forwarded-For and be in gateway_proxies; a TCP forwarder must not be in it, nor in gateway_fetch_for");
        }
        if guard.is_closed {
            let message =
                format!("{host} serves nothing, because an access entry is missing or from a newer release");
            self.add(CheckStatus::Error, host, message, "update this node, or run `pop access add` again");
        }
        if has_countries(guard) && !node.geo.is_loaded() && node.settings.borrow().gateway_listen.is_some() {
            let message =
                format!("{host} answers 503 where an entry names a country, because no geo_file is loaded");
            self.add(
                CheckStatus::Error,
                host,
                message,
                "set geo_file to an MMDB file on each member with a gateway, and run `pop restart` there",
            );
        }
        if guard.is_active() && !guard.realm.is_own {
            for member in node.roster.members_without_access() {
                let message = format!("the member {member} does not know the access entries of {host}");
                self.add(
                    CheckStatus::Warning,
                    host,
                    message,
                    "upgrade it; until then, visitors must not be sent there",
                );
            }
        }
    }

    /// Finds the site or the zones that answer paths of a restriction without having it.
    fn check_rest_of_host(&mut self, guard: &AccessGuard, zones: &[GuardedZone], sites: &[Arc<AccessGuard>]) {
        let host = &guard.realm.host;
        let zones = zones.iter().filter(|other| other.zone.name() == host);
        let zones =
            zones.map(|other| (format!("the zone {}", other.zone.label()), other.zone.path(), &other.guard));
        let site = sites
            .iter()
            .filter(|other| other.realm.host == *host)
            .map(|other| (format!("the site {host}"), "/", other));
        let parts: Vec<_> = zones.chain(site).collect();
        for rule in guard
            .rules
            .all()
            .iter()
            .filter(|rule| rule.entry.restricts() && rule.entry.forward_auth.is_none())
        {
            let path = &rule.entry.path;
            let longest = parts
                .iter()
                .map(|(_, prefix, _)| *prefix)
                .filter(|prefix| path.starts_with(prefix))
                .map(str::len)
                .max();
            for (name, prefix, other) in &parts {
                if Some(prefix.len()) >= longest
                    && rule.reaches_below(prefix)
                    && other.entries().all(|entry| *entry != rule.entry)
                {
                    let message = format!("{name} lacks the entry {path} of {host}, so its paths are open");
                    self.add(
                        CheckStatus::Warning,
                        host,
                        message,
                        "repeat `pop access add` for it, on the node that has it",
                    );
                }
            }
        }
    }

    fn check_own_zone(&mut self, own: &GuardedZone, zones: &[GuardedZone]) {
        let host = own.zone.name();
        let server = server_of(own.zone.origin());
        for other in zones.iter().filter(|other| !other.is_remote && server_of(other.zone.origin()) == server)
        {
            let label = other.zone.label();
            let message = if other.zone.name() != host && !other.guard.restricts() {
                format!("the zone {label} has the origin of {host}, but no restriction")
            } else if other.zone.name() == host
                && other.zone.path() != own.zone.path()
                && shows_other_paths(other)
            {
                format!(
                    "the zone {label} shows the origin of {} under other paths, which its entries may not match",
                    own.zone.label()
                )
            } else {
                continue;
            };
            self.add(
                CheckStatus::Warning,
                host,
                message,
                "if it serves the same content, give it entries too, or remove it",
            );
        }
        let has_auth = own.guard.entries().any(|entry| entry.forward_auth.is_some());
        if let Some(error) = own.auth_error.as_ref().filter(|_| has_auth) {
            self.add(
                CheckStatus::Error,
                host,
                format!("the last request for the forward auth of {host} has failed: {error}"),
                "check that server and its URL",
            );
        }
    }

    fn add(&mut self, status: CheckStatus, host: &str, message: String, next_step: &str) {
        let finding = Finding {
            check: "access".to_owned(),
            status,
            message: message.clone(),
            next_step: Some(next_step.to_owned()),
        };
        self.0.insert(message, SubjectFinding::about(host, finding));
    }
}

/// Returns whether a zone changes the paths for its origin, and has restrictions for only some of them.
fn shows_other_paths(found: &GuardedZone) -> bool {
    let is_prefix_kept = format!("{}/", found.zone.origin()).ends_with(found.zone.path());
    !is_prefix_kept && found.guard.entries().any(|entry| entry.restricts() && entry.path != "/*")
}

fn has_countries(guard: &AccessGuard) -> bool {
    guard.rules.all().iter().any(AccessRule::has_countries)
}
