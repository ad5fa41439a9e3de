//! The sites and zones at one moment, and the guards that a request passes on the way to them.
//!
//! A request passes the guard of the host that has its route. If its name belongs to another host, it passes that guard too: a
//! wildcard or a zone for every host can answer a name that has a protection of its own.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use pop_cluster::hosts::Hosts;
use pop_config::matches_wildcard;
use pop_server::{AccessGuard, Claim, ClaimSource, HostTable, LOGIN_PATH, Owner, Route, Target};
use pop_web_rules::{Source, SpelledPath};
use tokio::sync::watch;

use super::claim::{HostClaim, Reach, SiteName, ZoneName};
use crate::cluster::own_names;
use crate::guards::Guards;
use crate::node::NodeState;

/// The claims of all sites and zones. A change of any of them, or of any protection, makes a new table.
pub(super) struct Table {
    pub(super) hosts: HostTable<HostClaim>,
    /// The route for all mirrors of registries, if there is any.
    pub(super) registries: Option<Arc<Route>>,
    /// Whether the node has members, and has not learned yet what they wrote while it was off.
    pub(super) is_behind: bool,
    /// The path of a zone for each name that has one for a part of its paths.
    parts: HashMap<String, String>,
    /// The names that have a site, or a zone for the cluster. They are listed only while the node is behind.
    shared: HashSet<String>,
    protections: Hosts,
    guards: Guards,
    /// The names that may have entries, from the first request that needs them.
    protected: OnceLock<BTreeSet<String>>,
    /// A receiver for each source, from before that was read. A change is marked before it is confirmed, so the request after
    /// a deploy cannot find the old table.
    changes: [watch::Receiver<()>; 4],
}

impl Table {
    pub(super) fn read(node: &NodeState, gateway_hosts: &[String], domains: &[String]) -> Self {
        let is_behind = !node.records.is_caught_up() && node.roster.links().has_members();
        let lasting = node.records.subscribe_lasting();
        let settings = node.hosts.subscribe();
        node.zones.follow_guards();
        let changes = [lasting, settings, node.cluster_zones.subscribe(), node.sites.subscribe_served()];
        let mut hosts = own_names::host_table(gateway_hosts, domains);
        let mut parts = HashMap::new();
        let mut shared = HashSet::new();
        for claim in node.zones.claims() {
            let is_from_seed = own_names::is_from_seed(node, &claim);
            for name in claim.names() {
                if let Some(name) = name.filter(|_| claim.path() != "/") {
                    parts.entry(name.to_owned()).or_insert_with(|| claim.path().to_owned());
                }
                shared.extend(
                    name.filter(|_| is_behind && claim.source() != ClaimSource::Settings).map(str::to_owned),
                );
                let zone = ZoneName {
                    claim: claim.clone(),
                    is_from_seed,
                    reach: Reach::of(name),
                    route: OnceLock::new(),
                };
                hosts.insert(name, HostClaim::Zone(zone));
            }
        }
        for name in node.sites.served_names() {
            if hosts.is_own_name(&name) && node.sites.is_from_member(&name) {
                continue;
            }
            let site = SiteName::new(node.sites.clone(), node.guards.clone(), name.clone());
            hosts.insert(Some(&name), HostClaim::Site(site));
            shared.extend(is_behind.then_some(name));
        }
        Self {
            hosts,
            registries: node.zones.registries_route(),
            is_behind,
            parts,
            shared,
            protections: node.hosts.clone(),
            guards: node.guards.clone(),
            protected: OnceLock::new(),
            changes,
        }
    }

    pub(super) fn is_current(&self, node: &NodeState) -> bool {
        // The node has the senders, so no channel is closed.
        let has_changed = self.changes.iter().any(|changes| changes.has_changed().unwrap_or(false));
        let has_caught_up = self.is_behind && node.records.is_caught_up();
        !has_changed && !has_caught_up
    }

    /// Returns whether members can change the protection of a name. Only a table that is behind knows that.
    pub(super) fn is_shared(&self, name: &str) -> bool {
        self.shared.contains(name)
    }

    /// Returns the route of the claim that owns a name and a path.
    pub(super) fn route(&self, claim: &HostClaim, name: &str, path: &str) -> Option<Arc<Route>> {
        match claim {
            HostClaim::Zone(zone) => Some(self.zone_route(zone, name)),
            HostClaim::Site(site) => {
                let route = &site.load()?.route;
                let is_preview = matches!(&route.target, Target::Site(served) if served.terms.is_preview);
                let of_site = if is_preview { self.zone_of_site(site.guard(), path) } else { None };
                Some(of_site.unwrap_or_else(|| Arc::clone(route)))
            }
        }
    }

