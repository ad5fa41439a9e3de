//! The tables of hosts in `config.toml`, like `[host."shop.example.org"]`. They are read into the [`crate::HOST_SETTINGS`].

mod comments;
#[cfg(test)]
mod tests;
pub(crate) mod write;

use std::collections::HashSet;
use std::fmt;
use std::path::Path;
use std::sync::LazyLock;

use pop_rpc::AccessEntry;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use toml_edit::{Item, TableLike};

use crate::host_settings::DeclaredAlias;
use crate::spelling::complete_origin;
use crate::zone::{is_host_pattern, normalize_name};
use crate::zone_policy::access::check_host_entries;
use crate::zone_policy::tables::{self, to_json};
use crate::{Config, ConfigError, Origin, ParseZoneError, SETTINGS, SiteFolder, Zone, ZonePolicy, document};

/// The key of the tables.
pub(crate) const KEY: &str = "host";
/// The keys that only the table of a host has.
const HOST_KEYS: [&str; 4] = ["access", "folder", "path", "watch"];
/// The keys of a zone that are not in its policy.
const ZONE_KEYS: [&str; 2] = ["origin", "share"];

/// The keys of a policy.
static OPTIONS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let policy = serde_json::to_value(ZonePolicy::default()).unwrap_or_default();
    policy.as_object().into_iter().flat_map(Map::keys).cloned().collect()
});

/// A mistake in the table of a host.
#[derive(Debug)]
pub(crate) struct TableError {
    /// The table, the key and the reason.
    why: String,
    /// The place in the file.
    offset: Option<usize>,
}

/// A table with its header, as the user wrote it.
struct WrittenTable<'a> {
    /// The text between the brackets.
    header: String,
    item: &'a Item,
}

impl TableError {
    /// Converts the mistake. `file` is the text in which the error names the line.
    pub(crate) fn in_file(self, file: &str) -> ConfigError {
        let place = document::describe_line(self.offset.map(|offset| document::line_at(file, offset)));
        ConfigError::BadValue { key: KEY, origin: Origin::File, why: format!("{}{place}", self.why) }
    }
}

impl<'a> WrittenTable<'a> {
    fn mistake(&self, key: Option<&str>, why: impl fmt::Display) -> TableError {
        let span = key.and_then(|key| self.item.get(key)?.span()).or_else(|| self.item.span());
        let key = key.map(|key| format!(" {}", key.escape_debug())).unwrap_or_default();
        TableError { why: format!("[{}]{key}: {why}", self.header), offset: span.map(|span| span.start) }
    }

    fn keys(&self) -> Result<&'a dyn TableLike, TableError> {
        let why = r#"expected a table, such as [host."a.example"] or [host."a.example".path."/api/"]"#;
        self.item.as_table_like().ok_or_else(|| self.mistake(None, why))
    }

    /// Returns the tables below this one, with their names.
    fn children(&self) -> Result<Vec<(&'a str, Self)>, TableError> {
        let child = |(name, item): (&'a str, &'a Item)| {
            (name, Self { header: format!("{}.{name:?}", self.header), item })
        };
        Ok(self.keys()?.iter().map(child).collect())
    }

    fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, TableError> {
        let read = self.item.get(key).map(|item| serde_json::from_value(to_json(item)));
        read.transpose().map_err(|error| self.mistake(Some(key), error))
    }

    /// Returns the options of the zone. Fails for a key that is neither such an option nor in `own_keys`.
    fn options(&self, own_keys: &[&str]) -> Result<Map<String, Value>, TableError> {
        let mut options = Map::new();
        for (key, item) in
            self.keys()?.iter().filter(|(key, _)| !own_keys.contains(key) && !ZONE_KEYS.contains(key))
        {
            let why = match key {
                "signed" => {
                    r#"write it in the table of the host, like access = [{ path = "/*", signed = true }]"#
                        .to_owned()
                }
                _ if HOST_KEYS.contains(&key) => "it belongs into the table of the host".to_owned(),
                _ if OPTIONS.iter().any(|option| option == key) => {
                    options.insert(key.to_owned(), to_json(item));
                    continue;
                }
                _ if item.is_table_like() => "unknown key; write a name with dots in quotes".to_owned(),
                _ if SETTINGS.iter().any(|row| row.key == key) => {
                    "it is a setting of the node; move it above the first table".to_owned()
                }
                _ => {
                    let known = OPTIONS.iter().map(String::as_str).chain(HOST_KEYS).chain(ZONE_KEYS);
                    let nearest = crate::spelling::nearest(key, known);
                    format!(
                        "unknown key{}",
                        nearest.map(|key| format!("; did you mean {key:?}?")).unwrap_or_default()
                    )
                }
            };
            return Err(self.mistake(Some(key), why));
        }
        Ok(options)
    }

    /// Reads the zone that this table defines.
    fn zone(
        &self,
        host: &str,
        path: Option<&str>,
        options: Map<String, Value>,
    ) -> Result<(Zone, ZonePolicy), TableError> {
        let missing =
            || self.mistake(None, r#"a zone needs an origin, like origin = "http://127.0.0.1:3000""#);
        let origin: String = self.get("origin")?.ok_or_else(missing)?;
        let is_shared = self.get("share")?.unwrap_or(false);
        let zone = Zone::new(host, &complete_origin(&origin), path, is_shared).map_err(|error| {
            let is_origin = matches!(error, ParseZoneError::Origin | ParseZoneError::Socket);
            self.mistake(is_origin.then_some("origin"), error)
        })?;
        let policy = tables::read_policy(options, self.item)
            .map_err(|(error, offset)| TableError { why: format!("[{}] {error}", self.header), offset })?;
        policy.check_zone(&zone).map_err(|why| self.mistake(None, why))?;
        Ok((zone, policy))
    }
}

