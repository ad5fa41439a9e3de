use std::time::Duration;

use libp2p_identity::PeerId;
use pop_dag::{Codec, MemoryBlocks, Scope};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::providers::{HEAD_START, MAX_ASKED, MAX_MISSES};
use super::*;
use crate::deal::LocalBlockScan;

/// Returns a DAG-CBOR list with links to leaves of these sizes, and then the leaves.
fn dag(sizes: &[usize]) -> Vec<Block> {
    let leaves: Vec<_> =
        (0..).zip(sizes).map(|(fill, size)| Block::of(Codec::Raw, vec![fill; *size].into())).collect();
    let count = u8::try_from(sizes.len()).unwrap();
    let mut list = if count < 24 { vec![0x80 + count] } else { vec![0x98, count] };
    for leaf in &leaves {
        list.extend([0xd8, 42, 0x58, 37, 0]);
        list.extend(leaf.cid().to_bytes());
    }
    [vec![Block::of(Codec::DagCbor, list.into())], leaves].concat()
}

/// Returns the request of a client that has some blocks, and its walk over the others.
fn request(root: Cid, held: &[Block]) -> (SmallRequest, Walk) {
    let mut scan = LocalBlockScan::new(Walk::new(root, &Scope::all()).unwrap());
    while let Some(cid) = scan.want().copied() {
        match held.iter().find(|block| *block.cid() == cid) {
            Some(block) => scan.on_found(block.data()).unwrap(),
            None => scan.on_missing().unwrap(),
        }
    }
    let missing = scan.finish().unwrap();
    (SmallRequest { root, scope: Scope::all(), held: missing.held }, missing.walk)
}

fn respond(request: &SmallRequest, stored: &[Block]) -> Option<Vec<(BlockHeader, Buf)>> {
    let mut blocks = MemoryBlocks::new();
    stored.iter().for_each(|block| blocks.insert(block.clone()));
    read_response(request, &blocks, |cid| stored.iter().find(|block| block.cid() == cid).map(Block::size))
}

fn accept(frames: Vec<(BlockHeader, Buf)>, mut walk: Walk) -> Result<Vec<Cid>, TransferError> {
    let mut response = SmallResponse::new(u8::try_from(frames.len()).unwrap())?;
    frames.into_iter().try_for_each(|(header, data)| response.on_block(header, data))?;
    assert!(response.is_complete());
    Ok(response.verify(&mut walk)?.iter().map(|block| *block.cid()).collect())
}

#[test]
fn a_provider_sends_only_complete_content_within_the_limits() {
    let (size, count) = (limit::SMALL_SIZE.as_usize(), usize::from(limit::SMALL_BLOCKS));
    // The name, the leaves, how many blocks the client has and the provider lacks, and how many are sent.
    let table = [
        ("the largest size", vec![size], 1, 0, Some(1)),
        ("one byte more", vec![size, 1], 1, 0, None),
        ("the root counts", vec![size], 0, 0, None),
        ("the most blocks", vec![1; count - 1], 0, 0, Some(count)),
        ("one block more", vec![1; count], 0, 0, None),
        ("a leaf is missing", vec![1, 1], 0, 1, None),
        ("nothing is needed", vec![1], 2, 0, None),
    ];
    for (name, sizes, held, lacking, expected) in table {
        let blocks = dag(&sizes);
        let (request, _) = request(*blocks[0].cid(), &blocks[..held]);
        let sent = respond(&request, &blocks[..blocks.len() - lacking]);
        assert_eq!(sent.map(|sent| sent.len()), expected, "{name}");
    }
}

#[test]
fn a_client_rejects_responses_above_the_limits() {
    assert!(SmallResponse::new(0).is_err() && SmallResponse::new(limit::SMALL_BLOCKS + 1).is_err());
    let (mut response, leaf) = (SmallResponse::new(2).unwrap(), &dag(&[limit::SMALL_SIZE.as_usize()])[1]);
    let header = BlockHeader::new(leaf.cid(), 0, 0);
    assert_eq!(response.on_block(header, leaf.data().clone()), Ok(()));
    assert!(matches!(response.on_block(header, vec![0].into()), Err(TransferError::Oversize { .. })));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn a_client_gets_exactly_its_missing_blocks(leaves in prop::collection::vec((1usize..4000, any::<bool>()), 1..30)) {
        let blocks = dag(&leaves.iter().map(|(size, _)| *size).collect::<Vec<_>>());
        let is_held = |at: &usize| *at == 0 || (*at > 1 && leaves[at - 1].1);
        let (held, missing): (Vec<_>, Vec<_>) = (0..blocks.len()).partition(is_held);
        let held: Vec<_> = held.into_iter().map(|at| blocks[at].clone()).collect();
        let (request, walk) = request(*blocks[0].cid(), &held);
        let received = accept(respond(&request, &blocks).unwrap(), walk);
        prop_assert_eq!(received, Ok(missing.into_iter().map(|at| *blocks[at].cid()).collect()));
    }

    #[test]
    fn a_client_rejects_every_changed_response(change in 0..5, at in 0usize..3) {
        let blocks = dag(&[10, 20, 30]);
        let (request, walk) = request(*blocks[0].cid(), &[]);
        let mut frames = respond(&request, &blocks).unwrap();
        match change {
            0 => frames[at].1 = vec![9; frames[at].1.len()].into(),
            1 => frames[at].0.seq += 1,
            2 => frames.swap(at, at + 1),
            3 => frames.truncate(at + 1),
            _ => frames.push(frames[at].clone()),
        }
        prop_assert!(accept(frames, walk).is_err());
    }
}

/// Returns a list to which `count` peers have delivered, and these peers with the latest first.
fn providers(count: usize) -> (SmallProviders, Vec<PeerId>) {
    let mut providers = SmallProviders::default();
    let peers: Vec<_> = (0..count).map(|_| PeerId::random()).collect();
    for peer in peers.iter().rev() {
        providers.on_capable(*peer);
        providers.on_delivery(*peer);
    }
    (providers, peers)
}

#[test]
fn only_the_latest_providers_with_the_protocol_are_asked() {
    let (mut providers, peers) = providers(100);
    providers.on_delivery(PeerId::random());
    assert_eq!(providers.peers(), peers[..MAX_ASKED]);
    providers.remove(&peers[0]);
    providers.on_delivery(peers[0]);
    assert_eq!(providers.peers(), peers[1..MAX_ASKED]);
}

#[test]
fn a_provider_is_asked_until_it_has_missed_too_often_in_a_row() {
    let (mut providers, peers) = providers(2);
    for _ in 1..MAX_MISSES {
        peers.iter().for_each(|peer| providers.on_miss(peer));
    }
    providers.on_delivery(peers[1]);
    assert_eq!(providers.peers().len(), 2);
    peers.iter().for_each(|peer| providers.on_miss(peer));
    assert_eq!(providers.peers(), [peers[1]]);
}

#[test]
fn a_query_waits_only_if_all_providers_are_near() {
    let (mut providers, peers) = providers(2);
    for (peer, millis, expected) in [(0, 1, Duration::ZERO), (1, 50, Duration::ZERO), (1, 1, HEAD_START)] {
        providers.on_answer(&peers[peer], Duration::from_millis(millis));
        providers.on_delivery(peers[peer]);
        assert_eq!(providers.head_start(), expected);
    }
}
