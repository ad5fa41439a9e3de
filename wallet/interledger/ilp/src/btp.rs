//! The Bilateral Transfer Protocol 2.0 (IL-RFC-23): requests and responses between two nodes on a WebSocket.

use crate::amount::Amount;
use crate::envelope::{Envelope, ProtocolData, read_protocols, write_ascii, write_protocols};
use crate::error_code::{IlpErrorCode, read_code};
use crate::field_error::{FieldError, Problem};
use crate::oer::{Reader, Writer};
use crate::timestamp::{Fraction, Timestamp};

/// The maximum length of the data in a [`BtpError`], in bytes.
const MAX_ERROR_DATA: usize = 8192;

/// A packet of BTP, the protocol for messages between neighbours over WebSocket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BtpPacket<'a> {
    /// The number of the request. The response has the same number.
    pub request_id: u32,
    /// The type of the packet, with the fields that only this type has.
    pub call: BtpCall<'a>,
    /// Data of other protocols.
    pub protocols: Vec<ProtocolData<'a>>,
}

/// The type of a [`BtpPacket`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BtpCall<'a> {
    /// The response to a request that was processed.
    Response,
    /// The response to a request that could not be processed.
    Error(BtpError<'a>),
    /// A request that moves no money itself. The protocol `ilp` carries ILP packets.
    Message,
    /// A request that settles a debt.
    Transfer {
        /// The amount by which this request increases the settled total.
        amount: Amount,
    },
}

/// The reason why a BTP request could not be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BtpError<'a> {
    /// The error code. BTP uses the format of ILP, but has its own codes.
    pub code: IlpErrorCode,
    /// The name of the code in ASCII, like `NotAcceptedError`.
    pub name: &'a str,
    /// The time of the error.
    pub triggered_at: Timestamp,
    /// Details, at most 8192 bytes.
    pub data: &'a [u8],
}

impl<'a> BtpPacket<'a> {
    /// Encodes the BTP packet.
    ///
    /// # Errors
    /// A name is not ASCII, or the data of an error is too long.
    pub fn encode(&self) -> Result<Vec<u8>, FieldError> {
        let mut fields = Writer::new();
        let packet_type = match &self.call {
            BtpCall::Response => 1,
            BtpCall::Error(error) => {
                error.write(&mut fields)?;
                2
            }
            BtpCall::Message => 6,
            BtpCall::Transfer { amount } => {
                fields.bytes(&amount.get().to_be_bytes());
                7
            }
        };
        write_protocols(&mut fields, &self.protocols)?;
        let contents = fields.into_bytes();
        Ok(Envelope { packet_type, request_id: self.request_id, contents: &contents }.encode())
    }

    /// Decodes a BTP packet. Unreadable packets must not be answered.
    ///
    /// # Errors
    /// It is not a valid packet of BTP 2.0.
    pub fn decode(packet: &'a [u8]) -> Result<Self, FieldError> {
        let Envelope { packet_type, request_id, contents } = Envelope::decode(packet)?;
        let mut reader = Reader::new(contents);
        let call = match packet_type {
            1 => BtpCall::Response,
            2 => BtpCall::Error(BtpError::read(&mut reader)?),
            6 => BtpCall::Message,
            7 => BtpCall::Transfer { amount: Amount::new(reader.u64("amount")?) },
            other => return Err(Problem::Unknown(other).in_field("packet type")),
        };
        Ok(Self { request_id, call, protocols: read_protocols(&mut reader)? })
    }
}

impl<'a> BtpError<'a> {
    /// Writes the fields of the error.
    fn write(&self, writer: &mut Writer) -> Result<(), FieldError> {
        if self.data.len() > MAX_ERROR_DATA {
            return Err(Problem::TooLong { maximum: MAX_ERROR_DATA }.in_field("error data"));
        }
        writer.bytes(self.code.as_bytes());
        write_ascii(writer, "error name", self.name)?;
        writer.octets(&self.triggered_at.to_generalized(Fraction::Shortest)).octets(self.data);
        Ok(())
    }

    /// Reads the fields of an error.
    fn read(reader: &mut Reader<'a>) -> Result<Self, FieldError> {
        let code = read_code(reader)?;
        let name = reader.ascii("error name")?;
        let triggered_at = Timestamp::read_generalized(reader, "time of the error", Fraction::Shortest)?;
        Ok(Self { code, name, triggered_at, data: reader.octets_up_to("error data", MAX_ERROR_DATA)? })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ContentType;

    fn ilp(data: &[u8]) -> ProtocolData<'_> {
        ProtocolData { name: "ilp", content_type: ContentType::OCTET_STREAM, data }
    }