    /// Returns the route for the login page of a name whose login only a zone for a part of its paths has.
    pub(super) fn login_route(&self, name: &str) -> Option<Arc<Route>> {
        let with_login = |path: &str| {
            let (Owner::Exact(claim) | Owner::Wildcard(claim)) = self.hosts.owner(name, path)?;
            self.route(claim, name, path)
                .filter(|route| route.settings.guards().any(|guard| guard.has_login()))
        };
        let part = self.parts.get(name)?;
        with_login(LOGIN_PATH).or_else(|| with_login(part))
    }

    /// Returns the route from a preview with this guard to the zone that has a path of its site, if one has.
    fn zone_of_site(&self, preview: &Arc<AccessGuard>, path: &str) -> Option<Arc<Route>> {
        let site = &preview.realm.host;
        let Owner::Exact(HostClaim::Zone(zone)) = self.hosts.owner(site, path)? else { return None };
        if zone.claim.path() == "/" {
            return None;
        }
        let guards = self.guards_of(site);
        let needs_site = !has_secret_for_zone(preview, zone.claim.path(), path)
            && guards
                .iter()
                .any(|guard| guard.realm.host == *site && has_replaced_secret(guard, preview, path));
        Some(zone.claim.route_behind(&guards, (!needs_site).then_some(preview)))
    }

    fn zone_route(&self, zone: &ZoneName, name: &str) -> Arc<Route> {
        let for_name = |name: &str| zone.claim.route_behind(&self.guards_of(name), None);
        let for_all = zone.route.get_or_init(|| {
            let own = zone.claim.route();
            let is_own_host = |name: &str| own.guard().is_some_and(|guard| guard.realm.host == name);
            let is_root = zone.claim.path() == "/";
            let others = || self.protected().iter().filter(move |name| !is_own_host(name));
            let depends_on_name = match &zone.reach {
                Reach::Name(name) if is_root && is_own_host(name) => false,
                Reach::Name(name) => return Some(for_name(name)),
                Reach::Wildcard(wildcard) if is_root => others().any(|name| {
                    let is_below = matches_wildcard(wildcard, name.trim_start_matches("*."));
                    name == wildcard || (is_below && !self.hosts.has_all_paths(name))
                }),
                Reach::Wildcard(_) | Reach::EveryHost => others().next().is_some(),
            };
            (!depends_on_name).then(|| Arc::clone(own))
        });
        for_all.clone().unwrap_or_else(|| for_name(name))
    }

    /// Returns the guards of the hosts to which a name belongs: its own, that of its route for `/`, and without such a route of
    /// its own those of the wildcards above it.
    fn guards_of(&self, name: &str) -> Vec<Arc<AccessGuard>> {
        let protected = self.protected();
        let is_active = |guard: &&Arc<AccessGuard>| guard.is_active();
        let of_host = |name: &str| protected.contains(name).then(|| self.guards.of_host(name));
        let root = self.hosts.owner(name, "/").map(|(Owner::Exact(claim) | Owner::Wildcard(claim))| claim);
        let zone = match root {
            Some(HostClaim::Site(site)) => {
                return Vec::from_iter(Some(site.guard()).filter(is_active).cloned());
            }
            Some(HostClaim::Zone(zone)) => Some(zone),
            None => None,
        };
        let mut guards = Vec::from_iter(of_host(name));
        let widest = match zone.map(|zone| &zone.reach) {
            Some(Reach::Name(_)) => 0,
            Some(Reach::Wildcard(wildcard)) => wildcard.len(),
            Some(Reach::EveryHost) | None => 1,
        };
        if widest > 0 {
            // Wildcards come first in the order of names.
            let wildcards = protected.iter().take_while(|name| name.starts_with('*'));
            let above =
                wildcards.filter(|wildcard| wildcard.len() >= widest && matches_wildcard(wildcard, name));
            guards.extend(above.map(|wildcard| self.guards.of_host(wildcard)));
        }
        let of_root = zone.into_iter().flat_map(|zone| zone.claim.route().settings.guards());
        guards.extend(of_root.filter(is_active).cloned());
        guards
    }

    fn protected(&self) -> &BTreeSet<String> {
        self.protected.get_or_init(|| self.protections.protected_names())
    }
}

/// Returns whether a site needs a secret for a path that a preview has replaced. That of a preview is for its own files, but a zone
/// would give it the live responses.
fn has_replaced_secret(site: &AccessGuard, preview: &AccessGuard, path: &str) -> bool {
    let path = SpelledPath::new(path);
    let mut secrets = site.rules.in_force(&path, |entry| entry.password.is_some() || entry.signed);
    secrets.any(|(_, rule)| preview.entries().all(|entry| *entry != rule.entry))
}

/// Returns whether a preview has a secret for a path in an entry that names the zone with this `prefix`, and so gives it that zone.
fn has_secret_for_zone(preview: &AccessGuard, prefix: &str, path: &str) -> bool {
    let path = SpelledPath::new(path);
    let mut secrets = preview.rules.in_force(&path, |entry| entry.password.is_some() || entry.signed);
    secrets.any(|(_, rule)| rule.source == Source::Preview && rule.entry.path.starts_with(prefix))
}
