//! What purges select, and that they hold whatever the clock does.

use std::time::SystemTime;

use super::*;

/// Makes the order of requests and purges run an hour ahead of the system's clock, as if that had just been set back.
fn set_clock_back(node: &Node) {
    node.zones.cache.records.advance_clock(SystemTime::now() + Duration::from_secs(3600));
}

#[tokio::test]
async fn a_final_star_and_the_groups_of_other_cdns_select_responses() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let _file = origin.serve(&Bytes::new(), &format!("{FRESH} | surrogate-key: a  b | cache-tag: c, d e"));
    for (scope, expected) in [
        (PurgeScope::Path("/img/*".into()), [0, 1]),
        (PurgeScope::Prefix("/img/*".into()), [0, 1]),
        (PurgeScope::Path("/*".into()), [0, 0]),
        (PurgeScope::Path("*".into()), [0, 0]),
        (PurgeScope::Path("/other?v=*".into()), [1, 0]),
        (PurgeScope::Path("/img/%2A".into()), [1, 1]),
        (PurgeScope::Group("b".into()), [0, 0]),
        (PurgeScope::Group("d e".into()), [0, 0]),
        (PurgeScope::Group("d".into()), [1, 1]),
    ] {
        node.get("/img/1", "").await;
        node.get("/other", "").await;
        node.purge(scope.clone()).await;
        assert_eq!(
            [node.count_stored("/img/1").await, node.count_stored("/other").await],
            expected,
            "{scope:?}"
        );
    }
}

#[tokio::test]
async fn a_redirect_after_a_form_invalidates_only_its_url() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/post", FRESH, "old").await;
    node.fill(&origin, "/post?p=1", FRESH, "other").await;
    let form = node.send("POST /form", "", "");
    origin.answer(303, "location: /post", "").await;
    finish(form).await;
    let node = node.restart(&origin).await;
    assert_eq!([node.count_stored("/post").await, node.count_stored("/post?p=1").await], [0, 1]);
}

#[tokio::test]
async fn purges_and_changes_hold_after_the_clock_was_set_back() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    set_clock_back(&node);
    node.fill(&origin, "/stored", FRESH, "old").await;
    node.fill(&origin, "/kept", FRESH, "old").await;
    let node = node.restart(&origin).await;
    let (purged, purged_exchange) = (node.begin("/purged", ""), origin.next().await);
    let (changed, changed_exchange) = (node.begin("/changed", ""), origin.next().await);
    node.purge(PurgeScope::Path("/stored".into())).await;
    node.purge(PurgeScope::Path("/purged".into())).await;
    let change = node.send("DELETE /changed", "", "");
    origin.answer(200, "", "").await;
    finish(change).await;
    for (request, exchange) in [(purged, purged_exchange), (changed, changed_exchange)] {
        exchange.answer(200, FRESH, "old").await;
        finish(request).await;
    }
    let node = node.restart(&origin).await;
    assert_eq!(node.count_stored("/kept").await, 1);
    for target in ["/stored", "/purged", "/changed"] {
        assert_eq!(node.count_stored(target).await, 0, "{target}");
        node.fill(&origin, target, FRESH, "new").await;
        assert_eq!(node.count_stored(target).await, 1, "{target}");
    }
}

#[tokio::test]
async fn a_zone_that_is_removed_and_added_again_is_empty() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/stored", FRESH, "old").await;
    let (request, exchange) = (node.begin("/arriving", ""), origin.next().await);
    let zones = [format!("a.example={}", origin.url()).parse().unwrap()];
    node.zones.replace_zones(&zones).await;
    assert_eq!(node.count_stored("/stored").await, 1);
    node.zones.replace_zones(&[]).await;
    node.zones.replace_zones(&zones).await;
    exchange.answer(200, FRESH, "old").await;
    finish(request).await;
    assert_eq!([node.count_stored("/stored").await, node.count_stored("/arriving").await], [0, 0]);
}

#[tokio::test]
async fn any_number_of_purges_removes_exactly_what_they_name() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let _file = origin.serve(&Bytes::new(), &format!("{FRESH} | surrogate-key: page"));
    let long = format!("/{}", "ü%2F".repeat(100)).replace('ü', "%C3%BC");
    let kept = (0..100).map(|number| format!("/page/{number}")).chain([format!("{long}a")]);
    let purged =
        ["/path/0", "/prefix/1/a", "/prefix/15/", "/page/%35/", &format!("{long}b/")].map(str::to_owned);
    let targets = Vec::from_iter(kept.chain(purged));
    for target in &targets {
        node.get(target, "").await;
    }
    let named = [PurgeScope::Prefix("/page/5/".into()), PurgeScope::Prefix(format!("{long}b"))];
    node.zones.purge("a.example", &named).await.unwrap();
    let kinds: [fn(u32) -> PurgeScope; 3] = [
        |number| PurgeScope::Path(format!("/path/{number}")),
        |number| PurgeScope::Prefix(format!("/prefix/{number}/")),
        |number| PurgeScope::Group(format!("group {number}")),
    ];
    for kind in kinds {
        node.zones.purge("a.example", &Vec::from_iter((0..3000).map(kind))).await.unwrap();
    }
    while node.zones.cache.records.count_unshared_purges() > Some(limits().purges) {
        assert!(node.zones.forget_purges().await);
    }
    let node = node.restart(&origin).await;
    for (index, target) in targets.iter().enumerate() {
        assert_eq!(node.count_stored(target).await, usize::from(index <= 100), "{target}");
    }
}

#[tokio::test]
async fn a_fetch_from_before_a_forgotten_purge_is_not_stored() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let request = node.begin("/0", "");
    let exchange = origin.next().await;
    let paths = Vec::from_iter((0..6000).map(|number| PurgeScope::Path(format!("/{number}"))));
    node.zones.purge("a.example", &paths).await.unwrap();
    assert!(node.zones.forget_purges().await);
    // The periodic task may have begun first.
    eventually(|| node.zones.cache.records.count_unshared_purges() < Some(3000)).await;
    exchange.answer(200, FRESH, "old").await;
    finish(request).await;
    assert_eq!(node.count_stored("/0").await, 0);
}

#[tokio::test]
async fn the_purge_of_an_earlier_release_and_no_refused_one_applies() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/a", FRESH, "old").await;
    let with_mistake = [PurgeScope::Path("/a".into()), PurgeScope::Path("b".into())];
    assert!(node.zones.purge("a.example", &with_mistake).await.is_err());
    assert_eq!(node.count_stored("/a").await, 1);
    let slot = crate::key::short_hash(b"/a") % 16_384;
    node.zones.cache.records.put(&format!("cache/a.example/path/{slot}"), Vec::new()).await.unwrap();
    assert_eq!(node.count_stored("/a").await, 0);
}
