//! The version of a format in which data is stored.

use serde::{Deserialize, Serialize};

/// The longest version of a program that an error repeats.
const MAX_VERSION: usize = 40;

/// The format of stored data, and the version of a program that reads it. In JSON: `{"format":2,"version":"0.1.0"}`.
///
/// Every format keeps these two fields, so that each program can tell which version to install.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormatVersion {
    format: u32,
    #[serde(default)]
    version: String,
}

/// The error for data in a format that is newer than this program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("format {found} is newer than format {known} of this program; install {program} or newer")]
pub struct NewerFormat {
    found: u32,
    known: u32,
    program: String,
}

impl FormatVersion {
    /// Creates the version of data that this program writes in `format`.
    pub fn new(format: u32) -> Self {
        Self::written_by(format, env!("CARGO_PKG_VERSION"))
    }

    /// Creates the version of data that the program with this `version` has written in `format`.
    pub fn written_by(format: u32, version: &str) -> Self {
        Self { format, version: version.to_owned() }
    }

    /// Returns the number of the format.
    pub const fn format(&self) -> u32 {
        self.format
    }

    /// Returns the version of the program that has introduced the format to the data.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Checks that a program whose newest format is `known` can read the data.
    ///
    /// # Errors
    /// The format is newer.
    pub fn check(&self, known: u32) -> Result<(), NewerFormat> {
        if self.format <= known {
            return Ok(());
        }
        // The text comes from a file or a server, and is shown in terminals.
        let is_version = (1..=MAX_VERSION).contains(&self.version.len())
            && self.version.chars().all(|c| c.is_ascii_alphanumeric() || ".+-".contains(c));
        let program =
            if is_version { format!("pop {}", self.version) } else { "the pop that wrote it".to_owned() };
        Err(NewerFormat { found: self.format, known, program })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_format_is_refused_with_the_version_to_install() {
        let check = |json: &str| {
            serde_json::from_str::<FormatVersion>(json).unwrap().check(2).map_err(|error| error.to_string())
        };
        assert_eq!(check(r#"{"format":1}"#), Ok(()));
        assert_eq!(check(r#"{"format":2,"version":"9.0.0","later":true}"#), Ok(()));
        let newer = "format 3 is newer than format 2 of this program; install";
        assert_eq!(check(r#"{"format":3,"version":"0.4.0"}"#), Err(format!("{newer} pop 0.4.0 or newer")));
        let escape = check(r#"{"format":3,"version":"\u001b[2J"}"#);
        assert_eq!(escape, Err(format!("{newer} the pop that wrote it or newer")));
    }
}
