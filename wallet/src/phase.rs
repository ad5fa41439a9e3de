//! The phases of a payment channel's life cycle.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The phase of a payment channel's life cycle, as shown to the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChannelPhase {
    /// The message that creates the channel has not been confirmed yet.
    Creating,
    /// Vouchers can be created and accepted.
    Open,
    /// One of the parties has started settling.
    Settling,
    /// Settling has ended, so the channel can be collected.
    Collectable,
    /// The channel was collected.
    Closed,
    /// The channel could not be created.
    Failed,
}

impl fmt::Display for ChannelPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Creating => "creating",
            Self::Open => "open",
            Self::Settling => "settling",
            Self::Collectable => "collectable",
            Self::Closed => "closed",
            Self::Failed => "failed",
        })
    }
}
