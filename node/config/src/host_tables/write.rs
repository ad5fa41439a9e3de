//! Writes one table for each host. What stays the same keeps its spelling and its comments.
//!
//! What no table can express stays in the short forms `sites`, `zones` and so on, where the checks of a start find it: a policy
//! without a zone, a route that is listed twice, a site that a zone hides. So does a policy with `access` or `signed`.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table};

use super::comments::{Preamble, prefix};
use super::{KEY, read};
use crate::document::{set_keeping_comment, value_text};
use crate::setting::Setting;
use crate::spelling::{canonical_value, complete_origin};
use crate::zone::normalize_name;
use crate::zone_policy::changed_keys;
use crate::zone_policy::tables::{self, table_at, to_json, value_to_json, write_keys, write_tables};
use crate::{Config, ConfigError, HOST_SETTINGS, HostSettings, Origin, Zone, ZonePolicy};

/// The hosts of a document while they are changed.
pub(crate) struct HostEditor {
    /// The values of the [`HOST_SETTINGS`], from the tables and the short forms. Paths are as they are written.
    pub(crate) config: Config,
    /// The short forms with a mistake. They count as empty, and stay as they are.
    invalid: Vec<(&'static str, String)>,
    /// What the tables have, if the document has no short forms.
    written: BTreeMap<String, HostSettings>,
    /// The keys of the tables that were not read, and stay as they are.
    skipped: HashSet<String>,
    has_short_forms: bool,
    /// Whether all zones of the document were read, and there was one.
    had_zones: bool,
}

impl HostEditor {
    /// Reads the hosts of a document.
    ///
    /// # Errors
    /// The table of a host is invalid.
    pub(crate) fn read(document: &DocumentMut) -> Result<Self, ConfigError> {
        Self::read_some(document, |_| true)
    }

    /// Like [`Self::read`], for a change of the hosts that `is_changed` selects. A document with short forms is read whole, because
    /// they move into the tables.
    pub(crate) fn read_some(
        document: &DocumentMut,
        is_changed: impl Fn(&str) -> bool,
    ) -> Result<Self, ConfigError> {
        let mut config = Config::default();
        let mut invalid = Vec::new();
        for key in HOST_SETTINGS {
            let read = match document.get(key) {
                Some(Item::Value(value)) if !value.is_inline_table() => {
                    set_text(&mut config, key, &value_text(value))
                }
                Some(item) if key == tables::KEY => tables::read(item)
                    .map(|read| config.zone_policy = read)
                    .map_err(|(error, _)| error.to_string()),
                Some(_) => Err("expected text or a list of texts".to_owned()),
                None => Ok(()),
            };
            invalid.extend(read.err().map(|why| (key, why)));
        }
        let has_short_forms = HOST_SETTINGS.iter().any(|key| document.contains_key(key));
        let is_read = |name: &str| has_short_forms || is_changed(name);
        if let Some(tables) = document.get(KEY) {
            read(tables, is_read, &mut config).map_err(|error| error.in_file(""))?;
        }
        let tables = document.get(KEY).and_then(Item::as_table_like).into_iter().flat_map(|all| all.iter());
        let others: Vec<_> = tables.filter(|(key, _)| !is_read(&normalize_name(key))).collect();
        let has_zone = |table: &Item| ["origin", "path"].iter().any(|key| table.get(key).is_some());
        let had_zones = !config.zones.is_empty() && !others.iter().any(|(_, table)| has_zone(table));
        let skipped = others.into_iter().map(|(key, _)| key.to_owned()).collect();
        let written =
            if has_short_forms { BTreeMap::new() } else { split(config.clone()).0.into_iter().collect() };
        Ok(Self { config, invalid, written, skipped, has_short_forms, had_zones })
    }

    /// Returns the editor for an empty document and the hosts of these settings.
    pub(crate) fn for_new_file(config: Config) -> Self {
        Self {
            config,
            invalid: Vec::new(),
            written: BTreeMap::new(),
            skipped: HashSet::new(),
            has_short_forms: false,
            had_zones: false,
        }
    }

    /// Checks that no short form has a mistake.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let first = self.invalid.first().cloned();
        first.map_or(Ok(()), |(key, why)| Err(ConfigError::BadValue { key, origin: Origin::File, why }))
    }

    /// Returns the value of one of the [`HOST_SETTINGS`], with the text of its short form if that has a mistake.
    pub(crate) fn text(&self, document: &DocumentMut, key: &str) -> String {
        let is_invalid = self.invalid.iter().any(|(own, _)| *own == key);
        let short = document.get(key).and_then(Item::as_value).filter(|_| is_invalid).map(value_text);
        format!("{} {}", short.unwrap_or_default(), text_of(&self.config, key))
    }

