//! Tests of the merge rules, and of nodes that exchange records.

mod joins;
mod purges;
mod returns;
mod rights;
pub(super) mod simulation;
mod years;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use pop_store::KeyValueStore;
use pop_task::Pool;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tempfile::TempDir;

use crate::records::members::Holders;
use crate::records::table::{Provenance, Table};
use crate::records::*;

const KEYS: [&str; 8] = ["a", "a/", "a/b", "a/b/", "a/b/c", "a/c", "a0", "b/"];

fn any_record() -> impl Strategy<Value = Record> {
    let parts = (prop::sample::select(&KEYS[..]), 0..6_u64, 0..2_u32, prop::option::of(0..2_u8));
    parts.prop_map(|(key, time, writer, value)| {
        let record = Record::new(key.to_owned(), Stamp { time, writer }, value.map(|value| vec![value]));
        Record { received: UNIX_EPOCH, ..record }
    })
}

fn merged(records: impl IntoIterator<Item = Record>) -> Table {
    let mut table = Table::default();
    (1..)
        .zip(records)
        .for_each(|(change, record)| drop(table.merge(change, record.into(), Provenance::Write)));
    table
}

fn content(table: &Table) -> Vec<Record> {
    table.list("").map(|record| Record::clone(record)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn the_order_and_repetition_of_writes_do_not_matter(
        (writes, shuffled) in prop::collection::vec(any_record(), 0..16)
            .prop_flat_map(|writes| (Just(writes.clone()), Just([writes.clone(), writes].concat()).prop_shuffle()))
    ) {
        prop_assert_eq!(content(&merged(writes)), content(&merged(shuffled)));
    }

    #[test]
    fn the_changes_of_a_member_stand_for_all_its_writes(
        own in prop::collection::vec(any_record(), 0..12),
        other in prop::collection::vec(any_record(), 0..12),
    ) {
        let member = merged(other.clone());
        let changes = member.changes_after(0).map(|(_, record)| Record::clone(record));
        let exchanged = merged(own.iter().cloned().chain(changes));
        prop_assert_eq!(content(&exchanged), content(&merged(own.into_iter().chain(other))));
    }

    #[test]
    fn a_write_with_a_slow_clock_replaces_what_its_node_knows(
        known in prop::collection::vec(any_record(), 0..12),
        write in any_record(),
    ) {
        let mut table = merged(known);
        let write = Record { stamp: table.next_stamp(&write.key, 0, UNIX_EPOCH), ..write };
        table.merge(table.last_change() + 1, write.clone().into(), Provenance::Write);
        prop_assert_eq!(&**table.get(&write.key).unwrap(), &write);
        prop_assert!(!write.key.ends_with('/') || table.list(&write.key).count() == 1);
    }
}

fn open(dir: &TempDir, is_shared: bool) -> Records {
    Records::open(
        KeyValueStore::open(dir.path()).unwrap(),
        Pool::new(),
        RecordOptions { is_shared, identity: None },
    )
    .unwrap()
}

fn node(is_shared: bool) -> (Records, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (open(&dir, is_shared), dir)
}

fn values(records: &Records, prefix: &str) -> Vec<u8> {
    records.list(prefix).iter().flat_map(|record| record.value.clone()).collect()
}

/// Sends everything that a feed has, as it goes over the network.
async fn deliver(feed: &mut Feed, to: &Records) {
    loop {
        let bytes = serde_ipld_dagcbor::to_vec(&feed.next_update()).unwrap();
        assert!(bytes.len() <= MAX_UPDATE);
        let update: Update = serde_ipld_dagcbor::from_slice(&bytes).unwrap();
        let is_complete = update.is_complete;
        to.receive("member 0", update).await.unwrap();
        feed.on_confirmed();
        if is_complete {
            return;
        }
    }
}

#[tokio::test]
async fn records_and_their_arrival_survive_a_restart() {
    let (records, dir) = node(false);
    for value in 1..=4 {
        records.append("site/a/", vec![value]).await.unwrap();
    }
    records.put("site/b/x", vec![9]).await.unwrap();
    records.trim("site/a/", 2).await.unwrap();
    records.delete("site/b/").await.unwrap();
    let before = records.last("site/").unwrap();
    drop(records);
    let records = open(&dir, false);
    assert_eq!(values(&records, "site/"), [3, 4]);
    let earlier = before.received.duration_since(records.last("site/").unwrap().received).unwrap();
    assert!(earlier < Duration::from_secs(60));
    assert_eq!(records.0.replica.read().view.count(false), 4, "two versions and two deletions");
}

#[tokio::test]
async fn simultaneous_deploys_both_stay_in_the_same_order() {
    let ((a, _a), (b, _b)) = (node(false), node(false));
    a.append("site/", vec![1]).await.unwrap();
    b.append("site/", vec![2]).await.unwrap();
    deliver(&mut Feed::new(&a, "b"), &b).await;
    deliver(&mut Feed::new(&b, "a"), &a).await;
    assert_eq!(values(&a, "site/").len(), 2);
    assert_eq!(values(&a, "site/"), values(&b, "site/"));
}

#[tokio::test]
async fn a_member_with_a_new_volume_catches_up_with_records_of_the_largest_size() {
    let ((old, _old), (new, _new)) = (node(false), node(true));
    for number in 0..40 {
        old.put(&format!("{number:0MAX_KEY$}"), vec![0; MAX_VALUE]).await.unwrap();
    }
    deliver(&mut Feed::new(&old, "new"), &new).await;
    assert!(new.0.holders.borrow().is_current);
    let mut cursor = 0;
    assert_eq!((new.changes(&mut cursor).len(), new.changes(&mut cursor).len()), (40, 0));
    let error = old.put("key", vec![0; MAX_VALUE + 1]).await.unwrap_err();
    assert_eq!(error.to_string(), "the value of a record has 3001 bytes, but at most 3000 are allowed");
}

#[tokio::test]
async fn a_writer_waits_for_connected_members_and_names_the_others() {
    let ((a, _a), (b, _b)) = (node(false), node(false));
    a.on_connected("member 1");
    a.on_connected("member 2");
    let (mut feed, lost) = (Feed::new(&a, "member 1"), Feed::new(&a, "member 2"));
    a.put("key", vec![1]).await.unwrap();
    drop(lost);
    assert!(a.replicated().now_or_never().is_none());
    deliver(&mut feed, &b).await;
    let expected = Confirmations { confirmed: vec!["member 1".into()], missing: vec!["member 2".into()] };
    assert_eq!(a.replicated().now_or_never(), Some(expected));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_alone_waits_longer_for_members_that_it_knows() {
    let dir = tempfile::tempdir().unwrap();
    for seconds in [3, 10] {
        let (records, began) = (open(&dir, true), tokio::time::Instant::now());
        assert!(!records.is_caught_up());
        records.caught_up().await;
        assert_eq!(began.elapsed().as_secs(), seconds);
        records.receive("member 1", Update::default()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_as_long_as_a_member_is_still_sending() {
    let (records, _dir) = node(true);
    for _ in 0..5 {
        assert!(!records.is_caught_up());
        records.receive("member 1", Update::default()).await.unwrap();
        tokio::time::advance(Duration::from_secs(9)).await;
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    records.receive("member 1", Update::default()).await.unwrap();
    assert!(records.is_caught_up());
}

#[test]
fn after_a_restart_of_all_members_each_waits_for_all_others() {
    let (mut holders, now) = (Holders::default(), SystemTime::now());
    for (name, days) in [("member 1", 0), ("member 2", 6), ("removed", 8)] {
        holders.remember(name.to_owned(), now - Duration::from_secs(days * 24 * 3600), now);
    }
    holders.on_sent_all("member 1", false);
    assert!(!holders.is_current);
    holders.on_sent_all("member 2", false);
    assert!(holders.is_current);
}

#[tokio::test]
async fn a_new_volume_is_blank_until_it_has_read_the_backing_store_or_a_member_that_has() {
    let complete = |is_current| Update { is_complete: true, is_current, ..Update::default() };
    for (holder, is_current) in [(BACKING_STORE, false), ("member 1", true)] {
        let dir = tempfile::tempdir().unwrap();
        let start = || {
            let records = open(&dir, true);
            records.on_connected(BACKING_STORE);
            records.on_unreadable(BACKING_STORE);
            records
        };
        let records = start();
        records.receive("member 2", complete(false)).await.unwrap();
        assert!(records.is_caught_up() && records.is_blank());
        assert!(!Feed::new(&records, "member 2").next_update().is_current);
        records.receive(holder, complete(is_current)).await.unwrap();
        assert!(!records.is_blank());
        drop(records);
        assert!(!start().is_blank());
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_member_of_a_cluster_is_blank_only_while_it_looks_for_others() {
    let (records, _dir) = node(true);
    assert!(records.is_blank());
    records.caught_up().await;
    assert!(!records.is_blank());
}

#[tokio::test]
async fn the_last_record_of_each_folder_is_found_and_purges_wake_no_reader_of_sites() {
    let (records, _dir) = node(false);
    for (folder, value) in [("site/a/", 1), ("site/a/", 2), ("site/a.b/", 3), ("site/c/", 4), ("sites/d/", 5)]
    {
        records.append(folder, vec![value]).await.unwrap();
    }
    let changed = records.subscribe_lasting();
    records.put("cache/a/", Vec::new()).await.unwrap();
    assert!(!changed.has_changed().unwrap());
    records.delete("site/c/").await.unwrap();
    assert!(changed.has_changed().unwrap());
    assert_eq!(
        records.last_of_each("site/").iter().map(|record| record.value[0]).collect::<Vec<_>>(),
        [2, 3]
    );
}

#[test]
fn the_subdomains_of_a_name_are_found_while_they_have_a_record() {
    let keys = [
        "site/a.p.example/1",
        "site/a.p.example/2",
        "site/b.p.example/1",
        "site/c.p.example/1",
        "site/p.example/1",
        "site/x.a.p.example/1",
        "site/a.p.example.org/1",
        "user/d.p.example/1",
    ];
    let write = |key: &str, time, value| Record::new(key.to_owned(), Stamp { time, writer: 1 }, value);
    let written = keys.into_iter().map(|key| write(key, 1, Some(Vec::new())));
    let table = merged(written.chain([write("site/b.p.example/", 2, None)]));
    let found = table.last_of_subdomains("site/", "p.example");
    let found: Vec<_> = found.iter().map(|record| record.key.as_str()).collect();
    assert_eq!(found, ["site/c.p.example/1", "site/a.p.example/2"]);
}

#[test]
fn the_bytes_of_an_update_do_not_change() {
    let record = Record::new("k".to_owned(), Stamp { time: 1, writer: 2 }, Some(vec![3]));
    let update = Update { records: vec![record.into()], is_complete: true, is_current: false };
    let expected =
        b"\xa3\x67current\xf4\x67records\x81\xa4\x63key\x61k\x65stamp\xa2\x64time\x01\x66writer\x02\
        \x65value\x41\x03\x67deleted\xf4\x68complete\xf5";
    assert_eq!(serde_ipld_dagcbor::to_vec(&update).unwrap(), expected);
}
