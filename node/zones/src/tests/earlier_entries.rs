//! Entries of releases that have also stored the responses to credentials, and so may be pages of users.

use super::applications::EarlierOwner;
use super::cluster::cluster;
use super::*;

const TAGGED: &str = "cache-control: max-age=3600, stale-if-error=3600 | etag: \"1\"";
const PUBLIC: &str = "cache-control: public, max-age=3600";

/// Stores `/x` as an earlier release has done.
async fn fill_as_earlier(node: &Node, origin: &Origin, headers: &str) {
    node.fill(origin, "/x", headers, "alice").await;
    let entries = &node.zones.cache.entries;
    for entry in entries.in_memory() {
        let mut bodies = Vec::new();
        let mut saved = entry.save(&mut bodies).unwrap();
        saved.is_confirmed = false;
        entries.insert(&Entry::restore(entry.key, saved, &bodies).unwrap());
        entries.remove(&entry);
    }
    node.zones.cache.upstream.has_answered.store(false, std::sync::atomic::Ordering::Relaxed);
}

#[tokio::test]
async fn an_earlier_entry_is_fetched_again_once_also_across_restarts() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    fill_as_earlier(&node, &origin, TAGGED).await;
    let node = node.restart(&origin).await;
    let request = node.begin("/x", "");
    assert!(!origin.answer(200, TAGGED, "nobody").await.contains("if-none-match"));
    assert_eq!(finish(request).await.text(), "nobody");
    let node = node.restart(&origin).await;
    assert_eq!(node.get("/x", "").await.cache_status(), "pop; hit");
}

#[tokio::test]
async fn an_earlier_entry_is_not_served_in_place_of_any_response() {
    let revalidating = "cache-control: max-age=10, stale-while-revalidate=3600 | age: 20";
    for (headers, status) in [(TAGGED, 401), (TAGGED, 200), (TAGGED, 503), (revalidating, 401)] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        fill_as_earlier(&node, &origin, headers).await;
        let request = node.begin("/x", "");
        origin.answer(status, "", "nobody").await;
        let answer = finish(request).await;
        assert!(answer.is(status, b"nobody"), "{headers}: {answer:?}");
    }
}

#[tokio::test]
async fn without_a_response_a_fresh_earlier_entry_is_served_to_clients_but_not_to_members() {
    let origin = Origin::new().await;
    let (nodes, _) = cluster(&origin, limits());
    fill_as_earlier(&nodes[0], &origin, TAGGED).await;
    let listener = Arc::clone(&origin.0);
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    assert_eq!(nodes[0].get("/x", "").await.text(), "alice");
    assert_eq!(nodes[1].get("/x", "").await.status, 502);
}

#[tokio::test]
async fn an_earlier_entry_with_a_guessed_lifetime_or_public_is_not_served_in_an_outage() {
    for headers in ["last-modified: Wed, 01 Jan 2020 00:00:00 GMT", PUBLIC, "cache-control: s-maxage=3600"] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        fill_as_earlier(&node, &origin, headers).await;
        assert_eq!(node.count_stored("/x").await, 1, "{headers}");
        let listener = Arc::clone(&origin.0);
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        assert_eq!(node.get("/x", "").await.status, 502, "{headers}");
    }
}

#[tokio::test]
async fn an_earlier_entry_is_never_served_stale() {
    for directives in ["", ", stale-if-error=3600", ", stale-while-revalidate=3600"] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let headers = format!("cache-control: max-age=10{directives} | age: 20 | etag: \"1\"");
        fill_as_earlier(&node, &origin, &headers).await;
        assert_eq!(node.count_stored("/x").await, 1, "{headers}");
        let listener = Arc::clone(&origin.0);
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        assert_eq!(node.get("/x", "").await.status, 502, "{headers}");
    }
}

#[tokio::test]
async fn a_member_of_an_earlier_release_cannot_validate_an_earlier_entry() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    fill_as_earlier(&node, &origin, TAGGED).await;
    let headers = vec![("cache-control", "max-age=3600")];
    node.zones.set_members(Arc::new(EarlierOwner { headers, body: Mutex::new(Some("alice".to_owned())) }));
    assert_eq!(node.fill(&origin, "/x", FRESH, "nobody").await.text(), "nobody");
}

#[tokio::test]
async fn a_member_of_an_earlier_release_supplies_no_copy_but_gets_invalidations() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let headers = vec![("cache-control", "max-age=3600")];
    let owner = Arc::new(EarlierOwner { headers, body: Mutex::new(Some("alice".to_owned())) });
    node.zones.set_members(owner.clone());
    assert_eq!(node.fill(&origin, "/x", FRESH, "nobody").await.text(), "nobody");
    let change = node.send("POST /x", "", "");
    origin.answer(200, "", "done").await;
    assert_eq!(finish(change).await.status, 200);
    assert_eq!(*owner.body.lock(), None);
}

#[tokio::test]
async fn once_the_origin_has_answered_an_earlier_entry_is_not_served_in_an_outage_also_after_a_restart() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    fill_as_earlier(&node, &origin, TAGGED).await;
    node.fill(&origin, "/other", FRESH, "other").await;
    let node = node.restart(&origin).await;
    assert_eq!(node.count_stored("/x").await, 1);
    let listener = Arc::clone(&origin.0);
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    assert_eq!(node.get("/x", "").await.status, 502);
}

#[tokio::test]
async fn a_user_neither_gets_nor_confirms_an_earlier_entry() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    fill_as_earlier(&node, &origin, PUBLIC).await;
    let user = node.begin("/x", "cookie: bob");
    origin.answer(200, PUBLIC, "bob").await;
    assert_eq!(finish(user).await.text(), "bob");
    assert!(!origin.answer(401, "", "").await.contains("cookie"));
    node.wait_for_bodies(0).await;
    assert_eq!(node.count_stored("/x").await, 0);
}

#[tokio::test]
async fn an_entry_whose_request_is_known_to_have_had_a_credential_is_dropped() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", TAGGED, "alice").await;
    let entry = node.zones.cache.entries.in_memory().remove(0);
    for (terms, is_kept) in [("app,host", false), ("app,host,covered", true), ("host", true)] {
        let mut bodies = Vec::new();
        let mut saved = entry.save(&mut bodies).unwrap();
        saved.is_confirmed = false;
        saved.is_login_safe = true;
        saved.head = format!("cache-control:public, max-age=600\npop-terms:{terms}\n").into();
        assert_eq!(Entry::restore(entry.key, saved, &bodies).is_some(), is_kept, "{terms}");
    }
}

#[tokio::test]
async fn a_reader_that_does_not_know_the_mark_reads_a_new_entry() {
    /// Like the `SavedEntry` of earlier releases, it ignores other fields.
    #[derive(serde::Deserialize)]
    struct EarlierEntry {
        target: String,
        refs: Vec<(Range<u64>, pop_dag::Cid)>,
    }

    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", FRESH, "new").await;
    let entries = node.zones.cache.entries.in_memory();
    let object = crate::saved::to_object(entries[0].key, &entries).unwrap();
    let read: Vec<EarlierEntry> = serde_ipld_dagcbor::from_slice(&object.head).unwrap();
    assert_eq!(read[0].target, "/x");
    assert!(read[0].refs.is_empty());
}
