//! Updates of a shared response by the answer to a credential, whose headers may be personal.

use super::cluster::cluster;
use super::policies::{set_policy, start};
use super::*;

const APP: &str = "{'app': true}";
const PUBLIC: &str = "cache-control: public, max-age=600";
/// The further headers of a response that is stale on arrival.
const OLD: &str = "age: 700 | etag: \"1\"";
const COOKIE: &str = "cookie: a=1";
const PERSONAL: &str = "x-user: alice";

fn has_personal_entry(node: &Node) -> bool {
    node.zones.cache.entries.in_memory().iter().any(|entry| entry.headers().contains_key("x-user"))
}

#[tokio::test]
async fn a_304_for_a_credential_does_not_inherit_the_permission_to_share_it() {
    // Member 0 is the owner, 1 has a copy, and 2 has none.
    for (policy, member, credential, stored, not_modified) in [
        (APP, 0, COOKIE, PUBLIC, ""),
        (APP, 1, "x-api-key: a", PUBLIC, ""),
        (APP, 1, COOKIE, "cdn-cache-control: max-age=600", "cache-control: max-age=600"),
        ("{}", 0, "authorization: Bearer a", PUBLIC, ""),
        ("{}", 1, COOKIE, "cache-control: max-age=600 | content-type: image/png", ""),
        ("{}", 2, "authorization: Bearer a", PUBLIC, ""),
        ("{}", 2, COOKIE, PUBLIC, "age: 700"),
    ] {
        let case = format!("{policy} {member} {credential} {stored} {not_modified}");
        let origin = Origin::new().await;
        let (nodes, _) = cluster(&origin, limits());
        nodes.iter().for_each(|node| set_policy(node, &origin, policy));
        nodes[1].fill(&origin, "/x", &format!("{stored} | {OLD}"), "old").await;
        let request = nodes[member].begin("/x", credential);
        origin.answer(304, &format!("{PERSONAL} | {not_modified}"), "").await;
        let answer = finish(request).await;
        assert!(answer.is(200, b"old") && answer.headers["x-user"] == "alice", "{case}: {answer:?}");
        assert!(answer.headers.get_all("cache-control").iter().any(|line| line == "private"), "{case}");
        origin.serve(&Bytes::from_static(b"new"), PUBLIC);
        assert!(!nodes.iter().any(has_personal_entry), "{case}");
        assert_eq!(nodes[member].get("/x", "").await.text(), "new", "{case}");
    }
}

#[tokio::test]
async fn only_a_304_to_a_request_without_credentials_renews_a_shared_response() {
    for credential in [COOKIE, ""] {
        let (origin, node) = start(APP).await;
        let stored = format!("{PUBLIC} | {OLD} | expires: Fri, 01 Jan 2100 00:00:00 GMT");
        node.fill(&origin, "/x", &stored, "old").await;
        let request = node.begin("/x", credential);
        if !credential.is_empty() {
            assert!(origin.answer(304, &format!("{PUBLIC} | {PERSONAL}"), "").await.contains(COOKIE));
        }
        assert!(!origin.answer(304, "x-build: 2", "").await.contains(COOKIE));
        finish(request).await;
        eventually(|| node.zones.cache.tasks.is_empty()).await;
        let hit = node.get("/x", COOKIE).await;
        assert_eq!(hit.cache_status(), "pop; hit", "{credential}");
        assert!(hit.headers["x-build"] == "2" && !hit.headers.contains_key("x-user"), "{credential}");
    }
}

#[tokio::test]
async fn a_validation_in_the_background_has_no_credential() {
    let (origin, node) = start(APP).await;
    node.fill(&origin, "/x", &format!("{PUBLIC}, stale-while-revalidate=3600 | {OLD}"), "old").await;
    assert_eq!(node.get("/x", COOKIE).await.text(), "old");
    assert!(!origin.answer(304, PUBLIC, "").await.contains(COOKIE));
    eventually(|| node.zones.cache.tasks.is_empty()).await;
    assert_eq!(node.get("/x", "").await.cache_status(), "pop; hit");
}

#[tokio::test]
async fn neither_a_head_nor_a_part_for_a_credential_updates_a_shared_response() {
    for (line, condition, status, sent, body) in [
        ("HEAD /x", "", 200, "", ""),
        ("HEAD /x", "if-none-match: \"1\"", 304, "", ""),
        ("GET /x", "range: bytes=0-2", 206, "content-range: bytes 0-2/3", "old"),
    ] {
        let (origin, node) = start(APP).await;
        node.fill(&origin, "/x", &format!("{PUBLIC} | {OLD}"), "old").await;
        let request = node.send(line, &format!("{COOKIE} | {condition}"), "");
        origin.answer(status, &format!("{PERSONAL} | etag: \"1\" | {sent}"), body).await;
        assert_eq!(finish(request).await.headers["x-user"], "alice", "{line} {status}");
        assert!(!has_personal_entry(&node), "{line} {status}");
        assert_eq!(node.fill(&origin, "/x", PUBLIC, "new").await.text(), "new", "{line} {status}");
    }
}
