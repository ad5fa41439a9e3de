//! Properties of the packet decoders for any input.

use bytes::Bytes;
use pop_ilp::btp::BtpPacket;
use pop_ilp::ccp::{RouteControl, RouteUpdate};
use pop_ilp::clp::ClpPacket;
use pop_ilp::ildcp::ChildConfig;
use pop_ilp::ilqp::IlqpPacket;
use pop_ilp::spsp::ReceiverDetails;
use pop_ilp::stream::StreamPacket;
use pop_ilp::{LiquidityCurve, Prepare, decode_reply};

/// Decodes a packet with the decoder that the first byte selects, encodes the result and decodes it again.
///
/// # Panics
/// The second result differs, or the packet is not encoded as it was.
pub(crate) fn check(bytes: &[u8]) {
    let Some((decoder, packet)) = bytes.split_first() else { return };
    match decoder % 10 {
        0 => check_ilp(packet),
        1 => {
            if let Ok(decoded) = StreamPacket::decode(packet) {
                // Unknown frames are not encoded again.
                assert_eq!(StreamPacket::decode(&decoded.encode()).as_ref(), Ok(&decoded));
            }
        }
        2 => {
            if let Ok(decoded) = BtpPacket::decode(packet) {
                let copy = decoded.encode().expect("what was decoded is valid");
                assert_eq!(BtpPacket::decode(&copy).as_ref(), Ok(&decoded));
            }
        }
        3 => {
            if let Ok(decoded) = ClpPacket::decode(packet) {
                let copy = decoded.encode().expect("what was decoded is valid");
                assert_eq!(ClpPacket::decode(&copy).as_ref(), Ok(&decoded));
            }
        }
        4 => {
            if let Ok(decoded) = IlqpPacket::decode(packet) {
                let copy = decoded.encode().expect("what was decoded is valid");
                assert_eq!(IlqpPacket::decode(&copy).as_ref(), Ok(&decoded));
            }
        }
        5 => {
            if let Ok(decoded) = ChildConfig::decode(packet) {
                assert!(packet.starts_with(&decoded.encode()));
            }
        }
        6 => {
            if let Ok(decoded) = RouteControl::decode(packet) {
                assert!(packet.starts_with(&decoded.encode()));
            }
        }
        7 => {
            if let Ok(decoded) = RouteUpdate::decode(packet) {
                assert_eq!(RouteUpdate::decode(&decoded.encode()).as_ref(), Ok(&decoded));
            }
        }
        8 => check_curves(packet),
        _ => {
            if let Ok(decoded) = ReceiverDetails::decode(packet) {
                let copy =
                    ReceiverDetails::decode(decoded.encode().as_bytes()).expect("it was decoded before");
                assert_eq!(copy.destination, decoded.destination);
                assert_eq!(copy.shared_secret.as_bytes(), decoded.shared_secret.as_bytes());
            }
        }
    }
}

fn check_ilp(packet: &[u8]) {
    if let Ok(prepare) = Prepare::decode(packet) {
        assert!(packet.starts_with(prepare.as_bytes()));
        assert!(prepare.destination().as_str().contains('.') && prepare.data().len() <= pop_ilp::MAX_DATA);
    }
    let encoded = match decode_reply(Bytes::copy_from_slice(packet)) {
        Ok(Ok(fulfill)) => fulfill.into_bytes(),
        Ok(Err(reject)) => {
            assert!(reject.message().chars().count() < 8192);
            reject.into_bytes()
        }
        Err(_) => return,
    };
    assert!(packet.starts_with(&encoded));
}

/// Reads two curves, and compares what they promise together with each of them.
fn check_curves(points: &[u8]) {
    let points = points.as_chunks().0;
    let (first, second) = points.split_at(points.len() / 2);
    let (Ok(a), Ok(b)) = (LiquidityCurve::decode(first), LiquidityCurve::decode(second)) else { return };
    assert_eq!(a.encode(), first);
    let combined = a.combine(&b);
    for source in a.points().iter().chain(b.points()).map(|point| point.source) {
        let better = a.destination_amount(source).max(b.destination_amount(source));
        assert_eq!(combined.destination_amount(source), better);
    }
    if let Some(joined) = a.join(&b) {
        assert_eq!(LiquidityCurve::new(joined.points().to_vec()).as_ref(), Ok(&joined));
    }
}
