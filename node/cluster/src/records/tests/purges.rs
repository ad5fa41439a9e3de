//! Purges of several writers, whose clocks differ.

use std::collections::BTreeSet;

use super::*;
use crate::records::record::FOLD;
use crate::records::replica::MAX_PURGES;
use crate::records::storage::{DELETED_PURGES, RECORDS, UnsavedRows};

const KEYS: [&str; 5] = ["cache/a/", "cache/a/1", "cache/a/2", "cache/b/", "cache/b/1"];

fn purge(key: &str, time: u64, writer: u32, value: &[u8]) -> Record {
    let record = Record::new(key.to_owned(), Stamp { time, writer }, Some(value.to_vec()));
    Record { received: UNIX_EPOCH, ..record }
}

fn any_purge() -> impl Strategy<Value = Record> {
    (prop::sample::select(&KEYS[..]), 0..6_u64, 0..3_u32, prop::bool::weighted(0.2))
        .prop_map(|(key, time, writer, is_fold)| purge(key, time, writer, if is_fold { FOLD } else { &[] }))
}

fn all(table: &Table) -> BTreeSet<(String, Stamp, Vec<u8>)> {
    table
        .changes_after(0)
        .map(|(_, record)| (record.key.clone(), record.stamp, record.value.clone()))
        .collect()
}

/// Returns whether a response for the key `cache/a/1` that was requested at a time is purged.
fn is_purged(records: &Records, requested: SystemTime) -> bool {
    ["cache/a/", "cache/a/1"].iter().any(|key| records.last_arrival(key) >= Some(requested))
}

/// Returns a member whose stamps are ahead by `seconds`.
async fn member(seconds: u64) -> (Records, TempDir) {
    let (records, dir) = node(false);
    let time = crate::records::record::to_micros(SystemTime::now() + Duration::from_secs(seconds));
    let records_of_clock = vec![Arc::new(purge("clock", time, 0, &[]))];
    records.receive("member 0", Update { records: records_of_clock, ..Update::default() }).await.unwrap();
    (records, dir)
}

async fn send_all(from: &Records, to: &Records) {
    deliver(&mut Feed::new(from, "member 0"), to).await;
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(40), ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn the_order_and_repetition_of_purges_do_not_matter(
        (writes, shuffled) in prop::collection::vec(any_purge(), 0..16)
            .prop_flat_map(|writes| (Just(writes.clone()), Just([writes.clone(), writes].concat()).prop_shuffle()))
    ) {
        let (one, other) = (merged(writes), merged(shuffled));
        prop_assert_eq!(all(&one), all(&other));
        prop_assert_eq!((one.count(true), one.count(false)), (all(&one).len(), 0));
    }

    #[test]
    fn only_a_fold_or_its_own_writer_replaces_a_purge(writes in prop::collection::vec(any_purge(), 0..16)) {
        let table = merged(writes.clone());
        for write in writes {
            let stands_for_it = |(_, kept): (_, &Arc<Record>)| {
                write.key.starts_with(&kept.key)
                    && kept.stamp >= write.stamp
                    && (kept.is_fold() || kept.stamp.writer == write.stamp.writer)
            };
            prop_assert!(table.changes_after(0).any(stands_for_it));
        }
    }
}

#[tokio::test]
async fn a_purge_applies_once_on_a_member_whose_clock_is_ahead() {
    for (key, value) in [("cache/a/1", &[][..]), ("cache/a/", &[]), ("cache/a/", FOLD)] {
        let ((slow, slow_dir), (fast, fast_dir)) = (member(0).await, member(120).await);
        fast.put(key, value.to_vec()).await.unwrap();
        let requested = fast.now();
        slow.put("cache/a/1", Vec::new()).await.unwrap();
        // The later stamp arrives first, and the member restarts before it sends its own purge.
        send_all(&fast, &slow).await;
        drop(slow);
        let slow = open(&slow_dir, false);
        send_all(&slow, &fast).await;
        let again = fast.now();
        drop(fast);
        let fast = open(&fast_dir, false);
        assert!(is_purged(&fast, requested), "{key} {value:?}");
        send_all(&slow, &fast).await;
        assert!(!is_purged(&fast, again), "{key} {value:?}");
    }
}

#[tokio::test]
async fn a_member_that_returns_does_not_repeat_old_purges() {
    let ((away, _away), (stayed, dir)) = (member(0).await, member(0).await);
    away.put("cache/a/1", Vec::new()).await.unwrap();
    send_all(&away, &stayed).await;
    stayed.put("cache/a/", Vec::new()).await.unwrap();
    let requested = stayed.now();
    drop(stayed);
    let stayed = open(&dir, false);
    send_all(&away, &stayed).await;
    assert!(!is_purged(&stayed, requested));
}

#[tokio::test]
async fn a_purge_is_later_than_a_request_from_before_the_clock_was_set_back() {
    let (records, dir) = node(false);
    records.advance_clock(SystemTime::now() + Duration::from_secs(3600));
    let before = records.now();
    records.put("cache/a/1", Vec::new()).await.unwrap();
    drop(records);
    let records = open(&dir, false);
    assert_eq!((is_purged(&records, before), is_purged(&records, records.now())), (true, false));
}

#[tokio::test]
async fn a_node_without_members_keeps_one_record_after_a_purge_of_all() {
    let (records, dir) = node(false);
    records.put("cache/a/1", Vec::new()).await.unwrap();
    drop(records);
    open(&dir, false).put("cache/a/", Vec::new()).await.unwrap();
    assert_eq!(open(&dir, false).0.replica.read().view.count(true), 1);
}

#[tokio::test]
async fn the_fullest_zone_is_folded_on_all_members() {
    let ((a, _a), (b, _b)) = (member(0).await, member(0).await);
    a.put("cache/b/1", Vec::new()).await.unwrap();
    for number in 1..MAX_PURGES {
        a.put(&format!("cache/a/{number}"), Vec::new()).await.unwrap();
    }
    send_all(&a, &b).await;
    let requested = [&a, &b].map(Records::now);
    b.put("cache/b/2", Vec::new()).await.unwrap();
    send_all(&b, &a).await;
    send_all(&a, &b).await;
    for (records, requested) in [a, b].iter().zip(requested) {
        let keys: Vec<_> = records.list("cache/").iter().map(|record| record.key.clone()).collect();
        assert_eq!(keys, ["cache/a/", "cache/b/1", "cache/b/2"]);
        assert!(is_purged(records, requested));
    }
}

#[tokio::test]
async fn the_rows_of_many_replaced_purges_are_deleted_over_several_writes() {
    let (records, _dir) = node(false);
    let state = &records.0.state;
    let mut rows = UnsavedRows::default();
    let write = |rows: &mut UnsavedRows, keys: &[String]| {
        for key in keys {
            rows.put(key.clone(), Arc::new(Record::new(key.clone(), Stamp::default(), Some(Vec::new()))));
        }
        rows.save(state).unwrap();
        state.scan(RECORDS, b"cache/a/").unwrap().len()
    };
    let old = Vec::from_iter((0..3 * DELETED_PURGES).map(|number| format!("cache/a/{number}")));
    assert_eq!(write(&mut rows, &old), 300);
    old.into_iter().for_each(|key| rows.delete(key));
    assert_eq!([1, 2, 3].map(|number| write(&mut rows, &[format!("cache/b/{number}")])), [198, 96, 0]);
}
