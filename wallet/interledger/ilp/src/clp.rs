//! The Common Ledger Protocol of September 2017, which became BTP: requests that can carry conditional transfers.
//!
//! Its [specification](https://github.com/interledger/rfcs/blob/3f646a19adc8789f0cea065f8442fa903b80cd48/00XX-common-ledger-protocol/00XX-common-ledger-protocol.md)
//! has no types for transfers without a condition or without an expiry, so [`ClpCall::Prepare`] is the only transfer.
//!
//! The plan for `ilp-node` numbered the protocols in these packets. The specification names them instead, and so do all
//! packets that were ever sent. What became of them:
//!
//! | number | purpose | today |
//! |---|---|---|
//! | 0.1 | authentication | the first message of [`btp`](crate::btp), with the protocols `auth` and `auth_token` |
//! | 0.2 | supported protocols | [`ildcp`](crate::ildcp) configures children; other requests are rejected if they are unknown |
//! | 0.3 | vouching for another node | none: each account has its own limits |
//! | 1 | ILP packets | [`Prepare`](crate::Prepare), [`Fulfill`](crate::Fulfill) and [`Reject`](crate::Reject) |
//! | 2 | payments | [`stream`](crate::stream) |
//! | 3 | prices | [`ilqp`](crate::ilqp) |
//! | 4.1 | liquidity | [`LiquidityCurve`](crate::LiquidityCurve) in the routes of [`ccp`](crate::ccp) |
//! | 4.2, 4.3 | reconciliation | [`reconciliation`](crate::reconciliation) |
//! | 5 | available liquidity | the last point of a [`LiquidityCurve`](crate::LiquidityCurve) |

use crate::amount::Amount;
use crate::condition::{Condition, Fulfillment};
use crate::envelope::{Envelope, ProtocolData, read_protocols, write_protocols};
use crate::field_error::{FieldError, Problem};
use crate::ilqp::LegacyError;
use crate::oer::{Reader, Writer};
use crate::timestamp::{Fraction, Timestamp};

/// A packet of CLP, the older version of BTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClpPacket<'a> {
    /// The number of the request. The response has the same number.
    pub request_id: u32,
    /// The type of the packet, with the fields that only this type has.
    pub call: ClpCall<'a>,
    /// Data of other protocols.
    pub protocols: Vec<ProtocolData<'a>>,
}

/// The type of a [`ClpPacket`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClpCall<'a> {
    /// The response to a request that was received and has no result.
    Ack,
    /// The response to a request that has a result.
    Response,
    /// The response to a request that could not be processed.
    Error(LegacyError<'a>),
    /// A request for a conditional transfer.
    Prepare {
        /// The ID of the transfer, which [`Fulfill`](Self::Fulfill) and [`Reject`](Self::Reject) repeat.
        transfer_id: [u8; 16],
        /// The amount.
        amount: Amount,
        /// The condition.
        condition: Condition,
        /// The time after which the transfer cannot be fulfilled.
        expires_at: Timestamp,
    },
    /// A request that completes a transfer.
    Fulfill {
        /// The ID of the transfer.
        transfer_id: [u8; 16],
        /// The preimage of its condition.
        fulfillment: Fulfillment,
    },
    /// A request that cancels a transfer.
    Reject {
        /// The ID of the transfer.
        transfer_id: [u8; 16],
        /// The reason.
        reason: LegacyError<'a>,
    },
    /// A request without a transfer.
    Message,
}

impl<'a> ClpPacket<'a> {
    /// Encodes the CLP packet.
    ///
    /// # Errors
    /// A name is not ASCII, or the data of an error is too long.
    pub fn encode(&self) -> Result<Vec<u8>, FieldError> {
        let mut fields = Writer::new();
        let packet_type = match &self.call {
            ClpCall::Ack => 1,
            ClpCall::Response => 2,
            ClpCall::Error(error) => {
                fields.bytes(&error.encode()?);
                3
            }
            ClpCall::Prepare { transfer_id, amount, condition, expires_at } => {
                fields
                    .bytes(transfer_id)
                    .bytes(&amount.get().to_be_bytes())
                    .bytes(condition.as_bytes())
                    .octets(&expires_at.to_generalized(Fraction::Milliseconds));
                4
            }
            ClpCall::Fulfill { transfer_id, fulfillment } => {
                fields.bytes(transfer_id).bytes(fulfillment.as_bytes());
                5
            }
            ClpCall::Reject { transfer_id, reason } => {
                fields.bytes(transfer_id).bytes(&reason.encode()?);
                6
            }
            ClpCall::Message => 7,
        };
        write_protocols(&mut fields, &self.protocols)?;
        let contents = fields.into_bytes();
        Ok(Envelope { packet_type, request_id: self.request_id, contents: &contents }.encode())
    }

    /// Decodes a CLP packet.
    ///
    /// # Errors
    /// It is not a valid packet of CLP.
    pub fn decode(packet: &'a [u8]) -> Result<Self, FieldError> {
        let Envelope { packet_type, request_id, contents } = Envelope::decode(packet)?;
        let mut reader = Reader::new(contents);
        let call = match packet_type {
            1 => ClpCall::Ack,
            2 => ClpCall::Response,
            3 => ClpCall::Error(LegacyError::read(&mut reader)?),
            4 => ClpCall::Prepare {
                transfer_id: reader.array("transfer ID")?,
                amount: Amount::new(reader.u64("amount")?),
                condition: Condition::new(reader.array("condition")?),
                expires_at: Timestamp::read_generalized(&mut reader, "expiry", Fraction::Milliseconds)?,
            },
            5 => ClpCall::Fulfill {
                transfer_id: reader.array("transfer ID")?,
                fulfillment: Fulfillment::new(reader.array("fulfillment")?),
            },
            6 => ClpCall::Reject {
                transfer_id: reader.array("transfer ID")?,
                reason: LegacyError::read(&mut reader)?,
            },
            7 => ClpCall::Message,
            other => return Err(Problem::Unknown(other).in_field("packet type")),
        };
        Ok(Self { request_id, call, protocols: read_protocols(&mut reader)? })
    }
}

#[cfg(test)]
mod tests;
