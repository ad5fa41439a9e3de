//! The access entries in the settings, their checks against the zones of their hosts, and the protection from crawlers.

use std::collections::{BTreeMap, HashMap};

use pop_rpc::AccessEntry;
use pop_web_rules::{AccessRule, AccessRules, MAX_ENTRIES, upgrade_entries};

use super::{ZonePolicies, ZonePolicy, ZonePolicyError, mistake};
use crate::zone::{Zone, matches_wildcard};

/// The paths at which oauth2-proxy and Authentik have their pages on the host of an application.
pub const LOGIN_PAGES: [&str; 2] = ["/oauth2/", "/outpost.goauthentik.io/"];
/// The largest budget in percent. A budget has at most four requests at the origin.
const MAX_BUDGET: u32 = 400;
/// The maximum number of entries in the table of a host. The short form in a policy can stand for more entries than it has.
const MAX_HOST_ENTRIES: usize = 2 * MAX_ENTRIES;

/// Access entries by the names of their hosts. No list is empty.
pub type HostEntries = BTreeMap<String, Vec<AccessEntry>>;

impl ZonePolicy {
    /// Returns the budget of a protected zone in percent of the time.
    pub fn budget_percent(&self) -> Option<u32> {
        let percent = self.protect.as_ref()?.strip_suffix('%')?.trim_end().parse().ok()?;
        (1..=MAX_BUDGET).contains(&percent).then_some(percent)
    }

    /// Returns whether the policy has a short form of access entries.
    pub const fn has_entries(&self) -> bool {
        self.signed || !self.access.is_empty()
    }

    /// Returns the policy without the short forms of access entries.
    pub fn without_entries(&self) -> Self {
        Self { access: Vec::new(), signed: false, ..self.clone() }
    }
}

/// Returns whether all paths of a zone need a login by the entries of its host. The users of such a mirror pass from any network.
pub fn is_only_for_users(zone: &Zone, entries: &[AccessEntry]) -> bool {
    covers_zone(zone, entries, |entry| entry.login)
}

/// Returns whether all paths of a zone need signed URLs.
pub fn is_only_for_signed_urls(zone: &Zone, entries: &HostEntries) -> bool {
    entries.get(zone.name()).is_some_and(|own| covers_zone(zone, own, |entry| entry.signed))
}

/// Returns whether an entry keeps a path from some visitors that this one of the `zones` answers.
pub fn restricts_zone(zone: &Zone, zones: &[Zone], entries: &HostEntries) -> bool {
    let Some(Ok(rules)) = entries.get(zone.name()).map(|own| AccessRules::new(own)) else { return false };
    let is_of_other = |rule: &AccessRule| {
        let mut longer = zones.iter().filter(|other| other.path().len() > zone.path().len());
        rule.entry.path != "/*"
            && longer.any(|other| other.name() == zone.name() && rule.is_below(other.path()))
    };
    rules
        .all()
        .iter()
        .any(|rule| rule.entry.restricts() && rule.reaches_below(zone.path()) && !is_of_other(rule))
}

/// Returns the entries for which `access` and `signed` in the policies of these zones stand.
///
/// `access` applies to all hosts that share a name with the zone, and its `public` lifts only a login and forward auth. `signed`
/// applies to the zone alone.
pub fn entries_of_policies(zones: &[Zone], policies: &ZonePolicies) -> HostEntries {
    entries_beside(zones, policies, &HostEntries::new())
}

