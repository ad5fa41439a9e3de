//! Options of a zone: compression, names, and headers for the origin.

use super::cluster::cluster;
use super::policies::{set_policy, start};
use super::*;

const TEXT: &str =
    "cache-control: max-age=3600 | content-type: text/css | etag: \"1\" | accept-ranges: bytes";

fn gunzip(answer: &Answer) -> String {
    std::io::read_to_string(flate2::read::GzDecoder::new(&answer.body.as_ref().unwrap()[..])).unwrap()
}

#[tokio::test]
async fn text_is_compressed_once_and_ranges_are_plain() {
    let ((origin, node), text) = (start("{'compress': true}").await, "a { color: red }\n".repeat(9000));
    let file = origin.serve(&text.clone().into(), TEXT);
    let range = node.get("/x", "accept-encoding: gzip | range: bytes=4-8").await;
    assert_eq!((range.status, range.text(), range.headers["etag"].as_bytes()), (206, "color", &b"\"1\""[..]));
    for status in ["pop; fwd=vary-miss; fwd-status=200; stored", "pop; hit"] {
        let packed = node.get("/x", "accept-encoding: gzip").await;
        let values = ["cache-status", "content-encoding", "etag", "vary"].map(|name| &packed.headers[name]);
        assert_eq!(values, [status, "gzip", "W/\"1\"", "Accept-Encoding"]);
        assert_eq!(packed.headers["content-length"], packed.body.as_ref().unwrap().len().to_string());
        assert!(gunzip(&packed) == text && !packed.headers.contains_key("pop-compressed"));
    }
    assert_eq!(node.get("/x", "accept-encoding: gzip | if-none-match: W/\"1\"").await.status, 304);
    assert_eq!(node.get("/x", "accept-encoding: gzip, br").await.headers["content-encoding"], "br");
    assert!(node.get("/x", "").await.is(200, text.as_bytes()));
    assert_eq!(file.lock().requests.len(), 3);
}

#[tokio::test]
async fn the_origin_validates_a_compressed_body_with_its_own_tag() {
    let ((origin, node), text) = (start("{'compress': true}").await, "text ".repeat(100));
    let first = node.begin("/x", "accept-encoding: gzip");
    origin.answer(200, &format!("{STALE} | content-type: text/html"), &text).await;
    finish(first).await;
    let second = node.begin("/x", "accept-encoding: gzip");
    assert!(
        origin.answer(304, &format!("{FRESH} | vary: Origin"), "").await.contains("if-none-match: \"1\"")
    );
    let second = finish(second).await;
    assert_eq!((gunzip(&second), second.headers.get_all("vary").iter().count()), (text, 2));
}

#[tokio::test]
async fn only_stored_plain_text_is_compressed() {
    let (origin, node) = start("{'compress': true}").await;
    for (number, (headers, size)) in [
        ("cache-control: private | content-type: text/html", 1000),
        ("cache-control: max-age=60, no-transform | content-type: text/html", 1000),
        ("cache-control: max-age=60 | content-type: image/png", 1000),
        ("cache-control: max-age=60 | content-type: text/html | content-encoding: gzip", 1000),
        ("cache-control: max-age=60 | content-type: text/html | pop-compressed: yes | etag: \"1\"", 10),
    ]
    .into_iter()
    .enumerate()
    {
        let request = node.begin(&format!("/{number}"), "accept-encoding: br, gzip");
        origin.answer(200, headers, &"a".repeat(size)).await;
        let answer = finish(request).await;
        assert_eq!(answer.text().len(), size, "{headers}");
        assert!(answer.headers.get("etag").is_none_or(|tag| tag == "\"1\""));
    }
}

#[tokio::test]
async fn a_name_has_its_own_responses_only_if_the_origin_learns_it() {
    let (origin, node) = start("{'aliases': ['b.example']}").await;
    let request = node.begin("http://b.example/x", "");
    assert!(origin.answer(200, FRESH, "one").await.contains("x-forwarded-host: a.example\r"));
    finish(request).await;
    assert_eq!(node.get("/x", "").await.text(), "one");
    node.zones.purge("b.example", &[PurgeScope::All]).await.unwrap();
    assert_eq!(node.count_stored("/x").await, 0);

    let (nodes, _) = cluster(&origin, limits());
    nodes.iter().for_each(|node| set_policy(node, &origin, "{'aliases': ['b.example'], 'host': 'keep'}"));
    for host in ["a.example", "b.example"] {
        let request = nodes[0].begin(&format!("http://{host}/x"), "");
        assert!(origin.answer(200, FRESH, host).await.contains(&format!("\nhost: {host}\r")));
        finish(request).await;
        for node in &nodes {
            assert_eq!(node.get(&format!("http://{host}/x"), "").await.text(), host);
        }
    }
    let change = nodes[1].send("POST http://b.example/x", "", "");
    origin.answer(200, "", "").await;
    finish(change).await;
    for node in &nodes {
        assert!(node.zones.explain("b.example/x").await.unwrap().stored.is_empty());
    }
}