/// Adds the hosts of the `tables` that `is_wanted` selects to the settings of a file.
///
/// # Errors
/// A table is invalid, or defines a route that the file already has.
pub(crate) fn read(
    tables: &Item,
    is_wanted: impl Fn(&str) -> bool,
    config: &mut Config,
) -> Result<(), TableError> {
    let mut routes: HashSet<String> = config.zones.iter().map(Zone::label).collect();
    let folders: HashSet<String> = config.sites.iter().map(|site| site.name().to_owned()).collect();
    let mut hosts = HashSet::new();
    for (written, table) in (WrittenTable { header: KEY.to_owned(), item: tables }).children()? {
        let host = normalize_name(written);
        if !is_wanted(&host) {
            continue;
        }
        if !is_host_pattern(&host) {
            let why = r#"invalid host name: write it like [host."a.example"], and a path like [host."a.example".path."/api/"]"#;
            return Err(table.mistake(None, why));
        }
        if !hosts.insert(host.clone()) {
            return Err(table.mistake(None, format!("{host} has two tables; join them")));
        }
        read_zones(&host, &table, &mut routes, config)?;
        if let Some(site) = read_site(&host, &table)? {
            if folders.contains(&host) {
                return Err(table.mistake(Some("folder"), format!("{host} is also in sites: remove one")));
            }
            config.sites.push(site);
        }
        if table.item.get("origin").is_none() {
            for alias in table.get::<Vec<String>>("aliases")?.unwrap_or_default() {
                let alias =
                    DeclaredAlias::new(&alias, &host).map_err(|why| table.mistake(Some("aliases"), why))?;
                config.site_aliases.push(alias);
            }
        }
        let entries: Vec<AccessEntry> = table.get("access")?.unwrap_or_default();
        check_host_entries(&entries).map_err(|why| table.mistake(Some("access"), why))?;
        config.host_access.add(&host, entries);
    }
    Ok(())
}

fn read_site(host: &str, table: &WrittenTable<'_>) -> Result<Option<SiteFolder>, TableError> {
    let is_watched: Option<bool> = table.get("watch")?;
    let Some(folder) = table.get::<String>("folder")? else {
        return is_watched.map_or(Ok(None), |_| Err(table.mistake(Some("watch"), "it needs folder")));
    };
    if table.item.get("origin").is_some() {
        let why = format!(
            r#"a folder and an origin cannot both serve /; move the origin to [{}.path."/PATH/"]"#,
            table.header
        );
        return Err(table.mistake(Some("origin"), why));
    }
    let site = SiteFolder::new(host, Path::new(&folder), is_watched.unwrap_or(false));
    site.map(Some).map_err(|why| table.mistake(Some("folder"), why))
}

/// Adds the zones of a host. `routes` has the labels of all earlier zones.
fn read_zones(
    host: &str,
    table: &WrittenTable<'_>,
    routes: &mut HashSet<String>,
    config: &mut Config,
) -> Result<(), TableError> {
    let mut add = |table: &WrittenTable<'_>, (zone, mut policy): (Zone, ZonePolicy)| {
        let label = zone.label();
        if !routes.insert(label.clone()) {
            return Err(table.mistake(None, format!("the zone {label} is defined twice: remove one")));
        }
        if let Some(short) = config.zone_policy.get(&label).filter(|_| policy != ZonePolicy::default()) {
            if short.without_entries() != ZonePolicy::default() {
                return Err(
                    table.mistake(None, format!("{label} also has options in zone_policy: move them here"))
                );
            }
            policy.access.clone_from(&short.access);
            policy.signed = short.signed;
        }
        if policy != ZonePolicy::default() {
            config.zone_policy.insert_checked(label, policy);
        }
        config.zones.push(zone);
        Ok(())
    };
    let options = table.options(&HOST_KEYS)?;
    if table.item.get("origin").is_some() {
        add(table, table.zone(host, None, options)?)?;
    } else if let Some(key) = options
        .keys()
        .map(String::as_str)
        .chain(table.item.get("share").map(|_| "share"))
        .find(|key| *key != "aliases")
    {
        return Err(table.mistake(Some(key), "it is an option of a zone, so this table needs an origin"));
    }
    let Some(item) = table.item.get("path") else { return Ok(()) };
    for (path, table) in (WrittenTable { header: format!("{}.path", table.header), item }).children()? {
        if path == "/" {
            return Err(table.mistake(None, "write the zone for / in the table of the host"));
        }
        let options = table.options(&[])?;
        add(&table, table.zone(host, Some(path), options)?)?;
    }
    Ok(())
}
