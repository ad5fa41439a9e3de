//! The refusal of a change that would take visitors from another member's zone.
//!
//! It asks the table of hosts before and after the change, as this node sees it and as a third member does.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_config::host::Host;
use pop_config::{Zone, ZonePolicy};
use pop_rpc::ErrorCode;
use pop_server::{Claim, ClaimSource, HostTable, Owner};

use super::model::MemberNames;
use crate::node::NodeState;

/// A zone or a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HostRoute {
    label: String,
    /// `None` stands for every host. The mirror of a registry has no name.
    names: Vec<Option<String>>,
    path: String,
    source: ClaimSource,
    /// The name of its member, if that is another one.
    holder: Option<String>,
}

/// A route as one member sees it.
struct SeenRoute<'a> {
    route: &'a HostRoute,
    source: ClaimSource,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    ThisNode,
    ThirdMember,
}

/// A request that another route would get.
struct Takeover<'a> {
    name: &'a str,
    path: &'a str,
    loser: &'a HostRoute,
}

impl HostRoute {
    /// Returns the route of a site, or of an alias of one.
    pub(crate) fn of_site(name: &str) -> Self {
        let names = vec![Some(name.to_owned())];
        Self { label: name.to_owned(), names, path: "/".to_owned(), source: ClaimSource::Site, holder: None }
    }

    /// Returns the routes that this node has given a host.
    pub(crate) fn of_host(host: &Host) -> Vec<Self> {
        let zones = host.zones.iter().map(|own| Self::of_zone(&own.zone, &own.policy, None));
        zones.chain(host.has_site.then(|| Self::of_site(&host.name))).collect()
    }

    fn of_zone(zone: &Zone, policy: &ZonePolicy, holder: Option<String>) -> Self {
        let name = (!policy.is_registry()).then(|| zone.host().map(str::to_owned));
        let source = match holder {
            Some(_) => ClaimSource::MemberZone,
            None if policy.cluster => ClaimSource::PublishedSettings,
            None => ClaimSource::Settings,
        };
        let names = name.into_iter().chain(policy.aliases.iter().cloned().map(Some)).collect();
        Self { label: zone.label(), names, path: zone.path().to_owned(), source, holder }
    }

    fn is_own_zone(&self) -> bool {
        matches!(self.source, ClaimSource::Settings | ClaimSource::PublishedSettings)
    }
}

impl Claim for SeenRoute<'_> {
    fn source(&self) -> ClaimSource {
        self.source
    }

    fn path(&self) -> &str {
        &self.route.path
    }

    fn covers(&self, path: &str) -> bool {
        path.starts_with(self.path())
    }
}

/// Fails if new or changed routes would get a request that goes to a zone of only other members so far.
pub(crate) fn check(node: &NodeState, new: &[HostRoute]) -> Result<()> {
    if new.is_empty() || node.roster.members().iter().all(|member| member.is_own) {
        return Ok(());
    }
    let before = existing_routes(node, new);
    let has_gateway = node.settings.borrow().gateway_listen.is_some();
    let mut views = [View::ThirdMember].into_iter().chain(has_gateway.then_some(View::ThisNode));
    let Some(Takeover { name, path, loser }) = views.find_map(|view| find(&before, new, view)) else {
        return Ok(());
    };
    let holder = loser.holder.as_deref().unwrap_or_default();
    let path = if path == "/" { "" } else { path };
    let message = format!("the zone {} of member {holder} serves {name}{path}", loser.label);
    Err(ApiError::new(ErrorCode::Refused, message)
        .with_hint("choose another name or path; to take this one from that zone, add --take-over"))
}

/// Returns the zones of all members, and the sites with a name that these or the `new` routes have.
fn existing_routes(node: &NodeState, new: &[HostRoute]) -> Vec<HostRoute> {
    let own = node.roster.own_id().to_string();
    let members = MemberNames::of(node);
    let published = node.cluster_zones.published(None).into_iter().filter(|found| found.peer != own);
    let mut routes = Vec::from_iter(
        published.map(|found| HostRoute::of_zone(&found.zone, &found.policy, Some(members.get(&found.peer)))),
    );
    let config = node.settings.borrow().clone();
    let no_options = ZonePolicy::default();
    let policy_of = |zone: &Zone| config.zone_policy.get(&zone.label()).unwrap_or(&no_options);
    routes.extend(config.zones.iter().map(|zone| HostRoute::of_zone(zone, policy_of(zone), None)));
    let has_site = |name: &&str| node.sites.is_site(name) || node.sites.alias_target(name).is_some();
    let sites = Vec::from_iter(
        names_of(routes.iter().chain(new)).into_iter().filter(has_site).map(HostRoute::of_site),
    );
    routes.extend(sites);
    routes
}

fn names_of<'a>(routes: impl Iterator<Item = &'a HostRoute>) -> BTreeSet<&'a str> {
    routes.flat_map(|route| route.names.iter().flatten()).map(String::as_str).collect()
}

