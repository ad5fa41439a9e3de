//! The prices of roots and blocks.

use pop_units::{AttoFil, PricePerByte};

use super::*;

/// How a root with the shared block is stored.
#[derive(Clone, Copy, Debug)]
enum Kept {
    /// Pinned and published, with a price of its own or without one.
    Own(Option<u128>),
    /// For somebody else, with a floor.
    Copy(u128),
    /// For a known publisher, with a floor.
    Lease(u8, u128),
    Cached,
}

const fn price(atto: u128) -> PricePerByte {
    PricePerByte::per_gib(AttoFil::new(atto))
}

/// Commits a root, which is the first of the blocks.
fn keep(store: &Store, blocks: &[&Block], kept: Kept) {
    let root = *blocks[0].cid();
    let staging = store.stage("prices").unwrap();
    put(&staging, blocks);
    match kept {
        Kept::Own(own) => store.set_price(&root, own.map(price)).unwrap(),
        Kept::Copy(floor) => store.set_price_floor(&root, price(floor), None).unwrap(),
        Kept::Lease(publisher, floor) => {
            store.set_price_floor(&root, price(floor), Some(&[publisher])).unwrap()
        }
        Kept::Cached => {}
    }
    staging
        .commit_published(vec![Ref {
            pinned: !matches!(kept, Kept::Cached | Kept::Lease(..)),
            ..Ref::new(root)
        }])
        .unwrap();
}

fn prices<const N: usize>(store: &Store, default: u128, blocks: [&Block; N]) -> [u128; N] {
    blocks.map(|block| store.price_of(block.cid(), price(default)).unwrap().amount_per_gib().get())
}

#[test]
fn only_an_explicit_price_makes_a_sold_block_cheaper() {
    use Kept::{Cached, Copy, Lease, Own};
    let [shared, first_only, second_only] = [1, 2, 3].map(|seed| leaf(seed, 10));
    let first = node(&[&shared, &first_only]);
    let second = node(&[&shared, &second_only]);
    // The node's price and two roots: the prices of both roots, the shared block, and the two others.
    for (default, first_kept, second_kept, expected) in [
        (0, Own(Some(5)), Own(None), [5, 5, 5, 5, 0]),
        (0, Own(None), Own(Some(5)), [5, 5, 5, 0, 5]),
        (0, Own(Some(5)), Own(Some(0)), [5, 0, 0, 5, 0]),
        (0, Own(Some(5)), Own(Some(3)), [5, 3, 3, 5, 3]),
        (7, Own(Some(0)), Own(None), [0, 7, 0, 0, 7]),
        (7, Own(Some(0)), Cached, [0, 7, 0, 0, 7]),
        (0, Own(Some(5)), Cached, [5, 5, 5, 5, 0]),
        (0, Own(Some(5)), Copy(0), [5, 5, 5, 5, 0]),
        (0, Own(None), Copy(9), [0, 9, 0, 0, 9]),
        (0, Copy(5), Copy(0), [5, 5, 5, 5, 0]),
        (0, Lease(1, 5), Lease(1, 0), [5, 0, 0, 5, 0]),
        (0, Lease(1, 5), Lease(2, 0), [5, 5, 5, 5, 0]),
        (7, Copy(5), Copy(9), [9, 9, 9, 7, 9]),
        (7, Own(None), Copy(0), [7; 5]),
    ] {
        let repo = tempfile::tempdir().unwrap();
        let blocks = [&first, &second, &shared, &first_only, &second_only];
        let store = open(repo.path());
        keep(&store, &[&first, &shared, &first_only], first_kept);
        // Fills the index, which the next commit must update.
        prices(&store, default, blocks);
        keep(&store, &[&second, &shared, &second_only], second_kept);
        assert_eq!(prices(&store, default, blocks), expected, "{default} {first_kept:?} {second_kept:?}");
        store.close().unwrap();
        drop(store);
        assert_eq!(prices(&open(repo.path()), default, blocks), expected, "after a restart");
    }
}

#[test]
fn changes_apply_at_once() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let [file, other] = [1, 2].map(|seed| leaf(seed, 10));
    let course = node(&[&file]);
    let archive = node(&[&file, &other]);
    keep(&store, &[&course, &file], Kept::Own(Some(5)));
    keep(&store, &[&archive, &file, &other], Kept::Own(Some(0)));
    assert_eq!(prices(&store, 0, [&file]), [0]);
    store.set_price_floor(archive.cid(), price(9), None).unwrap();
    assert_eq!(prices(&store, 0, [&archive]), [0], "nobody else sets the price of the owner's root");
    store.remove(archive.cid()).unwrap();
    assert_eq!(prices(&store, 0, [&file]), [5], "the row of a root that is gone makes nothing free");
    store.set_price(archive.cid(), None).unwrap();
    store.set_price(course.cid(), None).unwrap();
    assert!(!store.has_root_prices());
    store.set_price(course.cid(), Some(price(6))).unwrap();
    assert_eq!(prices(&store, 0, [&file]), [6]);
}