/// Like [`entries_of_policies`], for hosts that also have the `further` entries. Those are not in the result.
pub(crate) fn entries_beside(zones: &[Zone], policies: &ZonePolicies, further: &HostEntries) -> HostEntries {
    let mut all = HostEntries::new();
    if !policies.iter().any(|(_, policy)| policy.has_entries()) {
        return all;
    }
    let mut by_name = HashMap::<&str, Vec<&Zone>>::new();
    for zone in zones {
        policies.hosts(zone).for_each(|name| by_name.entry(name).or_default().push(zone));
    }
    let is_signed = |zone: &Zone| policies.get(&zone.label()).is_some_and(|policy| policy.signed);
    let mut add = |host: &str, entry: &AccessEntry| {
        let known = all.entry(host.to_owned()).or_default();
        if !known.contains(entry) {
            known.push(entry.clone());
        }
    };
    for zone in zones {
        let Some(policy) = policies.get(&zone.label()) else { continue };
        let others = policies.hosts(zone).filter_map(|name| by_name.get(name)).flatten().copied();
        for host in others.chain([zone]).map(Zone::name) {
            policy.access.iter().for_each(|entry| add(host, entry));
        }
        if policy.signed {
            add(zone.name(), &AccessEntry { path: pattern_of(zone), signed: true, ..AccessEntry::default() });
        }
    }
    for (host, entries) in &mut all {
        let own: Vec<&Zone> = by_name
            .get(host.as_str())
            .into_iter()
            .flatten()
            .copied()
            .filter(|zone| zone.name() == host)
            .collect();
        let rules = AccessRules::new(entries).unwrap_or_default();
        *entries = upgrade_entries(std::mem::take(entries));
        for zone in own.iter().copied().filter(|zone| !is_signed(zone)) {
            let is_below_signed =
                own.iter().any(|wider| is_signed(wider) && zone.path().starts_with(wider.path()));
            // A public path would lift such a condition too, so there the zone needs signed URLs as well.
            let has_other = rules
                .all()
                .iter()
                .any(|rule| has_secret(&rule.entry) && rule.covers_below(zone.path()))
                || further.get(host).is_some_and(|further| further.iter().any(AccessEntry::makes_private));
            if is_below_signed && !has_other {
                entries.push(AccessEntry { path: pattern_of(zone), public: true, ..AccessEntry::default() });
            }
        }
    }
    all
}

/// Returns the host and the port of a URL, or the path of a socket. Two URLs with the same result lead to one server.
pub fn server_of(url: &str) -> String {
    let server = url.split_once("://").map_or(url, |(_, rest)| rest.split(['/', '?']).next().unwrap_or(rest));
    server.to_ascii_lowercase().replace("localhost:", "127.0.0.1:")
}

/// Checks the entries of a host, without its routes.
pub(crate) fn check_host_entries(entries: &[AccessEntry]) -> Result<(), String> {
    if entries.len() > MAX_HOST_ENTRIES {
        return Err(format!("a host can have at most {MAX_HOST_ENTRIES} entries in the settings"));
    }
    AccessRules::new(entries).map(drop)
}

/// Checks the entries of a host against one of its zones. `siblings` are all zones of the host.
///
/// # Errors
/// An entry is invalid, or the zone cannot enforce it.
pub fn check_entries_of_zone(
    zone: &Zone,
    policy: &ZonePolicy,
    siblings: &[&Zone],
    entries: &[AccessEntry],
) -> Result<(), String> {
    let label = zone.label();
    let rules = AccessRules::new(entries)?;
    if policy.cluster {
        AccessRules::check_shared_size(entries).map_err(|why| format!("{}: {why}", zone.name()))?;
    }
    let whole = pattern_of(zone);
    let is_public = entries.iter().any(|entry| entry.public && entry.path == whole);
    let applies = |rule: &&AccessRule| {
        let is_inside = |other: &&Zone| other.path().len() > zone.path().len() && rule.is_below(other.path());
        let is_lifted = is_public && !rule.is_below(zone.path()) && rule.covers_below(zone.path());
        rule.reaches_below(zone.path()) && !siblings.iter().any(is_inside) && !is_lifted
    };
    let has = |condition: fn(&AccessEntry) -> bool| {
        rules.all().iter().filter(applies).any(|rule| condition(&rule.entry))
    };
    let has_auth = has(|entry| entry.forward_auth.is_some());
    let why = if zone.is_shared() && has(|entry| entry.signed) {
        "needs signed URLs, so it cannot share its bodies"
    } else if zone.is_shared() && has(AccessEntry::makes_private) {
        "has a restricted access, so it cannot share its bodies"
    } else if zone.host().is_none() && policy.kind.is_none() && has(|entry| entry.login) {
        "applies to every host, but a login needs a host name"
    } else if policy.s3 && has_auth {
        "is for a bucket, and drops the cookies that forward auth needs; use a login"
    } else if policy.kind.is_some() && has_auth {
        "is a mirror, and the clients of a mirror cannot pass forward auth; use a login"
    } else {
        return Ok(());
    };
    Err(format!("the zone {label} {why}"))
}