    /// Replaces the value of one of the [`HOST_SETTINGS`].
    pub(crate) fn set(&mut self, key: &'static str, text: &str) -> Result<(), ConfigError> {
        self.invalid.retain(|(own, _)| *own != key);
        set_text(&mut self.config, key, text).map_err(|why| ConfigError::BadValue {
            key,
            origin: Origin::File,
            why,
        })
    }

    /// Writes the hosts to the document that they were read from.
    pub(crate) fn write(self, document: &mut DocumentMut) {
        let before = self.has_short_forms.then(|| document.to_string());
        let mut preamble = Preamble::take(document);
        // After a failed start, only a list that the file still has shows that its last zone was removed on purpose.
        let keeps_zones = self.had_zones && self.config.zones.is_empty();
        let empty: Vec<_> =
            HOST_SETTINGS.into_iter().filter(|key| is_empty_list(&self.config, key)).collect();
        let (hosts, rest) = split(self.config);
        let is_valid = |key: &&str| self.invalid.iter().all(|(own, _)| own != key);
        let policies =
            document.get(tables::KEY).filter(|_| is_valid(&tables::KEY)).cloned().unwrap_or_default();
        write_hosts(document, &hosts, &self.written, &self.skipped, &policies);
        for key in HOST_SETTINGS.into_iter().filter(is_valid) {
            let text = text_of(&rest, key);
            let stays_empty =
                empty.contains(&key) && (document.contains_value(key) || (key == "zones" && keeps_zones));
            if text.is_empty() && !stays_empty {
                preamble.remove_key(document, key);
            } else if key == tables::KEY {
                if document.contains_value(key) {
                    preamble.remove_key(document, key);
                }
                tables::write(document, &rest.zone_policy);
            } else if key == "host_access" {
                set_keeping_comment(document, key, text.into());
            } else if document.get(key).and_then(Item::as_value).is_none_or(|old| value_text(old) != text) {
                set_keeping_comment(document, key, text.split_whitespace().collect::<Array>().into());
            }
        }
        if let Some(before) = before {
            preamble.keep_lost(&before, document);
        }
        preamble.restore(document);
    }
}

/// Gives the table of a host another name, unless there is one with that name.
pub(crate) fn rename(document: &mut DocumentMut, old: &str, new: &str) {
    let Some(hosts) = document.get_mut(KEY).and_then(Item::as_table_mut) else { return };
    if hosts.iter().any(|(name, _)| normalize_name(name) == new) {
        return;
    }
    let tables: Vec<_> = hosts.iter().map(|(name, _)| name.to_owned()).collect();
    // All are inserted again, so that the order stays.
    for (key, table) in tables.iter().filter_map(|name| hosts.remove_entry(name)).collect::<Vec<_>>() {
        if normalize_name(key.get()) == old {
            hosts.insert(new, table);
        } else {
            hosts.insert_formatted(&key, table);
        }
    }
}

/// Returns an element of a list in the spelling that the tables give it. Any other text stays unchanged.
pub(crate) fn normalize_element(key: &str, text: &str) -> String {
    let mut config = Config::default();
    let is_valid = HOST_SETTINGS.contains(&key) && set_text(&mut config, key, text).is_ok();
    if is_valid { text_of(&config, key) } else { text.to_owned() }
}

fn set_text(config: &mut Config, key: &str, text: &str) -> Result<(), String> {
    let text = canonical_value(key, text);
    match key {
        "sites" => config.sites = Setting::parse(&text)?,
        "site_aliases" => config.site_aliases = Setting::parse(&text)?,
        "zones" => config.zones = Setting::parse(&text)?,
        "zone_policy" => config.zone_policy = Setting::parse(&text)?,
        _ => config.host_access = Setting::parse(&text)?,
    }
    Ok(())
}

/// Returns the value of one of the [`HOST_SETTINGS`].
pub(crate) fn text_of(config: &Config, key: &str) -> String {
    match key {
        "sites" => config.sites.to_text(),
        "site_aliases" => config.site_aliases.to_text(),
        "zones" => config.zones.to_text(),
        "zone_policy" => config.zone_policy.to_text(),
        _ => config.host_access.to_text(),
    }
}

fn is_empty_list(config: &Config, key: &str) -> bool {
    match key {
        "sites" => config.sites.is_empty(),
        "site_aliases" => config.site_aliases.is_empty(),
        "zones" => config.zones.is_empty(),
        _ => false,
    }
}

