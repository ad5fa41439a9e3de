//! How far a host name is on its way to its visitors, as `pop serve --check` prints it.

use serde::{Deserialize, Serialize};

/// The result of one check of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameProgress {
    /// The URL of its first page.
    pub url: String,
    /// The DNS records that it needs, in words. A name for this machine needs none.
    pub records: Option<String>,
    /// Whether it has an address that is not known to be another server's.
    pub resolves: bool,
    /// Whether it has a valid certificate. Plain HTTP needs none.
    pub certificate: Option<bool>,
    /// Whether a request for the URL has reached the content.
    pub live: bool,
    /// The first thing that is missing.
    pub problem: Option<String>,
    /// What the owner can do about that.
    pub next_step: Option<String>,
}
