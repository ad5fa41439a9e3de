//! The Interledger Quoting Protocol (IL-RFC-8): questions for the price of a payment, and their answers.

use crate::address::{AddressPrefix, IlpAddress};
use crate::amount::Amount;
use crate::curve::EncodedPoint;
use crate::envelope::{Milliseconds, write_ascii};
use crate::error_code::{IlpErrorCode, read_code};
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};
use crate::timestamp::{Fraction, Timestamp};

/// The destination of a [`peer_request`](crate::peer_request) with a question as data. The data of the response is the
/// answer. ILPv4 does not define how neighbours exchange ILQP packets, so this is specific to this project.
pub const QUOTE_DESTINATION: &str = "peer.ilqp";

/// The byte after the fields, which says that there are no extensions.
const NO_EXTENSIONS: u8 = 0;
/// The maximum length of the data in a [`LegacyError`], in bytes.
const MAX_ERROR_DATA: usize = 8192;
/// The packet type of a [`LegacyError`].
const ERROR_TYPE: u8 = 8;

/// A packet of ILQP, the protocol for asking connectors for prices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IlqpPacket<'a> {
    /// Asks for the rates of all amounts.
    LiquidityRequest {
        /// The address of the receiver.
        destination: IlpAddress<'a>,
        /// The time that the receiver needs to fulfill a packet.
        destination_hold: Milliseconds,
    },
    /// The answer to a [`LiquidityRequest`](Self::LiquidityRequest).
    LiquidityResponse {
        /// The points of a [`LiquidityCurve`](crate::LiquidityCurve). They can be invalid.
        points: &'a [EncodedPoint],
        /// The addresses for which the rates apply.
        applies_to: AddressPrefix<'a>,
        /// The time that the sender should give the payment.
        source_hold: Milliseconds,
        /// The time until which the rates are expected to apply.
        expires_at: Timestamp,
    },
    /// Asks which amount arrives.
    BySourceRequest {
        /// The address of the receiver.
        destination: IlpAddress<'a>,
        /// The amount that the sender would send.
        source_amount: Amount,
        /// The time that the receiver needs to fulfill a packet.
        destination_hold: Milliseconds,
    },
    /// The answer to a [`BySourceRequest`](Self::BySourceRequest).
    BySourceResponse {
        /// The amount that would arrive.
        destination_amount: Amount,
        /// The time that the sender should give the payment.
        source_hold: Milliseconds,
    },
    /// Asks which amount has to be sent.
    ByDestinationRequest {
        /// The address of the receiver.
        destination: IlpAddress<'a>,
        /// The amount that should arrive.
        destination_amount: Amount,
        /// The time that the receiver needs to fulfill a packet.
        destination_hold: Milliseconds,
    },
    /// The answer to a [`ByDestinationRequest`](Self::ByDestinationRequest).
    ByDestinationResponse {
        /// The amount that the sender would have to send.
        source_amount: Amount,
        /// The time that the sender should give the payment.
        source_hold: Milliseconds,
    },
    /// The answer if there is no quote.
    Error(LegacyError<'a>),
}

/// An error packet in the format before ILPv4, which ILQP and CLP use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyError<'a> {
    /// The error code.
    pub code: IlpErrorCode,
    /// The name of the code in ASCII, like `Unreachable`.
    pub name: &'a str,
    /// The address of the node that found the error, or that of its ledger.
    pub triggered_by: AddressPrefix<'a>,
    /// The addresses of the connectors that relayed the error.
    pub forwarded_by: Vec<AddressPrefix<'a>>,
    /// The time of the error.
    pub triggered_at: Timestamp,
    /// Details, at most 8192 bytes.
    pub data: &'a [u8],
}

impl<'a> IlqpPacket<'a> {
    /// Encodes the ILQP packet.
    ///
    /// # Errors
    /// The name of an error is not ASCII, or its data is too long.
    pub fn encode(&self) -> Result<Vec<u8>, FieldError> {
        let mut fields = Writer::new();
        let packet_type = match self {
            Self::LiquidityRequest { destination, destination_hold } => {
                write_address(&mut fields, destination).bytes(&destination_hold.0.to_be_bytes());
                2
            }
            Self::LiquidityResponse { points, applies_to, source_hold, expires_at } => {
                fields
                    .count(points.len())
                    .bytes(points.as_flattened())
                    .octets(applies_to.as_str().as_bytes())
                    .bytes(&source_hold.0.to_be_bytes())
                    .octets(&expires_at.to_generalized(Fraction::Milliseconds));
                3
            }
            Self::BySourceRequest { destination, source_amount: amount, destination_hold } => {
                write_address(&mut fields, destination);
                write_amount(&mut fields, *amount, *destination_hold);
                4
            }
            Self::BySourceResponse { destination_amount, source_hold } => {
                write_amount(&mut fields, *destination_amount, *source_hold);
                5
            }
            Self::ByDestinationRequest { destination, destination_amount: amount, destination_hold } => {
                write_address(&mut fields, destination);
                write_amount(&mut fields, *amount, *destination_hold);
                6
            }
            Self::ByDestinationResponse { source_amount, source_hold } => {
                write_amount(&mut fields, *source_amount, *source_hold);
                7
            }
            Self::Error(error) => return error.encode(),
        };
        fields.bytes(&[NO_EXTENSIONS]);
        let mut packet = Writer::new();
        packet.bytes(&[packet_type]).octets(&fields.into_bytes());
        Ok(packet.into_bytes())
    }

