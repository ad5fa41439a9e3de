//! What other programs get from the released methods.

use super::*;

#[tokio::test]
async fn the_mirror_of_a_registry_is_found_by_its_wildcard_unless_a_zone_has_a_longer_one() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let policies = r#"{
        "a.example": {"kind": "oci", "aliases": ["*.mirror.test"]},
        "b.example": {"aliases": ["*.b.mirror.test"]}
    }"#;
    node.zones.set_policies(policies.parse().unwrap());
    let zone = |name: &str| crate::Zone::new(name, &origin.url(), None, false).unwrap();
    node.zones.set_zones(&[zone("a.example"), zone("b.example")]);
    // Only a mirror has no WebSockets.
    let is_mirror =
        |host: &str| node.zones.lookup_wildcard(host, "/v2/x").map(|found| !found.forwards_web_sockets());
    assert_eq!(is_mirror("x.mirror.test"), Some(true));
    assert_eq!(is_mirror("x.b.mirror.test"), Some(false));
    assert_eq!(is_mirror("mirror.test"), None);
    assert!(node.zones.lookup("x.mirror.test", "/v2/x").is_none());
}

#[tokio::test]
async fn a_refused_stranger_counts_for_the_mirror_that_it_has_asked_for() {
    let (_origin, node) = super::mirrors::start("oci").await;
    for (target, requests) in
        [("/v2/", 0), ("/v2/x/manifests/1?ns=other.example", 0), ("/v2/x/manifests/1", 1)]
    {
        assert_eq!(node.get(target, "").await.status, 403, "{target}");
        assert_eq!(node.zones.stats()[0].requests, requests, "{target}");
    }
}
