//! Sites: paths, headers, compressed copies, earlier deploys and missing blocks.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pop_server::hosts::{FallbackRoot, SiteVersion};
use pop_web_rules::RetrievalError;

use super::*;
use crate::testing::hosting::{self, HostingContent};

const REVALIDATE: &str = "public, max-age=0, must-revalidate";

/// Adds a directory tree. A file is given as `PATH=CONTENT`, or as a path that is also its content.
fn tree(files: &[&str], blocks: &mut MemoryBlocks) -> Cid {
    let (mut entries, mut below) = (Vec::new(), BTreeMap::<_, Vec<String>>::new());
    for file in files {
        let (path, content) = file.split_once('=').unwrap_or((file, file));
        match path.split_once('/') {
            Some((directory, rest)) => below.entry(directory).or_default().push(format!("{rest}={content}")),
            None => entries.push((path, dag::raw(content.as_bytes(), blocks))),
        }
    }
    for (name, files) in below {
        entries.push((name, tree(&files.iter().map(String::as_str).collect::<Vec<_>>(), blocks)));
    }
    dag::dir(&entries, blocks)
}

fn version(root: Cid) -> SiteVersion {
    SiteVersion::new(root)
}

/// Returns a public gateway, which serves only verifiable formats by CID and retrieves for no client.
fn serve(version: SiteVersion, blocks: MemoryBlocks) -> (Arc<GatewayState>, Arc<HostingContent>) {
    let content = HostingContent::new(blocks, Some(hosting::site(version)));
    let settings = GatewaySettings { serves: ServedFormats::Trustless, ..settings() };
    (Arc::new(hosting::gateway(settings, &content)), content)
}

fn site(files: &[&str]) -> Arc<GatewayState> {
    let mut blocks = MemoryBlocks::new();
    serve(version(tree(files, &mut blocks)), blocks).0
}

