//! What the settings say about hosts: their routes, aliases and access entries.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::str::FromStr;

use pop_rpc::AccessEntry;
use pop_web_rules::is_host_name;

use crate::setting::{Element, Setting};
use crate::zone::{is_host_pattern, normalize_name};
use crate::zone_policy::access::{HostEntries, check_host_entries, entries_beside};
use crate::zone_policy::changed_keys;
use crate::{Config, Origin, SiteFolder, Zone, ZonePolicy, ZonePolicyError};

/// The settings into which the tables of hosts are read.
pub const HOST_SETTINGS: [&str; 5] = ["sites", "site_aliases", "zones", "zone_policy", "host_access"];

/// All that the settings say about one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostSettings {
    /// The site that the node deploys from a directory.
    pub site: Option<SiteFolder>,
    /// The names that redirect to the host.
    pub site_aliases: Vec<String>,
    /// The zones. Their policies have neither `access` nor `signed`.
    pub zones: Vec<(Zone, ZonePolicy)>,
    /// The access entries.
    pub access: Vec<AccessEntry>,
}

/// The value of `host_access`. [`Config::host_entries`] joins it with the entries in the policies of zones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntriesByHost(pub(crate) HostEntries);

/// A name that redirects to a site, written as `ALIAS=SITE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredAlias {
    alias: String,
    site: String,
}

impl DeclaredAlias {
    pub(crate) fn new(alias: &str, site: &str) -> Result<Self, String> {
        let [alias, site] = [alias, site].map(normalize_name);
        if let Some(name) = [&alias, &site].into_iter().find(|name| !is_host_name(name)) {
            return Err(format!("invalid host name {name:?}: write it like www.example.org"));
        }
        if alias == site {
            return Err(format!("{alias} cannot be its own alias"));
        }
        Ok(Self { alias, site })
    }

    /// Returns the name that redirects, in lower case.
    pub fn alias(&self) -> &str {
        &self.alias
    }

    /// Returns the name of the site, in lower case.
    pub fn site(&self) -> &str {
        &self.site
    }
}

impl FromStr for DeclaredAlias {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (alias, site) =
            text.split_once('=').ok_or("write ALIAS=SITE, like example.org=www.example.org")?;
        Self::new(alias, site)
    }
}

impl fmt::Display for DeclaredAlias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.alias, self.site)
    }
}

impl Element for DeclaredAlias {
    const VALUE_NAME: &str = "ALIAS=SITE";
}

impl EntriesByHost {
    /// Returns the entries.
    pub const fn entries(&self) -> &HostEntries {
        &self.0
    }

    /// Returns the entries without the hashes of their passwords.
    pub(crate) fn with_hidden_passwords(&self) -> Self {
        let hide = |entries: &[AccessEntry]| -> Vec<_> {
            entries.iter().map(AccessEntry::with_hidden_password).collect()
        };
        Self(self.0.iter().map(|(host, entries)| (host.clone(), hide(entries))).collect())
    }

    /// Adds the entries that a host does not have yet.
    pub(crate) fn add(&mut self, host: &str, entries: impl IntoIterator<Item = AccessEntry>) {
        for entry in entries {
            let known = self.0.entry(host.to_owned()).or_default();
            if !known.contains(&entry) {
                known.push(entry);
            }
        }
    }
}

impl Setting for EntriesByHost {
    const VALUE_NAME: &str = "JSON";

