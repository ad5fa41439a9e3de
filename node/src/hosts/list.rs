//! The list of hosts with their routes, and who can read what. It needs no gateway.

use std::collections::BTreeMap;

use pop_api_error::{ApiError, Result};
use pop_config::{Zone, ZonePolicy};
use pop_rpc::{
    AccessEntry, CidText, ErrorCode, HIDDEN_PASSWORD, HostListParams, ListedHost, ListedHostEntry,
    ListedPreview, ListedRoute, OwnZone, SiteAccess,
};
use pop_web_rules::{ALL_PREVIEWS, AccessRules, Protection, Source, SourcedEntry};
use pop_zones::PublishedZone;

use super::Target;
use super::model::MemberNames;
use crate::node::NodeState;
use crate::protection::ALL_PATHS;

/// The routes and the further names of a host.
#[derive(Default)]
struct HostRoutes {
    zones: Vec<(Zone, ZonePolicy)>,
    /// The zones of the other members.
    published: Vec<PublishedZone>,
    site_aliases: Vec<String>,
    previews: Vec<String>,
}

/// Lists all hosts, or the one with a name. Cancel safe.
pub(crate) async fn list(node: &NodeState, params: HostListParams) -> Result<Vec<ListedHost>> {
    node.records.caught_up().await;
    let mut hosts = find(node, params.host);
    for host in &mut hosts {
        if node.sites.is_site(&host.host) && node.hosts.access(&host.host).is_private() {
            host.published = published_roots(node, &host.host).await;
        }
    }
    Ok(hosts)
}

/// Returns the roots of the versions and previews of a site that this node gives to everyone. Cancel safe.
pub(crate) async fn published_roots(node: &NodeState, site: &str) -> Vec<CidText> {
    let mut roots = node.sites.version_roots(site);
    for preview in node.sites.previews_of(site) {
        roots.extend(node.sites.version_roots(&preview));
    }
    let store = node.store.clone();
    let keep_published =
        move || roots.into_iter().filter(|root| store.is_published(root)).map(CidText).collect::<Vec<_>>();
    // Fails only if the node is stopping.
    node.pool.run(keep_published).await.unwrap_or_default()
}

fn find(node: &NodeState, name: Option<String>) -> Vec<ListedHost> {
    if let Some(name) = name {
        let host = Target::find(node, &name).host;
        let previews = node.sites.previews_of(&host);
        let is_known = super::exists(node, &host) || super::is_for_previews(node, &host);
        return Vec::from_iter(is_known.then(|| describe_one(node, &host, previews)));
    }
    let mut all = zones_by_host(node, None);
    let mut names = node.sites.served_names();
    names.extend(super::protected_names(node));
    let mut with_users = node.users.hosts();
    // The local zone of another member shows here only by its users.
    with_users.retain(|host| {
        !all.contains_key(host)
            && !names.contains(host)
            && node.users.names(host) != node.users.of_other_members(host)
    });
    names.extend(with_users);
    for name in names {
        let is_ended_preview = |site: &&str| node.sites.is_site(site) && !super::has_routes(node, &name);
        let site = node.sites.preview_details(&name).map(|(site, _)| site);
        if let Some(site) = site.or_else(|| pop_sites::site_of(&name).filter(is_ended_preview)) {
            all.entry(site.to_owned()).or_default().previews.push(name.clone());
        } else if let Some(site) = node.sites.alias_target(&name).filter(|_| !super::exists(node, &name)) {
            all.entry(site).or_default().site_aliases.push(name);
        } else {
            all.entry(name).or_default();
        }
    }
    let members = MemberNames::of(node);
    all.into_iter().map(|(name, routes)| describe(node, name, routes, &members)).collect()
}

/// Returns one host, which is empty if it does not exist.
pub(crate) fn describe_one(node: &NodeState, name: &str, previews: Vec<String>) -> ListedHost {
    let routes = HostRoutes {
        site_aliases: node.sites.aliases_of(name),
        previews,
        ..zones_by_host(node, Some(name)).remove(name).unwrap_or_default()
    };
    describe(node, name.to_owned(), routes, &MemberNames::of(node))
}

