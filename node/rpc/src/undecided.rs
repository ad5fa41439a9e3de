//! The paths that have stopped a deploy, because their owner must say whether they are public.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The paths of a deploy that look private, and that neither `.popignore` nor `_publish` lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Undecided {
    /// The first 1,000 paths, in the order of their reasons.
    pub paths: Vec<UndecidedPath>,
    /// The number of further paths.
    pub more: usize,
    /// The subdirectory with the output of a build, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
}

/// A file or directory that looks private.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UndecidedPath {
    /// The path from the top of the site. That of a directory ends with a slash.
    pub path: String,
    /// What it looks like.
    pub reason: PrivateReason,
}

/// What a path that stops a deploy looks like, beginning with the most harmful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PrivateReason {
    /// A private key, or a file with passwords.
    Key,
    /// A database or its dump.
    Database,
    /// Code or rules that another host applies before it sends a page.
    Guard,
    /// The code of a server, or its settings.
    ServerCode,
    /// An archive, whose files a deploy does not check.
    Archive,
    /// A mark of a project, such as `package.json`, or another part of that project.
    Project,
    /// Sources or settings, which can be for a server or for browsers.
    Sources,
    /// What the `.gitignore` at the top lists.
    GitIgnored,
}

impl PrivateReason {
    /// Returns the name of such files in messages and in the manual.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Key => "keys",
            Self::Database => "databases",
            Self::Guard => "guards",
            Self::ServerCode => "server code",
            Self::Archive => "archives",
            Self::Project => "parts of a project",
            Self::Sources => "sources and settings",
            Self::GitIgnored => "listed in .gitignore",
        }
    }
}
