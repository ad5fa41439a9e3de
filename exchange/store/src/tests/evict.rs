//! Eviction: a store stays within its capacity, keeps refs that are used, and never evicts protected refs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier};

use pop_units::AttoFil;

use super::*;
use crate::{CompletedTransfer, Error, SpaceLimit, StoreStats};

const CAPACITY: u64 = 512 << 10;

fn small(repo: &Path) -> Store {
    with_capacity(repo, CAPACITY)
}

fn with_capacity(repo: &Path, capacity: u64) -> Store {
    Store::open(repo, Options { capacity: ByteCount::new(capacity), ..Options::default() }).unwrap()
}

/// Returns a root and its leaves, which are different for each seed.
fn dag(seed: u64, leaves: u64, len: usize) -> Vec<Block> {
    let leaves: Vec<Block> = (0..leaves).map(|n| leaf(seed * 1000 + n, len)).collect();
    let root = node(&leaves.iter().collect::<Vec<_>>());
    std::iter::once(root).chain(leaves).collect()
}

fn size(blocks: &[Block]) -> ByteCount {
    blocks.iter().fold(ByteCount::ZERO, |sum, block| sum.saturating_add(block.size()))
}

/// Stores a DAG as the node does: reserves space, puts each block, and commits.
fn fetch(store: &Store, blocks: &[Block]) -> Result<(), Error> {
    fetch_as(store, "fetch", blocks)
}

fn fetch_as(store: &Store, name: &str, blocks: &[Block]) -> Result<(), Error> {
    let root = blocks[0].cid();
    let reservation = store.reserve(root, size(blocks))?;
    let staging = store.stage(name)?;
    staging.use_reservation(&reservation);
    for block in blocks {
        staging.put(block)?;
        assert_within_capacity(store);
    }
    staging.commit(Ref { complete: true, ..Ref::new(*root) })
}

fn pin(store: &Store, blocks: &[Block]) {
    let staging = store.stage("own").unwrap();
    put(&staging, &blocks.iter().collect::<Vec<_>>());
    staging.commit(Ref { complete: true, pinned: true, ..Ref::new(*blocks[0].cid()) }).unwrap();
}

fn serve(store: &Store, root: &Cid, peer: u64, now: u64) -> bool {
    let peer = peer.to_be_bytes();
    store
        .record_delivery(
            root,
            CompletedTransfer { peer: &peer, bytes: ByteCount::new(10), revenue: AttoFil::ZERO, now },
        )
        .unwrap()
}

fn is_stored(store: &Store, blocks: &[Block]) -> bool {
    let listed = store.ref_meta(blocks[0].cid()).unwrap().is_some();
    let readable = contains_all(store, &blocks.iter().collect::<Vec<_>>());
    assert!(readable || !listed, "listed refs must be readable");
    listed
}

/// Returns the actual size of the segment files, independently of the store's counters.
fn on_disk(repo: &Path) -> u64 {
    files(repo, "seg").iter().map(|file| fs::metadata(file).map_or(0, |found| found.len())).sum()
}

fn assert_within_capacity(store: &Store) {
    assert!(store.used() <= store.capacity(), "{} of {}", store.used(), store.capacity());
    let table = store.inner.log.table();
    assert!(table.values().map(|segment| segment.len()).sum::<u64>() <= store.capacity().get());
}

#[test]
fn refetched_content_survives_compaction_and_restart() {
    let repo = tempfile::tempdir().unwrap();
    let back = dag(0, 4, 3000);
    let store = small(repo.path());
    fetch(&store, &back).unwrap();
    (1..50).for_each(|seed| fetch(&store, &dag(seed, 4, 3000)).unwrap());
    assert!(!is_stored(&store, &back));
    fetch(&store, &back).unwrap();
    assert!(store.stats().usage.ghosts > 0, "evicted refs become ghosts");
    while store.compact(true).unwrap() != crate::CompactionStats::default() {}
    assert!(is_stored(&store, &back));
    drop(store);
    let store = small(repo.path());
    while store.compact(true).unwrap() != crate::CompactionStats::default() {}
    assert!(is_stored(&store, &back) && store.ref_meta(back[0].cid()).unwrap().unwrap().complete);
}

