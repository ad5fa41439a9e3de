//! The options that a command names, and those that its `--unset` ends. All others stay as they are.

use clap::{Args, Command};
use pop_rpc::{Error, ErrorCode};
use serde::Serialize;
use serde_json::{Map, Value};

/// The flags that a zone cannot be without, or that are no options.
const LASTING: [&str; 5] = ["origin", "path", "public", "take-over", "unset"];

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

/// Returns the options of a policy or a rule that are not at their defaults, by their keys in `config.toml`.
pub(crate) fn named_options<T: Default + Serialize>(options: &T) -> Result<Map<String, Value>, Error> {
    let to_value =
        |options: &T| serde_json::to_value(options).map_err(|error| Error::of(ErrorCode::Usage, &error));
    let defaults = to_value(&T::default())?;
    let Value::Object(mut named) = to_value(options)? else { return Ok(Map::new()) };
    named.retain(|key, value| defaults[key] != *value);
    Ok(named)
}