/// Returns the status with the location or the body, and the headers.
async fn ask(
    state: &Arc<GatewayState>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> (String, HeaderMap) {
    let (status, headers, body) =
        get(state, method, path, &[&[("host", "WWW.example.:80")], headers].concat()).await;
    let text = if headers.contains_key("location") {
        header_text(&headers, "location")
    } else {
        String::from_utf8(body).unwrap()
    };
    (format!("{} {}", status.as_u16(), text.trim()), headers)
}

#[tokio::test]
async fn paths_lead_to_files_redirects_and_error_pages() {
    let rules = "_redirects=/old/* /docs/:splat 302\n/app/* /about 200\n/gone /about.html 410\n/leak /_headers 200\n/about /x";
    let state = site(&[
        "index.html",
        "about.html",
        "404.html",
        "docs/index.html",
        "docs/404.html",
        "both.html",
        "both/index.html",
        "img/a b.png",
        "ipfs/x",
        "_headers=",
        rules,
    ]);
    // The second round is answered from the caches.
    for _ in 0..2 {
        for (path, expected) in [
            ("/", "200 index.html"),
            ("/?format=car&download=true&uri=ipfs://bafkqaaa", "200 index.html"),
            ("/about", "200 about.html"),
            ("/about.html", "200 about.html"),
            ("/about/?a", "301 /about?a"),
            ("//docs", "301 /docs/"),
            ("/docs/", "200 docs/index.html"),
            ("/both", "200 both.html"),
            ("/both/", "200 both/index.html"),
            ("/img/a%20b.png", "200 img/a b.png"),
            ("/ipfs/x", "200 ipfs/x"),
            ("/img/", "404 404.html"),
            ("/docs/a/b/c", "404 docs/404.html"),
            ("/_headers", "404 404.html"),
            ("/%5Fredirects/", "404 404.html"),
            ("/leak", "404 404.html"),
            ("/old/a?b=1", "302 /docs/a?b=1"),
            ("/app/x/y", "200 about.html"),
            ("/gone", "410 about.html"),
        ] {
            let (answer, headers) = ask(&state, "GET", path, &[]).await;
            assert_eq!(
                (answer.as_str(), header_text(&headers, "cache-control").as_str()),
                (expected, REVALIDATE),
                "{path}"
            );
            for name in ["access-control-allow-origin", "content-security-policy", "content-disposition"] {
                assert!(!headers.contains_key(name), "{path} {name}");
            }
        }
    }
    assert_eq!(ask(&site(&["a"]), "GET", "/", &[]).await.0, "404 not found");
    assert_eq!(ask(&state, "POST", "/", &[]).await.0, "405 method not allowed");
    assert!(ask(&state, "GET", "/a/../_headers", &[]).await.0.starts_with("400"));
}

#[tokio::test]
async fn a_deploy_is_visible_in_the_next_conditional_request() {
    let mut blocks = MemoryBlocks::new();
    let [old, new] =
        [&["index.html=old"][..], &["index.html=new", "a.html"]].map(|files| tree(files, &mut blocks));
    let (state, content) = serve(version(old), blocks);
    let tag = header_text(&ask(&state, "GET", "/", &[]).await.1, "etag");
    let (answer, headers) = ask(&state, "GET", "/", &[("if-none-match", &tag)]).await;
    assert_eq!((answer.as_str(), header_text(&headers, "cache-control").as_str()), ("304 ", REVALIDATE));
    assert_eq!(ask(&state, "GET", "/", &[("range", "bytes=1-"), ("if-range", &tag)]).await.0, "206 ld");
    assert_eq!(ask(&state, "GET", "/a", &[]).await.0, "404 not found");
    *content.hosted.lock().unwrap() = Some(hosting::site(version(new)));
    assert_eq!(ask(&state, "GET", "/", &[("if-none-match", &tag)]).await.0, "200 new");
    assert_eq!(ask(&state, "GET", "/", &[("range", "bytes=1-"), ("if-range", &tag)]).await.0, "200 new");
    assert_eq!(ask(&state, "GET", "/a", &[]).await.0, "200 a.html");
}

#[tokio::test]
async fn header_rules_do_not_make_a_missing_file_immutable() {
    let rules = "_headers=/*\n X-Frame-Options: DENY\n/assets/*\n Cache-Control: immutable\n Content-Type: a/b\n Vary: Origin";
    let state = site(&["assets/a.js", "404.html", rules]);
    let (_, found) = ask(&state, "GET", "//%61ssets/a.js", &[]).await;
    let (answer, missing) =
        ask(&state, "GET", "/assets/b.js", &[("range", "bytes=1-"), ("if-none-match", "*")]).await;
    let show = |headers| {
        ["x-frame-options", "cache-control", "content-type", "vary"].map(|name| header_text(headers, name))
    };
    assert_eq!(show(&found), ["DENY", "immutable", "a/b", "Origin, Accept-Encoding"]);
    assert_eq!(answer, "404 404.html");
    assert_eq!(show(&missing)[..2], ["DENY", REVALIDATE]);
    assert!(show(&missing)[2].starts_with("text/html"));
    let (answer, preflight) = ask(&state, "OPTIONS", "/", &[]).await;
    assert_eq!((answer.as_str(), show(&preflight)[0].as_str()), ("204 ", "DENY"));
    let large = format!("_headers={}", "#".repeat(300_000));
    let broken = ask(&site(&["index.html", &large]), "GET", "/", &[]).await.0;
    assert!(broken.starts_with("500 _headers is larger"), "{broken}");
}

#[tokio::test]
async fn compressed_copies_have_their_own_tags_and_the_type_of_the_file() {
    let mut blocks = MemoryBlocks::new();
    let root = tree(&["index.html=ü", "own.css", "own.css.gz", "plain.js"], &mut blocks);
    let variants = Some(tree(&["index.html.br", "index.html.gz", "only.js.br"], &mut blocks));
    let (state, _) = serve(SiteVersion { variants, ..version(root) }, blocks);
    let mut tags = std::collections::HashSet::new();
    for (path, accepted, expected, encoding, kind) in [
        ("/", "gzip, br", "200 index.html.br", "br", "text/html; charset=utf-8"),
        ("/", "gzip", "200 index.html.gz", "gzip", "text/html; charset=utf-8"),
        ("/", "zstd", "200 ü", "", "text/html; charset=utf-8"),
        ("/own.css", "br, gzip", "200 own.css.gz", "gzip", "text/css"),
        ("/plain.js", "br, gzip", "200 plain.js", "", "text/javascript"),
    ] {
        let accept = ("accept-encoding", accepted);
        let (answer, headers) = ask(&state, "GET", path, &[accept]).await;
        assert_eq!(
            (answer.as_str(), header_text(&headers, "content-encoding").as_str()),
            (expected, encoding)
        );
        assert!(header_text(&headers, "content-type").starts_with(kind), "{headers:?}");
        assert_eq!(ask(&state, "HEAD", path, &[accept]).await, ("200 ".to_owned(), headers.clone()));
        let tag = header_text(&headers, "etag");
        let (answer, unchanged) = ask(&state, "GET", path, &[accept, ("if-none-match", &tag)]).await;
        assert_eq!(answer, "304 ");
        assert_eq!([&headers["vary"], &unchanged["vary"]], ["Accept-Encoding"; 2]);
        assert!(tag.starts_with('"') && tags.insert(tag));
    }
    let brotli = ("accept-encoding", "br, gzip");
    assert_eq!(ask(&state, "GET", "/own.css", &[brotli, ("range", "bytes=4-")]).await.0, "206 css");
    assert_eq!(ask(&state, "GET", "/only.js", &[brotli]).await.0, "404 not found");
}

#[tokio::test]
async fn open_pages_get_only_the_scripts_styles_and_fonts_of_the_previous_deploy_until_they_expire() {
    let mut blocks = MemoryBlocks::new();
    let rules = "_redirects=/w.js /v2/w.js\n/gone/* /missing 410\n/* /index.html 200";
    let root = tree(&["index.html", "same.js=new", rules], &mut blocks);
    let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
    let old = [
        "same.js",
        "a/old.js",
        "a.css",
        "a.woff2",
        "a.csv",
        "old.png",
        "old.html",
        "w.js",
        "gone/a.js",
        "blocked/a.js",
        "german.js",
        "_redirects=/blocked/* /missing 404!\n/german.js /missing 404! Language=de\n/* /index.html 200",
        "robots.txt",
    ];
    let fallbacks = vec![
        FallbackRoot { root: tree(&["expired.js"], &mut blocks), until: now - hour },
        FallbackRoot { root: tree(&old, &mut blocks), until: now + hour },
    ];
    let (state, _) = serve(SiteVersion { fallbacks, ..version(root) }, blocks);
    let [page, script] = ["document", "empty"].map(|destination| ("sec-fetch-dest", destination));
    for (path, headers, expected) in [
        ("/same.js", &[][..], "200 new"),
        ("/a/old.js", &[], "200 a/old.js"),
        ("/a.css", &[], "200 a.css"),
        ("/a.woff2", &[], "200 a.woff2"),
        ("/a.csv", &[], "200 index.html"),
        ("/old.png", &[page, ("sec-fetch-site", "same-origin")], "200 index.html"),
        ("/old.html", &[script], "200 index.html"),
        ("/expired.js", &[], "200 index.html"),
        ("/blocked/a.js", &[], "200 index.html"),
        ("/german.js", &[], "200 index.html"),
        ("/robots.txt", &[], "200 index.html"),
        ("/w.js", &[], "301 /v2/w.js"),
        ("/gone/a.js", &[], "410 gone"),
    ] {
        assert_eq!(ask(&state, "GET", path, headers).await.0, expected, "{path} {headers:?}");
    }
}

#[tokio::test]
async fn only_forced_rules_replace_files() {
    let rules = "_redirects=/a.html /b 302!\n/c.html /b\n/d/ /d 301!\n/ /c.html 200! Language=de\n/form /new 308\n/e/* /:splat";
    let state = site(&["index.html", "a.html", "c.html", "d/index.html", rules]);
    // The second round is answered from the caches.
    for (method, path, language, expected, varies) in [
        ("GET", "/a.html", "", "302 /b", false),
        ("GET", "/c.html", "de", "200 c.html", false),
        ("GET", "/d/", "", "301 /d", false),
        ("GET", "/d", "", "200 d/index.html", false),
        ("GET", "/", "en", "200 index.html", true),
        ("GET", "/", "de", "200 c.html", true),
        ("POST", "/form", "", "308 /new", false),
        ("POST", "/a.html", "", "405 method not allowed", false),
        ("GET", "/e/%2Fevil.example", "", "301 /%2Fevil.example", false),
        ("GET", "/e/\\evil.example", "", "301 /%5Cevil.example", false),
    ]
    .repeat(2)
    {
        let (answer, headers) = ask(&state, method, path, &[("accept-language", language)]).await;
        assert_eq!(
            (answer.as_str(), header_text(&headers, "vary").contains("Accept-Language")),
            (expected, varies),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_page_for_a_missing_file_is_always_revalidated() {
    let headers = "_headers=/*\n Cache-Control: immutable\n CDN-Cache-Control: max-age=9\n/me/*\n ! Cache-Control\n Cache-Control: no-store";
    let state = site(&["index.html", "a.js", headers, "_redirects=/v1/* /:splat 200\n/* /index.html 200"]);
    for (path, expected) in [("/gone.js", REVALIDATE), ("/v1/a.js", "immutable"), ("/me/a", "no-store")] {
        let (_, headers) = ask(&state, "GET", path, &[]).await;
        let (_, unchanged) =
            ask(&state, "GET", path, &[("if-none-match", &header_text(&headers, "etag"))]).await;
        assert_eq!([&headers["cache-control"], &unchanged["cache-control"]], [expected; 2], "{path}");
        assert_eq!(headers.contains_key("cdn-cache-control"), expected == "immutable", "{path}");
    }
}

#[tokio::test]
async fn other_headers_give_a_file_another_tag() {
    let mut tags = std::collections::HashSet::new();
    for rules in ["", "/\n X: 1", "/\n X: 2", "/\n Y: 1", "/\n ! Cache-Control", "/other\n X: 1", "/*\n X: 1"]
    {
        tags.insert(header_text(
            &ask(&site(&["index.html", &format!("_headers={rules}")]), "GET", "/", &[]).await.1,
            "etag",
        ));
    }
    assert_eq!(tags.len(), 5);
}

#[tokio::test]
async fn types_are_those_that_browsers_need() {
    let late = format!("late.html={}ü", " ".repeat(9000));
    let state = site(&[&late, "latin.html=<META charset='ISO-8859-1'>", "a.cjs", "a.svgz"]);
    for (path, kind, encoding) in [
        ("/late", "text/html; charset=utf-8", ""),
        ("/latin", "text/html", ""),
        ("/a.cjs", "text/javascript; charset=utf-8", ""),
        ("/a.svgz", "image/svg+xml", "gzip"),
    ] {
        let (_, headers) = ask(&state, "GET", path, &[]).await;
        assert_eq!(
            ["content-type", "content-encoding"].map(|name| header_text(&headers, name)),
            [kind, encoding]
        );
    }
}

#[tokio::test]
async fn missing_blocks_are_retrieved_for_every_client() {
    let mut blocks = MemoryBlocks::new();
    let root = tree(&["index.html", "_headers=/\nX: 1"], &mut blocks);
    let (state, content) = serve(version(root), MemoryBlocks::new());
    content.blocks.arrive_all(&root, &blocks);
    let (answer, headers) = ask(&state, "GET", "/", &[("sec-fetch-site", "cross-site")]).await;
    assert_eq!((answer.as_str(), header_text(&headers, "x").as_str()), ("200 index.html", "1"));
    assert_eq!(status(&state, &format!("/ipfs/{}?format=raw", UNAVAILABLE)).await, 404);
    assert!(content.blocks.requests().iter().all(|request| request.root == root));
}

#[tokio::test]
async fn an_unavailable_site_is_not_reported_as_a_missing_page() {
    let (state, content) = serve(version(UNAVAILABLE.parse().unwrap()), MemoryBlocks::new());
    content.blocks.end(Err(RetrievalError::NotFound { tried: "2 peers".into() }));
    let (answer, headers) = ask(&state, "GET", "/", &[]).await;
    assert!(answer.starts_with("503 "), "{answer}");
    assert_eq!(headers["cache-control"], "no-store");
}

#[tokio::test]
async fn the_deny_list_covers_files_and_their_copies() {
    let (mut blocks, folder) = (MemoryBlocks::new(), tempfile::tempdir().unwrap());
    let root = tree(&["a.js", "a.js.br", "b/index.html", "c.js"], &mut blocks);
    let (deny, allow) = (folder.path().join("deny"), folder.path().join("allow"));
    std::fs::write(&deny, format!("{}\n/ipfs/{root}/b", dag::raw(b"a.js", &mut blocks))).unwrap();
    std::fs::write(&allow, "").unwrap();
    let settings =
        GatewaySettings { lists: ListSettings { deny: Some(deny), allow: Some(allow) }, ..settings() };
    let state = Arc::new(hosting::gateway(settings, &serve(version(root), blocks).1));
    state.lists.load().unwrap();
    for (path, expected) in [("/a.js", "410"), ("/b/", "410"), ("/c.js", "200")] {
        let answer = ask(&state, "GET", path, &[("accept-encoding", "br")]).await.0;
        assert!(answer.starts_with(expected), "{path}: {answer}");
    }
}

#[tokio::test]
async fn a_rule_for_cache_status_does_not_change_the_figures() {
    let state = site(&["a.txt=hello", "_headers=/*\n  Cache-Status: edge; fwd=miss"]);
    for path in ["/a.txt", "/a.txt", "/a.txt", "/missing"] {
        let response = send(&state, "GET", path, &[("host", "www.example")]).await;
        assert_eq!(response.extensions().get(), Some(&pop_server::CacheResult::Hit), "{path}");
        assert_eq!(header_text(response.headers(), "cache-status"), "edge; fwd=miss", "{path}");
    }
}

#[tokio::test]
async fn headers_and_queries_may_have_other_characters_than_ascii() {
    let state = site(&["index.html", "docs/index.html", "_headers=/*\n  X-Author: © Zoë"]);
    let (_, headers) = ask(&state, "GET", "/", &[]).await;
    assert_eq!(headers["x-author"].as_bytes(), "© Zoë".as_bytes());
    let (status, headers, _) = get(&state, "GET", "/docs?q=é", &[("host", "www.example")]).await;
    assert!(status.is_redirection(), "{status}");
    assert!(headers["location"].as_bytes().starts_with(b"/docs/?q="), "{headers:?}");
}
