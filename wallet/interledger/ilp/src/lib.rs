//! Codecs for Interledger packets. This crate performs no I/O and does not read the clock.
//!
//! - [`Prepare`], [`Fulfill`] and [`Reject`] are the packets of ILPv4. A connector changes the amount and the
//!   expiry of a [`Prepare`] in place, and forwards the same buffer.
//! - [`stream`] contains the encrypted packets between sender and receiver, and [`spsp`] how the sender gets
//!   the secret.
//! - [`btp`] is the protocol between two neighbours. [`clp`] is its predecessor.
//! - [`ildcp`] and [`ccp`] configure child nodes and exchange routes. Their messages are [`peer_request`]s.
//! - [`reconciliation`] compares the packets that two neighbours have recorded.
//! - [`ilqp`] asks for prices, which are [`LiquidityCurve`]s.
//!
//! Decoders accept what the specifications allow and nothing else, allocate no more than the size of the
//! packet requires, and never panic. All integers and lengths must be in canonical form.
//!
//! # Example
//!
//! A connector keeps its fee and forwards a packet. The fulfillment of the receiver matches the condition.
//!
//! ```
//! use pop_ilp::{Amount, Fulfill, Fulfillment, Prepare, PrepareFields, Timestamp};
//!
//! let secret = Fulfillment::new([7; 32]);
//! let sent = Prepare::new(&PrepareFields {
//!     amount: Amount::new(1000),
//!     expires_at: Timestamp::from_unix_ms(1_800_000_000_000),
//!     condition: secret.condition(),
//!     destination: "test.bob".parse()?,
//!     data: b"",
//! })?;
//!
//! let mut forwarded = Prepare::decode(sent.as_bytes())?;
//! forwarded.set_amount(Amount::new(990));
//!
//! let received = Prepare::decode(forwarded.as_bytes())?;
//! assert_eq!(received.amount(), Amount::new(990));
//! let response = Fulfill::decode(Fulfill::new(&secret, b"")?.into_bytes())?;
//! assert_eq!(response.fulfillment().condition(), received.condition());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![forbid(unsafe_code)]

mod address;
mod amount;
pub mod btp;
pub mod ccp;
pub mod clp;
mod condition;
mod curve;
mod envelope;
mod error_code;
mod field_error;
pub mod ildcp;
pub mod ilqp;
pub mod oer;
mod packet;
mod peer;
mod prepare;
pub mod reconciliation;
mod settlement;
pub mod spsp;
pub mod stream;
mod timestamp;

pub use crate::address::{AddressPrefix, IlpAddress, IlpAddressError};
pub use crate::amount::Amount;
pub use crate::condition::{Condition, Fulfillment};
pub use crate::curve::{CurveError, CurvePoint, EncodedPoint, LiquidityCurve};
pub use crate::envelope::{ContentType, Envelope, Milliseconds, ProtocolData, duplicate_name};
pub use crate::error_code::{AmountTooLarge, IlpErrorCode};
pub use crate::field_error::{FieldError, Problem};
pub use crate::packet::{Fulfill, MAX_DATA, PacketType, Reject, RejectFields, decode_reply};
pub use crate::peer::{PEER_FULFILLMENT, is_peer_request, peer_request, peer_response};
pub use crate::prepare::{Prepare, PrepareFields};
pub use crate::settlement::{
    SETTLEMENT_ADDRESS, WITHDRAWAL_DESTINATION, Withdrawal, is_settlement_message, settlement_message,
};
pub use crate::timestamp::Timestamp;