    fn redact(&self, text: String) -> String {
        if text.contains("password") { self.with_hidden_passwords().to_text() } else { text }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut parsed = Self::default();
        if text.trim().is_empty() {
            return Ok(parsed);
        }
        let written: HostEntries = serde_json::from_str(text).map_err(|error| {
            format!(r#"{error}; write JSON like {{"a.example": [{{"path": "/*", "login": true}}]}}"#)
        })?;
        for (name, entries) in written {
            let host = normalize_name(&name);
            if !is_host_pattern(&host) {
                return Err(format!("invalid host name {name:?}: write it like www.example.org"));
            }
            check_host_entries(&entries).map_err(|why| format!("{host}: {why}"))?;
            parsed.add(&host, entries);
        }
        Ok(parsed)
    }

    fn to_text(&self) -> String {
        if self.0.is_empty() {
            String::new()
        } else {
            serde_json::Value::from(changed_keys(&self.0)).to_string()
        }
    }
}

impl Config {
    /// Returns the access entries of all hosts: those of `host_access`, and those for which `access` and `signed` in the policy
    /// of a zone are short forms.
    pub fn host_entries(&self) -> HostEntries {
        let mut all = self.host_access.clone();
        for (host, entries) in entries_beside(&self.zones, &self.zone_policy, &self.host_access.0) {
            all.add(&host, entries);
        }
        all.0
    }

    /// Returns the hosts for which the settings have a route, an alias or an entry.
    pub fn host_names(&self) -> BTreeSet<String> {
        self.names_in_order().map(str::to_owned).collect()
    }

    /// Returns all that the settings say about a host. The name must be in lower case.
    pub fn host_settings(&self, host: &str) -> HostSettings {
        let with_options = |zone: &Zone| {
            let policy = self.zone_policy.get(&zone.label());
            (zone.clone(), policy.map(ZonePolicy::without_entries).unwrap_or_default())
        };
        let aliases = self.site_aliases.iter().filter(|alias| alias.site == host);
        let mut access = EntriesByHost::default();
        access.add(host, self.host_access.0.get(host).cloned().unwrap_or_default());
        let mut short = entries_beside(&self.zones, &self.zone_policy, &self.host_access.0);
        access.add(host, short.remove(host).unwrap_or_default());
        HostSettings {
            site: self.sites.iter().find(|site| site.name() == host).cloned(),
            site_aliases: aliases.map(|alias| alias.alias.clone()).collect(),
            zones: self.zones.iter().filter(|zone| zone.name() == host).map(with_options).collect(),
            access: access.0.remove(host).unwrap_or_default(),
        }
    }

    /// Replaces all that the settings say about a host, in memory. The default removes the host.
    ///
    /// # Errors
    /// A policy, an alias or an entry is invalid. The settings must not be used then.
    pub fn set_host_settings(&mut self, host: &str, settings: &HostSettings) -> Result<(), ZonePolicyError> {
        let invalid = |why: String| ZonePolicyError::new(format!("{host}: {why}"));
        check_host_entries(&settings.access).map_err(invalid)?;
        let aliases = settings.site_aliases.iter().map(|alias| DeclaredAlias::new(alias, host));
        let aliases = aliases.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        self.move_entries_to_hosts();
        for zone in self.zones.iter().filter(|zone| zone.name() == host) {
            self.zone_policy.remove(&zone.label());
        }
        for (zone, policy) in &settings.zones {
            self.zone_policy.set(&zone.label(), policy.clone())?;
        }
        let zones = settings.zones.iter().map(|(zone, _)| zone.clone());
        replace_own(&mut self.zones, |zone| zone.name() == host, zones);
        replace_own(&mut self.sites, |site| site.name() == host, settings.site.clone());
        replace_own(&mut self.site_aliases, |alias| alias.site == host, aliases);
        self.host_access.0.remove(host);
        self.host_access.add(host, settings.access.iter().cloned());
        Ok(())
    }

    /// Returns the option and the variable of which one replaces the zones or the entries of the file, if one does.
    pub fn hosts_overridden_by(&self) -> Option<&'static str> {
        let sources = [
            ("zones", "--zones or POP_ZONES"),
            ("zone_policy", "--zone-policy or POP_ZONE_POLICY"),
            ("host_access", "--host-access or POP_HOST_ACCESS"),
        ];
        let is_overridden = |key: &str| matches!(self.origin(key), Origin::Flag | Origin::Environment);
        sources.into_iter().find(|(key, _)| is_overridden(key)).map(|(_, source)| source)
    }

