//! How this crate and an npm package treat damaged packets differently.

use std::collections::BTreeMap;

use serde_json::Value;

/// The results of decoding the same damaged packet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    /// Both reject it, or both read the same fields.
    Same,
    /// Only the npm package accepts it. Contains the error of this crate.
    NpmAccepts(String),
    /// Only this crate accepts it. Contains the error of the npm package.
    NpmRejects(String),
    /// Both accept it and read different fields. Contains the names of the fields.
    OtherFields(String),
}

/// The number of packets and the first one with each outcome.
#[derive(Default)]
pub(crate) struct Differences {
    found: BTreeMap<Outcome, (u32, String)>,
}

impl Outcome {
    /// Compares two results.
    pub(crate) fn of(ours: &Result<Value, String>, npm: &Result<Value, String>) -> Self {
        match (ours, npm) {
            (Err(_), Err(_)) => Self::Same,
            (Ok(ours), Ok(npm)) if ours == npm => Self::Same,
            (Ok(ours), Ok(npm)) => {
                let fields = ours.as_object().into_iter().flatten();
                let other = fields
                    .filter(|(name, value)| npm[name.as_str()] != **value)
                    .map(|(name, _)| name.as_str());
                Self::OtherFields(other.collect::<Vec<_>>().join(" "))
            }
            (Err(error), Ok(_)) => Self::NpmAccepts(without_numbers(error)),
            (Ok(_), Err(error)) => Self::NpmRejects(without_numbers(error)),
        }
    }
}

impl Differences {
    /// Counts an outcome.
    pub(crate) fn add(&mut self, outcome: Outcome, packet: &[u8]) {
        let (count, _) = self.found.entry(outcome).or_insert_with(|| (0, hex::encode(packet)));
        *count += 1;
    }

    /// Prints the outcomes.
    pub(crate) fn print(&self, codec: &str) {
        for (outcome, (count, example)) in &self.found {
            let example: String = example.chars().take(200).collect();
            println!("{codec}: {count} x {outcome:?}, first {example}");
        }
    }

    /// Checks that this crate accepts no packet that npm rejects, and reads other values only from `other_fields`.
    pub(crate) fn check(&self, other_fields: &[&str]) {
        for outcome in self.found.keys() {
            let is_allowed = match outcome {
                Outcome::Same | Outcome::NpmAccepts(_) => true,
                Outcome::NpmRejects(_) => false,
                Outcome::OtherFields(names) => names.split(' ').all(|name| other_fields.contains(&name)),
            };
            assert!(is_allowed, "{outcome:?}");
        }
    }
}

/// Replaces numbers, so that errors about different values are counted together.
fn without_numbers(error: &str) -> String {
    let mut text = String::new();
    for character in error.chars() {
        match character {
            '0'..='9' if text.ends_with('#') => {}
            '0'..='9' => text.push('#'),
            other => text.push(other),
        }
    }
    text
}