/// Returns the tables for the hosts of the settings, and the settings with what no table can express.
fn split(mut rest: Config) -> (Vec<(String, HostSettings)>, Config) {
    fn count(names: impl Iterator<Item = String>) -> HashMap<String, usize> {
        let mut counts = HashMap::<String, usize>::new();
        names.for_each(|name| *counts.entry(name).or_default() += 1);
        counts
    }
    let order: Vec<String> = rest.names_in_order().map(str::to_owned).collect();
    let labels = count(rest.zones.iter().map(Zone::label));
    let folders = count(rest.sites.iter().map(|site| site.name().to_owned()));
    let mut hosts = HashMap::<String, HostSettings>::new();
    for zone in std::mem::take(&mut rest.zones) {
        let label = zone.label();
        if labels.get(&label) != Some(&1) {
            rest.zones.push(zone);
            continue;
        }
        let fits = rest
            .zone_policy
            .get(&label)
            .is_some_and(|policy| !policy.has_entries() && policy.check_zone(&zone).is_ok());
        let policy = if fits { rest.zone_policy.remove(&label) } else { None };
        hosts.entry(zone.name().to_owned()).or_default().zones.push((zone, policy.unwrap_or_default()));
    }
    let has_origin = |host: &HostSettings| host.zones.iter().any(|(zone, _)| zone.path() == "/");
    for site in std::mem::take(&mut rest.sites) {
        let host = hosts.entry(site.name().to_owned()).or_default();
        if has_origin(host) || folders.get(site.name()) != Some(&1) || site.directory().to_str().is_none() {
            rest.sites.push(site);
        } else {
            host.site = Some(site);
        }
    }
    for alias in std::mem::take(&mut rest.site_aliases) {
        let host = hosts.entry(alias.site().to_owned()).or_default();
        if has_origin(host) {
            rest.site_aliases.push(alias);
        } else {
            host.site_aliases.push(alias.alias().to_owned());
        }
    }
    for (name, entries) in std::mem::take(&mut rest.host_access.0) {
        hosts.entry(name).or_default().access = entries;
    }
    let tables = order.into_iter().filter_map(|name| hosts.remove_entry(&name));
    (tables.filter(|(_, host)| *host != HostSettings::default()).collect(), rest)
}

/// Writes the tables that differ from those that are `written`. A new table begins as that of its zone in `policies`.
fn write_hosts(
    document: &mut DocumentMut,
    hosts: &[(String, HostSettings)],
    written: &BTreeMap<String, HostSettings>,
    skipped: &HashSet<String>,
    policies: &Item,
) {
    if hosts.is_empty() && skipped.is_empty() {
        document.remove(KEY);
        return;
    }
    let Some(tables) = table_at(document, KEY) else { return };
    let keys = tables.iter().map(|(key, _)| key).filter(|key| !skipped.contains(*key));
    let mut unused: HashMap<String, String> = keys.map(|key| (normalize_name(key), key.to_owned())).collect();
    for (name, host) in hosts {
        let key = unused.remove(name);
        if key.is_some() && written.get(name) == Some(host) {
            continue;
        }
        if let Some(earlier) =
            policies.get(name).filter(|earlier| key.is_none() && earlier.is_table() && has_own_options(host))
        {
            tables.insert(name, earlier.clone());
        }
        if let Some(table) = table_at(tables, key.as_deref().unwrap_or(name)) {
            write_host(table, host, policies);
        }
    }
    for key in unused.values() {
        tables.remove(key);
    }
}

/// Returns whether the table of the host itself takes the options of a zone.
fn has_own_options(host: &HostSettings) -> bool {
    host.zones.iter().any(|(zone, policy)| {
        zone.path() == "/" && (*policy != ZonePolicy::default() || !host.access.is_empty())
    })
}