pub(super) fn check(policy: &ZonePolicy) -> Result<(), ZonePolicyError> {
    if let Some(text) = policy.protect.as_ref().filter(|_| policy.budget_percent().is_none()) {
        return Err(mistake(
            "protect",
            format!("invalid budget {text:?}: write it like 25%, up to {MAX_BUDGET}%"),
        ));
    }
    if policy.access.len() > MAX_ENTRIES {
        return Err(mistake("access", format!("a host can have at most {MAX_ENTRIES} entries")));
    }
    AccessRules::new(&policy.access).map(drop).map_err(|why| mistake("access", why))
}

/// Checks the entries of all hosts against the zones.
pub(crate) fn check_zones(
    zones: &[Zone],
    policies: &ZonePolicies,
    entries: &HostEntries,
) -> Result<(), String> {
    if entries.is_empty() {
        return Ok(());
    }
    let mut by_host = HashMap::<&str, Vec<&Zone>>::new();
    zones.iter().for_each(|zone| by_host.entry(zone.name()).or_default().push(zone));
    let has_conditions = |host: &str| {
        entries
            .get(host)
            .is_some_and(|own| own.iter().any(|entry| has_secret(entry) || !entry.deny.is_empty()))
    };
    let plain = ZonePolicy::default();
    for zone in zones {
        let host = zone.name();
        let policy = policies.get(&zone.label()).unwrap_or(&plain);
        if let Some((own, siblings)) = entries.get(host).zip(by_host.get(host)) {
            check_entries_of_zone(zone, policy, siblings, own)?;
        }
        for alias in policy.aliases.iter().filter(|alias| alias.as_str() != host) {
            let has_zones = by_host.contains_key(alias.as_str());
            // Beside a zone for a part of its paths, the name can have a site that a command has deployed.
            if !has_zones && zone.path() == "/" && entries.contains_key(alias) {
                return Err(format!("{alias} is an alias of {host}: move its access entries to {host}"));
            }
            if has_zones && has_conditions(alias) != has_conditions(host) {
                return Err(format!(
                    "{alias} is an alias of {host} and has zones of its own, so both hosts need the access entries"
                ));
            }
        }
    }
    check_wildcards(zones, policies, has_conditions)
}

/// Refuses a name with a restriction of which a wildcard answers only some paths. Its two hosts would have different entries and users.
fn check_wildcards(
    zones: &[Zone],
    policies: &ZonePolicies,
    is_restricted: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let names = || zones.iter().flat_map(|zone| policies.hosts(zone).map(move |host| (host, zone)));
    let wildcards: Vec<_> = names().filter(|(name, _)| name.starts_with('*')).collect();
    for (host, part) in names().filter(|(_, zone)| zone.path() != "/") {
        let rest = wildcards.iter().find(|(name, rest)| {
            matches_wildcard(name, host) && (is_restricted(rest.name()) || is_restricted(part.name()))
        });
        if let Some((wildcard, _)) = rest
            && !names().any(|(name, zone)| name == host && zone.path() == "/")
        {
            return Err(format!(
                "{host}{} and {wildcard} cannot share a restriction; {host} needs a zone without a path too",
                part.path()
            ));
        }
    }
    Ok(())
}

/// Returns the pattern for all paths of a zone.
fn pattern_of(zone: &Zone) -> String {
    format!("{}*", zone.path())
}

/// Returns whether an entry keeps content from a stranger by more than signed URLs.
const fn has_secret(entry: &AccessEntry) -> bool {
    entry.names_its_clients() || entry.password.is_some() || entry.forward_auth.is_some()
}

/// Returns whether an entry with a condition covers all paths of a zone, and no public path reaches into it.
fn covers_zone(zone: &Zone, entries: &[AccessEntry], has_condition: fn(&AccessEntry) -> bool) -> bool {
    let rules = AccessRules::new(entries).unwrap_or_default();
    let is_exempt = |rule: &AccessRule| {
        rule.entry.public && !has_condition(&rule.entry) && rule.reaches_below(zone.path())
    };
    rules.all().iter().any(|rule| has_condition(&rule.entry) && rule.covers_below(zone.path()))
        && !rules.all().iter().any(is_exempt)
}
