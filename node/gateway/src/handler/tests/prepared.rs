//! Prepared responses: they equal those of the full handler, and every change takes effect at once.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use http_body_util::BodyExt;
use pop_dag::{BlockSource, Buf, SourceError};
use pop_server::hosts::{FallbackRoot, SiteVersion};
use pop_web_rules::SharedBlocks;

use super::*;
use crate::content::{Content, PriceUnknown};
use crate::router::Router;
use crate::testing::arriving::ArrivingContent;
use crate::testing::hosting;

const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const SITE: (&str, &str) = ("host", "www.example");

/// Content whose blocks, price and host `www.example` a test can change.
#[derive(Default)]
struct ChangingContent {
    blocks: Arc<RemovableBlocks>,
    hosted: Mutex<Option<Arc<Route>>>,
    has_price: AtomicBool,
}

#[derive(Default)]
struct RemovableBlocks {
    all: MemoryBlocks,
    removed: Mutex<Vec<Cid>>,
}

impl BlockSource for RemovableBlocks {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        Ok(self.all.block(cid)?.filter(|_| !self.removed.lock().unwrap().contains(cid)))
    }
}

impl Content for ChangingContent {
    fn blocks(&self) -> SharedBlocks {
        self.blocks.clone()
    }

    fn removal_count(&self) -> u64 {
        self.blocks.removed.lock().unwrap().len().try_into().unwrap()
    }

    fn is_removed_since(&self, block: &Cid, count: u64) -> bool {
        self.blocks.removed.lock().unwrap()[count.try_into().unwrap()..].contains(block)
    }

    fn may_require_payment(&self) -> bool {
        self.has_price.load(Ordering::SeqCst)
    }

    fn price_offer(&self, _: &Cid, _: &[String]) -> Result<Option<ContentOffer>, PriceUnknown> {
        Err(PriceUnknown)
    }
}

impl Router for ChangingContent {
    fn route(&self, host: &str, _: &str) -> Option<Arc<Route>> {
        self.hosted.lock().unwrap().clone().filter(|_| host == SITE.1)
    }
}

fn serve(settings: GatewaySettings, all: MemoryBlocks) -> (Arc<GatewayState>, Arc<ChangingContent>) {
    let blocks = Arc::new(RemovableBlocks { all, removed: Mutex::default() });
    let content = Arc::new(ChangingContent { blocks, ..ChangingContent::default() });
    let state = Arc::new(hosting::gateway(settings, &content));
    state.lists.load().unwrap();
    (state, content)
}

fn deploy(content: &ChangingContent, root: Cid, fallbacks: Vec<FallbackRoot>) {
    let version = SiteVersion { fallbacks, ..SiteVersion::new(root) };
    *content.hosted.lock().unwrap() = Some(hosting::site(version));
}

async fn is_prepared(state: &Arc<GatewayState>, path: &str, headers: &[(&str, &str)]) -> bool {
    let (head, body) = request("GET", path, headers).into_parts();
    let visitor = find_visitor(state, &head, LOCAL);
    let route = find_route(state, &visitor, &head).unwrap_or_else(|| Arc::clone(&state.own_route));
    match PlainRequest::new(state, &route, &visitor, &Peer::at(LOCAL), &head)
        .filter(|_| http_body::Body::is_end_stream(&body))
    {
        Some(plain) => plain.respond(&head).await.is_some(),
        None => false,
    }
}

/// Requests a file, and checks that its response is prepared from then on. Returns the body.
async fn prepare(state: &Arc<GatewayState>, path: &str, headers: &[(&str, &str)]) -> String {
    let body = get(state, "GET", path, headers).await.2;
    assert!(is_prepared(state, path, headers).await, "{path}");
    String::from_utf8(body).unwrap()
}