#[test]
fn eviction_interrupted_by_a_crash_is_completed_at_the_next_open() {
    let repo = tempfile::tempdir().unwrap();
    let refs: Vec<Vec<Block>> = (0..6).map(|seed| dag(seed, 4, 3000)).collect();
    {
        let store = small(repo.path());
        refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
        let inner = &store.inner;
        let (_ops, _rows) = (inner.ops.lock(), inner.rows.lock());
        let metas = refs[..3].iter().map(|blocks| store.ref_meta(blocks[0].cid()).unwrap().unwrap());
        drop(inner.delete_refs(metas.collect()).unwrap());
    }
    let store = small(repo.path());
    assert_eq!((store.open_report().dropped, store.stats().refs, store.stats().usage.refs), (15, 3, 3));
    assert!(refs[3..].iter().all(|blocks| is_stored(&store, blocks)));
    assert!(refs[..3].iter().all(|blocks| contains_none(&store, &blocks.iter().collect::<Vec<_>>())));
}

#[test]
fn frequently_used_refs_survive_fetches_of_ten_times_the_capacity() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let most = Arc::new(AtomicU64::new(0));
    let (path, seen) = (repo.path().to_owned(), most.clone());
    *store.inner.log.on_step.lock() =
        Some(Box::new(move || _ = seen.fetch_max(on_disk(&path), Ordering::Relaxed)));
    let hot: Vec<Vec<Block>> = (0..4).map(|seed| dag(9000 + seed, 6, 1500)).collect();
    let (mut sent, mut seed) = (0, 0);
    while sent < 10 * CAPACITY {
        // DAGs of one to nine leaves, so that dead blocks are spread over the segments.
        let cold = dag(seed, 1 + seed * 7 % 9, 1800);
        sent += size(&cold).get();
        fetch(&store, &cold).unwrap();
        most.fetch_max(on_disk(repo.path()), Ordering::Relaxed);
        for blocks in &hot {
            if seed == 0 {
                fetch(&store, blocks).unwrap();
            } else if seed % 6 == 0 {
                serve(&store, blocks[0].cid(), seed, seed);
            }
        }
        seed += 1;
    }
    *store.inner.log.on_step.lock() = None;
    assert!(most.load(Ordering::Relaxed) <= CAPACITY, "{most:?} bytes on disk");
    assert!(hot.iter().all(|blocks| is_stored(&store, blocks)), "{:?}", store.stats());
    let stats = store.stats();
    assert!(stats.moved <= stats.written, "{} moved for {} written", stats.moved, stats.written);
    let full = stats.live.get() * 100 / CAPACITY;
    println!("live {full} %, moved {} % of written", stats.moved.get() * 100 / stats.written.get());
    assert!(full >= 50, "{full} % of the capacity is in use");
    let here = |seed: &u64| is_stored(&store, &dag(*seed, 1 + *seed * 7 % 9, 1800));
    let kept = (0..seed).filter(here).count();
    assert_eq!(store.refs().unwrap().len(), kept + hot.len());
}