fn write_host(table: &mut Table, host: &HostSettings, policies: &Item) {
    let whole = host.zones.iter().find(|(zone, _)| zone.path() == "/");
    let mut keys = whole.map(|(zone, policy)| keys_of_zone(table, zone, policy)).unwrap_or_default();
    if let Some(site) = &host.site {
        keys.insert("folder".to_owned(), site.directory().to_string_lossy().into_owned().into());
        keys.extend(site.is_watched().then(|| ("watch".to_owned(), Value::Bool(true))));
    }
    if !host.site_aliases.is_empty() {
        keys.insert("aliases".to_owned(), host.site_aliases.clone().into());
    }
    write_zone(table, keys, &["access", "path"]);
    write_access(table, host.access.iter().map(changed_keys).collect());
    let parts: Vec<_> = host.zones.iter().filter(|(zone, _)| zone.path() != "/").collect();
    if parts.is_empty() {
        table.remove("path");
        return;
    }
    let Some(paths) = table_at(table, "path") else { return };
    let with_slash = |key: &str| format!("{}/", key.trim_end_matches('/'));
    paths.retain(|key, _| parts.iter().any(|(zone, _)| zone.path() == with_slash(key)));
    for (zone, policy) in parts {
        let key =
            paths.iter().map(|(key, _)| key).find(|key| with_slash(key) == zone.path()).map(str::to_owned);
        let is_moved = key.is_none() && *policy != ZonePolicy::default();
        if let Some(earlier) = policies.get(zone.label()).filter(|earlier| is_moved && earlier.is_table()) {
            paths.insert(zone.path(), earlier.clone());
        }
        let Some(part) = table_at(paths, key.as_deref().unwrap_or(zone.path())) else { continue };
        let keys = keys_of_zone(part, zone, policy);
        write_zone(part, keys, &[]);
    }
}

/// Returns the keys of a zone. An origin like `3000` keeps the spelling that it has in the `table`.
fn keys_of_zone(table: &Table, zone: &Zone, policy: &ZonePolicy) -> Map<String, Value> {
    let is_same = |text: &str| {
        Zone::new(zone.name(), &complete_origin(text), None, false)
            .is_ok_and(|old| old.origin() == zone.origin())
    };
    let written = table.get("origin").map(to_json).filter(|old| old.as_str().is_some_and(is_same));
    let mut keys = changed_keys(policy);
    keys.insert("origin".to_owned(), written.unwrap_or_else(|| zone.origin().into()));
    keys.extend(zone.is_shared().then(|| ("share".to_owned(), Value::Bool(true))));
    keys
}

/// Sets the keys and the rules of a table, and removes all other keys that are not `kept`.
fn write_zone(table: &mut Table, mut keys: Map<String, Value>, kept: &[&str]) {
    let rules = keys.remove(tables::RULES);
    let is_new =
        ["folder", "origin"].iter().any(|route| keys.contains_key(*route) && !table.contains_key(route));
    write_keys(table, keys, &[kept, &[tables::RULES]].concat());
    write_tables(table, tables::RULES, rules);
    if is_new {
        sort_keys(table);
    }
}

/// Writes the entries in the form that they have, or else as a list with a line for each.
fn write_access(table: &mut Table, entries: Vec<Map<String, Value>>) {
    const KEY: &str = tables::ACCESS;
    if entries.is_empty() || table.contains_array_of_tables(KEY) {
        let list = (!entries.is_empty()).then(|| entries.into_iter().map(Value::Object).collect::<Value>());
        return write_tables(table, KEY, list);
    }
    let old = table.get(KEY).and_then(Item::as_array).cloned().unwrap_or_default();
    let mut list = old.clone();
    list.clear();
    let has_lines = entries.len() > 1;
    for keys in entries {
        let same_path = old.iter().find(|known| value_to_json(known).get("path") == keys.get("path"));
        let mut entry: toml_edit::Value = inline_table(&keys).into();
        if let Some(known) = old.iter().find(|known| value_to_json(known).as_object() == Some(&keys)) {
            entry = known.clone();
        } else if let Some(known) = same_path {
            *entry.decor_mut() = known.decor().clone();
        }
        if !prefix(entry.decor()).contains('\n') {
            entry.decor_mut().set_prefix(if has_lines { "\n    " } else { "" });
        }
        list.push_formatted(entry);
    }
    if has_lines && !list.trailing().as_str().is_some_and(|end| end.contains('\n')) {
        list.set_trailing_comma(true);
        list.set_trailing("\n");
    }
    let is_new = !table.contains_key(KEY);
    set_keeping_comment(table, KEY, list.into());
    if is_new {
        sort_keys(table);
    }
}

/// Returns an entry with its path first.
fn inline_table(keys: &Map<String, Value>) -> InlineTable {
    let (path, others): (Vec<_>, Vec<_>) = keys.iter().partition(|(key, _)| *key == "path");
    path.into_iter().chain(others).map(|(key, value)| (key.as_str(), tables::to_toml(value))).collect()
}

/// Puts the entries first and the route second, so that a file that is cut off never has a route without its entries.
fn sort_keys(table: &mut Table) {
    let rank = |key: &str| {
        ["access", "folder", "watch", "origin"].iter().position(|first| *first == key).unwrap_or(usize::MAX)
    };
    table.sort_values_by(|left, _, right, _| rank(left.get()).cmp(&rank(right.get())));
}
