use bytes::BytesMut;
use proptest::prelude::*;
use serde_json::Value;

use super::*;
use crate::{Amount, Condition, Prepare, PrepareFields, Timestamp};

/// Returns the encoded packet of a test vector, and its fields.
fn vector(name: &str) -> (Bytes, Value) {
    let vectors: Value =
        serde_json::from_slice(&pop_testkit::vectors::read("interledger/packets.json").unwrap()).unwrap();
    let vector = &vectors[name];
    (hex::decode(vector["binary"].as_str().unwrap()).unwrap().into(), vector["json"].clone())
}

fn sample_prepare(data: &[u8]) -> Prepare {
    Prepare::new(&PrepareFields {
        amount: Amount::new(107),
        expires_at: Timestamp::from_unix_ms(1_513_992_100_549),
        condition: Condition::new([7; 32]),
        destination: IlpAddress::new("example.alice").unwrap(),
        data,
    })
    .unwrap()
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_of_prepare_packets_are_decoded() {
    let (packet, fields) = vector("ilp_prepare");
    let prepare = Prepare::decode(packet.clone()).unwrap();
    assert_eq!(prepare.amount().to_string(), fields["amount"].as_str().unwrap());
    assert_eq!(prepare.destination().as_str(), fields["destination"].as_str().unwrap());
    assert_eq!(prepare.expires_at().to_string(), "20171223012140.549Z");
    assert_eq!((prepare.condition().as_bytes()[0], prepare.data()[0]), (0x74, 0x5d));
    let copy = Prepare::new(&PrepareFields {
        amount: prepare.amount(),
        expires_at: prepare.expires_at(),
        condition: prepare.condition(),
        destination: prepare.destination(),
        data: prepare.data(),
    });
    assert_eq!(copy.unwrap().into_bytes(), packet);
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_of_replies_are_decoded() {
    let (packet, _) = vector("ilp_fulfill");
    let fulfill = decode_reply(packet.clone()).unwrap().unwrap();
    assert_eq!(Fulfill::new(fulfill.fulfillment(), fulfill.data()).unwrap().into_bytes(), packet);
    assert_eq!(fulfill.data().len(), 32);

    let (packet, fields) = vector("ilp_reject");
    let reject = decode_reply(packet.clone()).unwrap().unwrap_err();
    assert_eq!((reject.code(), reject.data()), (IlpErrorCode::INVALID_PACKET, &[0, 0, 0, 4, 16, 65][..]));
    assert_eq!(reject.message(), fields["message"].as_str().unwrap());
    let fields = RejectFields {
        code: reject.code(),
        triggered_by: reject.triggered_by(),
        message: reject.message(),
        data: reject.data(),
    };
    assert_eq!(Reject::new(&fields).unwrap().into_bytes(), packet);
}

#[test]
fn forwarding_changes_only_amount_and_expiry_in_the_same_buffer() {
    let mut prepare = sample_prepare(&[5; 300]);
    let before = prepare.as_bytes().to_vec();
    let address = prepare.as_bytes().as_ptr();
    prepare.set_amount(Amount::new(u64::MAX));
    prepare.set_expires_at(Timestamp::MAX);
    let after = prepare.into_bytes();
    assert_eq!(after.as_ptr(), address);
    // Type, and a length of two digits.
    let fields = 4 + 8 + 17;
    assert_eq!((&after[..4], &after[fields..]), (&before[..4], &before[fields..]));
    let prepare = Prepare::decode(after).unwrap();
    assert_eq!((prepare.amount(), prepare.expires_at()), (Amount::MAX, Timestamp::MAX));
}

#[test]
fn unique_buffers_are_not_copied() {
    let packet = sample_prepare(b"x").into_bytes();
    let address = packet.as_ptr();
    assert_eq!(Prepare::decode(packet).unwrap().as_bytes().as_ptr(), address);
}

#[test]
fn further_fields_are_kept_and_bytes_after_the_packet_removed() {
    let packet = sample_prepare(b"x").into_bytes();
    let mut longer = BytesMut::from(&packet[..]);
    longer[1] += 2;
    longer.extend_from_slice(&[1, 2, 3]);
    let prepare = Prepare::decode(longer).unwrap();
    assert_eq!((prepare.data(), &prepare.as_bytes()[packet.len()..]), (&b"x"[..], &[1, 2][..]));
}

#[test]
fn lengths_are_limited() {
    let maximum = vec![0; MAX_DATA];
    assert_eq!(sample_prepare(&maximum).data().len(), MAX_DATA);
    let too_long = vec![0; MAX_DATA + 1];
    assert!(Fulfill::new(&Fulfillment::new([0; 32]), &too_long).is_err());
    let reject = |message: &str| {
        let code = IlpErrorCode::INTERNAL_ERROR;
        Reject::new(&RejectFields { code, triggered_by: None, message, data: &[] })
    };
    assert_eq!(reject(&"ä".repeat(MAX_MESSAGE)).unwrap().triggered_by(), None);
    let error = reject(&"ä".repeat(MAX_MESSAGE + 1)).unwrap_err();
    assert_eq!(error.to_string(), "invalid message: it is longer than 8191");
    let shortened = Reject::with_message(IlpErrorCode::INTERNAL_ERROR, None, &"ä".repeat(MAX_MESSAGE + 1));
    assert_eq!(shortened.message(), "ä".repeat(MAX_MESSAGE));
}

#[test]
fn invalid_fields_are_named() {
    let packet = sample_prepare(b"x").into_bytes();
    let table = [
        (0, 13, "invalid packet type: unknown value 13"),
        (1, 0x7f, "invalid packet: the packet is truncated"),
        (14, b'9', "invalid expiry: it is not a valid time"),
        (60, b'E', "invalid destination: an ILP address begins with an allocation scheme"),
        (68, 0xff, "invalid destination: it is not ASCII text"),
        (73, 2, "invalid data: the packet is truncated"),
    ];
    for (position, byte, expected) in table {
        let mut packet = packet.to_vec();
        packet[position] = byte;
        let error = Prepare::decode(&packet[..]).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

fn packet_bytes() -> impl Strategy<Value = Vec<u8>> {
    let arbitrary = proptest::collection::vec(any::<u8>(), 0..200);
    let names = prop_oneof![Just("prepare"), Just("fulfill"), Just("reject")];
    // One changed byte in a valid packet reaches more code than random bytes.
    let damaged = (names, any::<prop::sample::Index>(), any::<u8>()).prop_map(|(name, index, byte)| {
        // The first byte of a fuzz case selects the decoder.
        let mut packet =
            std::fs::read(pop_testkit::fixtures::path("fuzz/ilp").join(name)).unwrap().split_off(1);
        let position = index.index(packet.len());
        packet[position] = byte;
        packet
    });
    prop_oneof![arbitrary, damaged]
}

proptest! {
    #[test]
    fn prepare_packets_round_trip(
        amount: u64,
        ms in 0_u64..253_402_300_800_000,
        condition: [u8; 32],
        segments in "[a-zA-Z0-9_~-]{1,20}([.][a-zA-Z0-9_~-]{1,200}){0,4}",
        data in proptest::collection::vec(any::<u8>(), 0..400),
    ) {
        let fields = PrepareFields {
            amount: Amount::new(amount),
            expires_at: Timestamp::from_unix_ms(ms),
            condition: Condition::new(condition),
            destination: IlpAddress::new(format!("g.{segments}")).unwrap(),
            data: &data,
        };
        let decoded = Prepare::decode(Prepare::new(&fields).unwrap().into_bytes()).unwrap();
        let copy = PrepareFields {
            amount: decoded.amount(),
            expires_at: decoded.expires_at(),
            condition: decoded.condition(),
            destination: decoded.destination(),
            data: decoded.data(),
        };
        prop_assert_eq!(copy, fields);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic_and_have_one_encoding(packet in packet_bytes()) {
        if let Ok(prepare) = Prepare::decode(&packet[..]) {
            prop_assert!(packet.starts_with(prepare.as_bytes()));
            let _ = (prepare.destination(), prepare.data());
        }
        match decode_reply(packet.clone().into()) {
            Ok(Ok(fulfill)) => prop_assert!(packet.starts_with(&fulfill.into_bytes())),
            Ok(Err(reject)) => {
                let _ = (reject.triggered_by(), reject.message(), reject.data());
                prop_assert!(packet.starts_with(&reject.into_bytes()));
            }
            Err(_) => {}
        }
    }
}