/// Returns the entries of a host, or the own ones of a preview. Lost ones appear as a password that no visitor knows.
pub(crate) fn shown_entries(node: &NodeState, name: &str) -> Vec<SourcedEntry> {
    let mut shown = node.hosts.access(name).distinct.clone();
    if shown.is_unreadable || node.sites.has_lost_protection(name) {
        let password = Some(HIDDEN_PASSWORD.to_owned());
        shown.add(
            Source::Shared,
            [AccessEntry { path: ALL_PATHS.to_owned(), password, ..AccessEntry::default() }],
        );
    }
    shown.entries
}

/// Returns the entries that apply to a site, a preview or the zones with this name.
pub(crate) fn protection_of(node: &NodeState, name: &str) -> Protection {
    let site = node.sites.preview_details(name).map(|(site, _)| site);
    let target = Target { host: site.unwrap_or(name).to_owned(), preview: site.map(|_| name.to_owned()) };
    let mut protection = target.access(&node.hosts).distinct.clone();
    protection.is_unreadable |= node.sites.has_lost_protection(name);
    protection
}

/// Returns who can read all paths, unless other entries than a password or signed URLs decide that.
pub(crate) fn audience(protection: &Protection) -> Option<SiteAccess> {
    let for_all = || protection.all().filter(|entry| entry.path == ALL_PATHS);
    if for_all().any(|entry| entry.password.is_some()) {
        Some(SiteAccess::Password)
    } else if for_all().any(|entry| entry.signed) {
        Some(SiteAccess::Signed)
    } else {
        (!protection.is_private()).then_some(SiteAccess::Public)
    }
}

/// Returns the [`audience`] of a zone with a path like `api/v1`, for which a public entry may lift the wider ones.
pub(crate) fn audience_below(protection: &Protection, path: &str) -> Option<SiteAccess> {
    let (rules, pattern) = (AccessRules::of(protection), format!("/{path}/*"));
    let is_lifted = !rules.is_closed()
        && rules.covering(&pattern).iter().all(|rule| rule.entry.password.is_none() && !rule.entry.signed);
    audience(protection).filter(|access| *access == SiteAccess::Public || !is_lifted)
}

/// Returns whether there are restrictions that [`audience`] does not name.
pub(crate) fn is_restricted(protection: &Protection) -> bool {
    let is_unnamed = |entry: &AccessEntry| {
        let rest = AccessEntry { password: None, signed: false, ..entry.clone() };
        if entry.path == ALL_PATHS { rest.restricts() } else { entry.restricts() }
    };
    protection.is_unreadable || protection.all().any(is_unnamed)
}

/// Returns the error for a name without routes, entries and users.
pub(crate) fn unknown_host(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no site or zone {name:?}"))
        .with_hint("write only its host name; `pop host` lists them")
}

/// Returns the zones of all members, for all hosts or for one.
fn zones_by_host(node: &NodeState, name: Option<&str>) -> BTreeMap<String, HostRoutes> {
    let mut all = BTreeMap::<String, HostRoutes>::new();
    let own = node.roster.own_id().to_string();
    for found in node.cluster_zones.published(name).into_iter().filter(|found| found.peer != own) {
        all.entry(found.zone.name().to_owned()).or_default().published.push(found);
    }
    let config = node.settings.borrow();
    for zone in config.zones.iter().filter(|zone| name.is_none_or(|name| zone.name() == name)) {
        let policy = config.zone_policy.get(&zone.label()).cloned().unwrap_or_default();
        // These are short forms for entries of the host.
        let policy = ZonePolicy { access: Vec::new(), signed: false, ..policy };
        all.entry(zone.name().to_owned()).or_default().zones.push((zone.clone(), policy));
    }
    all
}

