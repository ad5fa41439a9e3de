//! Conditions and fulfillments.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};

/// The SHA-256 digest of a [`Fulfillment`]. The node that returns the fulfillment is paid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Condition([u8; 32]);

/// The preimage of a [`Condition`]: the proof that the receiver has accepted a packet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fulfillment([u8; 32]);

impl Condition {
    /// Creates a condition from its bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl Fulfillment {
    /// Creates a fulfillment from its bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the condition that this fulfillment satisfies.
    pub fn condition(&self) -> Condition {
        let mut condition = [0; 32];
        condition.copy_from_slice(digest(&SHA256, &self.0).as_ref());
        Condition(condition)
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Condition(")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(")")
    }
}

/// Does not print the bytes: they are money until the payment is complete.
impl fmt::Debug for Fulfillment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fulfillment(…)")
    }
}