#[test]
fn compaction_moves_less_than_interleaved_fetches_write() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    // Four fetches put their blocks in turn, so that each segment contains blocks of many refs. The requests for the
    // 300 refs are skewed towards a few of them, in a fixed pseudorandom order.
    let mut random = 12345u64;
    let mut next = || {
        random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        let part = (random >> 33) % 1000;
        300 * part * part * part / 1_000_000_000
    };
    let (mut asked, mut hits) = (0, 0);
    for now in 0..180 {
        let mut missing: Vec<Vec<Block>> = Vec::new();
        while missing.len() < 4 {
            let seed = next();
            let blocks = dag(seed, 1 + seed % 6, 2200);
            asked += 1;
            if store.ref_meta(blocks[0].cid()).unwrap().is_some() {
                hits += 1;
                serve(&store, blocks[0].cid(), asked, now);
            } else if !missing.contains(&blocks) {
                missing.push(blocks);
            }
        }
        let reservations: Vec<_> =
            missing.iter().map(|blocks| store.reserve(blocks[0].cid(), size(blocks)).unwrap()).collect();
        let stagings: Vec<_> = (0..4).map(|lane| store.stage(&format!("lane {lane}")).unwrap()).collect();
        stagings
            .iter()
            .zip(&reservations)
            .for_each(|(staging, reservation)| staging.use_reservation(reservation));
        for round in 0..7 {
            for (staging, blocks) in stagings.iter().zip(&missing) {
                blocks.get(round).iter().for_each(|block| staging.put(block).unwrap());
                assert_within_capacity(&store);
            }
        }
        for (staging, blocks) in stagings.into_iter().zip(&missing) {
            staging.commit(Ref { complete: true, ..Ref::new(*blocks[0].cid()) }).unwrap();
        }
    }
    let StoreStats { live, moved, written, .. } = store.stats();
    let (full, share) = (live.get() * 100 / CAPACITY, moved.get() * 100 / written.get());
    println!("live {full} %, moved {share} % of {written}, {hits} hits of {asked}");
    assert!(moved <= written && full >= 65, "{share} % moved, {full} % in use");
}

#[test]
fn large_fetch_can_evict_all_cached_refs() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..24).map(|seed| dag(seed, 4, 3000)).collect();
    for (n, blocks) in (0..).zip(&refs) {
        fetch(&store, blocks).unwrap();
        (0..n % 5).for_each(|peer| _ = serve(&store, blocks[0].cid(), peer, n));
    }
    let large = dag(100, 16, 29_500);
    fetch(&store, &large).unwrap();
    assert!(is_stored(&store, &large));
    assert_eq!(refs.iter().filter(|blocks| is_stored(&store, blocks)).count(), 0);
}

#[test]
fn evicted_refs_stay_evicted_after_a_restart() {
    for orderly in [true, false] {
        let repo = tempfile::tempdir().unwrap();
        let refs: Vec<Vec<Block>> = (0..60).map(|seed| dag(seed, 4, 3000)).collect();
        let (listed, stats) = {
            let store = small(repo.path());
            refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
            if orderly {
                store.close().unwrap();
            }
            (store.ref_metas().unwrap(), store.stats())
        };
        assert!(listed.len() < 50, "{}", listed.len());
        let store = small(repo.path());
        assert_eq!(store.open_report().clean, orderly);
        assert_eq!(store.ref_metas().unwrap(), listed);
        let again = store.stats();
        assert_eq!((again.refs, again.live, again.blocks), (stats.refs, stats.live, stats.blocks));
        assert_eq!((again.usage.used, again.usage.refs), (stats.usage.used, stats.usage.refs));
        assert!(again.used <= stats.used);
        for blocks in &refs {
            assert_eq!(is_stored(&store, blocks), listed.iter().any(|meta| meta.root == *blocks[0].cid()));
            assert!(is_stored(&store, blocks) || contains_none(&store, &blocks.iter().collect::<Vec<_>>()));
        }
    }
}