fn describe(node: &NodeState, host: String, routes: HostRoutes, members: &MemberNames) -> ListedHost {
    let HostRoutes { zones, published, site_aliases: mut aliases, mut previews } = routes;
    let mut listed = Vec::from_iter(site_route(node, &host));
    for (zone, policy) in &zones {
        let own =
            OwnZone { setting: zone.to_string(), policy: serde_json::to_value(policy).unwrap_or_default() };
        listed.push(ListedRoute {
            target: zone.origin().to_owned(),
            zone: Some(own),
            ..to_route(zone, policy)
        });
        aliases.extend(policy.aliases.clone());
    }
    for found in &published {
        let holder = members.get(&found.peer);
        let is_same = |route: &&mut ListedRoute| route.kind != "site" && route.path == found.zone.path();
        match listed.iter_mut().find(is_same) {
            Some(route) => route.holders.push(holder),
            None => listed.push(ListedRoute {
                holders: vec![holder],
                cluster: true,
                ..to_route(&found.zone, &found.policy)
            }),
        }
        aliases.extend(found.policy.aliases.clone());
    }
    listed.sort_by(|one, other| one.path.cmp(&other.path));
    for names in [&mut aliases, &mut previews] {
        names.sort();
        names.dedup();
    }
    let with_place = |known: SourcedEntry| ListedHostEntry {
        entry: known.entry.with_hidden_password(),
        settings_of: match &known.source {
            Source::Shared | Source::Preview => None,
            Source::Settings => Some("this node".to_owned()),
            Source::Member(peer) => Some(members.get(peer)),
        },
    };
    let is_closed =
        |name: &str| node.hosts.access(name).distinct.is_unreadable || node.sites.has_lost_protection(name);
    let of_all =
        if previews.is_empty() { Vec::new() } else { shown_entries(node, &format!("{ALL_PREVIEWS}{host}")) };
    let with_entries = |host: String| ListedPreview {
        closed: is_closed(&host),
        access: of_all
            .iter()
            .chain(&shown_entries(node, &host))
            .map(|known| known.entry.with_hidden_password())
            .collect(),
        host,
    };
    ListedHost {
        aliases,
        routes: listed,
        closed: is_closed(&host),
        access: shown_entries(node, &host).into_iter().map(with_place).collect(),
        previews: previews.into_iter().map(with_entries).collect(),
        users: node.users.names(&host),
        published: Vec::new(),
        host,
    }
}

fn site_route(node: &NodeState, host: &str) -> Option<ListedRoute> {
    (node.sites.is_site(host) || node.sites.is_declared(host)).then(|| ListedRoute {
        path: "/".to_owned(),
        kind: "site".to_owned(),
        options: if node.sites.is_stopped(host) { "not served here" } else { "" }.to_owned(),
        target: node.sites.current_number(host).map(|number| number.to_string()).unwrap_or_default(),
        cluster: true,
        ..ListedRoute::default()
    })
}

fn to_route(zone: &Zone, policy: &ZonePolicy) -> ListedRoute {
    ListedRoute {
        path: zone.path().to_owned(),
        kind: if policy.kind.is_some() { "mirror" } else { "zone" }.to_owned(),
        options: policy.summary(),
        cluster: policy.cluster,
        ..ListedRoute::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_host_that_strangers_can_read_whole_is_public() {
        for (entry, expected, has_more) in [
            (json!({"path": "/*", "rate": "1/s"}), Some(SiteAccess::Public), false),
            (json!({"path": "/*", "deny": ["DE"]}), Some(SiteAccess::Public), true),
            (json!({"path": "/*", "password": "set"}), Some(SiteAccess::Password), false),
            (json!({"path": "/*", "signed": true, "login": true}), Some(SiteAccess::Signed), true),
            (json!({"path": "/a/*", "signed": true}), None, true),
        ] {
            let protection = Protection::new(Source::Shared, [serde_json::from_value(entry).unwrap()]);
            assert_eq!((audience(&protection), is_restricted(&protection)), (expected, has_more));
        }
    }

    #[test]
    fn a_zone_below_a_public_path_is_not_said_to_have_the_signatures_of_its_host() {
        let entries = json!([{"path": "/*", "signed": true}, {"path": "/api/*", "public": true}]);
        let entries: Vec<AccessEntry> = serde_json::from_value(entries).unwrap();
        let protection = Protection::new(Source::Shared, entries);
        assert_eq!(audience_below(&protection, "api"), None);
        assert_eq!(audience_below(&protection, "app"), Some(SiteAccess::Signed));
    }
}
