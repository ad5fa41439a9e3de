//! Simultaneous requests for one URL.

use super::*;

#[tokio::test]
async fn waiters_read_the_arriving_body_although_the_first_client_has_left() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let (first, mut exchange) = (node.begin("/x", ""), origin.next().await);
    let waiters = [node.begin("/x", ""), node.begin("/x", "")];
    node.wait_for_waiters(2).await;
    first.abort();
    exchange.send_head(200, &format!("{FRESH} | content-length: 4")).await;
    exchange.send(b"ab").await;
    let mut responses = futures::future::try_join_all(waiters).await.unwrap();
    for response in &mut responses {
        assert_eq!(response.headers()["cache-status"], "pop; fwd=uri-miss; stored; collapsed");
        assert_eq!(next_chunk(response).await, "ab");
    }
    exchange.send(b"cd").await;
    assert_eq!(next_chunk(&mut responses[1]).await, "cd");
    assert_eq!((node.get("/x", "").await.text(), node.zones.stats()[0].origin_requests), ("abcd", 1));
}

#[tokio::test]
async fn waiters_never_get_the_response_for_another_client() {
    for (header, response) in [
        ("cookie", "cache-control: private, max-age=60"),
        ("cookie", "cache-control: max-age=60 | set-cookie: a"),
        ("cookie", "cache-control: max-age=60 | vary: cookie"),
        ("cookie", "cache-control: no-cache | etag: \"1\""),
        ("cookie", "last-modified: Sat, 01 Jan 2000 00:00:00 GMT"),
        ("authorization", "cache-control: max-age=60"),
    ] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let (first, exchange) = (node.begin("/x", &format!("{header}: a")), origin.next().await);
        let [second, third] = ["b", "c"].map(|user| node.begin("/x", &format!("{header}: {user}")));
        node.wait_for_waiters(2).await;
        exchange.answer(200, response, "a").await;
        // Both are released at once.
        for exchange in [origin.next().await, origin.next().await] {
            let user = exchange.header(header).unwrap().to_owned();
            exchange.answer(200, response, &user).await;
        }
        for (request, user) in [(first, "a"), (second, "b"), (third, "c")] {
            assert_eq!(finish(request).await.text(), user, "{response}");
        }
    }
}

#[tokio::test]
async fn requests_do_not_wait_after_a_response_that_was_not_stored() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", "cache-control: no-store", "").await;
    let requests = [node.begin("/x", ""), node.begin("/x", "")];
    for exchange in [origin.next().await, origin.next().await] {
        exchange.answer(200, FRESH, "now stored").await;
    }
    futures::future::join_all(requests).await;
    assert_eq!(node.get("/x", "").await.cache_status(), "pop; hit");
}

#[tokio::test]
async fn one_waiter_takes_over_a_failed_fetch() {
    let origin = Origin::new().await;
    let node = Node::with(&origin, Limits { hold_back: DEADLINE, ..limits() }, Options::default());
    let (first, mut exchange) = (node.begin("/x", ""), origin.next().await);
    let waiters = [node.begin("/x", ""), node.begin("/x", "")];
    node.wait_for_waiters(2).await;
    exchange.send_head(200, &format!("{FRESH} | content-length: 4")).await;
    drop(exchange);
    assert_eq!(finish(first).await.status, 502);
    origin.answer(200, FRESH, "good").await;
    for waiter in waiters {
        assert_eq!(finish(waiter).await.text(), "good");
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_holds_up_no_other() {
    let (origin, data) = (Origin::new().await, content(9 * MIB + 5, 0));
    let (node, file) = (Node::new(&origin), origin.serve(&data, &format!("{FRESH} | etag: \"1\"")));
    let slow = node.begin("/x", "");
    eventually(|| slow.is_finished()).await;
    assert!(node.get("/x", "").await.is(200, &data));
    node.wait_for_bodies(5).await;
    assert!(finish(slow).await.is(200, &data));
    assert_eq!(file.lock().requests, ["all"]);
}

#[tokio::test]
async fn neither_an_error_nor_a_response_for_one_client_ends_collapsing() {
    let guessed = "last-modified: Sat, 01 Jan 2000 00:00:00 GMT";
    for (request, status, headers) in [
        ("", 503, "cache-control: no-store"),
        ("", 429, ""),
        ("", 404, ""),
        ("cookie: a", 200, guessed),
        ("cookie: a", 200, "cache-control: private"),
    ] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let first = node.begin("/x", request);
        origin.answer(status, headers, "").await;
        finish(first).await;
        let requests = [(); 5].map(|()| node.begin("/x", ""));
        node.wait_for_waiters(4).await;
        origin.answer(200, FRESH, "good").await;
        for request in requests {
            assert_eq!(finish(request).await.text(), "good", "{status} {headers}");
        }
    }
}

#[tokio::test]
async fn one_waiter_takes_over_a_validation_that_got_an_error() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", STALE, "old").await;
    let (first, exchange) = (node.begin("/x", ""), origin.next().await);
    let waiters = [(); 3].map(|()| node.begin("/x", ""));
    node.wait_for_waiters(3).await;
    exchange.answer(503, "", "").await;
    assert_eq!(finish(first).await.status, 503);
    let exchange = origin.next().await;
    node.wait_for_waiters(2).await;
    exchange.answer(200, FRESH, "new").await;
    for waiter in waiters {
        assert_eq!(finish(waiter).await.text(), "new");
    }
}
