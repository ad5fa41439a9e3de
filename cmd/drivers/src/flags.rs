//! Parses command-line flags, with and without values.

use std::collections::HashMap;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

/// The parsed flags of a command.
#[derive(Debug, Default)]
pub(crate) struct Flags {
    values: HashMap<String, String>,
    switches: Vec<String>,
}

impl Flags {
    /// Parses `args`. The flags in `with_value` take a value; the `switches` do not.
    pub(crate) fn parse(args: &[&str], with_value: &[&str], switches: &[&str]) -> Result<Self> {
        let mut flags = Self::default();
        let mut remaining = args.iter();
        while let Some(arg) = remaining.next() {
            if switches.contains(arg) {
                flags.switches.push((*arg).to_owned());
            } else if with_value.contains(arg) {
                let value = remaining.next().with_context(|| format!("{arg} needs a value"))?;
                flags.values.insert((*arg).to_owned(), (*value).to_owned());
            } else {
                bail!("unknown flag {arg}; known: {} {}", with_value.join(" "), switches.join(" "));
            }
        }
        Ok(flags)
    }

    /// Parses the value of `name`, or `default` if the flag is not given.
    pub(crate) fn parse_value<T>(&self, name: &str, default: &str) -> Result<T>
    where
        T: FromStr,
        T::Err: std::fmt::Display,
    {
        let text = self.values.get(name).map_or(default, String::as_str);
        text.parse().map_err(|error| anyhow::anyhow!("{name} {text}: {error}"))
    }

    /// Returns the value of a flag that counts something, or `default`. Zero is an error.
    pub(crate) fn parse_count(&self, name: &str, default: &str) -> Result<u32> {
        let count = self.parse_value(name, default)?;
        ensure!(count > 0, "{name} must be at least 1");
        Ok(count)
    }

    /// Returns the value of `name` as a string, or `None` if the flag is not given.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Returns the `names` selected with `--only`, or all if the flag is not given.
    pub(crate) fn selected_names(
        &self,
        names: impl IntoIterator<Item = &'static str>,
    ) -> Result<Vec<&'static str>> {
        let names: Vec<_> = names.into_iter().collect();
        let Some(only) = self.value("--only") else { return Ok(names) };
        let find = |wanted: &str| {
            let found = names.iter().copied().find(|name| *name == wanted);
            found.with_context(|| format!("--only takes {}", names.join(",")))
        };
        only.split(',').map(find).collect()
    }

    /// Creates a temporary folder in `--dir`, or in the default directory for temporary files.
    pub(crate) fn temporary_folder(&self) -> Result<TempDir> {
        let parent = self.value("--dir").map_or_else(std::env::temp_dir, PathBuf::from);
        let folder = tempfile::Builder::new().prefix("pop-drivers-").tempdir_in(&parent);
        folder.with_context(|| parent.display().to_string())
    }

    /// Returns whether the switch is given.
    pub(crate) fn has_switch(&self, name: &str) -> bool {
        self.switches.iter().any(|switch| switch == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_switches_and_defaults_are_parsed() {
        let flags = Flags::parse(&["--rounds", "3", "--json"], &["--rounds", "--size"], &["--json"]).unwrap();
        assert_eq!(flags.parse_value::<u32>("--rounds", "10").unwrap(), 3);
        assert_eq!(flags.parse_value::<u32>("--size", "7").unwrap(), 7);
        assert!(flags.has_switch("--json"));
        assert_eq!(flags.value("--size"), None);
    }

    #[test]
    fn only_selects_known_names() {
        let parse = |args| Flags::parse(args, &["--only"], &[]).unwrap();
        assert_eq!(parse(&[]).selected_names(["put", "get"]).unwrap(), ["put", "get"]);
        assert_eq!(parse(&["--only", "get"]).selected_names(["put", "get"]).unwrap(), ["get"]);
        assert!(parse(&["--only", "get,git"]).selected_names(["put", "get"]).is_err());
    }

    #[test]
    fn unknown_flags_and_missing_values_are_refused() {
        assert!(Flags::parse(&["--speed"], &["--size"], &[]).is_err());
        assert!(Flags::parse(&["--size"], &["--size"], &[]).is_err());
    }
}
