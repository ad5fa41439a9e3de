//! What a zone keeps when the settings are applied again.

use pop_rpc::OriginCause;

use super::policies::{set_policy, start};
use super::*;

#[tokio::test]
async fn a_dead_origin_is_remembered_until_the_origins_change() {
    let (origin, node) = start("{}").await;
    let request = node.begin("/", "");
    origin.cut_off().await;
    assert_eq!(finish(request).await.status, 502);

    set_policy(&node, &origin, "{'compress': true}");
    let zone = node.zones.stats().remove(0);
    assert_eq!(zone.origin_cause, Some(OriginCause::Unreachable));
    assert_eq!(zone.origin_errors_in_a_row, 1);

    set_policy(&node, &Origin::new().await, "{}");
    let zone = node.zones.stats().remove(0);
    assert_eq!(zone.origin_error, None);
    assert_eq!(zone.origin_errors_in_a_row, 0);
    assert_eq!(zone.origin_errors, 1);
}

#[tokio::test]
async fn a_silent_origin_is_remembered_after_a_reload() {
    let (origin, node) = start("{'timeout': '1s'}").await;
    // The listener takes the connections, and nothing answers them.
    for request in ["/a", "/b"].map(|target| node.begin(target, "")) {
        assert_eq!(finish(request).await.status, 504);
    }
    set_policy(&node, &origin, "{'timeout': '1s'}");
    assert!(node.zones.stats()[0].origin_silent);
}

#[tokio::test]
async fn a_failed_first_origin_stays_last_after_a_reload() {
    let second = Origin::new().await;
    let policy = format!("{{'fallback_origins': ['{}']}}", second.url());
    let (first, node) = start(&policy).await;
    let request = node.begin("/a", "");
    first.cut_off().await;
    second.answer(200, FRESH, "a").await;
    assert_eq!(finish(request).await.text(), "a");

    set_policy(&node, &first, &policy);
    assert_eq!(node.fill(&second, "/b", FRESH, "b").await.text(), "b");
    assert_eq!(node.zones.stats()[0].origin_errors, 1);
}