#[tokio::test]
async fn the_most_exact_zone_answers() {
    let node = Node::new(&Origin::new().await);
    let zones = [
        "a.example=http://root",
        "a.example=http://api;path=/api",
        "a.example=http://s;path=/s",
        "*.example=http://any",
        "*.b.example=http://b",
    ];
    node.zones.set_policies(r#"{"a.example": {"aliases": ["c.example"]}}"#.parse().unwrap());
    node.zones.set_zones(&zones.map(|zone| zone.parse().unwrap()));
    super::guards::protect(&node, "{'path': '/s/*', 'signed': true}");
    for (url, expected) in [
        ("a.example/apis", Some("http://root/apis")),
        ("a.example/api/x", Some("http://api/x")),
        ("x.y.example/api/x", Some("http://any/api/x")),
        ("x.b.example/x", Some("http://b/x")),
        ("b.example/x", Some("http://any/x")),
        ("example/x", None),
        ("a.example/s/x", Some("http://s/x")),
        ("c.example/s/x?expires=1&signature=2", Some("http://s/x")),
    ] {
        assert_eq!(
            node.zones.explain(url).await.ok().map(|found| found.origin_url).as_deref(),
            expected,
            "{url}"
        );
    }
}

#[tokio::test]
async fn the_zones_of_one_host_are_purged_and_removed_apart() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let zones = ["", ";path=/api"].map(|path| format!("a.example={}{path}", origin.url()).parse().unwrap());
    node.zones.set_zones(&zones);
    node.fill(&origin, "/x", FRESH, "").await;
    for (name, scope) in
        [("a.example/api", PurgeScope::All), ("a.example", PurgeScope::Path("/api/x".into()))]
    {
        node.fill(&origin, "/api/x", FRESH, "").await;
        node.zones.purge(name, &[scope]).await.unwrap();
        assert_eq!([node.count_stored("/x").await, node.count_stored("/api/x").await], [1, 0]);
    }
    let labels: Vec<_> = node.zones.stats().into_iter().map(|zone| zone.label).collect();
    assert_eq!(labels, ["a.example/api/", "a.example"]);
    node.zones.replace_zones(&zones[..1]).await;
    assert_eq!(node.count_stored("/x").await, 1);
}

#[tokio::test]
async fn the_origin_gets_the_headers_of_the_zone_or_no_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}# ours\r\nAuthorization: Bearer a #b\r\n").unwrap();
    let policy =
        format!("{{'request_headers': ['X-A: 1'], 'request_headers_file': '{}'}}", file.path().display());
    let (origin, node) = start(&policy).await;
    let request = node.begin("/x", "x-a: 2");
    let head = origin.answer(200, FRESH, "").await;
    assert!(
        head.contains("authorization: Bearer a #b\r") && head.contains("x-a: 1") && !head.contains("x-a: 2")
    );
    finish(request).await;
    let anonymous = node.fill(&origin, "/x", FRESH, "").await;
    assert_eq!(anonymous.cache_status(), "pop; fwd=uri-miss; fwd-status=200; stored");
    assert_eq!(finish(node.send("TRACE /x", "", "")).await.status, 405);

    std::fs::write(&file, "hunter2").unwrap();
    set_policy(&node, &origin, &policy);
    assert_eq!([node.get("/x", "").await.status, node.get("/y", "").await.status], [200, 502]);
    let error = node.zones.stats()[0].origin_error.clone().unwrap();
    assert!(error.contains("line 1") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn a_range_that_the_client_has_signed_is_never_changed() {
    let (origin, data) = (Origin::new().await, content(7 * MIB, 1));
    let (node, file) =
        (Node::new(&origin), origin.serve(&data, "cache-control: public, max-age=60 | etag: \"1\""));
    let signed = async |start: usize| {
        let headers =
            format!("authorization: AWS4 SignedHeaders=host;range | range: bytes={start}-{}", start + 9);
        assert!(node.get("/x", &headers).await.is(206, &data[start..start + 10]));
    };
    signed(5).await;
    node.get("/x", "range: bytes=0-9").await;
    node.wait_for_bodies(1).await;
    signed(6_000_000).await;
    signed(5).await;
    assert_eq!(file.lock().requests, ["bytes=5-14", "bytes=0-2097151", "bytes=6000000-6000009"]);
}

#[tokio::test]
async fn no_other_option_changes_the_timeout() {
    let repo = tempfile::tempdir().unwrap();
    let store = Store::open(repo.path(), Options::default()).unwrap();
    let records = Records::open(store.state(), Pool::new(), Default::default()).unwrap();
    let zones = Zones::new(store, Pool::new(), records).unwrap();
    for (policy, seconds) in [
        ("{}", 60),
        (r#"{"compress": true}"#, 60),
        (r#"{"timeout": "90s"}"#, 90),
        (r#"{"kind": "pypi"}"#, 25),
    ] {
        zones.set_policies(format!(r#"{{"a.example": {policy}}}"#).parse().unwrap());
        zones.set_zones(&["a.example=http://127.0.0.1:1".parse().unwrap()]);
        let handler = zones.find(|_| true).unwrap();
        assert_eq!(zones.cache.upstream.silence(&handler.zone), Duration::from_secs(seconds), "{policy}");
    }
}