#[tokio::test]
async fn a_used_gateway_answers_like_a_new_one() {
    let mut blocks = MemoryBlocks::new();
    let data = random_bytes(200_000, 1);
    let (text, large) = (dag::raw(b"hello, world", &mut blocks), dag::file(&data, 50_000, &mut blocks));
    let (leaf, packed) = (dag::raw(&data[..70_000], &mut blocks), dag::raw(b"packed", &mut blocks));
    let files = [("a.js", text), ("a.js.gz", packed), ("index.html", text), ("large", large), ("leaf", leaf)];
    let root = dag::dir(&files, &mut blocks);
    let new_gateway = || {
        let (state, content) = serve(settings(), blocks.clone());
        deploy(&content, root, Vec::new());
        state
    };
    let (tag, subdomain) = (format!("\"{text}\""), format!("{root}.ipfs.localhost"));
    let variations: [&[(&str, &str)]; 17] = [
        &[],
        &[("range", "bytes=1-4")],
        &[("range", "bytes=-3")],
        &[("range", "bytes=49990-150010")],
        &[("range", "bytes=0-0,2-3")],
        &[("range", "bytes=1-2"), ("range", "bytes=3-4")],
        &[("range", "lines=1-2")],
        &[("range", "bytes=2-5"), ("if-range", &tag)],
        &[("range", "bytes=2-5"), ("if-range", "\"other\"")],
        &[("if-none-match", &tag)],
        &[("if-match", "\"other\"")],
        &[("accept", "application/vnd.ipld.raw")],
        &[("accept", "application/json")],
        &[("accept-encoding", "gzip")],
        &[("accept-encoding", "gzip"), ("range", "bytes=0-2")],
        &[("x-forwarded-host", "localhost")],
        &[("service-worker", "script")],
    ];
    let (used, mut prepared, by_path) = (new_gateway(), 0, format!("/ipfs/{root}"));
    for (host, prefix) in [("127.0.0.1", by_path.as_str()), (&subdomain, ""), (SITE.1, "")] {
        for name in ["/", "/a.js", "/a.js?download=true", "/large", "/leaf", "/missing"] {
            for (method, variation) in
                variations.iter().flat_map(|one| [("GET", one), ("GET", one), ("HEAD", one)])
            {
                let (path, headers) = (format!("{prefix}{name}"), [&[("host", host)], *variation].concat());
                prepared += u32::from(is_prepared(&used, &path, &headers).await);
                let mut actual = get(&used, method, &path, &headers).await;
                let mut expected = get(&new_gateway(), method, &path, &headers).await;
                let timings = [&mut actual, &mut expected].map(|one| one.1.remove("server-timing").is_some());
                assert!(actual == expected && timings[0] == timings[1], "{method} {path} {headers:?}");
            }
        }
    }
    assert!(prepared > 200, "{prepared}");
}

#[tokio::test]
async fn a_removal_takes_effect_at_once_and_only_for_its_blocks() {
    let SampleContent { blocks, root, below, text, json } = sample_content();
    let path = format!("/ipfs/{root}/sub/b%20c.txt");
    for (removed, expected) in [(&root, 404), (&below, 404), (&text, 404), (&json, 200)] {
        let (state, content) = serve(settings(), blocks.clone());
        assert_eq!(prepare(&state, &path, &[]).await, "hello");
        content.blocks.removed.lock().unwrap().push(removed.parse().unwrap());
        assert_eq!(is_prepared(&state, &path, &[]).await, expected == 200);
        assert_eq!(status(&state, &path).await, expected);
    }
}

#[tokio::test]
async fn a_deny_list_takes_effect_at_once() {
    let (SampleContent { blocks, root, below, text, .. }, dir) =
        (sample_content(), tempfile::tempdir().unwrap());
    let list = dir.path().join("deny");
    std::fs::write(&list, "").unwrap();
    let lists = ListSettings { deny: Some(list.clone()), allow: None };
    let (state, content) = serve(GatewaySettings { lists, ..settings() }, blocks);
    deploy(&content, root.parse().unwrap(), Vec::new());
    let requests = [(format!("/ipfs/{root}/sub/b%20c.txt"), &[][..]), ("/sub/b%20c.txt".into(), &[SITE])];
    for (path, headers) in &requests {
        for line in [&text, &below, &format!("/ipfs/{root}/sub")] {
            assert_eq!(prepare(&state, path, headers).await, "hello");
            std::fs::write(&list, line).unwrap();
            state.lists.load().unwrap();
            assert_eq!(get(&state, "GET", path, headers).await.0, 410, "{path} {line}");
            std::fs::write(&list, "").unwrap();
            state.lists.load().unwrap();
        }
    }
}

#[tokio::test]
async fn a_price_takes_effect_at_once_for_all_clients() {
    let SampleContent { blocks, root, .. } = sample_content();
    let ((state, content), path) = (serve(settings(), blocks), format!("/ipfs/{root}/a.txt"));
    let remote = [("x-forwarded-for", "203.0.113.9")];
    assert_eq!(prepare(&state, &path, &remote).await, "hello");
    content.has_price.store(true, Ordering::SeqCst);
    assert_eq!(get(&state, "GET", &path, &[]).await.0, 503);
    assert_eq!(get(&state, "GET", &path, &remote).await.0, 503, "the price is asked for");
}

