use proptest::prelude::*;
use serde_json::Value;

use super::*;
use crate::IlpAddress;

/// A packet that the npm package `ilp-protocol-stream` 2.7.1 encrypted with a secret of 32 bytes with the value 7, and
/// its fulfillment.
const ENCRYPTED: &str =
    "e883e15286b72f885cff5c88014352e595b351ceb782ff113e56a9c6c699a5dde08036d8720ec18ce61002";
const FULFILLMENT: &str = "c7526a256ebc93bd6e73050cbb5bd2dd31a754534837a7018737c7d237c94668";

/// Returns the fields of a frame in the form of the test vectors.
fn to_json(frame: &StreamFrame<'_>) -> Value {
    use data_encoding::BASE64;
    use serde_json::json;
    let text = |number: u64| number.to_string();
    match frame {
        StreamFrame::ConnectionClose { code, message } => {
            json!({"errorCode": code.0, "errorMessage": message})
        }
        StreamFrame::ConnectionNewAddress { address } => json!({"sourceAccount": address.as_str()}),
        StreamFrame::ConnectionMaxData { max_offset } | StreamFrame::ConnectionDataBlocked { max_offset } => {
            json!({"maxOffset": text(*max_offset)})
        }
        StreamFrame::ConnectionMaxStreamId { max_stream_id }
        | StreamFrame::ConnectionStreamIdBlocked { max_stream_id } => {
            json!({"maxStreamId": text(*max_stream_id)})
        }
        StreamFrame::ConnectionAssetDetails { asset_code, asset_scale } => {
            json!({"sourceAssetCode": asset_code, "sourceAssetScale": asset_scale})
        }
        StreamFrame::StreamClose { stream_id, code, message } => {
            json!({"streamId": text(*stream_id), "errorCode": code.0, "errorMessage": message})
        }
        StreamFrame::StreamMoney { stream_id, shares } => {
            json!({"streamId": text(*stream_id), "shares": text(*shares)})
        }
        StreamFrame::StreamMaxMoney { stream_id, receive_max, total_received } => json!({
            "streamId": text(*stream_id),
            "receiveMax": receive_max.to_string(),
            "totalReceived": total_received.to_string(),
        }),
        StreamFrame::StreamMoneyBlocked { stream_id, send_max, total_sent } => json!({
            "streamId": text(*stream_id),
            "sendMax": send_max.to_string(),
            "totalSent": total_sent.to_string(),
        }),
        StreamFrame::StreamData { stream_id, offset, data } => {
            json!({"streamId": text(*stream_id), "offset": text(*offset), "data": BASE64.encode(data)})
        }
        StreamFrame::StreamMaxData { stream_id, max_offset }
        | StreamFrame::StreamDataBlocked { stream_id, max_offset } => {
            json!({"streamId": text(*stream_id), "maxOffset": text(*max_offset)})
        }
        StreamFrame::StreamReceipt { stream_id, receipt } => {
            json!({"streamId": text(*stream_id), "receipt": BASE64.encode(receipt)})
        }
    }
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_are_decoded_and_encoded() {
    let vectors: Vec<Value> =
        serde_json::from_slice(&pop_testkit::vectors::read("interledger/stream.json").unwrap()).unwrap();
    assert_eq!(vectors.len(), 53);
    for vector in vectors {
        let (name, fields) = (&vector["name"], &vector["packet"]);
        let bytes = data_encoding::BASE64.decode(vector["buffer"].as_str().unwrap().as_bytes()).unwrap();
        let packet = StreamPacket::decode(&bytes).unwrap();
        assert_eq!(packet.sequence.to_string(), fields["sequence"], "{name}");
        assert_eq!(packet.packet_type.to_byte(), fields["packetType"], "{name}");
        assert_eq!(packet.amount.to_string(), fields["amount"], "{name}");
        let frames: Vec<Value> = packet.frames.iter().map(to_json).collect();
        let mut expected = fields["frames"].as_array().unwrap().clone();
        for frame in &mut expected {
            frame.as_object_mut().unwrap().retain(|key, _| key != "type" && key != "name");
        }
        assert_eq!(frames, expected, "{name}");
        if vector["decode_only"].is_null() {
            assert_eq!(packet.encode(), bytes, "{name}");
        }
    }
}

#[test]
fn packet_of_another_implementation_is_decrypted() {
    let keys = StreamKeys::new(&SharedSecret::new([7; 32]));
    let data = hex::decode(ENCRYPTED).unwrap();
    let plaintext = keys.decrypt(&data).unwrap();
    let packet = StreamPacket::decode(&plaintext).unwrap();
    let close = StreamFrame::ConnectionClose { code: CloseCode::NO_ERROR, message: "bye" };
    assert_eq!((packet.sequence, packet.amount, packet.frames), (5, Amount::new(100), vec![close]));
    assert_eq!(hex::encode(keys.fulfillment(&data).as_bytes()), FULFILLMENT);
    let nonce = data[..12].try_into().unwrap();
    assert_eq!(keys.encrypt(nonce, &plaintext).unwrap(), data);
}

#[test]
fn changed_data_and_other_secrets_are_rejected() {
    let data = hex::decode(ENCRYPTED).unwrap();
    let keys = StreamKeys::new(&SharedSecret::new([7; 32]));
    for position in 0..data.len() {
        let mut data = data.clone();
        data[position] ^= 1;
        assert_eq!(keys.decrypt(&data), Err(DecryptError), "{position}");
        assert_eq!(keys.decrypt(&data[..position]), Err(DecryptError), "{position}");
    }
    assert_eq!(StreamKeys::new(&SharedSecret::new([8; 32])).decrypt(&data), Err(DecryptError));
}

#[test]
fn longest_packet_fits_into_an_ilp_packet() {
    let keys = StreamKeys::new(&SharedSecret::new([7; 32]));
    assert_eq!(keys.encrypt([0; 12], &[0; MAX_PLAINTEXT]).unwrap().len(), crate::MAX_DATA);
    assert!(keys.encrypt([0; 12], &[0; MAX_PLAINTEXT + 1]).is_err());
}

#[test]
fn unknown_frames_and_padding_are_ignored() {
    let money = StreamFrame::StreamMoney { stream_id: 1, shares: 2 };
    // Version, type, sequence, amount, three frames: unknown, money, unknown. Then two zeros.
    let bytes = [1, 12, 1, 0, 1, 0, 1, 3, 0x0f, 1, 9, 0x11, 4, 1, 1, 1, 2, 0xff, 0, 0, 0];
    assert_eq!(StreamPacket::decode(&bytes).unwrap().frames, [money]);
}

#[test]
fn empty_source_address_is_ignored() {
    let bytes = [1, 12, 1, 0, 1, 0, 1, 2, 0x02, 1, 0, 0x03, 2, 1, 0];
    let frames = StreamPacket::decode(&bytes).unwrap().frames;
    assert_eq!(frames, [StreamFrame::ConnectionMaxData { max_offset: 0 }]);
}

#[test]
fn a_large_number_of_frames_needs_no_memory() {
    let bytes = [1, 12, 1, 0, 1, 0, 8, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    let error = StreamPacket::decode(&bytes).unwrap_err();
    assert_eq!(error.to_string(), "invalid frame type: the packet is truncated");
}

fn frame() -> impl Strategy<Value = StreamFrame<'static>> {
    let numbers = any::<(u64, u64, u64)>();
    numbers.prop_flat_map(|(stream_id, a, b)| {
        let (amount, total) = (Amount::new(a), Amount::new(b));
        prop_oneof![
            Just(StreamFrame::ConnectionClose { code: CloseCode::INTERNAL_ERROR, message: "a message" }),
            Just(StreamFrame::ConnectionNewAddress { address: IlpAddress::new("test.pop").unwrap() }),
            Just(StreamFrame::ConnectionMaxData { max_offset: a }),
            Just(StreamFrame::ConnectionDataBlocked { max_offset: a }),
            Just(StreamFrame::ConnectionMaxStreamId { max_stream_id: a }),
            Just(StreamFrame::ConnectionStreamIdBlocked { max_stream_id: a }),
            Just(StreamFrame::ConnectionAssetDetails { asset_code: "FIL", asset_scale: 18 }),
            Just(StreamFrame::StreamClose { stream_id, code: CloseCode::NO_ERROR, message: "" }),
            Just(StreamFrame::StreamMoney { stream_id, shares: a }),
            Just(StreamFrame::StreamMaxMoney { stream_id, receive_max: amount, total_received: total }),
            Just(StreamFrame::StreamMoneyBlocked { stream_id, send_max: amount, total_sent: total }),
            Just(StreamFrame::StreamData { stream_id, offset: a, data: &[1; 200] }),
            Just(StreamFrame::StreamMaxData { stream_id, max_offset: a }),
            Just(StreamFrame::StreamDataBlocked { stream_id, max_offset: a }),
            Just(StreamFrame::StreamReceipt { stream_id, receipt: &[2; 58] }),
        ]
    })
}

proptest! {
    #[test]
    fn packets_round_trip(
        (sequence, amount) in any::<(u64, u64)>(),
        frames in proptest::collection::vec(frame(), 0..5),
        padding in 0_usize..9,
    ) {
        let amount = Amount::new(amount);
        let packet = StreamPacket { packet_type: PacketType::Fulfill, sequence, amount, frames };
        let mut bytes = packet.encode();
        bytes.resize(bytes.len() + padding, 0);
        prop_assert_eq!(StreamPacket::decode(&bytes), Ok(packet));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(
        frames in proptest::collection::vec(frame(), 0..5),
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        random in proptest::collection::vec(any::<u8>(), 0..100),
    ) {
        let packet = StreamPacket { packet_type: PacketType::Reject, sequence: 1, amount: Amount::ZERO, frames };
        let mut bytes = packet.encode();
        for (index, byte) in damage {
            let position = index.index(bytes.len());
            bytes[position] = byte;
        }
        for bytes in [bytes, random] {
            if let Ok(packet) = StreamPacket::decode(&bytes) {
                let copy = packet.encode();
                prop_assert_eq!(StreamPacket::decode(&copy), Ok(packet));
            }
        }
    }
}
