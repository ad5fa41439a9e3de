//! What packets of BTP and CLP have in common: the envelope, and the data of other protocols.

use std::time::Duration;

use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};

/// The envelope of a [`BtpPacket`](crate::btp::BtpPacket) or [`ClpPacket`](crate::clp::ClpPacket).
///
/// The envelope can be valid although its contents are not. A request whose response has invalid contents can then fail
/// at once, without waiting for the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The type of the packet.
    pub packet_type: u8,
    /// The number of the request. The response has the same number.
    pub request_id: u32,
    /// The encoded fields.
    pub contents: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Decodes an envelope. Bytes after it are ignored.
    ///
    /// # Errors
    /// It is truncated, or its length is not in canonical form.
    pub fn decode(packet: &'a [u8]) -> Result<Self, FieldError> {
        let mut reader = Reader::new(packet);
        let packet_type = reader.u8("packet type")?;
        let request_id = reader.u32("request ID")?;
        Ok(Self { packet_type, request_id, contents: reader.octets("packet")? })
    }

    /// Encodes the envelope and its contents.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(self.contents.len() + 14);
        writer.bytes(&[self.packet_type]).bytes(&self.request_id.to_be_bytes()).octets(self.contents);
        writer.into_bytes()
    }
}

/// Data of another protocol in a BTP or CLP packet. The first one is the main content, the others are additions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtocolData<'a> {
    /// The name of the protocol in ASCII, like `ilp`. Each name can occur once in a packet.
    pub name: &'a str,
    /// The type of the data.
    pub content_type: ContentType,
    /// The data.
    pub data: &'a [u8],
}

/// The type of [`ProtocolData`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ContentType(pub u8);

impl ContentType {
    /// `application/octet-stream`
    pub const OCTET_STREAM: Self = Self(0);
    /// `text/plain; charset=utf-8`
    pub const TEXT: Self = Self(1);
    /// `application/json`
    pub const JSON: Self = Self(2);
}

/// A duration in whole milliseconds, as packets carry it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Milliseconds(pub u32);

impl From<Milliseconds> for Duration {
    fn from(value: Milliseconds) -> Self {
        Self::from_millis(value.0.into())
    }
}

/// Returns a protocol name that occurs more than once in a packet, which the protocols do not allow. Such a packet is
/// readable, and is answered with an error.
pub fn duplicate_name<'a>(protocols: &[ProtocolData<'a>]) -> Option<&'a str> {
    let mut names: Vec<&str> = protocols.iter().map(|protocol| protocol.name).collect();
    names.sort_unstable();
    names.windows(2).find_map(|pair| pair.first().copied().filter(|name| pair.last() == Some(name)))
}

/// Writes a list of protocol data.
pub(crate) fn write_protocols(writer: &mut Writer, protocols: &[ProtocolData<'_>]) -> Result<(), FieldError> {
    writer.count(protocols.len());
    for protocol in protocols {
        write_ascii(writer, "protocol name", protocol.name)?;
        writer.bytes(&[protocol.content_type.0]).octets(protocol.data);
    }
    Ok(())
}

/// Reads a list of protocol data.
pub(crate) fn read_protocols<'a>(reader: &mut Reader<'a>) -> Result<Vec<ProtocolData<'a>>, FieldError> {
    let count = reader.integer("number of protocols")?;
    // The vector grows with what is there, not with the declared number.
    let mut protocols = Vec::new();
    for _ in 0..count {
        protocols.push(ProtocolData {
            name: reader.ascii("protocol name")?,
            content_type: ContentType(reader.u8("content type")?),
            data: reader.octets("protocol data")?,
        });
    }
    Ok(protocols)
}

/// Writes ASCII text with a length prefix.
pub(crate) fn write_ascii(writer: &mut Writer, field: &'static str, text: &str) -> Result<(), FieldError> {
    if !text.is_ascii() {
        return Err(Problem::Ascii.in_field(field));
    }
    writer.octets(text.as_bytes());
    Ok(())
}