    /// Replaces the short forms in the policies of zones by entries in `host_access`.
    pub(crate) fn move_entries_to_hosts(&mut self) {
        if self.zone_policy.iter().any(|(_, policy)| policy.has_entries()) {
            self.host_access = EntriesByHost(self.host_entries());
            self.zone_policy.remove_entries(&self.zones);
        }
    }

    /// Returns the name of each host once: those with zones first, in the order of the settings.
    pub(crate) fn names_in_order(&self) -> impl Iterator<Item = &str> {
        let mut known = HashSet::new();
        let routes = self.zones.iter().map(Zone::name).chain(self.sites.iter().map(SiteFolder::name));
        let others = self.site_aliases.iter().map(DeclaredAlias::site);
        routes
            .chain(others)
            .chain(self.host_access.0.keys().map(String::as_str))
            .filter(move |name| known.insert(*name))
    }

    /// Returns whether `key` is one of [`HOST_SETTINGS`], and differs in `other` at most in its order or in the form of the entries.
    pub(crate) fn has_same_meaning(&self, other: &Self, key: &str) -> bool {
        fn has_same_elements<T: ToString + PartialEq>(one: &[T], other: &[T]) -> bool {
            let texts = |list: &[T]| list.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
            one.len() == other.len() && (one == other || texts(one) == texts(other))
        }
        let has_short_entries =
            |config: &Self| config.zone_policy.iter().any(|(_, policy)| policy.has_entries());
        match key {
            "sites" => has_same_elements(&self.sites, &other.sites),
            "site_aliases" => has_same_elements(&self.site_aliases, &other.site_aliases),
            "zones" => has_same_elements(&self.zones, &other.zones),
            "zone_policy" | "host_access" if has_short_entries(self) || has_short_entries(other) => {
                self.host_entries() == other.host_entries()
                    && self.options_of_zones() == other.options_of_zones()
            }
            "zone_policy" | "host_access" => self.has_same_value(other, key),
            _ => false,
        }
    }

    /// Returns the policies that have more than entries, without those.
    fn options_of_zones(&self) -> BTreeMap<&str, ZonePolicy> {
        let options = self.zone_policy.iter().map(|(label, policy)| (label, policy.without_entries()));
        options.filter(|(_, options)| *options != ZonePolicy::default()).collect()
    }

    /// Checks that each alias of a site has no other meaning.
    pub(crate) fn check_site_aliases(&self) -> Result<(), String> {
        if self.site_aliases.is_empty() {
            return Ok(());
        }
        let of_zones = self
            .zones
            .iter()
            .filter(|zone| zone.path() == "/")
            .flat_map(|zone| self.zone_policy.hosts(zone).map(move |name| (name, zone.name())));
        let mut owners: BTreeMap<&str, &str> =
            of_zones.chain(self.names_in_order().map(|name| (name, name))).collect();
        for DeclaredAlias { alias, site } in &self.site_aliases {
            match owners.insert(alias.as_str(), site.as_str()).filter(|owner| *owner != site.as_str()) {
                Some(owner) if owner == alias.as_str() => {
                    return Err(format!(
                        "{alias} is an alias of {site}, and also a host of its own: remove one"
                    ));
                }
                Some(owner) => {
                    return Err(format!("{alias} is an alias of both {owner} and {site}: remove one"));
                }
                None => {}
            }
        }
        Ok(())
    }
}

/// Replaces the elements of a host by new ones, which take the place of the first.
fn replace_own<T>(list: &mut Vec<T>, is_own: impl Fn(&T) -> bool, new: impl IntoIterator<Item = T>) {
    let first = list.iter().position(&is_own).unwrap_or(list.len());
    let mut rest = list.split_off(first);
    rest.retain(|element| !is_own(element));
    list.extend(new.into_iter().chain(rest));
}
