//! Single requests: keys, forwarded headers, validation, other methods and purges.

use super::*;

#[tokio::test]
async fn a_hit_has_an_age_and_answers_ranges_and_conditions() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let miss = node.fill(&origin, "/x", &format!("{FRESH} | age: 7 | etag: \"1\""), "hello").await;
    assert_eq!((miss.text(), miss.cache_status()), ("hello", "pop; fwd=uri-miss; fwd-status=200; stored"));
    for (line, headers, status, body) in [
        ("GET /x", "cache-control: no-cache", 200, "hello"),
        ("HEAD /x", "", 200, ""),
        ("GET /x", "range: bytes=1-2", 206, "el"),
        ("GET /x", "range: bytes=1-2 | if-range: \"0\"", 200, "hello"),
        ("GET /x", "if-none-match: \"1\"", 304, ""),
    ] {
        let hit = finish(node.send(line, headers, "")).await;
        assert_eq!((hit.status, hit.text(), hit.cache_status()), (status, body, "pop; hit"), "{headers}");
        assert!(hit.headers["age"].to_str().unwrap().parse::<u64>().unwrap() >= 7);
    }
    assert_eq!(node.get("/x", "range: bytes=5-").await.headers["content-range"], "bytes */5");
    let stats = node.zones.stats().remove(0);
    assert_eq!((stats.requests, stats.hits, stats.saved.get(), stats.origin_requests), (7, 6, 12, 1));
}

#[tokio::test]
async fn host_scheme_path_and_query_are_the_key_and_are_sent_unchanged() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.zones.set_zones(&["a", "b"].map(|host| format!("{host}.example={}", origin.url()).parse().unwrap()));
    let urls =
        ["/x?a&b", "/x?b&a", "/%78?a&b", "/y/../x?a&b", "https://a.example/x?a&b", "http://b.example/x?a&b"];
    for url in urls {
        let request = node.begin(url, "");
        let head = origin.answer(200, FRESH, url).await;
        assert!(head.starts_with(&format!("GET {} ", url.rsplit(".example").next().unwrap())), "{head}");
        finish(request).await;
    }
    for url in urls {
        assert_eq!(node.get(url, "").await.text(), url);
    }
}

#[tokio::test]
async fn clients_cannot_send_what_changes_a_response_but_not_its_key() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let forged = "host: evil | forwarded: host=evil | x-forwarded-host: evil | x_forwarded_host: evil | x-original-url: /evil \
        | true-client-ip: evil | cf-connecting-ip: evil | x-client-ip: evil | pop-zone: evil | connection: x-hop | x-hop: evil | content-length: 4 | cookie: a=1 | cookie: b=2";
    let _request = node.send("GET /x", forged, "");
    let exchange = origin.next().await;
    assert!(
        !exchange.head.contains("evil") && exchange.header("content-length").is_none(),
        "{}",
        exchange.head
    );
    let sent = ["x-forwarded-host", "x-forwarded-for", "cookie"].map(|name| exchange.header(name).unwrap());
    assert_eq!(sent, ["a.example", "192.0.2.1", "a=1; b=2"]);
    let circle = format!("cdn-loop: other, {}", exchange.header("cdn-loop").unwrap());
    assert_eq!(node.get("/x", &circle).await.status, 508);
}

#[tokio::test]
async fn a_zone_with_a_path_maps_urls_and_cannot_be_left() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.zones.set_zones(&[format!("debian={}/pub/;path=/debian/", origin.url()).parse().unwrap()]);
    assert!(routing::find_route(&node.zones, "any", "/other").is_none());
    let request = node.begin("http://any/debian/dists", "");
    let head = origin.answer(301, &format!("location: {}/pub/dists/", origin.url()), "").await;
    assert!(head.starts_with("GET /pub/dists "), "{head}");
    assert_eq!(finish(request).await.headers["location"], "/debian/dists/");
    for path in
        ["/debian/../secret", "/debian/%2E%2e/secret", "/debian/a/..%2f..%5csecret", "/debian/..;/secret"]
    {
        assert_eq!(node.get(path, "").await.status, 400, "{path}");
    }
}

#[tokio::test]
async fn a_304_renews_the_entry_unless_its_tag_differs() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", STALE, "old").await;
    let request = node.begin("/x", "");
    assert!(origin.answer(304, &format!("{FRESH} | new: 1"), "").await.contains("if-none-match: \"1\""));
    assert_eq!(finish(request).await.cache_status(), "pop; fwd=stale; fwd-status=304; stored");
    let hit = node.get("/x", "").await;
    assert_eq!((hit.text(), hit.headers.contains_key("new")), ("old", true));
    let request = node.begin("/x", "trusted: 1 | cache-control: no-cache");
    origin.answer(304, "etag: \"2\"", "").await;
    assert!(!origin.answer(200, FRESH, "new").await.contains("if-none-match"));
    assert_eq!((finish(request).await.text(), node.count_stored("/x").await), ("new", 1));
}

