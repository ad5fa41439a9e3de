//! STREAM (IL-RFC-29): packets between the sender and the receiver of a payment. They are encrypted, and sent as the
//! data of ILP packets.

mod frame;
mod keys;

pub use self::frame::{CloseCode, StreamFrame};
pub use self::keys::{DecryptError, MAX_PLAINTEXT, SharedSecret, StreamKeys};

use crate::amount::Amount;
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};
use crate::packet::PacketType;

/// The version of the protocol.
const VERSION: u8 = 1;

/// A decrypted STREAM packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamPacket<'a> {
    /// The type of the ILP packet that carries this packet. If it arrives in another one, it must be ignored.
    pub packet_type: PacketType,
    /// The number of the request. The response has the same number.
    pub sequence: u64,
    /// In a Prepare packet, the minimum amount that the receiver should accept. In the replies, the amount that has
    /// arrived.
    pub amount: Amount,
    /// The frames. Those of unknown types are skipped when decoding.
    pub frames: Vec<StreamFrame<'a>>,
}

impl<'a> StreamPacket<'a> {
    /// Encodes the STREAM packet. The caller can append zeros, to hide its size.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer
            .bytes(&[VERSION, self.packet_type.to_byte()])
            .integer(self.sequence)
            .integer(self.amount.get())
            .count(self.frames.len());
        for frame in &self.frames {
            frame.write(&mut writer);
        }
        writer.into_bytes()
    }

    /// Decodes a decrypted STREAM packet. Bytes after the frames are ignored.
    ///
    /// # Errors
    /// It is not a valid STREAM packet.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("STREAM version")?;
        if version != VERSION {
            return Err(Problem::Unknown(version).in_field("STREAM version"));
        }
        let byte = reader.u8("packet type")?;
        let packet_type =
            PacketType::from_byte(byte).ok_or(Problem::Unknown(byte).in_field("packet type"))?;
        let sequence = reader.integer("sequence")?;
        let amount = Amount::new(reader.integer("amount")?);
        let count = reader.integer("number of frames")?;
        // The vector grows with the frames that are there, not with their declared number.
        let mut frames = Vec::new();
        for _ in 0..count {
            frames.extend(StreamFrame::read(&mut reader)?);
        }
        Ok(Self { packet_type, sequence, amount, frames })
    }
}

#[cfg(test)]
mod tests;
