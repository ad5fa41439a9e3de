//! The envelope of ILPv4 packets (IL-RFC-27), and the two replies to a [`Prepare`](crate::Prepare).

use std::ops::Range;

use bytes::Bytes;

use crate::address::IlpAddress;
use crate::condition::Fulfillment;
use crate::error_code::{IlpErrorCode, read_code};
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer, octets_size};

/// The maximum length of the data in a packet, in bytes.
pub const MAX_DATA: usize = 32_767;
/// The maximum length of the message in a [`Reject`], in characters.
const MAX_MESSAGE: usize = 8191;

/// The type of an ILPv4 packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PacketType {
    /// [`Prepare`](crate::Prepare).
    Prepare,
    /// [`Fulfill`].
    Fulfill,
    /// [`Reject`].
    Reject,
}

impl PacketType {
    /// Returns the first byte of a packet of this type.
    pub const fn to_byte(self) -> u8 {
        match self {
            Self::Prepare => 12,
            Self::Fulfill => 13,
            Self::Reject => 14,
        }
    }

    /// Returns the type of a packet that begins with `byte`.
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Prepare, Self::Fulfill, Self::Reject].into_iter().find(|found| found.to_byte() == byte)
    }
}

/// An ILP Fulfill packet: the receiver has accepted the money.
#[derive(Clone, Debug)]
pub struct Fulfill {
    packet: Bytes,
    fulfillment: Fulfillment,
    data: Range<usize>,
}

impl Fulfill {
    /// Encodes a packet with data for the sender, at most [`MAX_DATA`] bytes.
    ///
    /// # Errors
    /// The data is too long.
    pub fn new(fulfillment: &Fulfillment, data: &[u8]) -> Result<Self, FieldError> {
        check_data(data)?;
        let size = fulfillment.as_bytes().len() + octets_size(data.len());
        let mut writer = write_envelope(PacketType::Fulfill, size);
        writer.bytes(fulfillment.as_bytes()).octets(data);
        Self::decode(Bytes::from(writer.into_bytes()))
    }

    /// Decodes a Fulfill packet. Bytes after the packet are removed.
    ///
    /// # Errors
    /// It is not a valid Fulfill packet.
    pub fn decode(mut packet: Bytes) -> Result<Self, FieldError> {
        let contents = contents(&packet, PacketType::Fulfill)?;
        packet.truncate(contents.end);
        let mut reader = Reader::new(&packet[contents.start..]);
        let fulfillment = Fulfillment::new(reader.array("fulfillment")?);
        let length = reader.octets_up_to("data", MAX_DATA)?.len();
        let end = packet.len() - reader.rest().len();
        Ok(Self { fulfillment, data: end - length..end, packet })
    }

    /// Returns the fulfillment of the packet's condition.
    pub const fn fulfillment(&self) -> &Fulfillment {
        &self.fulfillment
    }

    /// Returns the data that the receiver has sent to the sender of the money.
    pub fn data(&self) -> &[u8] {
        &self.packet[self.data.clone()]
    }

    /// Returns the encoded packet.
    pub fn into_bytes(self) -> Bytes {
        self.packet
    }
}

/// An ILP Reject packet: no money has moved.
#[derive(Clone, Debug)]
pub struct Reject {
    packet: Bytes,
    code: IlpErrorCode,
    triggered_by: Range<usize>,
    message: Range<usize>,
    data: Range<usize>,
}

/// The fields of a new [`Reject`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectFields<'a> {
    /// The error code.
    pub code: IlpErrorCode,
    /// The address of the node that rejected the packet, if it has one.
    pub triggered_by: Option<IlpAddress<'a>>,
    /// A message for people, at most 8191 characters.
    pub message: &'a str,
    /// Data for the sender, whose format depends on the code; at most [`MAX_DATA`] bytes.
    pub data: &'a [u8],
}

impl Reject {
    /// Encodes a packet.
    ///
    /// # Errors
    /// The message or the data is too long.
    pub fn new(fields: &RejectFields<'_>) -> Result<Self, FieldError> {
        check_message(fields.message)?;
        check_data(fields.data)?;
        let triggered_by = fields.triggered_by.as_ref().map_or("", IlpAddress::as_str);
        let size = fields.code.as_bytes().len()
            + octets_size(triggered_by.len())
            + octets_size(fields.message.len())
            + octets_size(fields.data.len());
        let mut writer = write_envelope(PacketType::Reject, size);
        writer
            .bytes(fields.code.as_bytes())
            .octets(triggered_by.as_bytes())
            .octets(fields.message.as_bytes())
            .octets(fields.data);
        Self::decode(Bytes::from(writer.into_bytes()))
    }