#[tokio::test]
async fn a_cookie_in_a_304_reaches_only_its_client() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", STALE, "old").await;
    let request = node.begin("/x", "");
    origin.answer(304, &format!("{FRESH} | set-cookie: secret"), "").await;
    assert_eq!(finish(request).await.headers["set-cookie"], "secret");
    let explanation = node.zones.explain("https://a.example/x").await.unwrap();
    assert_eq!(explanation.reason.as_deref(), Some("the response has `Set-Cookie`"));
}

#[tokio::test]
async fn stale_responses_are_served_during_one_revalidation() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", &format!("{STALE} | cache-control: stale-while-revalidate=3600"), "old").await;
    for _ in 0..3 {
        assert_eq!(node.get("/x", "").await.cache_status(), "pop; hit; detail=stale");
    }
    origin.answer(200, FRESH, "new").await;
    eventually(|| node.zones.cache.tasks.is_empty()).await;
    assert_eq!((node.get("/x", "").await.text(), node.zones.stats()[0].origin_requests), ("new", 2));
}

#[tokio::test]
async fn eight_variants_are_kept() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    for variant in 0..10 {
        let request = node.begin("/x", &format!("v: {variant}"));
        origin.answer(200, &format!("{FRESH} | vary: v"), &variant.to_string()).await;
        finish(request).await;
    }
    assert_eq!((node.count_stored("/x").await, node.get("/x", "v: 2").await.text()), (8, "2"));
}

#[tokio::test]
async fn other_methods_are_streamed_and_invalidate_on_success() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    node.fill(&origin, "/x", FRESH, "old").await;
    for (method, status, stored) in [("OPTIONS", 200, 1), ("POST", 500, 1), ("PUT", 204, 0)] {
        let (request, mut body) = (node.send(&format!("{method} /x"), "content-length: 4", "data"), [0; 4]);
        let mut exchange = origin.next().await;
        exchange.stream.read_exact(&mut body).await.unwrap();
        assert_eq!(&body, b"data");
        exchange.answer(status, "", "").await;
        assert_eq!(
            (finish(request).await.status, node.count_stored("/x").await),
            (status, stored),
            "{method}"
        );
    }
}

#[tokio::test]
async fn a_purge_ignores_a_fragment() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    for scope in [PurgeScope::Path("/f#top".into()), PurgeScope::Prefix("/f#top".into())] {
        node.fill(&origin, "/f", FRESH, "").await;
        assert_eq!(node.count_stored("/f").await, 1);
        node.purge(scope).await;
        assert_eq!(node.count_stored("/f").await, 0);
    }
}

#[tokio::test]
async fn purges_select_paths_prefixes_groups_or_all() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let targets = ["/a%20b?v=1", "/img/1", "/grouped", "/other"];
    for target in targets {
        let groups = if target == "/grouped" { "\"x\", \"y\"" } else { "\"x\"" };
        node.fill(&origin, target, &format!("{FRESH} | cache-groups: {groups}"), "").await;
    }
    let scopes = [
        PurgeScope::Path("/a b".into()),
        PurgeScope::Prefix("/img/".into()),
        PurgeScope::Group("y".into()),
        PurgeScope::All,
    ];
    for (purged, scope) in scopes.into_iter().enumerate() {
        node.purge(scope).await;
        for (index, target) in targets.into_iter().enumerate() {
            assert_eq!(
                node.count_stored(target).await,
                usize::from(index > purged),
                "{target} after {purged}"
            );
        }
    }
    node.fill(&origin, "/other", FRESH, "").await;
    assert_eq!(node.count_stored("/other").await, 1);
    assert!(node.zones.purge("a.example", &[PurgeScope::Path("other".into())]).await.is_err());
    assert!(node.zones.purge("b.example", &[PurgeScope::All]).await.is_err());
}

#[tokio::test]
async fn a_fetch_in_progress_undoes_neither_a_purge_nor_a_change() {
    let origin = Origin::new().await;
    let node = Node::new(&origin);
    let (purged, purged_exchange) = (node.begin("/purged", ""), origin.next().await);
    let (changed, changed_exchange) = (node.begin("/changed", ""), origin.next().await);
    node.purge(PurgeScope::Path("/purged".into())).await;
    let change = node.send("DELETE /changed", "", "");
    origin.answer(200, "", "").await;
    finish(change).await;
    for (request, exchange, target) in
        [(purged, purged_exchange, "/purged"), (changed, changed_exchange, "/changed")]
    {
        exchange.answer(200, FRESH, "old").await;
        assert_eq!((finish(request).await.text(), node.count_stored(target).await), ("old", 0));
    }
}
