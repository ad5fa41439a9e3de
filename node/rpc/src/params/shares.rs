//! The parameters of the methods that follow a share, and serve it to browsers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidPath;

params! {
    growing:

    /// The parameters of `pop_shareWatch`.
    pub struct ShareWatchParams {
        /// The stored content that is shared.
        pub cid: CidPath,
        ..new()
        /// Whether the call returns after the first finished download.
        pub once: Option<bool>,
        /// The port on which a secret link serves the content during the call; 0 for any.
        pub link_port: Option<u16>,
        /// Whether the link works only on this machine, for `pop_shareForward`.
        pub loopback: Option<bool>,
    }

    /// The parameters of `pop_shareForward`.
    #[derive(Default)]
    pub struct ShareForwardParams {
        ..default()
        /// A link of `pop_shareWatch` on this machine. Without one, the call only checks that a member has HTTPS.
        pub link: Option<String>,
    }
}