#[test]
fn shared_blocks_are_freed_only_with_their_last_ref() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let shared: Vec<Block> = (0..16).map(|seed| leaf(seed, 24_000)).collect();
    for seed in 0..10 {
        let own = leaf(500 + seed, 700);
        let root = node(&shared.iter().chain([&own]).collect::<Vec<_>>());
        let blocks: Vec<Block> = std::iter::once(root).chain(shared.iter().cloned()).chain([own]).collect();
        let staging = store.stage("tx").unwrap();
        put(&staging, &blocks.iter().collect::<Vec<_>>());
        staging.commit(Ref { complete: true, ..Ref::new(*blocks[0].cid()) }).unwrap();
    }
    assert_eq!(store.refs().unwrap().len(), 10, "ten refs fit because their blocks are shared");
    let reservation = store.reserve(leaf(900, 10).cid(), ByteCount::new(300_000)).unwrap();
    assert!(store.refs().unwrap().is_empty(), "shared blocks are freed with the last ref");
    assert!(reservation.remaining() >= ByteCount::new(300_000));
}

#[test]
fn ref_that_can_never_fit_is_refused_without_an_eviction() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let (own, cached) = (dag(1, 8, 20_000), dag(2, 4, 3000));
    pin(&store, &own);
    fetch(&store, &cached).unwrap();
    let root = *leaf(3, 10).cid();
    for ask in [CAPACITY, CAPACITY - size(&own).get()] {
        let refused = store.reserve(&root, ByteCount::new(ask));
        assert!(matches!(refused, Err(Error::TooLarge { .. })), "{refused:?}");
    }
    assert!(is_stored(&store, &cached));
    drop(store.reserve(&root, ByteCount::new(300_000)).unwrap());
}

#[test]
fn pinned_refs_are_never_evicted_even_if_the_store_is_full() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let own: Vec<Vec<Block>> = (0..6).map(|seed| dag(seed, 4, 16_000)).collect();
    own.iter().for_each(|blocks| pin(&store, blocks));
    let staging = store.stage("more").unwrap();
    let more = dag(50, 12, 16_000);
    let refused = more.iter().map(|block| staging.put(block)).find_map(Result::err).unwrap();
    assert!(matches!(refused, Error::Full { limit: SpaceLimit::Capacity, .. }), "{refused}");
    staging.discard().unwrap();
    assert!(own.iter().all(|blocks| is_stored(&store, blocks)));
    // Unpinned refs can be evicted, and newly pinned ones cannot.
    store.set_pinned(own[2][0].cid(), false).unwrap();
    fetch(&store, &dag(60, 16, 8000)).unwrap();
    let evicted: Vec<usize> = (0..6).filter(|n| !is_stored(&store, &own[*n])).collect();
    assert_eq!(evicted, [2]);
    store.set_pinned(dag(60, 16, 8000)[0].cid(), true).unwrap();
    assert!(matches!(fetch(&store, &dag(70, 12, 8000)), Err(Error::TooLarge { .. } | Error::Full { .. })));
    assert!(is_stored(&store, &dag(60, 16, 8000)));
}

#[test]
fn protected_and_staged_refs_are_not_evicted_until_released() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..4).map(|seed| dag(seed, 4, 24_000)).collect();
    refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
    let guard = store.protect(refs[0][0].cid());
    let second_guard = store.protect(refs[0][0].cid());
    let staging = store.stage("next key").unwrap();
    staging.set_roots(&[*refs[1][0].cid()]).unwrap();
    let root = *leaf(99, 10).cid();
    let free = |size| store.reserve(&root, ByteCount::new(size));
    assert!(matches!(free(400_000), Err(Error::Full { limit: SpaceLimit::Capacity, .. })));
    assert!(
        refs.iter().all(|blocks| is_stored(&store, blocks)),
        "a refused reservation must not evict anything"
    );
    drop(free(250_000).unwrap());
    assert!(is_stored(&store, &refs[0]) && is_stored(&store, &refs[1]));
    assert!(!is_stored(&store, &refs[2]) && !is_stored(&store, &refs[3]));
    drop(guard);
    assert!(free(400_000).is_err() && is_stored(&store, &refs[0]), "the second guard still protects it");
    drop(second_guard);
    staging.discard().unwrap();
    drop(free(400_000).unwrap());
    assert!(!is_stored(&store, &refs[0]) && !is_stored(&store, &refs[1]));
}

