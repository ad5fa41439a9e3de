//! Slices and ranges.

use super::*;

const TAGGED: &str = "cache-control: max-age=3600 | etag: \"1\"";

fn range(part: &Range<usize>) -> String {
    format!("range: bytes={}-{}", part.start, part.end - 1)
}

#[tokio::test]
async fn a_seek_does_not_wait_for_the_running_fill() {
    let (origin, data) = (Origin::new().await, content(9 * MIB + 5, 0));
    let node = Node::new(&origin);
    let (whole, mut first) = (node.begin("/x", ""), origin.next().await);
    first.send_head(200, &format!("{TAGGED} | content-length: {}", data.len())).await;
    first.send(&data[..100]).await;
    eventually(|| whole.is_finished()).await;
    let part = 9 * MIB - 50..9 * MIB + 3;
    let (seek, second) = (node.begin("/x", &range(&part)), origin.next().await);
    assert_eq!(
        [second.header("range"), second.header("if-range")],
        [Some("bytes=8388608-9437188"), Some("\"1\"")]
    );
    second.send_part(&data, 8 * MIB..data.len(), TAGGED).await;
    assert!(finish(seek).await.is(206, &data[part]));
    first.send(&data[100..8 * MIB]).await;
    assert!(finish(whole).await.is(200, &data));
    assert_eq!(node.wait_for_bodies(5).await.len(), 5);
}

#[tokio::test]
async fn each_run_of_missing_slices_takes_one_request() {
    let (origin, data) = (Origin::new().await, content(12 * MIB, 0));
    let (node, file) = (Node::new(&origin), origin.serve(&data, TAGGED));
    let part = 5 * MIB + 7..5 * MIB + 9;
    assert!(node.get("/x", &range(&part)).await.is(206, &data[part]));
    assert!(node.get("/y", "range: bytes=-10").await.is(206, &data[12 * MIB - 10..]));
    node.wait_for_bodies(2).await;
    let node = node.restart(&origin).await;
    let whole = node.get("/x", "").await;
    assert!(whole.is(200, &data) && whole.cache_status().contains("fwd=partial"));
    assert_eq!(
        file.lock().requests,
        ["bytes=5242880-6291455", "bytes=-1048586", "bytes=0-5242879", "bytes=6291456-12582911"]
    );
}

#[tokio::test]
async fn an_evicted_slice_is_fetched_again() {
    let (origin, data) = (Origin::new().await, content(6 * MIB, 0));
    for (headers, request) in [(TAGGED, "bytes=2097152-4194303"), (FRESH, "all")] {
        let origin = if headers == TAGGED { &origin } else { &Origin::new().await };
        let (node, file) = (Node::new(origin), origin.serve(&data, headers));
        node.get("/x", "").await;
        node.wait_for_bodies(3).await;
        let (_, second) = node.zones.cache.entries.in_memory()[0].parts.state.lock().refs().remove(1);
        node.store.remove(&second).unwrap();
        assert!(node.get("/x", "").await.is(200, &data));
        assert_eq!(file.lock().requests, ["all", request]);
    }
}

#[tokio::test]
async fn a_changed_file_is_noticed_before_a_download_begins() {
    for cached in [0..1, 3 * MIB..3 * MIB + 1, 7 * MIB..7 * MIB + 1] {
        let (origin, new) = (Origin::new().await, content(8 * MIB, 1));
        let (node, file) = (Node::new(&origin), origin.serve(&content(8 * MIB, 0), TAGGED));
        node.get("/x", &range(&cached)).await;
        node.wait_for_bodies(1).await;
        file.lock().data = new.clone();
        file.lock().headers = format!("{FRESH} | etag: \"2\"");
        assert!(node.get("/x", "").await.is(200, &new));
    }
}

#[tokio::test]
async fn a_download_continues_after_the_origin_was_cut_off() {
    let (origin, data) = (Origin::new().await, content(6 * MIB, 0));
    let node = Node::new(&origin);
    let (request, mut exchange) = (node.begin("/x", ""), origin.next().await);
    exchange.send_head(200, &format!("{TAGGED} | content-length: {}", data.len())).await;
    exchange.send(&data[..100]).await;
    eventually(|| request.is_finished()).await;
    exchange.send(&data[100..3 * MIB + 9]).await;
    drop(exchange);
    let file = origin.serve(&data, TAGGED);
    assert!(finish(request).await.is(200, &data));
    assert_eq!(file.lock().requests, ["bytes=3145728-6291455"]);
}

#[tokio::test]
async fn a_200_for_a_range_is_stored_as_the_whole_file() {
    let (origin, data) = (Origin::new().await, content(8 * MIB, 0));
    let (node, file) = (Node::new(&origin), origin.serve(&data, TAGGED));
    file.lock().has_ranges = false;
    let part = 5 * MIB..5 * MIB + 9;
    assert!(node.get("/x", &range(&part)).await.is(206, &data[part]));
    assert!(node.get("/x", "").await.is(200, &data));
    assert_eq!(file.lock().requests.len(), 1);
}

#[tokio::test]
async fn parts_without_a_strong_validator_are_not_combined() {
    let (origin, data) = (Origin::new().await, content(8 * MIB, 0));
    let (node, file) = (Node::new(&origin), origin.serve(&data, &format!("{FRESH} | etag: W/\"1\"")));
    let part = 5 * MIB + 1..5 * MIB + 9;
    assert!(node.get("/x", &range(&part)).await.is(206, &data[part]));
    node.wait_for_bodies(4).await;
    assert!(node.get("/x", "").await.is(200, &data));
    assert_eq!(file.lock().requests, ["bytes=5242880-6291455", "all"]);
}

