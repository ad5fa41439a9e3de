//! Tests of the records that a member writes for one with an earlier release, which is only a feed here.

use std::sync::Arc;

use pop_dag::unixfs::{Entry, Profile, write_directory};
use pop_dag::{Block, Codec};
use pop_records::{Feed, Records, Update};
use pop_serving::internal::BodyKey;
use pop_store::Ref;
use pop_task::unix_seconds;
use pop_units::ByteCount;
use tempfile::TempDir;

use super::*;
use crate::history::{LeakedFile, removals};
use crate::seen::encode;
use crate::test_sites::open_alone;

const SITE: &str = "www.example";
const PREVIEW: &str = "new.preview.www.example";
const OLDER: &str = "member 1";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the sites of a member, beside an older one of its seed that is away.
fn open(absence: Duration) -> (Sites, TempDir) {
    let (sites, folder) = open_alone();
    set_older_holders(&sites, move |max| Vec::from_iter((absence <= max).then(|| OLDER.to_owned())));
    (sites, folder)
}

fn version(number: u64, files: u8, key: Option<BodyKey>, expires: Option<u64>) -> Version {
    let [cid, root, variants] =
        [0, 1, 2].map(|part| (*Block::of(Codec::Raw, vec![files, part].into()).cid()).into());
    let bundle = Bundle { cid, root, variants, size: ByteCount::ZERO, key, password: None };
    Version {
        number,
        bundle,
        time: unix_seconds(),
        fallback: None,
        extends: None,
        is_filtered: true,
        rollback_to: None,
        expires,
    }
}

/// Exchanges all records with a holder, which stays connected while the feed exists.
async fn meet(records: &Records, holder: &str) -> Feed {
    let mut feed = Feed::new(records, holder);
    let update = Update { records: Vec::new(), is_complete: true, is_current: true };
    records.receive(holder, update).await.unwrap();
    assert!(feed.next_update().is_complete);
    feed.on_confirmed();
    feed
}

#[tokio::test]
async fn no_other_member_stands_in_for_an_older_one_that_is_no_longer_missed() {
    let (sites, _folder) = open(Duration::MAX);
    let _upgraded = meet(&sites.0.parts.records, "member 2").await;
    assert!(!sites.is_in_sync().await);
    let _older = meet(&sites.0.parts.records, OLDER).await;
    assert!(sites.is_in_sync().await);
}

#[tokio::test]
async fn a_lost_preview_becomes_a_removed_earlier_version_before_it_is_deleted() {
    for is_deployed_again in [false, true] {
        let (sites, _folder) = open(Duration::MAX);
        let records = &sites.0.parts.records;
        sites.track_restrictions(SITE).await.unwrap();
        let protected = version(1, 0, Some(BodyKey::random()), None);
        records.append(&folder(SITE), encode(&protected, &sites.seen(SITE), true)).await.unwrap();
        let lost = version(1, 1, None, Some(u64::MAX));
        let written = records.append(&folder(PREVIEW), serde_json::to_vec(&lost).unwrap()).await.unwrap();
        sites.repeat_for_older_members(PREVIEW).await.unwrap();

        let older_member = async {
            let mut changes = records.subscribe_lasting();
            while records.list(&folder(PREVIEW)).len() < 2 {
                changes.changed().await.unwrap();
            }
            // These are the conditions under which 0.1.1 deletes a root.
            let current: Version =
                serde_json::from_slice(&records.last(&folder(PREVIEW)).unwrap().value).unwrap();
            assert!(current.number > lost.number && current.bundle.root != lost.bundle.root);
            assert_eq!((current.expires, current.fallback), (lost.expires, None));
            let removal = records.last(&removals(PREVIEW)).unwrap();
            assert_eq!(removal.value, serde_json::to_vec(&lost.bundle.root).unwrap());
            assert!(removal.stamp > written.stamp);
            assert_eq!(sites.load(PREVIEW).current(), None);

            let again = is_deployed_again.then(|| version(2, 2, protected.bundle.key, lost.expires));
            if let Some(again) = again {
                records.append(&folder(PREVIEW), encode(&again, &sites.seen(PREVIEW), false)).await.unwrap();
            }
            (again, meet(records, OLDER).await)
        };
        let both = async { tokio::join!(sites.remove_lost_preview(PREVIEW), older_member) };
        let (removed, (again, _feed)) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
        removed.unwrap();
        assert_eq!(sites.load(PREVIEW).current(), again);
        assert_eq!(records.last(&folder(PREVIEW)).is_some(), is_deployed_again);
    }
}

#[tokio::test]
async fn a_password_is_one_that_a_returning_member_can_check() {
    for (days_away, is_slow) in [(8, false), (89, false), (91, true)] {
        let (sites, _folder) = open(Duration::from_secs(days_away * 24 * 3600));
        let hash = sites.hash_password(SITE, SITE, "a long password".to_owned()).await.unwrap();
        assert_eq!(hash.is_slow(), is_slow, "after {days_away} days");

        let mut protected = version(1, 0, Some(BodyKey::random()), None);
        protected.bundle.password = Some(hash);
        sites
            .0
            .parts
            .records
            .append(&folder(SITE), encode(&protected, &sites.seen(SITE), true))
            .await
            .unwrap();
        assert!(sites.check_password(SITE).is_none());
        crate::access::set_outdated_members(&sites, || vec!["1".to_owned()]);
        assert_eq!(sites.check_password(SITE).is_some(), is_slow, "after {days_away} days");
    }
}

#[tokio::test]
async fn a_removed_file_that_came_back_from_an_older_member_is_deleted_at_its_upgrade() {
    let (sites, _folder) = open_alone();
    let older = Arc::new(parking_lot::Mutex::new(vec![OLDER.to_owned(), "member 2".to_owned()]));
    let list = Arc::clone(&older);
    set_older_holders(&sites, move |_| list.lock().clone());
    let store = &sites.0.parts.store;
    let file = Block::of(Codec::Raw, b"a leaked file".to_vec().into());
    let leaked = LeakedFile { path: "leaked.txt".to_owned(), cid: (*file.cid()).into() };
    let sweep = || sites.sweep_once(SITE, "key".to_owned(), Removal::File(leaked.clone()));
    sweep().await.unwrap();

    let mut staging = store.stage("request").unwrap();
    staging.put(&file).unwrap();
    let entry = Entry { name: leaked.path.clone(), cid: *file.cid(), tsize: ByteCount::ZERO };
    let root = *write_directory(vec![entry], &Profile::default(), &mut staging).unwrap().0.cid();
    staging.commit(Ref::new(root)).unwrap();
    sweep().await.unwrap();
    assert!(store.ref_meta(&root).unwrap().is_some());
    older.lock().pop();
    sweep().await.unwrap();
    assert!(store.ref_meta(&root).unwrap().is_none() && store.is_withheld(&root));
}
