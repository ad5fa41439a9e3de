//! State machines for one transfer, in which the provider sends blocks and the client verifies and pays for them.
//!
//! The provider sends the blocks of the scope in traversal order, which both sides can compute. The client verifies and
//! stages the blocks, and pays for the staged ones. The provider pauses before more than two payment intervals are
//! unpaid. Free deals use the same state machines without payments. A client whose payments other nodes forward pays in
//! advance.
//!
//! On a slow link, a block takes longer than [`SILENCE`], and the provider cannot see how much of it is still in buffers. So the
//! client sends credit for the bytes that arrive, and both sides count this as progress.

mod advance;
pub mod client;
mod debt;
mod error;
pub mod provider;
mod schedule;
pub mod survey;

pub use crate::deal::advance::MAX_ADVANCE;
pub use crate::deal::client::Client;
pub use crate::deal::debt::{DEBT_EXPIRY, DebtRefusal, Debts, Exposure, Funds, MAX_UNPAID, Unpaid};
pub use crate::deal::error::TransferError;
pub use crate::deal::provider::Provider;
pub use crate::deal::schedule::PaymentSchedule;
pub use crate::deal::survey::{LocalBlockScan, MissingBlocks};

use std::time::Duration;

use pop_units::ByteCount;

/// How long each side waits for the other: enough for three TCP retransmissions and a sync on a slow disk.
pub const SILENCE: Duration = Duration::from_secs(20);
/// How long the client waits for the receipt of its last payment. The content is complete by then.
pub const RECEIPT: Duration = Duration::from_secs(5);
/// How long the client waits for the end of a deal that it has stopped. A slow connection may need longer for the blocks in
/// flight.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The lowest average speed of a deal, in bytes per second: that of each of four deals on a link of 128 kbit/s.
pub const MIN_SPEED: u64 = 4 << 10;
/// The number of bytes that count as progress without being a whole block. At [`MIN_SPEED`], they take less than half of
/// [`SILENCE`].
const MIN_PROGRESS: ByteCount = ByteCount::new(32 << 10);

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