    #[test]
    fn packets_have_the_specified_bytes() {
        let time = Timestamp::from_unix_ms(1_514_132_072_200);
        let code = IlpErrorCode::BAD_REQUEST;
        let error = BtpError { code, name: "NotAcceptedError", triggered_at: time, data: b"no" };
        let table = [
            (BtpCall::Message, "06000000070901", ""),
            (BtpCall::Response, "01000000070901", ""),
            (BtpCall::Transfer { amount: Amount::new(500) }, "0700000007 11 00000000000001f4 01", ""),
            (
                BtpCall::Error(error),
                "0200000007 32 463030 10 4e6f7441636365707465644572726f72",
                "11 32303137313232343136313433322e325a 02 6e6f 01",
            ),
        ];
        for (call, start, middle) in table {
            let packet = BtpPacket { request_id: 7, call, protocols: vec![ilp(&[12])] };
            let expected = format!("{start}{middle}01 03 696c70 00 01 0c").replace(' ', "");
            assert_eq!(hex::encode(packet.encode().unwrap()), expected);
            assert_eq!(BtpPacket::decode(&hex::decode(expected).unwrap()), Ok(packet));
        }
    }

    #[test]
    fn types_of_the_first_version_are_unknown() {
        for packet_type in [0, 3, 4, 5, 8] {
            let packet = [packet_type, 0, 0, 0, 1, 2, 1, 0];
            let error = BtpPacket::decode(&packet).unwrap_err();
            assert_eq!(error.problem, Problem::Unknown(packet_type));
            assert_eq!(Envelope::decode(&packet).unwrap().request_id, 1);
        }
    }

    #[test]
    fn repeated_protocols_are_readable_but_found() {
        let protocols = vec![ilp(&[]), ProtocolData { name: "auth", ..ilp(&[]) }, ilp(&[1])];
        let packet = BtpPacket { request_id: 1, call: BtpCall::Message, protocols }.encode().unwrap();
        let packet = BtpPacket::decode(&packet).unwrap();
        assert_eq!(crate::duplicate_name(&packet.protocols), Some("ilp"));
        assert_eq!(crate::duplicate_name(&packet.protocols[..2]), None);
    }

    #[test]
    fn names_are_ascii() {
        let protocols = vec![ProtocolData { name: "ä", ..ilp(&[]) }];
        let packet = BtpPacket { request_id: 1, call: BtpCall::Message, protocols };
        assert_eq!(packet.encode().unwrap_err().to_string(), "invalid protocol name: it is not ASCII text");
    }

    proptest! {
        #[test]
        fn packets_round_trip(
            (request_id, amount, ms) in (any::<u32>(), any::<u64>(), 0_u64..253_402_300_800_000),
            protocols in proptest::collection::vec(("[ -~]{0,9}", any::<(u8, Vec<u8>)>()), 0..4),
            data: Vec<u8>,
        ) {
            let triggered_at = Timestamp::from_unix_ms(ms);
            let error = BtpError { code: IlpErrorCode::BAD_REQUEST, name: "name", triggered_at, data: &data };
            let calls = [
                BtpCall::Response,
                BtpCall::Error(error),
                BtpCall::Message,
                BtpCall::Transfer { amount: Amount::new(amount) },
            ];
            let protocols: Vec<_> = protocols
                .iter()
                .map(|(name, (kind, data))| ProtocolData { name, content_type: ContentType(*kind), data })
                .collect();
            for call in calls {
                let packet = BtpPacket { request_id, call, protocols: protocols.clone() };
                let encoded = packet.encode().unwrap();
                prop_assert_eq!(BtpPacket::decode(&encoded), Ok(packet));
            }
        }

        #[test]
        fn arbitrary_bytes_do_not_panic_and_have_one_encoding(
            packet_type in prop_oneof![Just(1_u8), Just(2), Just(6), Just(7)],
            contents in proptest::collection::vec(any::<u8>(), 0..60),
        ) {
            let bytes = Envelope { packet_type, request_id: 1, contents: &contents }.encode();
            if let Ok(packet) = BtpPacket::decode(&bytes) {
                let copy = packet.encode().unwrap();
                let copy = Envelope::decode(&copy).unwrap();
                prop_assert!(contents.starts_with(copy.contents));
            }
        }
    }
}
