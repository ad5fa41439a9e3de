//! Reads what can be read of settings that have mistakes, for a node that goes back to those with which it last ran.
//!
//! Only a line that is valid by itself counts. Nothing follows from a missing one, because a wrong line may have swallowed it.

use std::collections::BTreeMap;
use std::path::Path;

use crate::layer::{Layers, misspelt_variable};
use crate::zone_policy::tables;
use crate::{Config, ConfigError, Origin, SETTINGS, document, source_file};

/// The values of settings by their keys.
pub type Values = BTreeMap<String, String>;

/// The readable part of the file and the variables.
#[derive(Debug, Default)]
pub struct Salvage {
    /// The values of the valid lines, with absolute paths.
    pub lines: Values,
    /// The other lines, without comment lines.
    pub wrong_text: String,
    /// The value of each variable that is set, if it is valid.
    pub variables: BTreeMap<String, Option<String>>,
}

impl Salvage {
    /// Reads the file and the variables. Blocks the thread.
    pub fn read(repo: &Path) -> Self {
        let read = |external: Option<std::path::PathBuf>| {
            let text = source_file::read_text(repo, external.as_deref()).ok()??;
            Some(Self::of_text(&text, external.as_deref().and_then(Path::parent).unwrap_or(repo)))
        };
        let mut found = source_file::read_record(repo).ok().and_then(read).unwrap_or_default();
        for row in SETTINGS {
            let name = format!("POP_{}", row.key.to_uppercase());
            let Ok(text) = std::env::var(&name) else { continue };
            let parsed = Layers::new(None, &[(name, text)], &[]).and_then(|layers| set_values(&layers, repo));
            found
                .variables
                .insert(row.key.to_owned(), parsed.ok().and_then(|mut parsed| parsed.remove(row.key)));
        }
        found
    }

    /// Reads the text of a file in `folder`.
    fn of_text(text: &str, folder: &Path) -> Self {
        let mut found = Self::default();
        let mut repeated = Vec::new();
        for statement in statements(text) {
            let set = Layers::new(Some(&statement), &[], &[]).and_then(|layers| set_values(&layers, folder));
            let Ok(set) = set else {
                found.wrong_text.push_str(&statement);
                continue;
            };
            for (key, value) in set {
                if let Some(first) = found.lines.get_mut(&key).filter(|_| key == tables::KEY) {
                    *first = merge_objects(first, &value);
                } else if let Some(first) = found.lines.insert(key.clone(), value.clone()) {
                    found.wrong_text.extend([&first, "\n", &value, "\n"]);
                    repeated.push(key);
                }
            }
        }
        found.lines.retain(|key, _| !repeated.contains(key));
        found
    }
}

/// Returns the settings with these values and flags. The file and the variables are not read.
///
/// # Errors
/// A value is invalid.
pub fn load_values(repo: &Path, values: &Values, flags: &[(&str, String)]) -> Result<Config, ConfigError> {
    let mut layers = Layers::new(None, &[], flags)?;
    layers.replace(|row, _| values.get(row.key).cloned());
    let mut config = Config::from_layers(&layers)?;
    config.resolve_paths(repo, repo);
    Ok(config)
}

/// Checks that the file has not lost its text at once, as after a crash of an editor. It had the settings `saved`. Blocks the thread.
///
/// # Errors
/// The file is empty or missing, and had a gateway and more.
pub fn check_not_emptied<'a>(repo: &Path, saved: impl Iterator<Item = &'a str>) -> Result<(), ConfigError> {
    let saved: Vec<_> = saved.collect();
    let path = source_file::config_file(repo);
    let is_empty = || document::read(&path).is_ok_and(|text| text.is_none_or(|text| text.trim().is_empty()));
    if saved.len() > 1 && saved.contains(&"gateway_listen") && is_empty() {
        let why = "the file is empty or missing, which would end all sites and zones; if that is meant, write a comment into it";
        return Err(ConfigError::Unreadable { path, source: std::io::Error::other(why) });
    }
    Ok(())
}

/// Checks that no misspelt variable has taken the place of one for the settings in `earlier`.
///
/// # Errors
/// One has, and `config` has that setting from no other source.
pub fn check_no_variable_lost(config: &Config, earlier: &Values) -> Result<(), ConfigError> {
    let mut misspelt = std::env::vars_os().filter_map(|(name, _)| misspelt_variable(name.to_str()?));
    let lost = misspelt.find(|(key, _)| earlier.contains_key(*key) && !config.is_set(key));
    lost.map_or(Ok(()), |(key, why)| Err(ConfigError::BadValue { key, origin: Origin::Environment, why }))
}

/// Returns the values that are no defaults, with the paths resolved against `folder`.
fn set_values(layers: &Layers, folder: &Path) -> Result<Values, ConfigError> {
    let mut config = Config::from_layers(layers)?;
    config.resolve_paths(folder, folder);
    let set = config.entries().into_iter().filter(|entry| entry.origin != Origin::Default);
    Ok(set.map(|entry| (entry.key.to_owned(), entry.value)).collect())
}

/// Returns the JSON object with the members of both. An empty text has none.
fn merge_objects(first: &str, second: &str) -> String {
    let members = |text: &str| serde_json::from_str::<serde_json::Map<_, _>>(text).unwrap_or_default();
    serde_json::Value::Object(members(first).into_iter().chain(members(second)).collect()).to_string()
}

/// Splits a file before each line that begins with a key, and drops its comment lines. The tables of each zone are one statement.
fn statements(text: &str) -> Vec<String> {
    let mut statements: Vec<String> = Vec::new();
    let mut is_in_tables = false;
    for line in text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#')) {
        let start = line.trim_start();
        let is_first = start.starts_with("[zone_policy.")
            || (!is_in_tables && start.starts_with(|first: char| first.is_alphabetic() || first == '['));
        is_in_tables |= start.starts_with('[');
        match statements.last_mut() {
            Some(last) if !is_first => last.push_str(line),
            Some(_) | None => statements.push(line.to_owned()),
        }
    }
    statements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_that_is_valid_by_itself_has_a_value() {
        for (text, values, wrong) in [
            ("", "", ""),
            ("# mdns = 'on'\nnonsense = 1", "", "nonsense = 1"),
            ("peer_access = 'al'\r\nmdns = 'off'\r\n", "mdns=off", "peer_access = 'al'\r\n"),
            ("mdns = 'on' upnp = 'off'", "", "mdns = 'on' upnp = 'off'"),
            ("mdns = 'on'\nmdns = 'off'", "", "on\noff\n"),
            ("[pop]\nmdns = 'off'", "", "[pop]\nmdns = 'off'"),
            ("?\nzones = [\n  # One.\n  'b.test=http://b',\n]\n", "zones=b.test=http://b", "?\n"),
            ("gateway_deny_file = 'deny'\ncapacity = ?", "gateway_deny_file=/etc/pop/deny", "capacity = ?"),
        ] {
            let found = Salvage::of_text(text, Path::new("/etc/pop"));
            let words: Vec<_> = found.lines.iter().map(|(key, value)| format!("{key}={value}")).collect();
            assert_eq!((words.join(" ").as_str(), found.wrong_text.as_str()), (values, wrong), "{text}");
        }
    }
}