#[test]
fn stepwise_reservation_evicts_only_as_blocks_are_put() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..4).map(|seed| dag(seed, 4, 24_000)).collect();
    refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
    let (large, step) = (dag(9, 18, 20_000), ByteCount::new(10_000));
    let reservation = store.reserve_in_steps(large[0].cid(), size(&large), step).unwrap();
    assert!(
        refs.iter().filter(|blocks| is_stored(&store, blocks)).count() >= 3,
        "a reservation alone must evict little"
    );
    let other = store.reserve_in_steps(leaf(7, 10).cid(), ByteCount::new(200_000), step);
    assert!(
        matches!(other, Err(Error::Full { limit: SpaceLimit::Capacity, .. })),
        "the two reservations do not fit together"
    );
    let never = store.reserve_in_steps(leaf(7, 10).cid(), ByteCount::new(CAPACITY), step);
    assert!(matches!(never, Err(Error::TooLarge { .. })));
    let staging = store.stage("large").unwrap();
    staging.use_reservation(&reservation);
    for block in &large {
        staging.put(block).unwrap();
        assert_within_capacity(&store);
    }
    staging.commit(Ref { complete: true, ..Ref::new(*large[0].cid()) }).unwrap();
    assert!(is_stored(&store, &large));
    drop(reservation);
    drop(store.reserve_in_steps(leaf(7, 10).cid(), ByteCount::new(200_000), step).unwrap());
}

#[test]
fn reservations_add_up_and_shrink_as_blocks_are_put() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let (a, b) = (dag(1, 8, 20_000), dag(2, 8, 20_000));
    let reservation = store.reserve(a[0].cid(), size(&a)).unwrap();
    let before = store.stats().reserved;
    assert!(before >= size(&a));
    let other = store.reserve(b[0].cid(), size(&b)).unwrap();
    assert!(
        store.reserve(leaf(3, 10).cid(), ByteCount::new(200_000)).is_err(),
        "the remaining space is reserved"
    );
    // A put without a reservation does not use reserved space.
    let other_peer = store.stage("stranger").unwrap();
    let refused = (0..30).map(|n| other_peer.put(&leaf(7000 + n, 10_000))).find_map(Result::err).unwrap();
    assert!(refused.is_full());
    let staging = store.stage("a").unwrap();
    staging.use_reservation(&reservation);
    put(&staging, &a.iter().collect::<Vec<_>>());
    assert!(reservation.remaining() < ByteCount::new(2000), "{}", reservation.remaining());
    staging.commit(Ref::new(*a[0].cid())).unwrap();
    drop(reservation);
    let staging = store.stage("b").unwrap();
    staging.use_reservation(&other);
    put(&staging, &b.iter().collect::<Vec<_>>());
    drop(other);
    assert_eq!(store.stats().reserved, ByteCount::ZERO);
    staging.commit(Ref::new(*b[0].cid())).unwrap();
    assert!(is_stored(&store, &a) && is_stored(&store, &b));
}

#[test]
fn large_content_is_admitted_on_the_second_request() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let (root, large) = (*leaf(1, 10).cid(), ByteCount::new(CAPACITY * 3 / 5));
    assert!(store.should_store(leaf(2, 10).cid(), ByteCount::new(1000)));
    assert!(!store.should_store(&root, large));
    assert!(store.should_store(&root, large));
    assert!(
        !store.should_store(&root, ByteCount::new(CAPACITY)),
        "content as large as the store is never admitted"
    );
    drop(store.reserve(leaf(3, 10).cid(), large).unwrap());
}

