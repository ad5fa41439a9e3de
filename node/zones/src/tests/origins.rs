//! Origins that are dead, slow, cut off, lying or endless.

use super::*;

#[tokio::test]
async fn a_dead_origin_gives_502_or_a_stale_response() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/stale", STALE, "old").await;
    node.fill(&origin, "/strict", &format!("{STALE} | cache-control: must-revalidate"), "old").await;
    // The port stays bound, so that no other test gets it.
    let listener = Arc::clone(&origin.0);
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    assert_eq!(node.get("/stale", "").await.text(), "old");
    assert_eq!([node.get("/strict", "").await.status, node.get("/new", "").await.status], [502; 2]);
    assert_eq!(node.zones.stats()[0].origin_errors, 3);
}

#[tokio::test]
async fn stale_if_error_covers_errors_of_the_origin() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    for (target, directive, status) in [("/covered", "stale-if-error=3600", 200), ("/plain", "public", 503)] {
        node.fill(&origin, target, &format!("{STALE} | cache-control: {directive}"), "old").await;
        let request = node.begin(target, "");
        origin.answer(503, "", "down").await;
        assert_eq!((finish(request).await.status, node.count_stored(target).await), (status, 1));
    }
}

#[tokio::test]
async fn an_error_page_is_relayed_if_the_stored_response_is_still_arriving() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let first = node.begin("/", "");
    let mut arriving = origin.next().await;
    let headers = "cache-control: max-age=600, stale-if-error=3600 | etag: \"a\" | content-length: 4000000";
    arriving.send_head(200, headers).await;
    assert!(arriving.send(&content(100_000, 1)).await);
    let _response = soon(first).await.unwrap();

    let reload = node.begin("/", "trusted: 1 | cache-control: max-age=0");
    origin.answer(503, "", "down").await;

    assert!(finish(reload).await.is(503, b"down"));
}

#[tokio::test]
async fn a_silent_origin_gives_504() {
    let origin = Origin::new().await;
    let node =
        Node::with(&origin, Limits { silence: Duration::from_millis(200), ..limits() }, Options::default());
    tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let mut exchange = origin.next().await;
            if exchange.head.starts_with("GET /body") {
                exchange.send_head(200, &format!("{FRESH} | etag: \"1\" | content-length: 999999")).await;
            }
            open.push(exchange);
        }
    });
    assert_eq!(node.get("/body", "").await.status, 504);
    for request in [(); 3].map(|()| node.begin("/head", "")) {
        assert_eq!(finish(request).await.status, 504);
    }
}

#[tokio::test]
async fn a_small_body_that_is_cut_off_or_malformed_gives_502_or_a_stale_response() {
    let origin = Origin::new().await;
    let node = Node::with(&origin, Limits { hold_back: DEADLINE, ..limits() }, Options::default());
    node.fill(&origin, "/stale", STALE, "old").await;
    for (headers, body) in [("content-length: 9", "short"), ("transfer-encoding: chunked", "5\r\nshort\r\n")]
    {
        for (target, expected) in [("/new", 502), ("/stale", 200)] {
            let (request, mut exchange) = (node.begin(target, ""), origin.next().await);
            exchange.send_head(200, &format!("{FRESH} | {headers}")).await;
            exchange.send(body.as_bytes()).await;
            drop(exchange);
            let answer = finish(request).await;
            assert!(answer.status == expected && answer.text() != "short", "{headers}: {answer:?}");
        }
    }
    assert_eq!(node.count_stored("/new").await, 0);
}

#[tokio::test]
async fn a_large_body_that_is_cut_off_fails_and_leaves_the_stale_response() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", STALE, "old").await;
    let (request, mut exchange) = (node.begin("/x", ""), origin.next().await);
    exchange.send_head(200, &format!("{FRESH} | content-length: {}", 9 * MIB)).await;
    exchange.send(&content(5 * MIB, 0)).await;
    eventually(|| request.is_finished()).await;
    drop(exchange);
    assert!(finish(request).await.body.is_none());
    assert_eq!(node.wait_for_bodies(1).await.len(), 1);
    eventually(|| node.store.staging_names().is_empty()).await;
    let request = node.begin("/x", "");
    origin.answer(304, "", "").await;
    assert_eq!(finish(request).await.text(), "old");
}

#[tokio::test]
async fn an_endless_body_is_relayed_but_not_stored() {
    let origin = Origin::new().await;
    let node = Node::with(&origin, Limits { undeclared: 2 << 20, ..limits() }, Options::default());
    let (request, mut exchange) = (node.begin("/x", ""), origin.next().await);
    let sending = tokio::spawn(async move {
        exchange.send_head(200, FRESH).await;
        while exchange.send(&content(251 * 256, 0)).await {}
    });
    let (mut response, mut received) = (request.await.unwrap(), Vec::new());
    while received.len() < 6 * MIB {
        received.extend_from_slice(&next_chunk(&mut response).await);
    }
    assert!(received == content(received.len(), 0));
    drop(response);
    soon(sending).await.unwrap();
    eventually(|| node.store.staging_names().is_empty()).await;
    assert_eq!((node.count_stored("/x").await, node.store.ref_metas().unwrap().len()), (0, 0));
}

#[tokio::test]
async fn bodies_that_are_cut_off_count_as_errors_in_a_row_until_one_is_whole() {
    let origin = Origin::new().await;
    let node = Node::with(&origin, Limits { hold_back: DEADLINE, ..limits() }, Options::default());
    for (body, errors) in [("a", 1), ("a", 2), ("a", 3), ("ab", 0)] {
        let (request, mut exchange) = (node.begin("/", ""), origin.next().await);
        exchange.send_head(200, "content-length: 2").await;
        exchange.send(body.as_bytes()).await;
        drop(exchange);
        finish(request).await;
        assert_eq!(node.zones.stats()[0].origin_errors_in_a_row, errors);
    }
}
