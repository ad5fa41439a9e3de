//! The facts about a program, their text form, and the rule that facts may only be added.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

/// The key of arguments and parameters that a caller must give. It is the only one whose values may be removed, and not added.
pub(crate) const REQUIRES: &str = "requires";

/// The values of each key of each subject, such as `--force` of `flags` of `command get`.
#[derive(Debug, Default)]
pub(crate) struct Surface(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

impl Surface {
    /// Reads subjects, each followed by indented lines like `key: one | other`. Lines that begin with `#` are comments.
    pub(crate) fn parse(text: &str) -> Self {
        let (mut surface, mut subject) = (Self::default(), "");
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some(line) = line.strip_prefix(' ') else {
                subject = line;
                continue;
            };
            let (key, values) = line.split_once(": ").unwrap();
            values.split(" | ").for_each(|value| surface.add(subject, key, value));
        }
        surface
    }

    pub(crate) fn add(&mut self, subject: &str, key: &str, value: impl ToString) {
        self.0
            .entry(subject.to_owned())
            .or_default()
            .entry(key.to_owned())
            .or_default()
            .insert(value.to_string());
    }

    /// Adds the path of each field of a JSON value under its type. A null shows only that the field exists.
    pub(crate) fn add_json(&mut self, subject: &str, path: &str, value: &Value) {
        let kind = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                items.iter().for_each(|item| self.add_json(subject, &format!("{path}[]"), item));
                "array"
            }
            Value::Object(fields) => {
                fields
                    .iter()
                    .for_each(|(name, field)| self.add_json(subject, &format!("{path}.{name}"), field));
                "object"
            }
        };
        self.add(subject, kind, if path.is_empty() { "." } else { path });
    }

    pub(crate) fn subjects(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn has_subject(&self, subject: &str) -> bool {
        self.0.contains_key(subject)
    }

    pub(crate) fn values(&self, subject: &str, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.0.get(subject).and_then(|keys| keys.get(key)).into_iter().flatten().map(String::as_str)
    }

    pub(crate) fn has(&self, subject: &str, key: &str, value: &str) -> bool {
        let keys = self.0.get(subject).into_iter().flatten();
        // Whether a field is null can depend on timing.
        keys.filter(|(own, _)| *own == key || key == "null").any(|(_, values)| values.contains(value))
    }

    fn facts(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        self.0.iter().flat_map(|(subject, keys)| {
            keys.iter()
                .flat_map(move |(key, values)| values.iter().map(move |value| (&**subject, &**key, &**value)))
        })
    }

    /// Returns the facts that `other` lacks.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        let facts = self.facts().filter(|(subject, key, value)| !other.has(subject, key, value));
        facts.for_each(|(subject, key, value)| rest.add(subject, key, value));
        rest
    }

    /// Returns a line for each way in which `present` would break a user of this surface.
    pub(crate) fn broken_by(&self, present: &Self) -> Vec<String> {
        let (removed, added) = (self.without(present), present.without(self));
        let removed = removed.facts().filter(|(_, key, _)| *key != REQUIRES);
        // A new optional object can have required fields.
        let is_released = |subject, value: &str| match value.rsplit_once('.') {
            Some((parent, _)) if !parent.is_empty() => self.has(subject, "object", parent),
            _ => self.has_subject(subject),
        };
        let required =
            added.facts().filter(|(subject, key, value)| *key == REQUIRES && is_released(subject, value));
        let removed = removed.map(|(subject, key, value)| format!("{subject} has lost {key}: {value}"));
        removed.chain(required.map(|(subject, _, value)| format!("{subject} now requires {value}"))).collect()
    }
}

impl fmt::Display for Surface {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (subject, keys) in &self.0 {
            writeln!(f, "{subject}")?;
            for (key, values) in keys {
                writeln!(f, " {key}: {}", Vec::from_iter(values.iter().map(String::as_str)).join(" | "))?;
            }
        }
        Ok(())
    }
}

#[test]
fn only_additions_are_allowed() {
    const RELEASED: &str =
        "command get\n flags: --force | -o=\n requires: 1\njson ping\n null: .url\n string: .id\n";
    let released = Surface::parse(RELEASED);
    assert_eq!(released.to_string(), RELEASED);
    for (old, new, expected) in [
        ("--force", "--force | --new", None),
        ("json ping", "command new\n requires: 1\njson ping", None),
        (" requires: 1\n", "", None),
        ("requires: 1", "requires: 1 | .new.field", None),
        ("null: .url", "string: .url", None),
        ("--force | ", "", Some("command get has lost flags: --force")),
        ("-o=", "-o", Some("command get has lost flags: -o=")),
        ("requires: 1", "requires: 1 | --name", Some("command get now requires --name")),
        ("string: .id", "number: .id", Some("json ping has lost string: .id")),
        (" null: .url\n", "", Some("json ping has lost null: .url")),
    ] {
        let broken = released.broken_by(&Surface::parse(&RELEASED.replace(old, new)));
        assert_eq!(broken, Vec::from_iter(expected), "{new}");
    }
}