    /// Creates a Reject packet without data. Shortens the message if it is too long.
    pub fn with_message(code: IlpErrorCode, triggered_by: Option<&IlpAddress<'_>>, message: &str) -> Self {
        let end = message.char_indices().nth(MAX_MESSAGE).map_or(message.len(), |(end, _)| end);
        let (triggered_by, message) = (triggered_by.cloned(), &message[..end]);
        Self::new(&RejectFields { code, triggered_by, message, data: &[] })
            .expect("all fields are short enough")
    }

    /// Decodes a Reject packet. Bytes after the packet are removed.
    ///
    /// # Errors
    /// It is not a valid Reject packet.
    pub fn decode(mut packet: Bytes) -> Result<Self, FieldError> {
        let contents = contents(&packet, PacketType::Reject)?;
        packet.truncate(contents.end);
        let mut reader = Reader::new(&packet[contents.start..]);
        let last = |reader: &Reader<'_>, length: usize| {
            let end = packet.len() - reader.rest().len();
            end - length..end
        };
        let code = read_code(&mut reader)?;
        let text = reader.ascii("address of the rejecting node")?;
        if !text.is_empty() {
            let problem = |e| Problem::from(e).in_field("address of the rejecting node");
            IlpAddress::new(text).map_err(problem)?;
        }
        let triggered_by = last(&reader, text.len());
        let text = reader.utf8("message")?;
        check_message(text)?;
        let message = last(&reader, text.len());
        let length = reader.octets_up_to("data", MAX_DATA)?.len();
        Ok(Self { code, triggered_by, message, data: last(&reader, length), packet })
    }

    /// Returns the ILP error code.
    pub const fn code(&self) -> IlpErrorCode {
        self.code
    }

    /// Returns the address of the node that rejected the packet, if it has one.
    pub fn triggered_by(&self) -> Option<IlpAddress<'_>> {
        Some(self.text(&self.triggered_by)).filter(|text| !text.is_empty()).map(IlpAddress::from_checked)
    }

    /// Returns the human-readable message.
    pub fn message(&self) -> &str {
        self.text(&self.message)
    }

    /// Returns the data for the sender of the rejected packet.
    pub fn data(&self) -> &[u8] {
        &self.packet[self.data.clone()]
    }

    /// Returns the encoded packet.
    pub fn into_bytes(self) -> Bytes {
        self.packet
    }

    /// Returns a string in the packet that `decode` has validated.
    fn text(&self, range: &Range<usize>) -> &str {
        std::str::from_utf8(&self.packet[range.clone()]).unwrap_or_default()
    }
}

/// Decodes the reply to a [`Prepare`](crate::Prepare).
///
/// # Errors
/// It is neither a valid Fulfill packet nor a valid Reject packet.
pub fn decode_reply(packet: Bytes) -> Result<Result<Fulfill, Reject>, FieldError> {
    match packet.first().copied().and_then(PacketType::from_byte) {
        Some(PacketType::Reject) => Reject::decode(packet).map(Err),
        _ => Fulfill::decode(packet).map(Ok),
    }
}

/// Returns the range of a packet's contents, without the type and the length.
pub(crate) fn contents(packet: &[u8], expected: PacketType) -> Result<Range<usize>, FieldError> {
    let mut reader = Reader::new(packet);
    let found = reader.u8("packet type")?;
    if found != expected.to_byte() {
        return Err(Problem::Unknown(found).in_field("packet type"));
    }
    let length = reader.octets("packet")?.len();
    let end = packet.len() - reader.rest().len();
    Ok(end - length..end)
}

/// Returns a writer for a new packet that has the type and the length. The contents, which follow, have `size` bytes.
pub(crate) fn write_envelope(packet_type: PacketType, size: usize) -> Writer {
    let mut writer = Writer::with_capacity(1 + octets_size(size));
    writer.bytes(&[packet_type.to_byte()]).length(size);
    writer
}

/// Checks that the data of a packet is not too long.
pub(crate) fn check_data(data: &[u8]) -> Result<(), FieldError> {
    let is_short = data.len() <= MAX_DATA;
    is_short.then_some(()).ok_or(Problem::TooLong { maximum: MAX_DATA }.in_field("data"))
}

/// Checks that the message of a Reject packet is not too long.
fn check_message(message: &str) -> Result<(), FieldError> {
    let is_short = message.len() <= MAX_MESSAGE || message.chars().count() <= MAX_MESSAGE;
    is_short.then_some(()).ok_or(Problem::TooLong { maximum: MAX_MESSAGE }.in_field("message"))
}

#[cfg(test)]
mod tests;