#[tokio::test]
async fn a_deploy_takes_effect_at_once_and_files_of_earlier_ones_are_not_prepared() {
    let mut blocks = MemoryBlocks::new();
    let [one, two] = [b"one", b"two"].map(|text| dag::raw(text, &mut blocks));
    let first = dag::dir(&[("a", one), ("old.js", one)], &mut blocks);
    let (second, by_cid) = (dag::dir(&[("a", two)], &mut blocks), format!("/ipfs/{one}"));
    let (state, content) = serve(settings(), blocks);
    assert_eq!(prepare(&state, &by_cid, &[SITE]).await, "one");
    deploy(&content, first, Vec::new());
    assert_eq!(get(&state, "GET", &by_cid, &[SITE]).await.0, 404, "the host is a site now");
    assert_eq!(prepare(&state, "/a", &[SITE]).await, "one");
    let until = SystemTime::now() + Duration::from_secs(3600);
    deploy(&content, second, vec![FallbackRoot { root: first, until }]);
    assert_eq!(prepare(&state, "/a", &[SITE]).await, "two");
    assert_eq!(get(&state, "GET", "/old.js", &[SITE]).await.2, b"one");
    assert!(!is_prepared(&state, "/old.js", &[SITE]).await);
    *content.hosted.lock().unwrap() = None;
    assert!(get(&state, "GET", "/a", &[SITE]).await.0.is_client_error());
}

#[tokio::test]
async fn only_a_plain_request_with_the_same_keyed_headers_gets_a_prepared_response() {
    let SampleContent { blocks, root, .. } = sample_content();
    let (state, content) = serve(settings(), blocks);
    deploy(&content, root.parse().unwrap(), Vec::new());
    prepare(&state, "/a.txt", &[SITE, ("user-agent", "a")]).await;
    assert!(is_prepared(&state, "/a.txt", &[SITE, ("user-agent", "b")]).await);
    assert!(is_prepared(&state, "/a.txt", &[SITE, ("connection", "Keep-Alive")]).await);
    for name in ["accept", "accept-encoding", "origin", "cdn-loop", "x-forwarded-proto"] {
        assert!(!is_prepared(&state, "/a.txt", &[SITE, (name, "x")]).await, "{name}");
        prepare(&state, "/a.txt", &[SITE, (name, "x")]).await;
    }
    for name in ["authorization", "cache-control", "pragma", "if-modified-since", "connection", "range"] {
        get(&state, "GET", "/a.txt", &[SITE, (name, "accept")]).await;
        assert!(!is_prepared(&state, "/a.txt", &[SITE, (name, "accept")]).await, "{name}");
    }
}

#[tokio::test]
async fn missing_blocks_of_a_prepared_file_are_retrieved_only_for_clients_that_may_cause_that() {
    let (mut all, mut stored, data) = (MemoryBlocks::new(), MemoryBlocks::new(), random_bytes(200_000, 1));
    let root = dag::file(&data, 100_000, &mut all);
    stored.insert(Block::verify(root, all.block(&root).unwrap().unwrap()).unwrap());
    dag::raw(&data[..100_000], &mut stored);
    let content = Arc::new(ArrivingContent::new(stored));
    content.arrive_all(&root, &all);
    let settings = GatewaySettings { fetch_for: vec!["127.0.0.0/8".parse().unwrap()], ..settings() };
    let (state, path) = (Arc::new(GatewayState::new(settings, content.clone())), format!("/ipfs/{root}"));
    get(&state, "GET", &path, &[("range", "bytes=0-9")]).await;
    assert!(is_prepared(&state, &path, &[("range", "bytes=5-")]).await);
    assert!(!is_prepared(&state, &path, &[("range", "bytes=150000-")]).await, "a miss is reported as one");

    let stranger =
        send(&state, "GET", &path, &[("range", "bytes=5-"), ("sec-fetch-site", "cross-site")]).await;
    assert!(stranger.into_body().collect().await.is_err());
    assert_eq!(content.request_count(), 0);
    assert!(get(&state, "GET", &path, &[("range", "bytes=5-")]).await.2 == data[5..]);
}

/// The allocator takes a slower path above 1 KiB.
#[tokio::test]
async fn the_future_of_a_request_is_small() {
    let response =
        handle(gateway(MemoryBlocks::new()), request("GET", "/ipfs/bafkqaaa", &[]), Peer::at(LOCAL));
    assert!(size_of_val(&response) <= 1024, "{}", size_of_val(&response));
    assert_eq!(response.await.status(), StatusCode::OK);
}
