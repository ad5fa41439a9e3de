//! How the sources of settings are merged.

use std::collections::BTreeMap;

use toml_edit::{Document, Item, Value};

use super::document::describe_line;
use super::host_tables;
use super::retired::{RETIRED_KEYS, check_retired, check_value};
use super::setting::Setting;
use super::spelling::{canonical_value, nearest, switch_value};
use super::units::add_missing_unit;
use super::zone_policy::tables;
use super::{Config, ConfigError, HOST_SETTINGS, Origin, SETTINGS, SettingInfo, ZonePolicies, document};

/// A setting's value as a string, with its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key.
    pub key: &'static str,
    /// The value as a string.
    pub value: String,
    /// Whether the value is a list, separated by spaces.
    pub is_list: bool,
    /// The source of the value.
    pub origin: Origin,
}

impl ConfigEntry {
    /// Returns the value as JSON: a string, or an array of strings.
    pub fn json(&self) -> serde_json::Value {
        match self.is_list {
            true => self.value.split_whitespace().collect(),
            false => self.value.as_str().into(),
        }
    }
}

/// Returns the setting with this key. `origin` names the source in the error.
pub(super) fn find_setting(key: &str, origin: &'static str) -> Result<&'static SettingInfo, ConfigError> {
    SETTINGS.iter().find(|row| row.key == key).ok_or_else(|| ConfigError::UnknownKey {
        key: key.to_owned(),
        origin,
        nearest: nearest(key, SETTINGS.iter().map(|row| row.key)),
    })
}

/// The value of every setting as a string, with its source. Later sources override earlier ones.
pub(super) struct Layers {
    values: BTreeMap<&'static str, LayeredValue>,
    /// The settings for hosts, if the file has tables. As texts, they would be parsed and checked twice.
    tables: Option<Config>,
    /// The warnings about environment variables that look like misspelt settings.
    misspelt: Vec<String>,
}

/// The value of a setting, and its source.
struct LayeredValue {
    /// `None` if the TOML value is neither a string, a number, a list of them nor the boolean of a switch.
    text: Option<String>,
    /// Whether the value is in [`Layers::tables`] instead.
    is_in_tables: bool,
    origin: Origin,
    /// The line in the file, if that is the source.
    line: Option<usize>,
}

impl Layers {
    pub(super) fn new(
        file: Option<&str>,
        environment: &[(String, String)],
        flags: &[(&str, String)],
    ) -> Result<Self, ConfigError> {
        let mut layers =
            Self { values: BTreeMap::new(), tables: None, misspelt: misspelt_variables(environment) };
        for row in SETTINGS {
            layers.set(row, Origin::Default, Some(row.default.to_owned()));
        }
        if let Some(text) = file {
            let document = document::parse(text)?;
            for (key, item) in document.iter().filter(|(key, _)| *key != host_tables::KEY) {
                if key == "hosts" {
                    let nearest = Some(host_tables::KEY);
                    return Err(ConfigError::UnknownKey {
                        key: key.to_owned(),
                        origin: "config.toml",
                        nearest,
                    });
                }
                if let Some(checked) = check_retired(key, item.as_str().unwrap_or_default(), Origin::File) {
                    checked?;
                    continue;
                }
                let row = find_setting(key, "config.toml")?;
                let line = item.span().map(|span| document::line_at(document.raw(), span.start));
                let text = match item.as_bool() {
                    // The parser names the step for this one.
                    Some(false) if key == "https_redirect" => Some("off".to_owned()),
                    Some(is_on) => switch_value(row, is_on).map(str::to_owned),
                    None => item.as_value().and_then(value_text),
                };
                layers
                    .values
                    .insert(row.key, LayeredValue { text, is_in_tables: false, origin: Origin::File, line });
            }
            layers.read_tables(&document)?;
        }
        // If a variable occurs several times, the last one wins.
        for (name, value) in environment {
            if let Some(row) = setting_of_variable(name) {
                layers.set(row, Origin::Environment, Some(value.clone()));
            }
        }
        for key in RETIRED_KEYS {
            let variable = format!("POP_{}", key.to_uppercase());
            let value = environment.iter().rfind(|(name, _)| *name == variable);
            value.and_then(|(_, value)| check_retired(key, value, Origin::Environment)).transpose()?;
        }
        for (key, value) in flags {
            match check_retired(key, value, Origin::Flag) {
                Some(checked) => checked?,
                None => layers.set(find_setting(key, "flags")?, Origin::Flag, Some(value.clone())),
            }
        }
        Ok(layers)
    }

    /// Reads the tables of policies and of hosts, together with the short forms in the same `document`.
    fn read_tables(&mut self, document: &Document<String>) -> Result<(), ConfigError> {
        let policies = document.get(tables::KEY).filter(|item| item.is_table_like());
        let hosts = document.get(host_tables::KEY);
        let zone_policy = match policies {
            Some(item) => read_policies(item, document.raw())?,
            None if hosts.is_some() => self.parse(tables::KEY)?,
            None => return Ok(()),
        };
        let mut config = Config { zone_policy, ..Config::default() };
        if let Some(hosts) = hosts {
            config.sites = self.parse("sites")?;
            config.site_aliases = self.parse("site_aliases")?;
            config.zones = self.parse("zones")?;
            config.host_access = self.parse("host_access")?;
            host_tables::read(hosts, |_| true, &mut config).map_err(|error| error.in_file(document.raw()))?;
        }
        let empty = Config::default();
        for key in HOST_SETTINGS {
            if !config.has_same_value(&empty, key) || (key == tables::KEY && policies.is_some()) {
                let value = LayeredValue { text: None, is_in_tables: true, origin: Origin::File, line: None };
                self.values.insert(key, value);
            }
        }
        self.tables = Some(config);
        Ok(())
    }

    /// Returns the settings that the tables of the file have, if these give `key` its value.
    pub(super) fn tables_for(&self, key: &str) -> Option<&Config> {
        self.tables.as_ref().filter(|_| self.values.get(key).is_some_and(|layered| layered.is_in_tables))
    }

    /// Sets the value of a setting, replacing that of an earlier source.
    fn set(&mut self, row: &SettingInfo, origin: Origin, text: Option<String>) {
        self.values.insert(row.key, LayeredValue { text, is_in_tables: false, origin, line: None });
    }

    /// Like [`Self::new`], with the values of a file instead of its text.
    pub(super) fn of_values(
        file: &BTreeMap<String, String>,
        environment: &[(String, String)],
        flags: &[(&str, String)],
    ) -> Result<Self, ConfigError> {
        let mut layers = Self::new(None, environment, flags)?;
        for row in SETTINGS {
            let is_open = layers.values.get(row.key).is_some_and(|layered| layered.origin == Origin::Default);
            if let Some(text) = file.get(row.key).filter(|_| is_open) {
                layers.set(row, Origin::File, Some(text.clone()));
            }
        }
        Ok(layers)
    }

    /// Parses the value of a setting.
    pub(super) fn parse<T: Setting>(&self, key: &'static str) -> Result<T, ConfigError> {
        check_value(key, self.text(key)?).map_err(|why| self.bad_value(key, why))?;
        let text = canonical_value(key, self.text(key)?);
        let (text, _) = add_missing_unit(key, &text);
        T::parse(&crate::entry_points::expand(key, &text)).map_err(|why| self.bad_value(key, why))
    }

    /// Returns the warnings about values and variables that may be read differently than they were meant.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |row: &SettingInfo| {
            let layered = self.values.get(row.key).filter(|layered| layered.origin != Origin::Default)?;
            let warning = row.warning(layered.text.as_deref()?)?;
            Some(format!("{} ({}): {warning}{}", row.key, layered.origin, layered.place()))
        };
        SETTINGS.iter().filter_map(warning).chain(self.misspelt.iter().cloned()).collect()
    }

    /// Returns the source of each value.
    pub(super) fn origins(&self) -> BTreeMap<&'static str, Origin> {
        self.values.iter().map(|(key, layered)| (*key, layered.origin)).collect()
    }

    /// Returns the value of a setting as a string.
    fn text(&self, key: &'static str) -> Result<&str, ConfigError> {
        let text = self.values.get(key).and_then(|layered| layered.text.as_deref());
        text.ok_or_else(|| self.bad_value(key, "expected text, a number or a list of texts".to_owned()))
    }

    /// Returns the error for a setting with an invalid value.
    fn bad_value(&self, key: &'static str, why: String) -> ConfigError {
        let layered = self.values.get(key);
        let origin = layered.map_or(Origin::Default, |layered| layered.origin);
        ConfigError::BadValue {
            key,
            origin,
            why: why + &layered.map(LayeredValue::place).unwrap_or_default(),
        }
    }
}

