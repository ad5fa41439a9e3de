//! Requests and responses that the cache does not store or understand.

use super::holders::Pair;
use super::*;

#[tokio::test]
async fn a_range_that_cannot_be_made_from_a_wider_one_is_requested_as_it_is() {
    for (status, wider, exact) in [
        (206, "content-range: bytes 0-2/*", "bytes 5-7/*"),
        (206, "content-range: bytes 0-2/99", "bytes 5-7/99"),
        (416, "", "bytes 5-7/99"),
    ] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let request = node.begin("/x", "range: bytes=5-7");
        origin.answer(status, wider, "012").await;
        assert!(origin.answer(206, &format!("content-range: {exact}"), "567").await.contains("bytes=5-7"));
        let answer = finish(request).await;
        assert!(answer.is(206, b"567") && answer.headers["content-range"] == exact, "{wider}");
    }
}

#[tokio::test]
async fn a_part_that_no_range_has_asked_for_is_relayed_and_not_stored() {
    // The second part is all of its object.
    for sent in ["bytes 0-2/9", "bytes 0-2/3"] {
        let Pair { origin, remote, .. } = &Pair::new("{'cluster': true}").await;
        let alone = Node::new(origin);
        let headers = format!("cache-control: public, max-age=600 | etag: \"1\" | content-range: {sent}");
        for node in [&alone, remote] {
            for credential in ["", "authorization: AWS4 a", ""] {
                let request = node.begin("/x?partNumber=1", credential);
                origin.answer(206, &headers, "one").await;
                let answer = finish(request).await;
                assert!(answer.is(206, b"one"), "{sent} {credential}: {answer:?}");
                assert_eq!(answer.headers["content-range"], sent);
                assert!(node.zones.cache.entries.in_memory().is_empty(), "{sent} {credential}");
            }
        }
    }
}

#[tokio::test]
async fn a_request_that_has_waited_for_an_unrequested_part_asks_for_itself() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let headers = format!("{FRESH} | etag: \"1\" | content-range: bytes 0-2/3");
    let first = node.begin("/x", "");
    let exchange = origin.next().await;
    let second = node.begin("/x", "");
    node.wait_for_waiters(1).await;
    exchange.answer(206, &headers, "one").await;
    origin.answer(206, &headers, "two").await;
    assert!(finish(first).await.is(206, b"one"));
    assert!(finish(second).await.is(206, b"two"));
}

#[tokio::test]
async fn ranges_of_other_units_are_relayed() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    for range in ["", "range: items=0-1"] {
        let request = node.begin("/x", range);
        assert!(origin.answer(206, "content-range: items 0-1/9", "page").await.contains(range));
        assert!(finish(request).await.is(206, b"page"));
    }
}

#[tokio::test]
async fn unusual_headers_are_repaired() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let many: String = (0..300).map(|number| format!("h{number}: v | ")).collect();
    let answer = node.fill(&origin, "/x", &format!("{many}spaced : b | folded: a\r\n b"), "ok").await;
    assert_eq!(["h299", "spaced", "folded"].map(|name| &answer.headers[name]), ["v", "b", "a b"]);
}

#[tokio::test]
async fn a_precondition_is_a_hit_only_if_the_stored_response_meets_it() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let headers = format!("{FRESH} | etag: \"1\" | last-modified: Sat, 01 Jan 2000 00:00:00 GMT");
    node.fill(&origin, "/x", &headers, "one").await;
    for met in ["if-match: \"0\", \"1\"", "if-unmodified-since: Sat, 01 Jan 2000 00:00:00 GMT"] {
        assert_eq!(node.get("/x", &format!("{met} | range: bytes=1-1")).await.cache_status(), "pop; hit");
    }
    for unmet in
        ["if-match: \"2\"", "if-match: W/\"1\"", "if-unmodified-since: Fri, 01 Jan 1999 00:00:00 GMT"]
    {
        let request = node.begin("/x", unmet);
        assert!(origin.answer(412, "", "").await.contains(unmet));
        assert_eq!((finish(request).await.status, node.count_stored("/x").await), (412, 1));
    }
}

#[tokio::test]
async fn all_clients_get_a_body_that_turns_out_too_large() {
    let (origin, data) = (Origin::new().await, content(5 * MIB, 0));
    let node = Node::with(&origin, Limits { undeclared: 2 << 20, ..limits() }, Options::default());
    let (first, mut exchange) = (node.begin("/x", ""), origin.next().await);
    let second = node.begin("/x", "");
    node.wait_for_waiters(1).await;
    let (sent, _file) = (data.clone(), origin.serve(&data, FRESH));
    exchange.send_head(200, FRESH).await;
    tokio::spawn(async move { exchange.send(&sent).await });
    let (first, second) = tokio::join!(finish(first), finish(second));
    assert!(first.is(200, &data) && second.is(200, &data));
}

#[tokio::test]
async fn a_full_store_is_named_and_nothing_is_called_stored() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.zones.cache.on_full();
    let answer = node.fill(&origin, "/x", FRESH, "one").await;
    assert_eq!((answer.text(), answer.cache_status()), ("one", "pop; fwd=uri-miss; fwd-status=200"));
    assert_eq!(
        node.zones.explain("a.example/x").await.unwrap().reason.unwrap(),
        "the store or its disk is full"
    );
}

#[tokio::test]
async fn the_conditions_of_a_client_apply_to_a_shared_fetch_that_is_not_stored() {
    let since = "if-modified-since: Fri, 01 Jan 2100 00:00:00 GMT";
    for (condition, validator, status) in [("if-none-match: *", "", 304), (since, "etag: \"1\"", 200)] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let request = node.begin("/x", condition);
        origin.answer(200, &format!("cache-control: private | {validator}"), "page").await;
        assert_eq!(finish(request).await.status, status, "{condition}");
    }
}

#[tokio::test]
async fn a_text_that_is_too_slow_for_its_compression_arrives_whole() {
    let (origin, node) = super::policies::start("{'compress': true}").await;
    let text = "x".repeat(200_000);
    let request = node.begin("/x", "accept-encoding: gzip");
    let mut exchange = origin.next().await;
    exchange.send_head(200, &format!("{FRESH} | content-type: text/plain | content-length: 200000")).await;
    exchange.send(&text.as_bytes()[..80_000]).await;
    eventually(|| request.is_finished()).await;
    exchange.send(&text.as_bytes()[80_000..]).await;
    let answer = finish(request).await;
    assert!(answer.is(200, text.as_bytes()), "{:?}", answer.headers);
}
