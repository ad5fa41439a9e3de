//! Amounts in packets.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An amount in the smallest unit of an account's asset, as packets carry it. Which asset and which unit is a property
/// of the account from which or to which the packet is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Amount(u64);

impl Amount {
    /// No money.
    pub const ZERO: Self = Self(0);
    /// The largest amount of a packet.
    pub const MAX: Self = Self(u64::MAX);

    /// Creates an amount from a number of units.
    pub const fn new(units: u64) -> Self {
        Self(units)
    }

    /// Returns the number of units.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for Amount {
    fn from(units: u64) -> Self {
        Self(units)
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