#[tokio::test]
async fn a_private_or_misplaced_part_does_not_join_a_stored_file() {
    let (origin, data) = (Origin::new().await, content(8 * MIB, 0));
    let node = Node::new(&origin);
    let request = node.begin("/x", "range: bytes=0-0");
    origin.next().await.send_part(&data, 0..2 * MIB, TAGGED).await;
    finish(request).await;
    let request = node.begin("/x", "range: bytes=7340032-");
    for _ in 0..2 {
        origin.next().await.send_part(&data, 0..9, TAGGED).await;
    }
    assert_eq!(finish(request).await.status, 502);
    let file = origin.serve(&data, "cache-control: private | etag: \"1\"");
    assert!(node.get("/x", "range: bytes=7340033-").await.is(206, &data[7 * MIB + 1..]));
    assert_eq!((node.count_stored("/x").await, file.lock().requests.len()), (0, 2));
}

#[tokio::test]
async fn a_part_for_a_credential_does_not_join_a_file_with_a_guessed_lifetime() {
    let (origin, public, personal) = (Origin::new().await, content(8 * MIB, 0), content(8 * MIB, 1));
    let (node, file) =
        (Node::new(&origin), origin.serve(&public, "last-modified: Sat, 01 Jan 2000 00:00:00 GMT"));
    node.get("/x", &range(&(0..8))).await;
    node.wait_for_bodies(1).await;
    let part = 6 * MIB..6 * MIB + 8;
    for (data, credential) in [(personal, "cookie: alice"), (public, "")] {
        file.lock().data = data.clone();
        assert!(
            node.get("/x", &format!("{} | {credential}", range(&part))).await.is(206, &data[part.clone()])
        );
    }
}

/// Begins a download whose origin sends only the first bytes.
async fn begin_download(
    node: &Node,
    origin: &Origin,
    headers: &str,
    data: &[u8],
) -> (JoinHandle<Response<Body>>, Exchange) {
    let request = node.begin("/x", "");
    let mut exchange = origin.next().await;
    exchange.send_head(200, &format!("{headers} | content-length: {}", data.len())).await;
    exchange.send(&data[..100]).await;
    eventually(|| request.is_finished()).await;
    (request, exchange)
}

#[tokio::test]
async fn a_seek_does_not_wait_after_a_validation() {
    let headers = "cache-control: public, max-age=0 | etag: W/\"1\"";
    let data = content(8 * MIB, 0);
    for credential in ["", "cookie: a=1"] {
        let origin = Origin::new().await;
        let node = Node::new(&origin);
        let _first = begin_download(&node, &origin, headers, &data).await;
        let part = 7 * MIB..7 * MIB + 9;
        let seek = node.begin("/x", &format!("{} | {credential}", range(&part)));
        origin.answer(304, headers, "").await;
        origin.next().await.send_part(&data, part.clone(), headers).await;
        assert!(finish(seek).await.is(206, &data[part]));
    }
}

#[tokio::test]
async fn a_fill_continues_after_a_short_part() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let data = content(8 * MIB, 0);
    let _first = begin_download(&node, &origin, TAGGED, &data).await;
    let seek = node.begin("/x", "range: bytes=-9");
    for start in (7 * MIB..8 * MIB).step_by(400_000) {
        let exchange = origin.next().await;
        assert_eq!(exchange.header("range").unwrap(), format!("bytes={start}-8388607"));
        exchange.send_part(&data, start..data.len().min(start + 400_000), TAGGED).await;
    }
    assert!(finish(seek).await.is(206, &data[8 * MIB - 9..]));
}

#[tokio::test]
async fn a_stalled_body_is_continued_or_fetched_again_for_the_next_client() {
    for (headers, request) in [(TAGGED, "bytes=100-199999"), (FRESH, "all")] {
        let origin = Origin::new().await;
        let limits = Limits { hang: Duration::from_millis(100), ..limits() };
        let node = Node::with(&origin, limits, Options::default());
        let data = content(200_000, 0);
        let _first = begin_download(&node, &origin, headers, &data).await;
        let file = origin.serve(&data, headers);
        let entry = node.zones.cache.entries.in_memory().remove(0);
        eventually(|| headers == TAGGED || entry.parts.state.lock().is_stalled).await;
        assert!(node.get("/x", "").await.is(200, &data));
        assert_eq!(file.lock().requests[0], request);
    }
}

#[tokio::test]
async fn a_file_in_slices_is_no_hit_once_its_cid_is_denied() {
    use pop_dag::unixfs::{ChunkingOptions, FileInput, add_content};
    let (origin, data) = (Origin::new().await, content(6 * MIB, 0));
    let (node, file) = (Node::new(&origin), origin.serve(&data, TAGGED));
    node.get("/x", "").await;
    node.wait_for_bodies(3).await;
    let input = FileInput { reader: &mut &data[..], name: None, size: None };
    let whole =
        add_content(input, &ChunkingOptions::default(), &mut pop_dag::MemoryBlocks::new(), &mut |_| {});
    let plan = pop_store::DenialPlan::new(whole.unwrap().cid, vec![node.store.clone()]).unwrap();
    node.store.deny(&plan, 0).unwrap();
    assert!(node.get("/x", "").await.is(410, b"this file was removed\n"));
    assert_eq!(file.lock().requests, ["all", "all"]);
}
