//! Frames of STREAM packets.

use crate::address::IlpAddress;
use crate::amount::Amount;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};

/// A frame of a [`StreamPacket`](super::StreamPacket).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamFrame<'a> {
    /// The connection is closed.
    ConnectionClose {
        /// The reason.
        code: CloseCode,
        /// The reason for people.
        message: &'a str,
    },
    /// The address of the node that sends the frame.
    ConnectionNewAddress {
        /// The address.
        address: IlpAddress<'a>,
    },
    /// The number of bytes that the node accepts on all streams.
    ConnectionMaxData {
        /// The total since the start of the connection.
        max_offset: u64,
    },
    /// The node has more to send than the other one accepts.
    ConnectionDataBlocked {
        /// The total that it would send.
        max_offset: u64,
    },
    /// The largest stream ID that the node accepts.
    ConnectionMaxStreamId {
        /// The ID.
        max_stream_id: u64,
    },
    /// The node would open more streams than the other one accepts.
    ConnectionStreamIdBlocked {
        /// The ID that it would open.
        max_stream_id: u64,
    },
    /// The asset of the node that sends the frame. It does not change during the connection.
    ConnectionAssetDetails {
        /// The code of the asset, like `USD`.
        asset_code: &'a str,
        /// The number of decimal places of the amounts.
        asset_scale: u8,
    },
    /// A stream is closed.
    StreamClose {
        /// The stream.
        stream_id: u64,
        /// The reason.
        code: CloseCode,
        /// The reason for people.
        message: &'a str,
    },
    /// A part of the packet's amount belongs to a stream.
    StreamMoney {
        /// The stream.
        stream_id: u64,
        /// The part, relative to the sum of all shares in the packet.
        shares: u64,
    },
    /// The amount that the node accepts on a stream, in its own units.
    StreamMaxMoney {
        /// The stream.
        stream_id: u64,
        /// The total since the start of the stream.
        receive_max: Amount,
        /// The part of it that has arrived.
        total_received: Amount,
    },
    /// The node has more money to send than the other one accepts, in its own units.
    StreamMoneyBlocked {
        /// The stream.
        stream_id: u64,
        /// The total that it would send.
        send_max: Amount,
        /// The part of it that it has sent.
        total_sent: Amount,
    },
    /// Data of a stream.
    StreamData {
        /// The stream.
        stream_id: u64,
        /// The position of the first byte in the stream.
        offset: u64,
        /// The data.
        data: &'a [u8],
    },
    /// The number of bytes that the node accepts on a stream.
    StreamMaxData {
        /// The stream.
        stream_id: u64,
        /// The total since the start of the stream.
        max_offset: u64,
    },
    /// The node has more data to send on a stream than the other one accepts.
    StreamDataBlocked {
        /// The stream.
        stream_id: u64,
        /// The total that it would send.
        max_offset: u64,
    },
    /// A receipt that a third party can verify (IL-RFC-39).
    StreamReceipt {
        /// The stream.
        stream_id: u64,
        /// The encoded receipt.
        receipt: &'a [u8],
    },
}

/// The reason why a STREAM stream or connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CloseCode(pub u8);

impl CloseCode {
    /// Closed normally.
    pub const NO_ERROR: Self = Self(1);
    /// An unexpected error occurred.
    pub const INTERNAL_ERROR: Self = Self(2);
    /// The node is overloaded.
    pub const ENDPOINT_BUSY: Self = Self(3);
    /// The other node exceeded a limit on money or data.
    pub const FLOW_CONTROL_ERROR: Self = Self(4);
    /// The other node opened too many streams.
    pub const STREAM_ID_ERROR: Self = Self(5);
    /// The other node used a closed stream.
    pub const STREAM_STATE_ERROR: Self = Self(6);
    /// The other node sent an invalid frame.
    pub const FRAME_FORMAT_ERROR: Self = Self(7);
    /// The other node violated the protocol.
    pub const PROTOCOL_VIOLATION: Self = Self(8);
    /// The application reported an error.
    pub const APPLICATION_ERROR: Self = Self(9);
}

impl<'a> StreamFrame<'a> {
    /// Returns the number of the frame type.
    const fn frame_type(&self) -> u8 {
        match self {
            Self::ConnectionClose { .. } => 0x01,
            Self::ConnectionNewAddress { .. } => 0x02,
            Self::ConnectionMaxData { .. } => 0x03,
            Self::ConnectionDataBlocked { .. } => 0x04,
            Self::ConnectionMaxStreamId { .. } => 0x05,
            Self::ConnectionStreamIdBlocked { .. } => 0x06,
            Self::ConnectionAssetDetails { .. } => 0x07,
            Self::StreamClose { .. } => 0x10,
            Self::StreamMoney { .. } => 0x11,
            Self::StreamMaxMoney { .. } => 0x12,
            Self::StreamMoneyBlocked { .. } => 0x13,
            Self::StreamData { .. } => 0x14,
            Self::StreamMaxData { .. } => 0x15,
            Self::StreamDataBlocked { .. } => 0x16,
            Self::StreamReceipt { .. } => 0x17,
        }
    }

