//! The one way in which a step changes the options of a zone or a rule: it changes only those that it names.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::error::HostError;

/// The flags whose keys in `config.toml` are not their own names.
const KEYS: [(&str, &str); 9] = [
    ("alias", "aliases"),
    ("bypass-cookie", "bypass_cookies"),
    ("ignore-param", "ignore_params"),
    ("pin-certificate", "pinned_certificates"),
    ("private-repository", "private_repositories"),
    ("redirect", "redirects"),
    ("remove-header", "remove_headers"),
    ("request-header", "request_headers"),
    ("set-header", "set_headers"),
];
/// The keys that are no options.
const LASTING: [&str; 3] = ["access", "path", "rules"];
/// The groups of lists in which a header that a step names replaces what the lists have said about it.
const HEADER_LISTS: [&[&str]; 2] = [&["set_headers", "remove_headers"], &["request_headers"]];

/// Reads the options that a step names.
pub(super) fn read_options<T: DeserializeOwned>(options: &Map<String, Value>) -> Result<T, HostError> {
    serde_json::from_value(Value::Object(options.clone())).map_err(HostError::invalid)
}

/// Returns `old` without the options whose flags are in `unset`, and then with those that are not at their defaults in
/// `named`. A list gets the named items in addition to its own.
pub(super) fn merge<T>(old: &T, named: &T, unset: &[String]) -> Result<T, HostError>
where
    T: Default + Serialize + DeserializeOwned,
{
    let to_value = |options: &T| serde_json::to_value(options).map_err(HostError::invalid);
    let mut merged = to_value(old)?;
    let named = to_value(named)?;
    let defaults = to_value(&T::default())?;
    let is_option = |key: String| defaults.get(&key).is_some() && !LASTING.contains(&key.as_str());
    if let Some(unknown) = unset.iter().find(|flag| !is_option(key_of(flag))) {
        return Err(HostError::invalid(format!("--unset cannot end {unknown:?}")));
    }
    for lists in HEADER_LISTS {
        let headers: Vec<_> =
            lists.iter().filter_map(|key| named[*key].as_array()).flatten().map(header_name).collect();
        for key in lists {
            if let Some(Value::Array(lines)) = merged.get_mut(*key) {
                lines.retain(|line| !headers.contains(&header_name(line)));
            }
        }
    }
    for (key, default) in defaults.as_object().into_iter().flatten() {
        if unset.iter().any(|flag| key_of(flag) == *key) {
            merged[key] = default.clone();
        }
        match (&mut merged[key], &named[key]) {
            (Value::Array(items), Value::Array(added)) => {
                let new: Vec<_> = added.iter().filter(|item| !items.contains(item)).cloned().collect();
                items.extend(new);
            }
            (value, new) if new != default => value.clone_from(new),
            _ => {}
        }
    }
    serde_json::from_value(merged).map_err(HostError::invalid)
}

/// Names the step for a merged result that is invalid, because the cause can be an option that the step has not named.
pub(super) fn with_unset_hint(error: HostError, kept: &str) -> HostError {
    if kept.is_empty() {
        return error;
    }
    error.with_hint(format!("omitted options stay ({kept}); `--unset OPTION` ends one"))
}

fn key_of(flag: &str) -> String {
    let key = KEYS.iter().find(|(name, _)| *name == flag).map_or(flag, |(_, key)| key);
    key.replace('-', "_")
}

/// Returns the name in `Name` or `Name: value`, in lower case.
fn header_name(line: &Value) -> String {
    line.as_str().and_then(|line| line.split(':').next()).unwrap_or_default().trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::ZonePolicy;

    #[test]
    fn a_list_grows_and_a_header_replaces_only_itself() {
        let policy = |options: &Value| serde_json::from_value::<ZonePolicy>(options.clone()).unwrap();
        for (old, named, unset, expected) in [
            (json!({"aliases": ["a"]}), json!({"aliases": ["b", "a"]}), "", json!({"aliases": ["a", "b"]})),
            (json!({"aliases": ["a"]}), json!({"aliases": ["b"]}), "alias", json!({"aliases": ["b"]})),
            (
                json!({"set_headers": ["A: 1", "B: 1"], "request_headers": ["A: 1"]}),
                json!({"set_headers": ["a: 2", "a: 3"]}),
                "",
                json!({"set_headers": ["B: 1", "a: 2", "a: 3"], "request_headers": ["A: 1"]}),
            ),
            (
                json!({"set_headers": ["A: 1"]}),
                json!({"remove_headers": ["a"]}),
                "",
                json!({"remove_headers": ["a"]}),
            ),
        ] {
            let unset: Vec<_> = unset.split_whitespace().map(str::to_owned).collect();
            let merged = merge(&policy(&old), &policy(&named), &unset).unwrap();
            assert_eq!(merged, policy(&expected), "{old} {named}");
        }
    }
}
