//! Tests with the recorded messages of the first release, `34a4e02`.

use futures::{AsyncReadExt, AsyncWriteExt};
use pop_api_error::ApiError;
use pop_wire::legacy::{LegacyAccept, LegacyOffer};
use pop_wire::offer::OfferMessage;
use pop_wire::query::Query;
use pop_wire::{Frame, FrameDecoder, RequestId};

use super::*;

/// The time at which the recording was made, and the size of its file.
const TIME: u64 = 1_798_246_100;
const SIZE: u64 = 2 * MIB + 100;

/// Returns a frame of the recording.
fn recorded(name: &str) -> Vec<u8> {
    let text = std::fs::read_to_string(pop_testkit::fixtures::path("wire-34a4e02/session.txt")).unwrap();
    let hex = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name);
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn frames(mut bytes: &[u8]) -> Vec<Frame> {
    let mut decoder = FrameDecoder::default();
    std::iter::from_fn(|| decoder.feed(&mut bytes).unwrap()).collect()
}

/// Starts the provider of the recording, with its key and its file.
fn provider(price: PricePerByte) -> (Node, Cid) {
    let key = Some(Keypair::ed25519_from_bytes([9; 32]).unwrap());
    let node = Node::start(Setup { price, key, time: TIME, ..Setup::default() });
    let (root, _) = node.add_file(SIZE, 1);
    (node, root)
}

/// Creates a node that identifies itself like one of the first release.
fn old_node() -> Node {
    let protocols = [TRANSFER, OFFER, DISPATCH].map(str::to_owned).to_vec();
    Node::idle(Setup { protocols, network: |config| config.agent = "pop/0.1.0".into(), ..Setup::default() })
}

/// Sends bytes on a new substream, and returns all frames of the answer.
async fn exchange(from: &Node, to: &Node, protocol: &str, bytes: &[u8]) -> Vec<Frame> {
    within(from.shared.net.dial(to.address().await)).await.unwrap();
    let mut stream = within(from.shared.net.open_stream(to.id(), protocol)).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = Vec::new();
    within(stream.read_to_end(&mut answer)).await.unwrap();
    frames(&answer)
}

/// Runs the recorded deal with the name `open`, and returns the sequence numbers of its blocks and the other frames.
async fn deal(provider: &Node, open: &str) -> (Vec<u64>, Vec<Frame>) {
    let (mut numbers, mut others) = (Vec::new(), Vec::new());
    for frame in exchange(&old_node(), provider, TRANSFER, &recorded(open)).await {
        match frame {
            Frame::Block(header, _) => numbers.push(header.seq),
            Frame::Control(_) => others.push(frame),
        }
    }
    (numbers, others)
}

fn refusal(frames: &[Frame]) -> String {
    let [frame] = frames else { panic!("{frames:?}") };
    let Ok(ProviderMessage::Refused { why, .. }) = decode_message(frame) else { panic!("{frame:?}") };
    why.to_string()
}

#[test]
fn the_released_protocols_are_served() {
    for name in ["transfer/1.0.0", "offer/1.0.0", "dispatch/1.0.0", "summary/1.0.0", "cluster/1.0.0", "ilp/1"]
    {
        assert!(protocols().contains(&format!("/pop/{name}")), "{name}");
    }
    assert_eq!(topics(&["Global"])[0], "/pop/query/1.0.0/Global");
}

#[tokio::test]
async fn only_old_clients_get_offers_in_the_old_form() {
    let (provider, _) = provider(price());
    let old = exchange(&old_node(), &provider, OFFER, &recorded("ask")).await;
    decode_message::<LegacyOffer>(&old[0]).unwrap();
    let present = exchange(&Node::idle(Setup::default()), &provider, OFFER, &recorded("ask")).await;
    assert!(
        matches!(decode_message(&present[0]), Ok(OfferMessage::Offer(signed)) if signed.offer.price == price())
    );
}

#[tokio::test]
async fn an_old_client_gets_an_offer_for_its_gossip() {
    let ((provider, _), mut client) = (provider(PricePerByte::FREE), old_node());
    client.join(&provider).await;
    let Ok(OfferMessage::Ask(query)) = decode_message(&frames(&recorded("ask"))[0]) else { panic!() };
    client.shared.net.publish(&topics(&["Test"])[0], query.to_gossip().unwrap()).await.unwrap();
    let mut events = client.events.take().unwrap();
    let offer = loop {
        if let NetEvent::Inbound { stream, .. } = within(events.recv()).await.unwrap()
            && let Ok(offer) = split_stream(stream).0.read_message::<LegacyOffer>(DEADLINE).await
        {
            break offer;
        }
    };
    assert_eq!(offer.query(), query.req_id);
}

