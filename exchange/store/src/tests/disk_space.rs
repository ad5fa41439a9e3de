//! A disk that is smaller than the capacity.

use super::*;
use crate::internal::{Object, Objects};
use crate::log::RESERVE;

const MIB: u64 = 1 << 20;
const BLOCK: usize = 200_000;

/// Opens a store on a simulated disk that has `size` bytes besides the reserve.
fn open_on_disk(repo: &Path, size: u64) -> Store {
    let store = Store::open(repo, Options::default()).unwrap();
    *store.inner.log.disk_size.lock() = Some(RESERVE + size);
    store
}

fn pin(store: &Store, seed: u64) -> Result<(), crate::Error> {
    let staging = store.stage("pin")?;
    let block = leaf(seed, BLOCK);
    staging.put(&block)?;
    staging.commit(Ref { complete: true, pinned: true, ..Ref::new(*block.cid()) })
}

fn object(number: u8) -> Object {
    Object { key: [number; 32], time: 0, head: vec![number; BLOCK].into(), bodies: Vec::new() }
}

#[test]
fn a_small_disk_evicts_refs_and_objects_but_no_pins() {
    let repo = tempfile::tempdir().unwrap();
    let store = open_on_disk(repo.path(), 8 * MIB);
    for number in 0..60 {
        commit(&store, &[&leaf(number.into(), BLOCK)]);
        Objects::of(&store).put(&[object(number)]).unwrap();
        if number % 10 == 0 {
            pin(&store, 1000 + u64::from(number)).unwrap();
        }
        assert!(store.used().get() <= 8 * MIB + MIB / 4 && store.has_disk_space());
    }
    assert!(store.stats().live.get() > 4 * MIB, "{:?}", store.stats());
    assert!((0..6).all(|n| contains_all(&store, &[&leaf(1000 + n * 10, BLOCK)])));
    let refused = (2000..2100).find_map(|seed| pin(&store, seed).err()).unwrap();
    assert!(refused.is_full() && store.stats().pinned.get() > 6 * MIB, "{:?}", store.stats());
}

#[test]
fn a_disk_that_another_program_fills_evicts_only_what_a_write_needs() {
    let repo = tempfile::tempdir().unwrap();
    let store = open_on_disk(repo.path(), 20 * MIB);
    (0..50).for_each(|seed| commit(&store, &[&leaf(seed, BLOCK)]));
    let used = store.used().get();
    let disk = &store.inner.log.disk_size;
    *disk.lock() = Some(used);
    assert!(!store.has_disk_space() && pin(&store, 100).unwrap_err().is_full());
    assert_eq!(store.evictions().0, 0, "all refs together would not be enough");
    *disk.lock() = Some(used + RESERVE);
    pin(&store, 100).unwrap();
    assert!((6..=12).contains(&store.evictions().0), "{:?}", store.evictions());
}

#[test]
fn removed_bodies_before_a_pin_are_freed_on_a_tight_disk() {
    let repo = tempfile::tempdir().unwrap();
    let store = open_on_disk(repo.path(), 4 * MIB);
    let bodies = [1, 2, 3, 4].map(|seed| leaf(seed, BLOCK));
    bodies.iter().for_each(|block| commit(&store, &[block]));
    pin(&store, 100).unwrap();
    Objects::of(&store).release(bodies.iter().map(|block| *block.cid()).collect(), ByteCount::MIB).unwrap();
    while Objects::of(&store).compact() {}
    assert_eq!(store.used(), store.stats().live);
}
