//! Ranges at mirrors, which get that part or an error.

use super::mirrors::{COMMIT, OURS, digest, start, to_mirror};
use super::*;

/// Returns each kind with the path of a file, and the headers that its origin sends for it.
fn files(data: &Bytes) -> [(&'static str, String, String); 4] {
    let commit = format!("x-repo-commit: {COMMIT}");
    [
        (
            "huggingface",
            "/o/n/resolve/main/w".to_owned(),
            format!("{commit} | x-linked-etag: {}", &digest(data)[7..]),
        ),
        ("huggingface", "/o/n/resolve/main/w".to_owned(), format!("{commit} | etag: \"1\"")),
        ("oci", format!("/v2/a/blobs/{}", digest(data)), String::new()),
        ("pypi", "/p/a.whl".to_owned(), "etag: W/\"1\"".to_owned()),
    ]
}

async fn assert_part(node: &Node, path: &str, range: &str, data: &Bytes, part: Range<usize>) {
    let answer = node.get(path, &format!("{OURS} | range: bytes={range}")).await;
    assert!(answer.is(206, &data[part.clone()]), "{path} {range}: {} {:?}", answer.status, answer.headers);
    assert_eq!(
        answer.headers["content-range"],
        format!("bytes {}-{}/{}", part.start, part.end - 1, data.len())
    );
    assert_eq!(answer.headers["content-length"], part.len().to_string());
}

#[tokio::test]
async fn a_range_gets_its_part_whatever_the_store_and_the_origin_can_do() {
    for (size, has_ranges) in [(3 * MIB, true), (3 * MIB, false), (9 * MIB, true), (9 * MIB, false)] {
        let data = content(size, 0);
        for (kind, path, headers) in files(&data) {
            let origin = Origin::new().await;
            let node = to_mirror(Node::with(&origin, limits(), storage::small_store()), &origin, kind);
            origin.serve(&data, &headers).lock().has_ranges = has_ranges;
            assert_part(&node, &path, "2000000-", &data, 2_000_000..size).await;
            assert_part(&node, &path, "5-9", &data, 5..10).await;
            assert_part(&node, &path, "-7", &data, size - 7..size).await;
        }
    }
}

#[tokio::test]
async fn a_range_far_ahead_of_a_fetch_is_cut_from_a_whole_response() {
    let ((origin, node), data) = (start("pypi").await, content(5 * MIB, 0));
    let (whole, mut stalled) = (node.begin("/p/a.whl", OURS), origin.next().await);
    stalled.send_head(200, &format!("content-length: {}", data.len())).await;
    stalled.send(&data[..100]).await;
    eventually(|| whole.is_finished()).await;
    origin.serve(&data, "").lock().has_ranges = false;
    assert_part(&node, "/p/a.whl", "5000000-", &data, 5_000_000..data.len()).await;
}

#[tokio::test]
async fn a_range_of_a_body_without_a_declared_length_gets_its_part() {
    let ((origin, node), data) = (start("pypi").await, content(2 * MIB, 0));
    let request = node.begin("/p/a.whl", &format!("{OURS} | range: bytes=7-"));
    let mut exchange = origin.next().await;
    exchange.send_head(200, "").await;
    exchange.send(&data[..MIB]).await;
    eventually(|| {
        node.zones.cache.entries.in_memory().iter().any(|entry| entry.parts.state.lock().readers > 0)
    })
    .await;
    exchange.send(&data[MIB..]).await;
    drop(exchange);
    assert!(finish(request).await.is(206, &data[7..]));
}

#[tokio::test]
async fn a_range_that_cannot_be_sent_is_an_error() {
    let data = content(100, 0);
    for (kind, path, headers) in files(&data) {
        let (origin, node) = start(kind).await;
        origin.serve(&data, &headers);
        let tag = node.get(&path, OURS).await.headers["etag"].to_str().unwrap().to_owned();
        for (request, status) in [
            (format!("range: bytes=5- | if-range: {tag}"), 206),
            ("range: bytes=5- | if-range: \"other\"".to_owned(), 412),
            ("range: bytes=5- | if-range: Thu, 01 Jan 2026 00:00:00 GMT".to_owned(), 412),
            ("if-range: \"other\"".to_owned(), 200),
            ("range: bytes=100-".to_owned(), 416),
            ("range: bytes=1-2,5-6".to_owned(), 400),
            ("range: bytes=9-1".to_owned(), 400),
            ("range: lines=1-".to_owned(), 400),
        ] {
            assert_eq!(
                node.get(&path, &format!("{OURS} | {request}")).await.status,
                status,
                "{kind} {request}"
            );
        }
    }
}

#[tokio::test]
async fn an_index_and_an_empty_file_obey_a_range_too() {
    for (path, body, status, expected) in [("/simple/a/", "index", 206, "dex"), ("/p/a.whl", "", 416, "")] {
        let (origin, node) = start("pypi").await;
        let request = node.begin(path, &format!("{OURS} | range: bytes=2-"));
        origin.answer(200, "", body).await;
        assert!(finish(request).await.is(status, expected.as_bytes()), "{path}");
    }
}

#[tokio::test]
async fn a_part_in_place_of_a_whole_file_is_an_error() {
    let (origin, node) = start("pypi").await;
    let request = node.begin("/p/a.whl", OURS);
    origin.answer(206, "content-range: bytes 0-4/9", "short").await;
    assert_eq!(finish(request).await.status, 502);
}

#[tokio::test]
async fn a_relayed_range_begins_at_the_wanted_byte_or_fails() {
    let pointer = format!("x-repo-commit: {COMMIT} | etag: \"1\"");
    for (status, headers, body, expected) in [
        (200, "", "weights", Some("ghts")),
        (206, "content-range: bytes 1-6/7", "eights", Some("ghts")),
        (206, "content-range: bytes 4-6/7", "hts", None),
    ] {
        let (origin, node) = start("huggingface").await;
        let request =
            node.begin("/o/n/resolve/main/w", &format!("{OURS} | authorization: a | range: bytes=3-"));
        origin.answer(401, "", "").await;
        origin.answer(200, &pointer, "").await;
        origin.answer(status, headers, body).await;
        let answer = finish(request).await;
        assert!(expected.map_or(answer.status == 502, |part| answer.is(206, part.as_bytes())), "{answer:?}");
    }
}

#[tokio::test]
async fn a_client_that_verifies_nothing_cannot_resume_after_wrong_bytes() {
    let ((origin, node), right) = (start("huggingface").await, content(3 * MIB, 0));
    let [(_, path, headers), ..] = files(&right);
    let file = origin.serve(&content(3 * MIB, 1), &headers);
    assert!(node.get(&path, OURS).await.body.is_none_or(|body| body.len() != right.len()));
    file.lock().data = right.clone();
    assert_eq!(node.get(&path, &format!("{OURS} | range: bytes=2000000-")).await.status, 409);
    assert!(node.get(&path, OURS).await.is(200, &right));
}

#[tokio::test]
async fn encoded_bytes_never_pass_for_the_file() {
    let data = content(100, 0);
    // The encoding of the whole file unless that fails, and the status of a range.
    let expected = [(None, 502), (Some("gzip"), 502), (Some(""), 206), (Some("gzip"), 206)];
    for ((kind, path, headers), (encoding, range_status)) in files(&data).into_iter().zip(expected) {
        let (origin, node) = start(kind).await;
        origin.serve(&data, &format!("{headers} | content-encoding: gzip"));
        for _ in 0..2 {
            let answer = node.get(&path, OURS).await;
            let sent = answer.headers.get("content-encoding").map_or("", |name| name.to_str().unwrap());
            assert_eq!(answer.is(200, &data).then_some(sent), encoding, "{kind} {headers}");
        }
        let part = node.get(&path, &format!("{OURS} | range: bytes=5-")).await;
        assert_eq!(part.status, range_status, "{kind} {headers}");
    }
}