#[tokio::test]
async fn an_old_client_fetches_and_resumes_free_content() {
    let (provider, _) = provider(PricePerByte::FREE);
    for (open, expected) in [("open", &[0, 1, 2, 3][..]), ("resume", &[2, 3])] {
        let (numbers, others) = deal(&provider, open).await;
        assert_eq!(numbers, expected);
        decode_message::<LegacyAccept>(&others[0]).unwrap();
        let rest: Vec<ProviderMessage> =
            others[1..].iter().map(|frame| decode_message(frame).unwrap()).collect();
        assert!(matches!(rest[..], [ProviderMessage::End { .. }]), "{rest:?}");
    }
}

#[tokio::test]
async fn an_old_client_gets_no_content_that_has_a_price() {
    let (numbers, others) = deal(&provider(price()).0, "open").await;
    assert!(numbers.is_empty() && refusal(&others).contains("your node is too old"), "{others:?}");
}

#[tokio::test]
async fn old_offers_are_checked_like_others() {
    let key = || Some(Keypair::ed25519_from_bytes([9; 32]).unwrap());
    let late = Node::start(Setup { key: key(), time: TIME + 3600, ..Setup::default() });
    assert_eq!(refusal(&deal(&late, "open").await.1), "offer expired");
    let other = Node::start(Setup { time: TIME, ..Setup::default() });
    assert!(refusal(&deal(&other, "open").await.1).contains("key does not belong"));
    let mut forged = recorded("open");
    let signature = forged.windows(9).position(|name| name == b"signature").unwrap();
    forged[signature + 20] ^= 1;
    let answer = exchange(&old_node(), &provider(PricePerByte::FREE).0, TRANSFER, &forged).await;
    assert!(refusal(&answer).contains("signature was not made by"));
}

#[tokio::test]
async fn an_old_publisher_learns_why_its_copy_is_refused() {
    let (_, root) = provider(PricePerByte::FREE);
    let (token, key, req_id) = (PullToken::new([1; 32]), ProofKey::new([2; 32]), RequestId::new([3; 16]));
    let request =
        wire::DispatchRequest { req_id, root, size: ByteCount::MIB, token, key, region: "Test".into() };
    let mut bytes = Vec::new();
    pop_wire::encode(&wire::DispatchMessage::Request(request), &mut bytes).unwrap();
    let answer = exchange(&old_node(), &Node::start(Setup::default()), DISPATCH, &bytes).await;
    let Ok(wire::DispatchMessage::Refused { why }) = decode_message(&answer[0]) else { panic!("{answer:?}") };
    assert!(why.to_string().contains("your node is too old"), "{why}");
}

/// Answers each query with the recorded offer of an old provider.
async fn offer_in_the_old_form(net: pop_net::NetHandle, mut events: mpsc::Receiver<NetEvent>) {
    while let Some(event) = events.recv().await {
        let mut offer = recorded("offer");
        let mut stream = match event {
            NetEvent::Inbound { stream, .. } => stream,
            NetEvent::Gossip { author, data, .. } => {
                let at = offer.windows(6).position(|name| name == b"req_id").unwrap() + 7;
                offer[at..at + 16].copy_from_slice(Query::from_gossip(&data).unwrap().req_id.as_bytes());
                net.open_stream(author, OFFER).await.unwrap()
            }
            _ => continue,
        };
        stream.write_all(&offer).await.unwrap();
        stream.close().await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
}

#[tokio::test]
async fn an_old_provider_is_reported_as_too_old() {
    let ((_, root), mut old, client) =
        (provider(PricePerByte::FREE), old_node(), Node::start(Setup::default()));
    tokio::spawn(offer_in_the_old_form(old.shared.net.clone(), old.events.take().unwrap()));
    client.join(&old).await;
    for peers in [Vec::new(), vec![old.address().await]] {
        let error = client.fetch(root, |request| request.peers = peers).await.unwrap_err();
        assert!(matches!(error, FetchError::TooOld { peer } if peer == old.id()), "{error}");
        assert!(format!("{:?}", ApiError::from(error)).contains("install a newer pop"));
    }
}
