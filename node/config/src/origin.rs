//! The sources of settings.

use std::fmt;

/// The source of a setting's value: the default, the file, the environment or a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// `config.toml`.
    File,
    /// A `POP_*` environment variable.
    Environment,
    /// A command-line flag.
    Flag,
}

impl Origin {
    /// Returns the name of the source for messages and the API.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::File => "file",
            Self::Environment => "environment",
            Self::Flag => "flag",
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