    /// Writes the frame into a packet.
    pub(super) fn write(&self, writer: &mut Writer) {
        let mut fields = Writer::new();
        match self {
            Self::ConnectionClose { code, message } => fields.bytes(&[code.0]).octets(message.as_bytes()),
            Self::ConnectionNewAddress { address } => fields.octets(address.as_str().as_bytes()),
            Self::ConnectionMaxData { max_offset } | Self::ConnectionDataBlocked { max_offset } => {
                fields.integer(*max_offset)
            }
            Self::ConnectionMaxStreamId { max_stream_id }
            | Self::ConnectionStreamIdBlocked { max_stream_id } => fields.integer(*max_stream_id),
            Self::ConnectionAssetDetails { asset_code, asset_scale } => {
                fields.octets(asset_code.as_bytes()).bytes(&[*asset_scale])
            }
            Self::StreamClose { stream_id, code, message } => {
                fields.integer(*stream_id).bytes(&[code.0]).octets(message.as_bytes())
            }
            Self::StreamMoney { stream_id, shares } => fields.integer(*stream_id).integer(*shares),
            Self::StreamMaxMoney { stream_id, receive_max: maximum, total_received: total }
            | Self::StreamMoneyBlocked { stream_id, send_max: maximum, total_sent: total } => {
                fields.integer(*stream_id).integer(maximum.get()).integer(total.get())
            }
            Self::StreamData { stream_id, offset, data } => {
                fields.integer(*stream_id).integer(*offset).octets(data)
            }
            Self::StreamMaxData { stream_id, max_offset }
            | Self::StreamDataBlocked { stream_id, max_offset } => {
                fields.integer(*stream_id).integer(*max_offset)
            }
            Self::StreamReceipt { stream_id, receipt } => fields.integer(*stream_id).octets(receipt),
        };
        writer.bytes(&[self.frame_type()]).octets(&fields.into_bytes());
    }

    /// Reads a frame. Returns `None` if its type is unknown, or if it announces an empty address.
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Option<Self>, FieldError> {
        let frame_type = reader.u8("frame type")?;
        let mut fields = Reader::new(reader.octets("frame")?);
        if frame_type >= 0x10 {
            return Self::read_stream_frame(frame_type, &mut fields);
        }
        Ok(Some(match frame_type {
            0x01 => Self::ConnectionClose {
                code: CloseCode(fields.u8("error code")?),
                message: fields.utf8("error message")?,
            },
            0x02 => {
                let address = fields.ascii("source address")?;
                // Senders that cannot receive packets ask for the receiver's asset in this way.
                if address.is_empty() {
                    return Ok(None);
                }
                let address =
                    IlpAddress::new(address).map_err(|e| Problem::from(e).in_field("source address"))?;
                Self::ConnectionNewAddress { address }
            }
            0x03 => Self::ConnectionMaxData { max_offset: fields.integer("maximum offset")? },
            0x04 => Self::ConnectionDataBlocked { max_offset: fields.integer("maximum offset")? },
            0x05 => Self::ConnectionMaxStreamId { max_stream_id: fields.integer("maximum stream ID")? },
            0x06 => Self::ConnectionStreamIdBlocked { max_stream_id: fields.integer("maximum stream ID")? },
            0x07 => Self::ConnectionAssetDetails {
                asset_code: fields.utf8("asset code")?,
                asset_scale: fields.u8("asset scale")?,
            },
            _ => return Ok(None),
        }))
    }

    /// Reads the fields of a frame that belongs to one stream.
    fn read_stream_frame(frame_type: u8, fields: &mut Reader<'a>) -> Result<Option<Self>, FieldError> {
        if frame_type > 0x17 {
            return Ok(None);
        }
        let stream_id = fields.integer("stream ID")?;
        Ok(Some(match frame_type {
            0x10 => Self::StreamClose {
                stream_id,
                code: CloseCode(fields.u8("error code")?),
                message: fields.utf8("error message")?,
            },
            0x11 => Self::StreamMoney { stream_id, shares: fields.integer("shares")? },
            // Maximums beyond 64 bits mean that there is no limit.
            0x12 => Self::StreamMaxMoney {
                stream_id,
                receive_max: Amount::new(fields.saturating_integer("maximum amount")?),
                total_received: Amount::new(fields.integer("total amount")?),
            },
            0x13 => Self::StreamMoneyBlocked {
                stream_id,
                send_max: Amount::new(fields.saturating_integer("maximum amount")?),
                total_sent: Amount::new(fields.integer("total amount")?),
            },
            0x14 => Self::StreamData {
                stream_id,
                offset: fields.integer("offset")?,
                data: fields.octets("stream data")?,
            },
            0x15 => Self::StreamMaxData { stream_id, max_offset: fields.integer("maximum offset")? },
            0x16 => Self::StreamDataBlocked { stream_id, max_offset: fields.integer("maximum offset")? },
            _ => Self::StreamReceipt { stream_id, receipt: fields.octets("receipt")? },
        }))
    }
}