#[test]
fn repeated_deliveries_to_one_peer_count_as_one_use() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..12).map(|seed| dag(seed, 2, 3000)).collect();
    refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
    let root = refs[0][0].cid();
    assert!(serve(&store, root, 7, 100));
    assert!((0..50).all(|n| !serve(&store, root, 7, 101 + n)));
    let meta = store.ref_meta(root).unwrap().unwrap();
    assert_eq!((meta.frequency, meta.bytes_served, meta.last_used), (1, ByteCount::new(510), 150));
    assert!(serve(&store, root, 8, 200));
    assert_eq!(store.ref_meta(root).unwrap().unwrap().frequency, 2);
    assert!(!serve(&store, leaf(999, 10).cid(), 1, 1), "the ref does not exist");
}

#[test]
fn paid_refs_are_kept_longer_than_free_ones() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..40).map(|seed| dag(seed, 2, 5000)).collect();
    let is_paid = |n: u64| n.is_multiple_of(2);
    refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
    for (n, blocks) in (0..).zip(&refs) {
        let revenue = AttoFil::new(if is_paid(n) { 1 << 40 } else { 0 });
        for peer in 0..3u8 {
            let serve = CompletedTransfer { peer: &[peer + 1], bytes: size(blocks), revenue, now: n };
            store.record_delivery(blocks[0].cid(), serve).unwrap();
        }
    }
    for seed in 100..140 {
        fetch(&store, &dag(seed, 2, 5000)).unwrap();
        (0..2).for_each(|peer| _ = serve(&store, dag(seed, 2, 5000)[0].cid(), peer, 500));
    }
    let kept =
        |paid: bool| (0..).zip(&refs).filter(|(n, b)| is_paid(*n) == paid && is_stored(&store, b)).count();
    assert!(kept(true) > kept(false), "{} paid, {} free", kept(true), kept(false));
    let meta = store.ref_meta(refs[0][0].cid()).unwrap();
    assert!(meta.is_none_or(|meta| meta.revenue == AttoFil::new(3 << 40)));
}

#[test]
fn copies_of_other_members_are_evicted_first() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let refs: Vec<Vec<Block>> = (0..3).map(|seed| dag(seed, 4, 20_000)).collect();
    refs.iter().for_each(|blocks| fetch(&store, blocks).unwrap());
    store.mark_copy(refs[2][0].cid(), None).unwrap();
    for seed in 3.. {
        fetch(&store, &dag(seed, 4, 20_000)).unwrap();
        if !is_stored(&store, &refs[2]) {
            break;
        }
        assert!(is_stored(&store, &refs[0]), "an older root was evicted before the copy");
    }
    // One eviction can remove several roots.
    assert!(is_stored(&store, &refs[1]), "the copy was evicted after older roots");
}

#[test]
fn shadow_policies_count_the_same_requests() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let blocks = dag(1, 2, 3000);
    fetch(&store, &blocks).unwrap();
    (0..5).for_each(|peer| _ = serve(&store, blocks[0].cid(), peer, 1));
    let shadows = store.stats().shadows;
    assert_eq!((shadows.real.requests, shadows.real.hits), (6, 5));
    assert_eq!(shadows.others.len(), crate::PolicyKind::ALL.len());
    assert!(shadows.others.iter().all(|(_, tally)| (tally.requests, tally.hits) == (6, 5)));
}

#[test]
fn every_policy_keeps_the_store_within_its_capacity() {
    for policy in crate::PolicyKind::ALL {
        let repo = tempfile::tempdir().unwrap();
        let options = Options { capacity: ByteCount::new(CAPACITY / 4), policy, ..Options::default() };
        let store = Store::open(repo.path(), options).unwrap();
        for seed in 0..40 {
            fetch(&store, &dag(seed, 1 + seed % 3, 4000)).unwrap();
        }
        assert_eq!(store.stats().policy, policy);
        assert!(store.stats().refs > 2);
    }
}

