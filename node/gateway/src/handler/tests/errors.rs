//! Error responses and how long caches store them.

use super::*;

#[tokio::test]
async fn missing_content_is_a_404_or_a_412_with_only_if_cached() {
    let SampleContent { blocks, root, .. } = sample_content();
    let state = gateway(blocks);
    let gone = "bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy";
    let only = [("Cache-Control", "max-age=0, only-if-cached")];
    let (status, headers, _) = get(&state, "GET", &format!("/ipfs/{gone}"), &[]).await;
    assert_eq!((status.as_u16(), header_text(&headers, "cache-control").as_str()), (404, "no-store"));
    for method in ["GET", "HEAD"] {
        let (status, headers, body) = get(&state, method, &format!("/ipfs/{gone}"), &only).await;
        assert_eq!((status.as_u16(), body.len()), (412, 0));
        assert_eq!(header_text(&headers, "cache-control"), "no-store");
        for name in ["content-type", "etag", "x-ipfs-path", "x-ipfs-roots"] {
            assert!(!headers.contains_key(name), "{name}");
        }
        assert_eq!(get(&state, method, &format!("/ipfs/{root}/a.txt"), &only).await.0, 200);
    }
    // A verified directory will never contain this entry.
    let (status, headers, body) = get(&state, "GET", &format!("/ipfs/{root}/nope/x"), &only).await;
    assert_eq!(
        (status.as_u16(), header_text(&headers, "cache-control").as_str()),
        (404, "public, max-age=86400")
    );
    assert!(String::from_utf8(body).unwrap().contains("nope"));
}

#[tokio::test]
async fn errors_are_text_html_or_json_by_accept() {
    let state = gateway(MemoryBlocks::new());
    let cases = [
        ("*/*", "text/plain; charset=utf-8", "invalid path"),
        ("text/html", "text/html; charset=utf-8", "<!DOCTYPE html>"),
        ("application/json", "application/json", "\"status\":400"),
    ];
    for (accept, kind, part) in cases {
        let (status, headers, body) = get(&state, "GET", "/ipfs/%3Cb%3Ex", &[("Accept", accept)]).await;
        let body = String::from_utf8(body).unwrap();
        assert_eq!((status.as_u16(), header_text(&headers, "content-type").as_str()), (400, kind));
        assert!(body.contains(part), "{body}");
        assert!(accept != "text/html" || !body.contains("<b>"), "{body}");
        assert_eq!(header_text(&headers, "cache-control"), "public, max-age=3600");
        assert_eq!(header_text(&headers, "vary"), "Accept");
    }
}

#[tokio::test]
async fn errors_caused_by_a_header_are_not_cached() {
    let state = gateway(MemoryBlocks::new());
    let cases = [("Service-Worker", "script"), ("Host", "a/b"), ("Host", "a:b"), ("X-Forwarded-Host", "a b")];
    for header in cases {
        let (status, headers, _) = get(&state, "GET", "/ipfs/bafkqaaa", &[header]).await;
        assert_eq!(
            (status.as_u16(), header_text(&headers, "cache-control").as_str()),
            (400, "no-store"),
            "{header:?}"
        );
    }
    let mut sent = request("GET", "/ipfs/bafkqaaa", &[]);
    sent.headers_mut().append("host", "b".parse().unwrap());
    let response = handle(Arc::clone(&state), sent, Peer::at(Ipv4Addr::LOCALHOST)).await;
    assert_eq!(header_text(response.headers(), "cache-control"), "no-store");
    // `Accept` adds parameters to the format in the query, so responses vary by it.
    let path = "/ipfs/bafkqaaa?format=car";
    for (accept, vary) in
        [("application/vnd.ipld.car; dups=y", "Accept"), ("application/vnd.ipld.car", ""), ("*/*", "")]
    {
        let (_, headers, _) = get(&state, "GET", path, &[("Accept", accept)]).await;
        assert_eq!(header_text(&headers, "vary"), vary, "{accept}");
    }
}

#[tokio::test]
async fn errors_are_cached_while_they_stay_valid() {
    let SampleContent { mut blocks, root, .. } = sample_content();
    let broken = Block::of(Codec::DagPb, b"\xff".to_vec().into());
    let [malformed, away] = [*broken.cid(), *Block::of(Codec::Raw, b"away".to_vec().into()).cid()];
    blocks.insert(broken);
    let value = Block::of(Codec::DagCbor, b"\xa1\x61a\x01".to_vec().into());
    let map = *value.cid();
    blocks.insert(value);
    let open = gateway_with(settings(), blocks.clone());
    let trustless = gateway_with(GatewaySettings { serves: ServedFormats::Trustless, ..settings() }, blocks);
    let page = [("Accept", "text/html")];
    let cases = [
        (&open, "/ipfs/x".to_owned(), 400, "public, max-age=3600"),
        (&open, format!("/ipfs/{root}?format=x"), 400, "public, max-age=3600"),
        // The host name may get a site.
        (&open, "/favicon.ico".to_owned(), 404, "no-store"),
        (&open, format!("/ipfs/{root}/nope"), 404, "public, max-age=86400"),
        (&open, format!("/ipfs/{away}"), 404, "no-store"),
        (&open, "/ipns/en.wikipedia-on-ipfs.org".to_owned(), 404, "no-store"),
        (&open, format!("/ipfs/{root}/a.txt?format=cbor"), 406, "public, max-age=3600"),
        (&open, format!("/ipfs/{malformed}"), 422, "max-age=3600"),
        (&open, format!("/ipfs/{map}/a"), 501, "no-store"),
        (&open, format!("/{}", "a".repeat(9000)), 414, "no-store"),
        // The operator may change the setting.
        (&trustless, format!("/ipfs/{root}/a.txt"), 406, "no-store"),
        (&trustless, format!("/ipfs/{root}/a.txt?format=raw"), 406, "no-store"),
    ];
    for (state, path, status, kept) in cases {
        for method in ["GET", "HEAD"] {
            let (found, headers, _) = get(state, method, &path, &page).await;
            assert_eq!(
                (found.as_u16(), header_text(&headers, "cache-control").as_str()),
                (status, kept),
                "{path}"
            );
            assert_eq!(header_text(&headers, "vary"), "Accept", "{path}");
        }
    }
}
