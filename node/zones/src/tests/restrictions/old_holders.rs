//! Restrictions beside a holder that runs 0.1.1.

use super::*;

const OPEN: [bool; 2] = [false; 2];
const SIGNED: [bool; 2] = [true, false];
const BOTH: [bool; 2] = [true; 2];

async fn holder(settings: [bool; 2]) -> Member {
    Member::restore(0, Backup { settings: Some(settings), ..Backup::default() }).await
}

async fn change(member: &mut Member, settings: Option<[bool; 2]>) {
    member.settings = settings;
    member.reload().await;
}

/// Starts the member `number` with the records of another, and a zone without restrictions.
async fn start_open(number: usize, other: &Member) -> Member {
    let records = other.zones.cache.records.lasting().records;
    Member::restore(number, Backup { settings: Some(OPEN), records, published: Vec::new() }).await
}

fn zone_key(number: usize) -> String {
    format!("zone/a.example/member{number}")
}

/// Gives a member the record that 0.1.1 writes as the member `number`. The member only reads it.
async fn publish_as_old(member: &Member, number: usize, is_signed: bool) -> Arc<Record> {
    let mut policy = pop_config::ZonePolicy::default();
    policy.signed = is_signed;
    let zone: pop_config::Zone = "a.example=http://127.0.0.1:1".parse().unwrap();
    let crate::published::Publication { source, options, .. } =
        crate::published::Publication::new(&zone, &policy);
    let value = format!(
        r#"{{"name":"a.example","path":"/","share":false,"origin":null,"source":{source},"options":{options}}}"#
    );
    let record = member.zones.cache.records.put(&zone_key(number), value.into_bytes()).await.unwrap();
    member.cluster.follow();
    record
}

#[tokio::test]
async fn a_holder_that_has_gone_back_lifts_only_signed_urls() {
    for (before, after) in [(SIGNED, OPEN), (BOTH, [false, true])] {
        let member = holder(before).await;
        publish_as_old(&member, 0, false).await;
        assert_eq!(start_open(0, &member).await.served(), Some(after));
    }
}

#[tokio::test]
async fn a_removed_name_begins_again_also_after_the_upgrade() {
    let mut member = holder(BOTH).await;
    change(&mut member, None).await;
    let record = publish_as_old(&member, 1, false).await;
    assert_eq!(member.served(), Some(OPEN));
    let upgraded = start_open(1, &member).await;
    let records = &upgraded.zones.cache.records;
    assert_eq!(records.get(&record.key).unwrap().stamp, record.stamp);
    records.delete(&record.key).await.unwrap();
    assert_eq!(start_open(2, &upgraded).await.served(), Some(OPEN));
}

#[tokio::test]
async fn a_zone_that_has_moved_is_signed_until_its_holder_drops_the_option() {
    let mut member = holder(SIGNED).await;
    publish_as_old(&member, 1, true).await;
    change(&mut member, None).await;
    assert_eq!(member.served(), Some(SIGNED));
    publish_as_old(&member, 1, false).await;
    assert_eq!(member.served(), Some(OPEN));
}

#[tokio::test]
async fn a_zone_from_before_the_restriction_opens_nothing() {
    let mut member = holder(OPEN).await;
    let absent = holder(OPEN).await;
    let stale = publish_as_old(&absent, 1, false).await;
    change(&mut member, Some(BOTH)).await;
    change(&mut member, None).await;
    let update = Update { records: vec![stale], is_complete: true, is_current: true };
    member.zones.cache.records.receive("member", update).await.unwrap();
    member.publish().await;
    assert_eq!(member.served(), Some(BOTH));
    assert_eq!(start_open(1, &member).await.served(), Some(BOTH));
}

#[tokio::test]
async fn a_renewed_restriction_outlasts_a_restore_and_a_late_upgrade() {
    let mut member = holder(SIGNED).await;
    change(&mut member, None).await;
    publish_as_old(&member, 1, false).await;
    let records = member.zones.cache.records.lasting().records;
    change(&mut member, Some(SIGNED)).await;
    let restored = start_open(0, &member).await;
    let late = Member::restore(1, Backup { settings: Some(OPEN), records, published: Vec::new() }).await;
    restored.zones.cache.records.receive("member", late.zones.cache.records.lasting()).await.unwrap();
    restored.publish().await;
    assert_eq!(restored.served(), Some(SIGNED));
}

#[tokio::test]
async fn an_inherited_need_for_signed_urls_is_published_as_the_released_option() {
    let first = holder(SIGNED).await;
    let second = start_open(1, &first).await;
    let record = second.zones.cache.records.get(&zone_key(1)).unwrap();
    let value: serde_json::Value = serde_json::from_slice(&record.value).unwrap();
    assert_eq!(value["options"], serde_json::json!({"cluster": true, "signed": true}));
}

/// Returns a member that has seen how a holder went back to 0.1.1, and how that deleted its zone. Also returns the holder.
async fn remove_as_old(settings: [bool; 2], is_by_command: bool) -> (Member, Member) {
    let holder = holder(settings).await;
    publish_as_old(&holder, 0, settings[0]).await;
    holder.zones.cache.records.delete(&zone_key(0)).await.unwrap();
    if is_by_command {
        holder.zones.purge_removed("a.example").await.unwrap();
    }
    (Member::restore(1, Backup { records: all_records(&holder), ..Backup::default() }).await, holder)
}

fn all_records(member: &Member) -> Vec<Arc<Record>> {
    let records = &member.zones.cache.records;
    [records.lasting().records, records.list(pop_records::CACHE_FOLDER)].concat()
}

#[tokio::test]
async fn an_upgraded_holder_can_reuse_a_name_that_was_removed_there() {
    for settings in [SIGNED, [false, true], BOTH] {
        let (mut other, holder) = remove_as_old(settings, true).await;
        let records = all_records(&holder);
        let published = holder.zones.published.all_after("");
        let mut upgraded = Member::restore(0, Backup { settings: None, records, published }).await;
        for member in [&mut other, &mut upgraded] {
            change(member, Some(OPEN)).await;
            assert_eq!(member.served(), Some(OPEN), "{settings:?}");
            assert!(member.cluster.holder_conflicts().is_empty());
        }
    }
}

#[tokio::test]
async fn a_login_outlasts_a_zone_that_a_holder_removes_and_adds_after_it_has_gone_back() {
    let (other, _) = remove_as_old(BOTH, true).await;
    assert!(!crate::internal::has_lost_entries(&other.zones.cache.records, "a.example"));
    publish_as_old(&other, 0, false).await;
    other.publish().await;
    assert_eq!(other.served(), Some([false, true]));
    assert!(crate::internal::has_lost_entries(&other.zones.cache.records, "a.example"));
    assert_eq!(start_open(0, &other).await.served(), Some([false, true]));
}

#[tokio::test]
async fn a_holder_that_goes_back_to_a_backup_without_the_zone_removes_nothing() {
    let (mut other, _) = remove_as_old(BOTH, false).await;
    change(&mut other, Some(OPEN)).await;
    assert_eq!(other.served(), Some(BOTH));
}

#[tokio::test]
async fn an_upgraded_holder_that_deletes_a_zone_from_another_run_removes_nothing() {
    let records = all_records(&holder(BOTH).await);
    let restored = Member::restore(0, Backup { records, ..Backup::default() }).await;
    restored.zones.purge_removed("a.example").await.unwrap();
    assert_eq!(restored.served(), None);
    let backup = Backup { settings: Some(OPEN), records: all_records(&restored), published: Vec::new() };
    assert_eq!(Member::restore(1, backup).await.served(), Some(BOTH));
}