#[test]
fn concurrent_operations_never_lose_blocks_of_listed_refs() {
    let repo = tempfile::tempdir().unwrap();
    let store = small(repo.path());
    let own = dag(5000, 6, 6000);
    pin(&store, &own);
    let protected: Vec<Block> = dag(6000, 3, 6000);
    fetch(&store, &protected).unwrap();
    let (barrier, rounds) = (Barrier::new(6), 60);
    std::thread::scope(|scope| {
        for lane in 0..2u64 {
            let (store, barrier) = (&store, &barrier);
            scope.spawn(move || {
                barrier.wait();
                for round in 0..rounds {
                    // The threads put the same content, also while it is being evicted.
                    let blocks = dag((lane * 5 + round) % 40, 1 + round % 5, 7000);
                    let name = format!("lane {lane}");
                    match fetch_as(store, &name, &blocks) {
                        Ok(()) | Err(Error::Full { .. }) => {}
                        Err(error) => panic!("{error}"),
                    }
                    if store.staging_names().contains(&name) {
                        store.stage(&name).unwrap().discard().unwrap();
                    }
                }
            });
        }
        for _ in 0..2 {
            scope.spawn(|| {
                barrier.wait();
                for _ in 0..rounds {
                    let guard = store.protect(protected[0].cid());
                    let is_listed =
                        store.ref_meta(protected[0].cid()).unwrap().is_some_and(|meta| meta.complete);
                    for block in &protected {
                        let found = store.get(block.cid()).unwrap();
                        assert!(!is_listed || found.as_ref() == Some(block.data()), "protected and listed");
                    }
                    drop(guard);
                    assert!(is_stored(&store, &own), "pinned");
                    assert_within_capacity(&store);
                }
            });
        }
        scope.spawn(|| {
            barrier.wait();
            for round in 0..rounds {
                store.remove(dag(round % 40, 1 + round % 5, 7000)[0].cid()).unwrap();
                serve(&store, protected[0].cid(), round, round);
            }
        });
        scope.spawn(|| {
            barrier.wait();
            for round in 0..rounds {
                store.compact(round % 3 == 0).unwrap();
                assert!(store.verify(&mut |_| true).unwrap().damaged.is_empty());
            }
        });
    });
    assert_eq!(store.stats().reserved, ByteCount::ZERO);
    let (listed, all) = (store.ref_metas().unwrap(), store.inner.index.all());
    drop(store);
    let store = small(repo.path());
    assert!(store.open_report().damaged.is_empty());
    assert_eq!(store.ref_metas().unwrap(), listed);
    let places = |all: Vec<(Vec<u8>, crate::index::BlockLocation)>| -> Vec<(Vec<u8>, u32)> {
        all.into_iter().map(|(key, entry)| (key, entry.refs)).collect()
    };
    assert_eq!(places(store.inner.index.all()), places(all), "the ref counts must match those of a rebuild");
}

#[test]
fn incomplete_refs_that_share_blocks_are_evicted_before_they_fill_the_memory() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let leaves: Vec<_> = (0..200).map(|seed| leaf(seed, 8)).collect();
    let leaves: Vec<_> = leaves.iter().collect();
    let shared = node(&leaves);
    commit(&store, &[&[&shared], &leaves[..]].concat());
    let roots: Vec<_> = (1000..1020).map(|seed| node(&[&shared, &leaf(seed, 8)])).collect();
    for (index, root) in roots.iter().enumerate() {
        let staging = store.stage("partial").unwrap();
        staging.put(root).unwrap();
        staging.commit(Ref { pinned: index == 0, ..Ref::new(*root.cid()) }).unwrap();
        assert!(store.inner.index.excess_members() <= crate::store::evict::MAX_EXCESS_MEMBERS + 202);
    }
    let is_kept = |root: &Block| store.ref_meta(root.cid()).unwrap().is_some();
    assert!(is_kept(&shared) && is_kept(&roots[0]) && is_kept(&roots[19]));
    assert_eq!(roots.iter().filter(|root| is_kept(root)).count(), 6);
    assert!(contains_all(&store, &leaves));
}
