use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::LiquidityCurve;

/// Returns the fields in the form of the test vectors.
fn to_json(packet: &IlqpPacket<'_>) -> Value {
    match packet {
        IlqpPacket::LiquidityRequest { destination, destination_hold } => json!({
            "destinationAccount": destination.as_str(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::LiquidityResponse { points, applies_to, source_hold, expires_at } => json!({
            "liquidityCurve": hex::encode(points.as_flattened()),
            "appliesToPrefix": applies_to.as_str(),
            "sourceHoldDuration": source_hold.0,
            "expiresAt": expires_at.unix_ms(),
        }),
        IlqpPacket::BySourceRequest { destination, source_amount, destination_hold } => json!({
            "sourceAmount": source_amount.to_string(),
            "destinationAccount": destination.as_str(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::BySourceResponse { destination_amount, source_hold } => json!({
            "destinationAmount": destination_amount.to_string(),
            "sourceHoldDuration": source_hold.0,
        }),
        IlqpPacket::ByDestinationRequest { destination, destination_amount, destination_hold } => json!({
            "destinationAmount": destination_amount.to_string(),
            "destinationAccount": destination.as_str(),
            "destinationHoldDuration": destination_hold.0,
        }),
        IlqpPacket::ByDestinationResponse { source_amount, source_hold } => json!({
            "sourceAmount": source_amount.to_string(),
            "sourceHoldDuration": source_hold.0,
        }),
        IlqpPacket::Error(error) => json!({
            "code": error.code.to_string(),
            "name": error.name,
            "triggeredBy": error.triggered_by.as_str(),
            "forwardedBy": error.forwarded_by.iter().map(AddressPrefix::as_str).collect::<Vec<_>>(),
            "triggeredAt": error.triggered_at.unix_ms(),
            "data": String::from_utf8_lossy(error.data),
        }),
    }
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_are_decoded_and_encoded() {
    let vectors: Value =
        serde_json::from_slice(&pop_testkit::vectors::read("interledger/packets.json").unwrap()).unwrap();
    let vectors = vectors.as_object().unwrap().iter().filter(|(name, _)| !is_ilp_v4(name));
    let mut count = 0;
    for (name, vector) in vectors {
        let bytes = hex::decode(vector["binary"].as_str().unwrap()).unwrap();
        let packet = IlqpPacket::decode(&bytes).unwrap();
        assert_eq!(to_json(&packet), vector["json"], "{name}");
        assert_eq!(packet.encode().unwrap(), bytes, "{name}");
        count += 1;
    }
    assert_eq!(count, 7);
}

fn is_ilp_v4(name: &str) -> bool {
    ["ilp_prepare", "ilp_fulfill", "ilp_reject"].contains(&name)
}

#[test]
fn curves_of_responses_are_checked_by_the_reader() {
    // The second point is not to the right of the first, which the specification does not allow.
    let mut bytes = std::fs::read(pop_testkit::fixtures::path("fuzz/ilp/quote_curve")).unwrap().split_off(1);
    bytes[20..36].fill(0);
    let IlqpPacket::LiquidityResponse { points, .. } = IlqpPacket::decode(&bytes).unwrap() else { panic!() };
    assert_eq!(points.len(), 2);
    assert!(LiquidityCurve::decode(points).is_err());
}

#[test]
fn a_large_number_of_points_needs_no_memory() {
    for count in ["0820000000000000 00", "08ffffffffffffffff"] {
        let contents = hex::decode(count.replace(' ', "")).unwrap();
        let mut packet = vec![3, u8::try_from(contents.len()).unwrap()];
        packet.extend(contents);
        let error = IlqpPacket::decode(&packet).unwrap_err();
        assert_eq!(error.to_string(), "invalid liquidity curve: the packet is truncated");
    }
}

#[test]
fn extensions_are_rejected() {
    let bytes = [5, 13, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0x80];
    assert_eq!(IlqpPacket::decode(&bytes).unwrap_err().problem, Problem::Fixed);
    assert!(IlqpPacket::decode(&[5, 12, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1]).is_err());
}

proptest! {
    #[test]
    fn packets_round_trip(
        amount: u64,
        hold: u32,
        ms in 0_u64..253_402_300_800_000,
        address in "g([.][a-z0-9~_-]{1,30}){1,5}",
        points: Vec<[u8; 16]>,
        data: Vec<u8>,
    ) {
        let destination = IlpAddress::new(address.as_str()).unwrap();
        let applies_to = AddressPrefix::new(address.as_str()).unwrap();
        let (amount, hold, time) = (Amount::new(amount), Milliseconds(hold), Timestamp::from_unix_ms(ms));
        let error = LegacyError {
            code: IlpErrorCode::UNREACHABLE,
            name: "Unreachable",
            triggered_by: applies_to.clone(),
            forwarded_by: vec![applies_to.clone(); 2],
            triggered_at: time,
            data: &data,
        };
        let packets = [
            IlqpPacket::LiquidityRequest { destination: destination.clone(), destination_hold: hold },
            IlqpPacket::LiquidityResponse { points: &points, applies_to, source_hold: hold, expires_at: time },
            IlqpPacket::BySourceRequest {
                destination: destination.clone(),
                source_amount: amount,
                destination_hold: hold,
            },
            IlqpPacket::BySourceResponse { destination_amount: amount, source_hold: hold },
            IlqpPacket::ByDestinationRequest { destination, destination_amount: amount, destination_hold: hold },
            IlqpPacket::ByDestinationResponse { source_amount: amount, source_hold: hold },
            IlqpPacket::Error(error),
        ];
        for packet in packets {
            let encoded = packet.encode().unwrap();
            prop_assert_eq!(IlqpPacket::decode(&encoded), Ok(packet));
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic_and_have_one_encoding(
        packet_type in 2_u8..9,
        contents in proptest::collection::vec(any::<u8>(), 0..60),
    ) {
        let mut packet = Writer::new();
        let packet = packet.bytes(&[packet_type]).octets(&contents).clone().into_bytes();
        if let Ok(decoded) = IlqpPacket::decode(&packet) {
            let mut copy = decoded.encode().unwrap();
            if matches!(decoded, IlqpPacket::Error(_)) {
                // The byte for extensions can be missing.
                copy.pop();
            }
            prop_assert!(contents.starts_with(&copy[2..]));
        }
    }
}
