use proptest::prelude::*;

use super::*;
use crate::{AddressPrefix, ContentType, IlpErrorCode};

const TRANSFER: [u8; 16] =
    [0xb4, 0xc8, 0x38, 0xf6, 0x80, 0xb1, 0x47, 0xf8, 0xa8, 0x2e, 0xb1, 0xfc, 0xfb, 0xed, 0x89, 0xd5];

/// An error as written by the reference implementation.
const ERROR: &str = "08504630320b556e726561636861626c650e6578616d706c652e75732e626f620101116578616d706c652e75732e636f\
                     6e6e69651332303137303931343132303030302e3235305a086e6f20726f75746500";

fn error() -> LegacyError<'static> {
    let address = |text| AddressPrefix::new(text).unwrap();
    LegacyError {
        code: IlpErrorCode::UNREACHABLE,
        name: "Unreachable",
        triggered_by: address("example.us.bob"),
        forwarded_by: vec![address("example.us.connie")],
        triggered_at: Timestamp::from_unix_ms(1_505_390_400_250),
        data: b"no route",
    }
}

/// All types of packets, with the bytes that `interledgerjs/clp-packet` (commit 6ad5aa2) writes before the
/// protocols.
fn packets() -> [(ClpCall<'static>, String); 7] {
    let id = hex::encode(TRANSFER);
    let prepare = ClpCall::Prepare {
        transfer_id: TRANSFER,
        amount: Amount::new(500),
        condition: Condition::new([1; 32]),
        expires_at: Timestamp::from_unix_ms(1_505_390_401_000),
    };
    let fulfill = ClpCall::Fulfill { transfer_id: TRANSFER, fulfillment: Fulfillment::new([2; 32]) };
    let time = "1332303137303931343132303030312e3030305a";
    [
        (ClpCall::Ack, "010000000709".to_owned()),
        (ClpCall::Response, "020000000709".to_owned()),
        (ClpCall::Error(error()), format!("03000000075b{ERROR}")),
        (prepare, format!("040000000755{id}00000000000001f4{}{time}", "01".repeat(32))),
        (fulfill, format!("050000000739{id}{}", "02".repeat(32))),
        (ClpCall::Reject { transfer_id: TRANSFER, reason: error() }, format!("06000000076b{id}{ERROR}")),
        (ClpCall::Message, "070000000709".to_owned()),
    ]
}

#[test]
fn packets_have_the_bytes_of_the_reference_implementation() {
    let protocols = vec![ProtocolData { name: "ilp", content_type: ContentType::OCTET_STREAM, data: &[12] }];
    for (call, expected) in packets() {
        let packet = ClpPacket { request_id: 7, call, protocols: protocols.clone() };
        let expected = format!("{expected}010103696c7000010c");
        assert_eq!(hex::encode(packet.encode().unwrap()), expected);
        assert_eq!(ClpPacket::decode(&hex::decode(expected).unwrap()), Ok(packet));
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_not_panic(
        index in 0_usize..7,
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        packet_type in 1_u8..8,
        contents in proptest::collection::vec(any::<u8>(), 0..60),
    ) {
        let call = packets()[index].0.clone();
        let mut damaged = ClpPacket { request_id: 1, call, protocols: Vec::new() }.encode().unwrap();
        for (index, byte) in damage {
            let position = index.index(damaged.len());
            damaged[position] = byte;
        }
        let random = Envelope { packet_type, request_id: 1, contents: &contents }.encode();
        for bytes in [damaged, random] {
            if let Ok(packet) = ClpPacket::decode(&bytes) {
                let copy = packet.encode().unwrap();
                prop_assert_eq!(ClpPacket::decode(&copy), Ok(packet));
            }
        }
    }
}