#[test]
fn a_pinned_part_follows_its_root_and_keeps_its_price_without_it() {
    for kept in [Kept::Own(Some(5)), Kept::Copy(5)] {
        let repo = tempfile::tempdir().unwrap();
        let store = open(repo.path());
        let file = leaf(1, 10);
        let course = node(&[&file]);
        keep(&store, &[&course, &file], kept);
        store.keep_price(file.cid()).unwrap();
        keep(&store, &[&file], Kept::Cached);
        store.set_pinned(file.cid(), true).unwrap();
        let is_copy = matches!(kept, Kept::Copy(_));
        if is_copy {
            store.set_price_floor(course.cid(), price(9), None).unwrap();
        } else {
            store.set_price(course.cid(), Some(price(9))).unwrap();
        }
        assert_eq!(prices(&store, 0, [&file]), [9], "{kept:?}");
        assert_eq!(store.floor_of(file.cid()).unwrap(), is_copy.then_some(price(9)));
        store.remove(course.cid()).unwrap();
        store.set_price_without_floor(course.cid(), None).unwrap();
        assert_eq!(prices(&store, 0, [&file]), [5], "{kept:?}");
        store.set_price(file.cid(), None).unwrap();
        assert_eq!(prices(&store, 0, [&file]), [0], "{kept:?}");
    }
}

#[test]
fn a_block_without_data_gives_an_unpriced_root_no_price() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let [zeros, sold, free] = [0, 1, 2].map(|seed| leaf(seed, 10));
    let [course, archive] = [&sold, &free].map(|file| node(&[&zeros, file]));
    keep(&store, &[&course, &zeros, &sold], Kept::Own(Some(5)));
    keep(&store, &[&archive, &zeros, &free], Kept::Own(None));
    assert_eq!(prices(&store, 0, [&course, &archive]), [5, 0]);
}

#[test]
fn a_new_root_undercuts_only_blocks_that_the_owner_sells() {
    use Kept::{Copy, Own};
    let [file, other] = [1, 2].map(|seed| leaf(seed, 10));
    let first = node(&[&file]);
    let second = node(&[&file, &other]);
    for (kept, is_undercut) in
        [(Own(Some(5)), true), (Own(Some(0)), false), (Own(None), false), (Copy(5), false)]
    {
        let repo = tempfile::tempdir().unwrap();
        let store = open(repo.path());
        keep(&store, &[&first, &file], kept);
        let staging = store.stage("next").unwrap();
        put(&staging, &[&second, &file, &other]);
        let expected = is_undercut.then_some(*first.cid());
        assert_eq!(store.undercut_root(second.cid(), &store).unwrap(), expected, "{kept:?}");
        assert_eq!(store.undercut_root(first.cid(), &store).unwrap(), None, "the same root keeps its price");
        assert_eq!(store.undercut_root(other.cid(), &store).unwrap(), None);
    }
}

/// Returns the chunk of a short raw leaf as a UnixFS file with the mode 600.
fn with_mode(file: &Block) -> Block {
    let len = u8::try_from(file.data().len()).unwrap();
    let mut data = vec![0x0a, len + 9, 0x08, 0x02, 0x12, len];
    data.extend_from_slice(file.data());
    data.extend_from_slice(&[0x18, len, 0x38, 0x80, 0x03]);
    Block::of(Codec::DagPb, data.into())
}

#[test]
fn a_sold_chunk_in_another_encoding_undercuts_its_root() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let [file, sample, zeros, other] = [1, 2, 0, 3].map(|seed| leaf(seed, 10));
    let course = node(&[&file, &sample, &zeros]);
    keep(&store, &[&course, &file, &sample, &zeros], Kept::Own(Some(5)));
    keep(&store, &[&with_mode(&sample)], Kept::Own(Some(0)));
    let staging = store.stage("next").unwrap();
    for (chunk, is_undercut) in [(&file, true), (&sample, true), (&zeros, false), (&other, false)] {
        let twin = with_mode(chunk);
        let root = node(&[&twin]);
        put(&staging, &[&root, &twin]);
        assert_eq!(store.undercut_root(root.cid(), &store).unwrap(), is_undercut.then_some(*course.cid()));
    }
}

#[test]
fn a_floor_holds_until_its_root_is_gone() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let copy = leaf(1, 10);
    keep(&store, &[&copy], Kept::Copy(5));
    store.set_price(copy.cid(), Some(price(1))).unwrap();
    assert_eq!(prices(&store, 0, [&copy]), [5]);
    store.set_price(copy.cid(), None).unwrap();
    store.end_price_floor(copy.cid()).unwrap();
    assert_eq!(prices(&store, 0, [&copy]), [5]);
    store.remove(copy.cid()).unwrap();
    store.end_price_floor(copy.cid()).unwrap();
    assert_eq!(store.root_prices(), []);
}