    /// Decodes an ILQP packet. Bytes after it are ignored.
    ///
    /// # Errors
    /// It is not a valid packet of ILQP.
    pub fn decode(packet: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(packet);
        let packet_type = reader.u8("packet type")?;
        if packet_type == ERROR_TYPE {
            return LegacyError::read(&mut Reader::new(packet)).map(Self::Error);
        }
        let mut fields = Reader::new(reader.octets("packet")?);
        let packet = match packet_type {
            2 => Self::LiquidityRequest {
                destination: read_address(&mut fields)?,
                destination_hold: read_hold(&mut fields)?,
            },
            3 => Self::LiquidityResponse {
                points: read_points(&mut fields)?,
                applies_to: read_prefix(&mut fields, "address prefix")?,
                source_hold: read_hold(&mut fields)?,
                expires_at: Timestamp::read_generalized(&mut fields, "expiry", Fraction::Milliseconds)?,
            },
            4 => Self::BySourceRequest {
                destination: read_address(&mut fields)?,
                source_amount: Amount::new(fields.u64("amount")?),
                destination_hold: read_hold(&mut fields)?,
            },
            5 => Self::BySourceResponse {
                destination_amount: Amount::new(fields.u64("amount")?),
                source_hold: read_hold(&mut fields)?,
            },
            6 => Self::ByDestinationRequest {
                destination: read_address(&mut fields)?,
                destination_amount: Amount::new(fields.u64("amount")?),
                destination_hold: read_hold(&mut fields)?,
            },
            7 => Self::ByDestinationResponse {
                source_amount: Amount::new(fields.u64("amount")?),
                source_hold: read_hold(&mut fields)?,
            },
            other => return Err(Problem::Unknown(other).in_field("packet type")),
        };
        match fields.u8("extensions")? {
            NO_EXTENSIONS => Ok(packet),
            _ => Err(Problem::Fixed.in_field("extensions")),
        }
    }
}

impl<'a> LegacyError<'a> {
    /// Encodes the error packet.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, FieldError> {
        if self.data.len() > MAX_ERROR_DATA {
            return Err(Problem::TooLong { maximum: MAX_ERROR_DATA }.in_field("error data"));
        }
        let mut fields = Writer::new();
        fields.bytes(self.code.as_bytes());
        write_ascii(&mut fields, "error name", self.name)?;
        fields.octets(self.triggered_by.as_str().as_bytes()).count(self.forwarded_by.len());
        for address in &self.forwarded_by {
            fields.octets(address.as_str().as_bytes());
        }
        fields.octets(&self.triggered_at.to_generalized(Fraction::Milliseconds)).octets(self.data);
        // The definition of this packet has no extensions, but its implementations write the byte. Readers ignore it.
        fields.bytes(&[NO_EXTENSIONS]);
        let mut packet = Writer::new();
        packet.bytes(&[ERROR_TYPE]).octets(&fields.into_bytes());
        Ok(packet.into_bytes())
    }

    /// Reads an error packet, which can be part of another one.
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Self, FieldError> {
        let packet_type = reader.u8("packet type")?;
        if packet_type != ERROR_TYPE {
            return Err(Problem::Unknown(packet_type).in_field("packet type"));
        }
        let mut fields = Reader::new(reader.octets("error")?);
        let code = read_code(&mut fields)?;
        let name = fields.ascii("error name")?;
        let triggered_by = read_prefix(&mut fields, "address of the node with the error")?;
        let mut forwarded_by = Vec::new();
        for _ in 0..fields.integer("number of connectors")? {
            forwarded_by.push(read_prefix(&mut fields, "address of a connector")?);
        }
        let triggered_at =
            Timestamp::read_generalized(&mut fields, "time of the error", Fraction::Milliseconds)?;
        let data = fields.octets_up_to("error data", MAX_ERROR_DATA)?;
        Ok(Self { code, name, triggered_by, forwarded_by, triggered_at, data })
    }
}

/// Writes an ILP address.
fn write_address<'w>(writer: &'w mut Writer, address: &IlpAddress<'_>) -> &'w mut Writer {
    writer.octets(address.as_str().as_bytes())
}

/// Writes an amount, and how long the sender's money is held.
fn write_amount(writer: &mut Writer, amount: Amount, hold: Milliseconds) {
    writer.bytes(&amount.get().to_be_bytes()).bytes(&hold.0.to_be_bytes());
}

/// Reads the destination address of a request for a price.
fn read_address<'a>(reader: &mut Reader<'a>) -> Result<IlpAddress<'a>, FieldError> {
    IlpAddress::new(reader.ascii("destination")?).map_err(|e| Problem::from(e).in_field("destination"))
}

/// Reads an address prefix.
fn read_prefix<'a>(reader: &mut Reader<'a>, field: &'static str) -> Result<AddressPrefix<'a>, FieldError> {
    AddressPrefix::new(reader.ascii(field)?).map_err(|e| Problem::from(e).in_field(field))
}

/// Reads how long the sender's money is held.
fn read_hold(reader: &mut Reader<'_>) -> Result<Milliseconds, FieldError> {
    reader.u32("hold duration").map(Milliseconds)
}

/// Reads the points of a price curve.
fn read_points<'a>(reader: &mut Reader<'a>) -> Result<&'a [EncodedPoint], FieldError> {
    let count = usize::try_from(reader.integer("number of points")?).ok();
    // A length that overflows is also longer than the packet.
    let length = count.and_then(|count| count.checked_mul(size_of::<EncodedPoint>())).unwrap_or(usize::MAX);
    Ok(reader.bytes("liquidity curve", length)?.as_chunks().0)
}

#[cfg(test)]
mod tests;