/// Asks for each name and prefix at which an owner can change.
fn find<'a>(before: &'a [HostRoute], new: &'a [HostRoute], view: View) -> Option<Takeover<'a>> {
    let is_replaced = |old: &HostRoute| old.is_own_zone() && new.iter().any(|route| route.label == old.label);
    // Of equal claims, the first one stays.
    let after = Vec::from_iter(new.iter().chain(before.iter().filter(|old| !is_replaced(old))));
    let old_table = to_table(&Vec::from_iter(before), view);
    let new_table = to_table(&after, view);
    let others = || before.iter().filter(|route| route.holder.is_some());
    let paths: BTreeSet<&str> = new.iter().chain(others()).map(|route| route.path.as_str()).collect();
    let is_shared = |loser: &HostRoute| {
        let is_holder =
            |route: &HostRoute| route.source == ClaimSource::PublishedSettings && route.label == loser.label;
        before.iter().any(is_holder)
    };
    let find_at = |name: &'a str, path: &'a str| {
        let example = name.replace('*', "any-name");
        let owner = |table: &HostTable<SeenRoute<'a>>| {
            table.owner(&example, path).map(|(Owner::Exact(seen) | Owner::Wildcard(seen))| seen.route)
        };
        let loser = owner(&old_table).filter(|route| route.holder.is_some())?;
        // A further holder takes nothing.
        let is_kept = owner(&new_table).is_some_and(|route| {
            route.label == loser.label
                && matches!(route.source, ClaimSource::MemberZone | ClaimSource::PublishedSettings)
        });
        (!is_kept && !is_shared(loser)).then_some(Takeover { name, path, loser })
    };
    let names = names_of(new.iter()).into_iter().chain(names_of(others()));
    names
        .flat_map(|name| paths.iter().map(move |path| (name, *path)))
        .find_map(|(name, path)| find_at(name, path))
}

fn to_table<'a>(routes: &[&'a HostRoute], view: View) -> HostTable<SeenRoute<'a>> {
    let own: BTreeSet<&str> =
        routes.iter().filter(|route| route.is_own_zone()).map(|route| &*route.label).collect();
    let mut table = HostTable::new(Vec::new());
    for route in routes {
        let source = match (view, route.source) {
            (View::ThirdMember, ClaimSource::Settings) => continue,
            (View::ThirdMember, ClaimSource::PublishedSettings) => ClaimSource::MemberZone,
            (View::ThisNode, ClaimSource::MemberZone) if own.contains(&*route.label) => continue,
            (_, source) => source,
        };
        route.names.iter().for_each(|name| table.insert(name.as_deref(), SeenRoute { route, source }));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `[local:|site:|oci:]NAME/PATH[,ALIAS]`.
    fn route(text: &str, holder: Option<&str>) -> HostRoute {
        let (kind, text) = text.split_once(':').unwrap_or(("", text));
        let mut words = text.split(',');
        let (name, path) = words.next().unwrap().split_once('/').unwrap();
        if kind == "site" {
            return HostRoute::of_site(name);
        }
        let zone = Zone::new(name, "http://origin.test", Some(&format!("/{path}")), false).unwrap();
        let policy = ZonePolicy {
            aliases: words.map(str::to_owned).collect(),
            cluster: kind != "local",
            kind: (kind == "oci").then_some(pop_config::MirrorKind::Oci),
            ..ZonePolicy::default()
        };
        HostRoute::of_zone(&zone, &policy, holder.map(str::to_owned))
    }

    #[test]
    fn only_a_zone_that_loses_requests_is_taken_over() {
        for (others, own, new, expected) in [
            ("a.test/", "", "a.test/login/", Some("a.test/login/")),
            ("a.test/", "", "local:a.test/login/", Some("a.test/login/")),
            ("a.test/", "", "a.test/", None),
            ("a.test/", "", "local:a.test/", Some("a.test/")),
            ("a.test/", "", "oci:a.test/", Some("a.test/")),
            ("a.test/", "", "b.test/,a.test", Some("a.test/")),
            ("a.test/", "", "local:all/login/", Some("a.test/login/")),
            ("a.test/api/", "", "a.test/", None),
            ("a.test/api/", "", "site:a.test/", None),
            ("a.test/", "a.test/", "a.test/login/", None),
            ("a.test/", "local:a.test/", "local:a.test/login/", None),
            ("a.test/", "local:a.test/login/", "a.test/login/", Some("a.test/login/")),
            ("*.a.test/", "", "site:wiki.a.test/", Some("wiki.a.test/")),
            ("*.a.test/", "", "*.b.a.test/", Some("*.b.a.test/")),
            ("*.a.test/", "", "*.a.test/", None),
            ("*.a.test/", "", "b.test/,*.a.test", Some("*.a.test/")),
            ("*.a.test/", "", "a.test/", None),
            ("*.a.test/api/", "", "site:b.a.test/", Some("b.a.test/api/")),
            ("*.a.test/api/", "", "b.a.test/other/", None),
            ("*.a.test/", "b.a.test/", "b.a.test/api/", None),
            ("*.a.test/", "*.b.a.test/", "c.b.a.test/", None),
            ("*.a.test/", "site:b.a.test/", "b.a.test/api/", None),
            ("*.a.test/", "site:b.a.test/", "site:b.a.test/", None),
        ] {
            let mut before = Vec::from_iter(others.split_whitespace().map(|text| route(text, Some("eu"))));
            before.extend(own.split_whitespace().map(|text| route(text, None)));
            let new = [route(new, None)];
            let found =
                [View::ThirdMember, View::ThisNode].into_iter().find_map(|view| find(&before, &new, view));
            let found = found.map(|found| format!("{}{}", found.name, found.path));
            assert_eq!(found.as_deref(), expected, "{others}; {own}; {new:?}");
        }
    }
}