impl LayeredValue {
    /// Returns the end of a message that names the line of the value, or an empty string if it is not in the file.
    fn place(&self) -> String {
        describe_line(self.line)
    }
}

/// Reads the policies of zones. `file` is the text of the file, in which an error names the line.
fn read_policies(item: &Item, file: &str) -> Result<ZonePolicies, ConfigError> {
    tables::read(item).map_err(|(error, offset)| {
        let place = describe_line(offset.map(|offset| document::line_at(file, offset)));
        ConfigError::BadValue { key: tables::KEY, origin: Origin::File, why: format!("{error}{place}") }
    })
}

/// Returns the setting that a variable sets.
fn setting_of_variable(name: &str) -> Option<&'static SettingInfo> {
    let key = name.strip_prefix("POP_").filter(|key| !key.bytes().any(|byte| byte.is_ascii_lowercase()))?;
    SETTINGS.iter().find(|row| row.key.eq_ignore_ascii_case(key))
}

/// Returns a warning for each misspelt variable.
fn misspelt_variables(environment: &[(String, String)]) -> Vec<String> {
    environment.iter().filter_map(|(name, _)| Some(misspelt_variable(name)?.1)).collect()
}

/// Returns the setting from which a `POP_*` variable differs in one letter or in its case, and a text that says so.
pub(crate) fn misspelt_variable(name: &str) -> Option<(&'static str, String)> {
    let key = name.to_lowercase().strip_prefix("pop_")?.to_owned();
    let is_near = |row: &&SettingInfo| {
        row.key.len().abs_diff(key.len()) <= 1 && strsim::osa_distance(row.key, &key) <= 1
    };
    let nearest = SETTINGS.iter().find(|row| row.key == key).or_else(|| SETTINGS.iter().find(is_near))?.key;
    let meant = format!("POP_{}", nearest.to_uppercase());
    (name != meant).then(|| (nearest, format!("the variable {name:?} has no effect; did you mean {meant}?")))
}

/// Converts a TOML value to a string: numbers in decimal, lists separated by spaces. Returns `None` for other types.
fn value_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.value().clone()),
        Value::Integer(number) => Some(number.value().to_string()),
        Value::Float(number) => Some(number.value().to_string()),
        Value::Array(values) => {
            values.iter().map(value_text).collect::<Option<Vec<_>>>().map(|parts| parts.join(" "))
        }
        Value::Boolean(_) | Value::Datetime(_) | Value::InlineTable(_) => None,
    }
}
