//! Error codes of rejected packets, and the data of one of them.

use std::fmt;

use crate::amount::Amount;
use crate::field_error::{FieldError, Problem};
use crate::oer::Reader;

/// The error code of a [`Reject`](crate::Reject): three ASCII characters. The first one is the class.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct IlpErrorCode([u8; 3]);

impl IlpErrorCode {
    /// The sender made an error that has no other code.
    pub const BAD_REQUEST: Self = Self(*b"F00");
    /// The packet could not be decoded.
    pub const INVALID_PACKET: Self = Self(*b"F01");
    /// There is no route to the destination.
    pub const UNREACHABLE: Self = Self(*b"F02");
    /// The amount is invalid.
    pub const INVALID_AMOUNT: Self = Self(*b"F03");
    /// The amount that arrived is less than the receiver accepts.
    pub const INSUFFICIENT_DESTINATION_AMOUNT: Self = Self(*b"F04");
    /// The receiver computed another condition.
    pub const WRONG_CONDITION: Self = Self(*b"F05");
    /// The receiver did not expect the packet.
    pub const UNEXPECTED_PAYMENT: Self = Self(*b"F06");
    /// The receiver cannot accept the packet.
    pub const CANNOT_RECEIVE: Self = Self(*b"F07");
    /// The amount is larger than a connector forwards. The data is an [`AmountTooLarge`].
    pub const AMOUNT_TOO_LARGE: Self = Self(*b"F08");
    /// A final error of an application.
    pub const FINAL_APPLICATION_ERROR: Self = Self(*b"F99");
    /// An unexpected error occurred.
    pub const INTERNAL_ERROR: Self = Self(*b"T00");
    /// The next connector did not respond.
    pub const PEER_UNREACHABLE: Self = Self(*b"T01");
    /// The next connector is overloaded.
    pub const PEER_BUSY: Self = Self(*b"T02");
    /// This connector is overloaded.
    pub const CONNECTOR_BUSY: Self = Self(*b"T03");
    /// A balance is at its limit.
    pub const INSUFFICIENT_LIQUIDITY: Self = Self(*b"T04");
    /// The sender sends too many packets.
    pub const RATE_LIMITED: Self = Self(*b"T05");
    /// A temporary error of an application.
    pub const TEMPORARY_APPLICATION_ERROR: Self = Self(*b"T99");
    /// The packet expired before a response arrived.
    pub const TRANSFER_TIMED_OUT: Self = Self(*b"R00");
    /// Nothing is left of the amount after the conversion.
    pub const INSUFFICIENT_SOURCE_AMOUNT: Self = Self(*b"R01");
    /// The packet expires too soon to be forwarded.
    pub const INSUFFICIENT_TIMEOUT: Self = Self(*b"R02");
    /// A relative error of an application.
    pub const RELATIVE_APPLICATION_ERROR: Self = Self(*b"R99");

    /// Creates a code. Returns `None` if it is not ASCII.
    pub fn new(code: [u8; 3]) -> Option<Self> {
        code.is_ascii().then_some(Self(code))
    }

    /// Returns the three characters of the code.
    pub const fn as_bytes(&self) -> &[u8; 3] {
        &self.0
    }

    /// Returns whether the same packet can succeed later.
    pub const fn is_temporary(self) -> bool {
        matches!(self.0, [b'T', ..])
    }

    /// Returns whether the same packet will always fail.
    pub const fn is_final(self) -> bool {
        matches!(self.0, [b'F', ..])
    }
}

impl fmt::Display for IlpErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{}", byte.escape_ascii()))
    }
}

impl fmt::Debug for IlpErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The data of a packet rejected with [`IlpErrorCode::AMOUNT_TOO_LARGE`]. Both amounts are in the units of the
/// connector that rejected the packet, so that senders can compute the factor by which their amount is too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AmountTooLarge {
    /// The amount that the connector received.
    pub received: Amount,
    /// The largest amount that it forwards.
    pub maximum: Amount,
}

impl AmountTooLarge {
    /// Encodes the data of the Reject packet.
    pub fn encode(&self) -> Vec<u8> {
        [self.received, self.maximum].iter().flat_map(|amount| amount.get().to_be_bytes()).collect()
    }

    /// Decodes the data of a Reject packet. Further bytes are ignored.
    ///
    /// # Errors
    /// The data is too short.
    pub fn decode(data: &[u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(data);
        let received = Amount::new(reader.u64("received amount")?);
        Ok(Self { received, maximum: Amount::new(reader.u64("maximum amount")?) })
    }
}

/// Reads an ILP error code.
pub(crate) fn read_code(reader: &mut Reader<'_>) -> Result<IlpErrorCode, FieldError> {
    IlpErrorCode::new(reader.array("error code")?).ok_or(Problem::Ascii.in_field("error code"))
}
