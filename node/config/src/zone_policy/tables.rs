//! The policies of zones as tables of `config.toml`.

use serde_json::{Map, Value};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike};

use super::{ZonePolicies, ZonePolicyError, changed_keys};

/// The key of the setting.
pub(crate) const KEY: &str = "zone_policy";
const ACCESS: &str = "access";
const RULES: &str = "rules";

/// Returns the policies in the tables of the setting. An error comes with the offset of the mistake in the file.
pub(crate) fn read(tables: &Item) -> Result<ZonePolicies, (ZonePolicyError, Option<usize>)> {
    ZonePolicies::from_json(to_json(tables)).map_err(|error| {
        let zone = error.zone.as_ref().and_then(|zone| tables.get(zone));
        let rule = error.rule.and_then(|index| zone?.get(RULES)?.get(index));
        let value = error.key.as_ref().and_then(|key| rule.or(zone)?.get(key));
        let span = [value, rule, zone, Some(tables)].into_iter().find_map(|item| item?.span());
        (error, span.map(|span| span.start))
    })
}

/// Changes the tables of a document to these policies. What stays the same keeps its spelling and its comments.
pub(crate) fn write(document: &mut DocumentMut, policies: &ZonePolicies) {
    let trailing = document.trailing().as_str().unwrap_or_default().to_owned();
    if policies.0.is_empty() {
        let removed = document.remove(KEY);
        let above = removed.as_ref().and_then(|item| item.as_table()?.decor().prefix()?.as_str());
        let above = above.map_or("", |text| text.strip_suffix('\n').unwrap_or(text));
        return document.set_trailing(format!("{above}{trailing}"));
    }
    let is_new = !document.get(KEY).is_some_and(Item::is_table);
    if is_new {
        document.set_trailing("");
    }
    let Some(zones) = table_at(document, KEY) else { return };
    if is_new {
        // The comments at the end of the file show other settings, which would be part of the last table below it.
        zones.decor_mut().set_prefix(format!("{trailing}\n"));
    }
    zones.retain(|name, _| policies.0.contains_key(name));
    for (name, policy) in &policies.0 {
        let Some(zone) = table_at(zones, name) else { continue };
        let mut keys = changed_keys(policy);
        let lists = [ACCESS, RULES].map(|key| {
            let old = zone.remove(key).and_then(|list| list.into_array_of_tables().ok()).unwrap_or_default();
            Some((key, write_list(&old, keys.remove(key)?.as_array()?)))
        });
        write_keys(zone, keys);
        for (key, list) in lists.into_iter().flatten() {
            zone.insert(key, Item::ArrayOfTables(list));
        }
    }
}

/// Returns the table for a key, which replaces a value of another kind.
fn table_at<'a>(parent: &'a mut Table, key: &str) -> Option<&'a mut Table> {
    if !parent.get(key).is_some_and(Item::is_table) {
        parent.remove(key);
    }
    parent.entry(key).or_insert_with(toml_edit::table).as_table_mut()
}

/// Returns the tables of rules or of access entries.
fn write_list(old: &ArrayOfTables, items: &[Value]) -> ArrayOfTables {
    let write = |keys: &Map<String, Value>| {
        let path = keys.get("path").and_then(Value::as_str).unwrap_or_default();
        let known = old.iter().find(|table| table.get("path").and_then(Item::as_str) == Some(path));
        let mut table = known.cloned().unwrap_or_else(|| Table::from_iter([("path", path)]));
        write_keys(&mut table, keys.clone());
        table
    };
    items.iter().filter_map(Value::as_object).map(write).collect()
}

/// Sets the keys of a table. Each value is `true`, a text or a list of texts.
fn write_keys(table: &mut Table, keys: Map<String, Value>) {
    let duration = |value: &Value| value.as_str()?.parse::<pop_units::HumanDuration>().ok();
    table.retain(|key, _| keys.contains_key(key));
    for (key, new) in keys {
        let old = table.get(&key).map(to_json).unwrap_or_default();
        if old == new || duration(&old).is_some_and(|old| duration(&new) == Some(old)) {
            continue;
        }
        table[&key] = match new {
            Value::String(text) => toml_edit::value(text),
            Value::Array(texts) => {
                toml_edit::value(texts.iter().filter_map(Value::as_str).collect::<Array>())
            }
            _ => toml_edit::value(true),
        };
    }
}

fn to_json(item: &Item) -> Value {
    match item {
        Item::None => Value::Null,
        Item::Value(value) => value_to_json(value),
        Item::Table(table) => table_to_json(table),
        Item::ArrayOfTables(tables) => tables.iter().map(|table| table_to_json(table)).collect(),
    }
}

fn table_to_json(table: &dyn TableLike) -> Value {
    Value::Object(table.iter().map(|(key, item)| (key.to_owned(), to_json(item))).collect())
}

fn value_to_json(value: &toml_edit::Value) -> Value {
    match value {
        toml_edit::Value::String(text) => text.value().as_str().into(),
        toml_edit::Value::Boolean(flag) => (*flag.value()).into(),
        toml_edit::Value::Array(values) => values.iter().map(value_to_json).collect(),
        toml_edit::Value::InlineTable(table) => table_to_json(table),
        // No key takes a number. As a text, it gets the error about its missing unit.
        toml_edit::Value::Integer(number) => number.value().to_string().into(),
        toml_edit::Value::Float(number) => number.value().to_string().into(),
        toml_edit::Value::Datetime(time) => time.value().to_string().into(),
    }
}
