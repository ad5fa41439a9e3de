use bytes::Bytes as Buf;
use libp2p_identity::{Keypair, PeerId};
use pop_dag::{Block, Cid, Codec, DagScope, Scope};
use pop_payments::keys::Address;
use pop_units::{AttoFil, ByteCount, PricePerByte};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::access::{AccessClaim, AccessRequest};
use crate::wire::cluster::{ClusterMessage, MemberStats, RetrievalTerms};
use crate::wire::offer::{Offer, SignedOffer};
use crate::wire::query::Query;
use crate::wire::small::{SmallMessage, SmallRequest};
use crate::wire::summary::{SignedSummary, Summary, SummaryMessage, SummaryRoot};
use crate::wire::transfer::{
    AdvanceTerms, ClientMessage, DealPayer, DealRequest, Grant, ProviderMessage, RefusalCode,
};
use crate::wire::{
    AccessKey, AccessProof, BlockHeader, DealId, Frame, FrameDecoder, ProofKey, PullToken, Reason,
    ReceiverSecret, RequestId, SignatureError, WireError, decode, dispatch, encode, limit, offer, query,
};

/// The name of a case, and a change that makes a valid value invalid.
type InvalidCase<T> = (&'static str, fn(&mut T));

fn key() -> Keypair {
    Keypair::ed25519_from_bytes([7; 32]).unwrap()
}

fn root() -> Cid {
    *Block::of(Codec::Raw, Buf::from_static(b"pop")).cid()
}

fn scope() -> Scope {
    Scope::new(vec!["a".into(), "b.txt".into()], DagScope::All)
}

fn payee() -> Address {
    "f1cjzbiy5xd4ehera4wmbz63pd5ku4oo7g52cldga".parse().unwrap()
}

fn sample_offer() -> Offer {
    Offer {
        req_id: RequestId::new([1; 16]),
        root: root(),
        scope: scope(),
        size: ByteCount::new(1 << 30),
        price: PricePerByte::per_gib(AttoFil::new(10_000_000_000_000_000)),
        interval: ByteCount::MIB,
        interval_max: ByteCount::new(16 << 20),
        payee: Some(payee()),
        chain: "local:0011aabb".into(),
        provider: key().public().to_peer_id(),
        life_s: 600,
        made: 1_800_000_000,
    }
}

fn sample_query() -> Query {
    Query {
        v: query::VERSION,
        req_id: RequestId::new([1; 16]),
        root: root(),
        scope: scope(),
        max_price: PricePerByte::per_gib(AttoFil::new(10_000_000_000_000_000)),
        ttl_s: 30,
        reply_addrs: vec!["/ip4/127.0.0.1/tcp/41504".parse().unwrap()],
        chain: "local:0011aabb".into(),
    }
}

fn sample_request() -> dispatch::DispatchRequest {
    dispatch::DispatchRequest {
        req_id: RequestId::new([3; 16]),
        root: root(),
        size: ByteCount::new(42),
        token: PullToken::new([4; 32]),
        key: ProofKey::new([5; 32]),
        region: "Global".into(),
        terms: dispatch::LeaseTerms::default(),
    }
}

/// Returns a summary with the largest regular roots.
fn sample_summary(roots: usize) -> Summary {
    let root = SummaryRoot { root: root(), size: ByteCount::new(u64::MAX), uses: 63 };
    Summary {
        peer: key().public().to_peer_id(),
        made: 1_800_000_000,
        free: ByteCount::GIB,
        roots: vec![root; roots],
    }
}

fn sample_payer() -> DealPayer {
    let key = pop_payments::keys::SecretKey::from_bytes(&[7; 32]).unwrap();
    let offer = SignedOffer::sign(sample_offer(), &self::key()).unwrap();
    let message = DealPayer::signed_bytes(DealId::new([2; 16]), payee(), &offer).unwrap();
    DealPayer { channel: payee(), address: key.address(), signature: key.sign(&message) }
}

fn sample_terms() -> RetrievalTerms {
    RetrievalTerms {
        from_peers: true,
        max_price: PricePerByte::per_gib(AttoFil::new(10_000_000_000_000_000)),
        max_spend: AttoFil::from_fil(1),
        timeout_s: 30,
        cdn_loop: "pop".into(),
    }
}

fn sample_stats() -> MemberStats {
    let [sent, received] = [1, 2].map(ByteCount::new);
    MemberStats { requests: 9, hits: 7, sent, received, earned: AttoFil::new(3), ..MemberStats::default() }
}

fn sample_advance(address: &str) -> ProviderMessage {
    let (size, secret) = (ByteCount::new(300), ReceiverSecret::new([5; 32]));
    ProviderMessage::PayInAdvance(Box::new(AdvanceTerms { size, address: address.to_owned(), secret }))
}

fn open_message(grant: Grant) -> ClientMessage {
    ClientMessage::Open(Box::new(DealRequest {
        deal: DealId::new([2; 16]),
        grant,
        root: root(),
        scope: scope(),
        held: [(true, 7), (false, 1), (true, 300)].into_iter().collect(),
        payer: Some(sample_payer()),
        credit: limit::CREDIT_WINDOW,
    }))
}

fn frame_of<T: Serialize>(message: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode(message, &mut out).unwrap();
    out
}

/// Compares with the golden file; `POP_BLESS=1` writes it instead.
fn golden(name: &str, bytes: &[u8]) {
    let path = format!("{}/../testdata/wire/{name}.hex", env!("CARGO_MANIFEST_DIR"));
    let text: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    if std::env::var_os("POP_BLESS").is_some() {
        std::fs::write(&path, format!("{text}\n")).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{path}: {e}"));
    assert_eq!(expected.trim(), text, "{name}: the bytes on the wire have changed");
}

fn golden_frame<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(name: &str, message: &T) {
    let bytes = frame_of(message);
    let mut input = bytes.as_slice();
    let frame = FrameDecoder::default().feed(&mut input).unwrap().expect("a whole frame");
    let Frame::Control(body) = frame else { panic!("{name}: not a control frame") };
    assert_eq!(decode::<T>(&body).as_ref(), Ok(message), "{name}");
    golden(name, &bytes);
}

#[test]
fn messages_about_copies_match_the_golden_files() {
    golden_frame("dispatch.request", &dispatch::DispatchMessage::Request(sample_request()));
    let key = ProofKey::new([5; 32]);
    let notice = dispatch::LeaseNotice::Dropped;
    let min_price = sample_request().terms.min_price;
    golden_frame("dispatch.prove", &dispatch::DispatchMessage::Prove { root: root(), key, min_price });
    golden_frame(
        "dispatch.notice",
        &dispatch::DispatchMessage::Notice { root: root(), notice, min_price: None },
    );
    golden_frame("dispatch.noted", &dispatch::DispatchMessage::Noted);
    golden_frame("dispatch.busy", &dispatch::DispatchMessage::Busy { why: Reason::new("full") });
    golden_frame("dispatch.accepted", &dispatch::DispatchMessage::Accepted);
    golden_frame("dispatch.have", &dispatch::DispatchMessage::Have { proof: [6; 32] });
    golden_frame("dispatch.refused", &dispatch::DispatchMessage::Refused { why: Reason::new("full") });
    golden_frame("dispatch.done", &dispatch::DispatchMessage::Done { proof: [6; 32] });
}

#[test]
fn encoded_messages_match_the_golden_files() {
    let signed = SignedOffer::sign(sample_offer(), &key()).unwrap();
    let forwarded = offer::ForwardedOffer {
        client: other_peer_id(),
        signed: signed.clone(),
        provider_addrs: sample_query().reply_addrs,
    };
    golden("query.gossip", &sample_query().to_gossip().unwrap());
    let mut part = sample_query();
    part.scope = part.scope.with_bytes(Some("1024:*".parse().unwrap()));
    golden("query.byte_range", &part.to_gossip().unwrap());
    golden_frame("offer.ask", &offer::OfferMessage::Ask(Box::new(sample_query())));
    let private =
        offer::OfferMessage::AskPrivate { query: Box::new(sample_query()), proof: AccessProof::new([6; 32]) };
    golden_frame("offer.ask_private", &private);
    golden_frame("offer.offer", &offer::OfferMessage::Offer(Box::new(signed.clone())));
    golden_frame("offer.forward", &offer::OfferMessage::Forward(Box::new(forwarded)));
    golden_frame("offer.not_here", &offer::OfferMessage::NotHere { req_id: RequestId::new([1; 16]) });
    golden_frame("up.open_offer", &open_message(Grant::Offer(Box::new(signed.clone()))));
    let private = Grant::PrivateOffer { offer: Box::new(signed), proof: AccessProof::new([6; 32]) };
    golden_frame("up.open_private_offer", &open_message(private));
    golden_frame("up.open_token", &open_message(Grant::Token(PullToken::new([4; 32]))));
    let member =
        Grant::Member { retrieve: Some(Box::new(sample_terms())), audience: pop_dag::Audience::Members };
    golden_frame("up.open_member", &open_message(member));
    golden_frame("cluster.ask", &ClusterMessage::Ask);
    golden_frame("cluster.stats", &ClusterMessage::Stats(Box::new(sample_stats())));
    golden_frame("up.voucher", &ClientMessage::Voucher { voucher: vec![0x8b; 36] });
    golden_frame(
        "up.earlier_vouchers",
        &ClientMessage::EarlierVouchers { vouchers: vec![vec![0x8b; 36].into()] },
    );
    golden_frame("up.credit", &ClientMessage::Credit { bytes: ByteCount::MIB });
    golden_frame("up.stop", &ClientMessage::Stop);
    golden_frame("up.cancel", &ClientMessage::Cancel { why: Reason::new("enough") });
    let accept =
        ProviderMessage::Accept { deal: DealId::new([2; 16]), vouchers: vec![vec![0x8b; 36].into()] };
    golden_frame("down.accept", &accept);
    golden_frame("down.pay_in_advance", &sample_advance("test.pop.bob.1"));
    golden_frame(
        "down.payment_due",
        &ProviderMessage::PaymentDue { sent: ByteCount::MIB, owed: AttoFil::new(9) },
    );
    golden_frame(
        "down.refused",
        &ProviderMessage::Refused { code: RefusalCode::Busy, why: Reason::new("later") },
    );
    golden_frame("down.end", &ProviderMessage::End { blocks: 3, sent: ByteCount::new(300) });
    golden_frame("down.receipt", &ProviderMessage::Receipt { paid: AttoFil::new(9) });
    golden_frame("summary.ask", &SummaryMessage::Ask { with_roots: true });
    let summary = SignedSummary::sign(sample_summary(1), &key()).unwrap();
    golden_frame("summary.summary", &SummaryMessage::Summary(Box::new(summary)));
    golden("block", &BlockHeader::new(&root(), 3, 9).encode());
}

fn sample_small() -> SmallRequest {
    SmallRequest {
        root: root(),
        scope: scope(),
        held: [(true, 2), (false, 1), (true, 3)].into_iter().collect(),
    }
}

#[test]
fn messages_for_followers_match_the_golden_file() {
    use crate::wire::follow;

    let name = PeerId::from_bytes(&[0, 1, 9]).unwrap();
    let version = follow::Version {
        root: "bafkqaaa".parse().unwrap(),
        size: ByteCount::new(5),
        price: PricePerByte::FREE,
        record: vec![8],
    };
    let announcement = follow::Announcement { name, sequence: 7, version: Some(version) };
    let addresses = vec!["/ip4/10.0.0.1/tcp/1".parse().unwrap()];
    let message = follow::FollowMessage {
        has_left: false,
        name,
        proof: AccessProof::new([3; 32]),
        latest: Some(follow::SignedAnnouncement { announcement, signature: vec![4] }),
        addresses: addresses.clone(),
        contacts: vec![follow::Contact::new(name, addresses)],
        gateway: Some(follow::GatewayOffer {
            url: "https://a.example".to_owned(),
            delivered: ByteCount::MIB,
        }),
    };
    golden_frame("follow.message", &message);
}

#[test]
fn messages_for_small_content_match_the_golden_files() {
    golden_frame("small.get", &SmallMessage::Get(Box::new(sample_small())));
    golden_frame("small.blocks", &SmallMessage::Blocks { count: 3 });
    golden_frame("small.declined", &SmallMessage::Declined);
    golden_frame("small.received", &SmallMessage::Received);
}

#[test]
fn requests_for_small_content_over_the_limits_are_rejected() {
    assert_eq!(sample_small().check(), Ok(()));
    let cases: [InvalidCase<SmallRequest>; 4] = [
        ("path", |r| r.scope.path = vec!["x".into(); limit::PATH_SEGMENTS + 1]),
        ("held blocks", |r| r.held.push_run(true, limit::SMALL_LISTED)),
        ("overflow", |r| r.held.push_run(false, u64::MAX)),
        ("some blocks", |r| r.held.wanted = crate::wire::transfer::Wanted::ListedBlocks),
    ];
    for (name, change) in cases {
        let mut bad = sample_small();
        change(&mut bad);
        assert!(bad.check().is_err(), "{name}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::with_cases(2000) })]

    #[test]
    fn a_damaged_request_for_small_content_is_rejected_or_round_trips(at: prop::sample::Index, to: u8) {
        let mut body = serde_ipld_dagcbor::to_vec(&SmallMessage::Get(Box::new(sample_small()))).unwrap();
        *at.get_mut(&mut body) = to;
        if let Ok(message) = decode::<SmallMessage>(&body) {
            if let SmallMessage::Get(request) = &message && request.check().is_ok() {
                prop_assert!(request.held.runs().map(|(_, count)| count).sum::<u64>() <= limit::SMALL_LISTED);
            }
            prop_assert_eq!(decode(&serde_ipld_dagcbor::to_vec(&message).unwrap()), Ok(message));
        }
    }
}

#[test]
fn signature_covers_the_offer_and_its_provider() {
    let signed = SignedOffer::sign(sample_offer(), &key()).unwrap();
    assert_eq!(signed.verify(), Ok(()));
    let provider = sample_offer().provider;

    let mut cheaper = signed.clone();
    cheaper.offer.price = PricePerByte::FREE;
    assert_eq!(cheaper.verify(), Err(SignatureError::Forged(provider)));

    let mut stolen = signed.clone();
    stolen.offer.provider = Keypair::ed25519_from_bytes([8; 32]).unwrap().public().to_peer_id();
    assert_eq!(stolen.verify(), Err(SignatureError::Forged(stolen.offer.provider)));
    assert_eq!(SignedOffer::sign(stolen.offer, &key()), Err(SignatureError::NotOurs(other_peer_id())));

    let mut keyless = signed;
    let hash = peer_id_without_key();
    keyless.offer.provider = hash;
    assert_eq!(keyless.verify(), Err(SignatureError::NoKey(hash)));
}

#[test]
fn full_summary_fits_into_a_frame_and_a_larger_one_is_rejected() {
    let full = SignedSummary::sign(sample_summary(limit::SUMMARY_ROOTS), &key()).unwrap();
    assert_eq!(full.verify(), Ok(()));
    frame_of(&SummaryMessage::Summary(Box::new(full.clone())));
    assert!(SignedSummary::sign(sample_summary(limit::SUMMARY_ROOTS + 1), &key()).is_err());

    let mut forged = full;
    forged.summary.roots[0].uses = 1;
    assert_eq!(forged.verify(), Err(SignatureError::Forged(forged.summary.peer)));
    let uses = [0, 1, 2, 3, 1024, u64::MAX].map(SummaryRoot::encode_transfer_count);
    assert_eq!(uses, [None, Some(0), Some(1), Some(1), Some(10), Some(63)]);
}

fn other_peer_id() -> PeerId {
    Keypair::ed25519_from_bytes([8; 32]).unwrap().public().to_peer_id()
}

/// Returns a peer ID that contains only the hash of its key.
fn peer_id_without_key() -> PeerId {
    let mut bytes = vec![0x12, 0x20];
    bytes.extend([9; 32]);
    PeerId::from_bytes(&bytes).unwrap()
}

#[test]
fn invalid_offers_are_rejected() {
    let cases: [InvalidCase<Offer>; 5] = [
        ("tiny interval", |o| o.interval = ByteCount::new(1024)),
        ("huge interval", |o| o.interval_max = ByteCount::GIB),
        ("shrinking interval", |o| {
            o.interval = ByteCount::new(4 << 20);
            o.interval_max = ByteCount::MIB;
        }),
        ("price without payee", |o| o.payee = None),
        ("chain with a line break", |o| o.chain = "local:\n".into()),
    ];
    for (name, change) in cases {
        let mut bad = sample_offer();
        change(&mut bad);
        assert!(bad.check().is_err(), "{name}");
    }
}

#[test]
fn queries_over_the_limits_are_rejected() {
    let cases: [InvalidCase<Query>; 6] = [
        ("bytes of a whole DAG", |q| q.scope.bytes = "0:1".parse().ok()),
        ("version", |q| q.v = 2),
        ("addresses", |q| q.reply_addrs = vec![q.reply_addrs[0].clone(); limit::REPLY_ADDRS + 1]),
        ("chain", |q| q.chain = "x".repeat(limit::CHAIN + 1)),
        ("path", |q| q.scope.path = vec!["x".into(); limit::PATH_SEGMENTS + 1]),
        ("segment", |q| q.scope.path = vec!["x".repeat(limit::PATH_SEGMENT + 1)]),
    ];
    for (name, change) in cases {
        let mut bad = sample_query();
        change(&mut bad);
        assert!(bad.to_gossip().is_err(), "{name}");
        let bytes = serde_ipld_dagcbor::to_vec(&bad).unwrap();
        assert!(Query::from_gossip(&bytes).is_err(), "{name}");
    }
    assert!(Query::from_gossip(&vec![0; limit::QUERY.as_usize() + 1]).is_err());
}

#[test]
fn number_and_size_of_vouchers_are_limited() {
    let accept = |count, len| ProviderMessage::Accept {
        deal: DealId::new([2; 16]),
        vouchers: vec![vec![0; len].into(); count],
    };
    assert_eq!(accept(limit::LANES, limit::VOUCHER).check(), Ok(()));
    assert!(accept(limit::LANES + 1, 1).check().is_err());
    assert!(accept(1, limit::VOUCHER + 1).check().is_err());
    let earlier = |count, len| ClientMessage::EarlierVouchers { vouchers: vec![vec![0; len].into(); count] };
    assert_eq!(earlier(limit::LANES, limit::VOUCHER).check(), Ok(()));
    assert!(earlier(limit::LANES + 1, 1).check().is_err());
    assert!(earlier(1, limit::VOUCHER + 1).check().is_err());
}

#[test]
fn length_of_the_receivers_address_is_limited() {
    assert_eq!(sample_advance(&"a".repeat(limit::INTERLEDGER_ADDRESS)).check(), Ok(()));
    assert!(sample_advance(&"a".repeat(limit::INTERLEDGER_ADDRESS + 1)).check().is_err());
}

#[test]
fn invalid_frames_are_rejected() {
    let table: [(&str, &[u8], WireError); 5] = [
        ("type", &[9], WireError::UnknownFrame { kind: 9 }),
        (
            "long control frame",
            &[1, 0x81, 0x80, 0x04],
            WireError::TooLong { what: "control frame", len: 65_537, limit: 65_536 },
        ),
        ("endless varint", &[1, 0xff, 0xff, 0xff, 0xff], WireError::BadLength),
        ("padded varint", &[1, 0x81, 0x00], WireError::BadLength),
        (
            "flags",
            &{
                let mut bytes = BlockHeader::new(&root(), 3, 9).encode();
                bytes[1] = 1;
                bytes
            },
            WireError::BadHeader("flags are set"),
        ),
    ];
    for (name, bytes, expected) in table {
        let mut input = bytes;
        assert_eq!(FrameDecoder::default().feed(&mut input), Err(expected), "{name}");
    }
    let mut long = BlockHeader::new(&root(), 3, 9).encode();
    long[4..8].copy_from_slice(&u32::MAX.to_be_bytes());
    assert!(matches!(
        FrameDecoder::default().feed(&mut &long[..]),
        Err(WireError::TooLong { what: "block", .. })
    ));
}

#[test]
fn unknown_messages_and_trailing_bytes_are_rejected() {
    let mut body = serde_ipld_dagcbor::to_vec(&ClientMessage::Credit { bytes: ByteCount::MIB }).unwrap();
    body.push(0);
    assert!(decode::<ClientMessage>(&body).is_err());
    assert!(decode::<ClientMessage>(&[0xa1, 0x63, b'f', b'o', b'o', 0xa0]).is_err());
}

#[test]
fn refusals_of_newer_versions_are_understood() {
    let code = serde_ipld_dagcbor::to_vec("a_new_reason").unwrap();
    assert_eq!(serde_ipld_dagcbor::from_slice::<RefusalCode>(&code).unwrap(), RefusalCode::Other);
}

#[test]
fn region_is_parsed_from_the_topic() {
    assert_eq!(crate::wire::region_of(&crate::wire::query_topic("Europe")), Some("Europe"));
    assert_eq!(crate::wire::region_of("/pop/query/1.0.0/"), None);
    assert_eq!(crate::wire::region_of("/other"), None);
}

#[test]
fn reasons_are_truncated_and_contain_no_control_characters() {
    let reason = Reason::new(format!("\u{1b}[2J{}", "x".repeat(1000)));
    assert!(!reason.as_str().contains('\u{1b}'));
    assert_eq!(reason.as_str().chars().count(), limit::REASON);
}

proptest! {
    #[test]
    fn decoding_any_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..2000)) {
        let mut input = bytes.as_slice();
        let mut decoder = FrameDecoder::default();
        while let Ok(Some(frame)) = decoder.feed(&mut input) {
            if let Frame::Control(body) = frame {
                let _ = decode::<ClientMessage>(&body);
                let _ = decode::<ProviderMessage>(&body);
                let _ = decode::<offer::OfferMessage>(&body);
                let _ = decode::<dispatch::DispatchMessage>(&body);
            }
        }
        let _ = Query::from_gossip(&bytes);
    }

    #[test]
    fn decoding_damaged_messages_never_panics(at in 0usize..400, to in any::<u8>()) {
        let signed = SignedOffer::sign(sample_offer(), &key()).unwrap();
        let mut bytes = frame_of(&open_message(Grant::Offer(Box::new(signed))));
        let at = at % bytes.len();
        bytes[at] = to;
        if let Ok(Some(Frame::Control(body))) = FrameDecoder::default().feed(&mut bytes.as_slice())
            && let Ok(up) = decode::<ClientMessage>(&body)
        {
            let _ = up.check();
        }
    }

    #[test]
    fn frames_do_not_depend_on_how_the_stream_is_split(
        blocks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 1..6),
        cut in 1usize..64,
    ) {
        let mut stream = Vec::new();
        for (seq, data) in (0u64..).zip(&blocks) {
            let block = Block::of(Codec::Raw, Buf::from(data.clone()));
            let len = u32::try_from(data.len()).unwrap();
            stream.extend(BlockHeader::new(block.cid(), len, seq).encode());
            stream.extend(data);
            encode(&ClientMessage::Credit { bytes: ByteCount::new(seq) }, &mut stream).unwrap();
        }
        let (mut decoder, mut seen, mut credits) = (FrameDecoder::default(), Vec::new(), 0u64);
        for mut piece in stream.chunks(cut) {
            while let Some(frame) = decoder.feed(&mut piece).unwrap() {
                match frame {
                    Frame::Block(header, data) => {
                        prop_assert_eq!(header.seq, credits);
                        seen.push(data.to_vec());
                    }
                    Frame::Control(body) => {
                        prop_assert_eq!(decode::<ClientMessage>(&body), Ok(ClientMessage::Credit { bytes: ByteCount::new(credits) }));
                        credits += 1;
                    }
                }
            }
        }
        prop_assert!(decoder.is_at_boundary());
        prop_assert_eq!(seen, blocks);
    }

    #[test]
    fn headers_round_trip(prefix: u16, len in 0u32..2 << 20, seq: u64, digest: [u8; 32]) {
        let header = BlockHeader { prefix, len, seq, digest };
        prop_assert_eq!(BlockHeader::decode(&header.encode()), Ok(header));
    }
}

#[test]
fn a_decoder_without_blocks_rejects_them_at_their_first_byte() {
    let mut decoder = FrameDecoder::default();
    decoder.accept_blocks(false);
    let header = BlockHeader { prefix: 0, len: 1 << 20, seq: 0, digest: [0; 32] }.encode();
    assert!(decoder.feed(&mut &header[..1]).is_err());
}

#[test]
fn a_payer_signs_for_one_deal_one_offer_and_one_channel() {
    let offer = SignedOffer::sign(sample_offer(), &key()).unwrap();
    let payer = sample_payer();
    assert_eq!(payer.verify(DealId::new([2; 16]), &offer), Ok(()));
    assert!(payer.verify(DealId::new([3; 16]), &offer).is_err());
    let other = SignedOffer::sign(Offer { made: 1, ..sample_offer() }, &key()).unwrap();
    assert!(payer.verify(DealId::new([2; 16]), &other).is_err());
    let elsewhere = DealPayer { channel: payer.address, ..payer };
    assert!(elsewhere.verify(DealId::new([2; 16]), &offer).is_err());
}

#[test]
fn an_access_proof_is_valid_for_one_request_between_two_peers() {
    let (root, client, provider) = (root(), PeerId::random(), PeerId::random());
    let (key, id) = (AccessKey::new([1; 32]), [2; 16]);
    let request = AccessRequest::Query(RequestId::new(id));
    let claim = AccessClaim { request, root: &root, client: &client, provider: &provider };
    let proof = claim.create_proof(&key);
    assert!(claim.verify_proof(&proof, &key));
    assert!(!claim.verify_proof(&proof, &AccessKey::new([0; 32])));
    let other_root = *Block::of(Codec::Raw, Buf::from_static(b"other")).cid();
    let others = [
        AccessClaim { request: AccessRequest::Query(RequestId::new([3; 16])), ..claim },
        AccessClaim { request: AccessRequest::Deal(DealId::new(id)), ..claim },
        AccessClaim { root: &other_root, ..claim },
        // A provider cannot use the proof to ask another one, and cannot send it back.
        AccessClaim { client: &provider, ..claim },
        AccessClaim { provider: &client, ..claim },
        AccessClaim { client: &provider, provider: &client, ..claim },
    ];
    assert!(others.iter().all(|other| !other.verify_proof(&proof, &key)));
}
