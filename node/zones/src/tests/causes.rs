//! The causes that a zone reports for the errors of its origins.

use pop_rpc::OriginCause;

use super::mirrors::OURS;
use super::policies::start;
use super::*;

#[tokio::test]
async fn the_error_of_a_mirror_keeps_its_cause_with_a_second_origin() {
    let second = Origin::new().await;
    let (first, node) = start(&format!("{{'kind': 'oci', 'fallback_origins': ['{}']}}", second.url())).await;
    let request = node.begin(&format!("/v2/one/blobs/{}", super::mirrors::digest("layer")), OURS);
    first.answer(302, "", "").await;
    second.answer(302, "", "").await;
    assert_eq!(finish(request).await.status, 502);
    let zone = node.zones.stats().remove(0);
    let message = format!("{}: the origin sent a redirect without a valid URL", second.url());
    assert_eq!(zone.origin_error, Some(message));
    assert_eq!(zone.origin_cause, Some(OriginCause::MirrorOrigin));
}

#[tokio::test]
async fn a_missing_file_with_headers_is_not_the_fault_of_the_origin() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("missing");
    let (_origin, node) = start(&format!("{{'request_headers_file': '{}'}}", path.display())).await;
    assert_eq!(node.get("/", "").await.status, 502);
    assert_eq!(node.zones.stats()[0].origin_cause, Some(OriginCause::SecretFile));
}
