//! The one way in which a command changes the options of a zone or a rule: it changes only those that it names.

use clap::{Args, Command};
use pop_rpc::{Error, ErrorCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::usage_error;

/// The flags whose keys in `config.toml` are not their own names.
const KEYS: [(&str, &str); 8] = [
    ("alias", "aliases"),
    ("bypass-cookie", "bypass_cookies"),
    ("ignore-param", "ignore_params"),
    ("pin-certificate", "pinned_certificates"),
    ("private-repository", "private_repositories"),
    ("remove-header", "remove_headers"),
    ("request-header", "request_headers"),
    ("set-header", "set_headers"),
];
/// The flags that a zone cannot be without, or that are no options.
const LASTING: [&str; 3] = ["origin", "path", "unset"];
/// The groups of lists in which a header that a command names replaces what the lists have said about it.
const HEADER_LISTS: [&[&str]; 2] = [&["set_headers", "remove_headers"], &["request_headers"]];

/// Fails unless each value of `--unset` is an option of the command with the arguments `A`.
pub(crate) fn check_unset<A: Args>(unset: &[String]) -> Result<(), Error> {
    let command = A::augment_args(Command::new("add"));
    let flags = command.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(|flag| flag.get_long());
    let mut valid: Vec<_> = flags.filter(|flag| !LASTING.contains(flag)).collect();
    valid.sort_unstable();
    let Some(unknown) = unset.iter().find(|name| !valid.contains(&name.as_str())) else { return Ok(()) };
    let error = Error::new(ErrorCode::Usage, format!("--unset cannot end {unknown:?}"));
    Err(error.with_hint(format!("write one of {}", valid.join(", "))))
}

/// Returns `old` without the options whose flags are in `unset`, and then with those that are not at their defaults in
/// `named`. A list gets the named items in addition to its own.
pub(super) fn merge<T>(old: &T, named: &T, unset: &[String]) -> Result<T, Error>
where
    T: Default + Serialize + DeserializeOwned,
{
    let to_value = |options: &T| serde_json::to_value(options).map_err(|error| usage_error(&error));
    let mut merged = to_value(old)?;
    let named = to_value(named)?;
    for lists in HEADER_LISTS {
        let headers: Vec<_> =
            lists.iter().filter_map(|key| named[*key].as_array()).flatten().map(header_name).collect();
        for key in lists {
            if let Some(Value::Array(lines)) = merged.get_mut(*key) {
                lines.retain(|line| !headers.contains(&header_name(line)));
            }
        }
    }
    for (key, default) in to_value(&T::default())?.as_object().into_iter().flatten() {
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
    serde_json::from_value(merged).map_err(|error| usage_error(&error))
}

/// Names the step for a merged result that is invalid, because the cause can be an option that the command has not named.
pub(super) fn with_unset_hint(error: Error, kept: &str) -> Error {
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
    use pop_node::config::ZonePolicy;
    use serde_json::json;

    use super::*;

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
            let merged = merge(&policy(&old), &policy(&named), &[unset.to_owned()]).unwrap();
            assert_eq!(merged, policy(&expected), "{old} {named}");
        }
    }
}
