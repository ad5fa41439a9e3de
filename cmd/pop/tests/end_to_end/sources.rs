//! The order in which `get` and the gateway ask the sources of missing content, and sources that fail.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pop_testkit::http::send;
use pop_testkit::{HttpServer, Reply};
use pop_testkit::{Node, random_bytes};
use serde_json::json;

use crate::UNKNOWN;
use crate::backing_store::wait_for_uploads;

/// The time for which a source is the only one that is asked.
const HEAD_START: Duration = Duration::from_secs(1);

/// The name of the gateway and the path of each request, in the order of their arrival.
type Asked = Arc<Mutex<Vec<(&'static str, String)>>>;

/// Starts a gateway that serves one root of `origin`, and records its name when it is asked.
fn start_gateway(name: &'static str, origin: &Node, root: &str, asked: &Asked) -> HttpServer {
    let (origin, root, asked) = (origin.gateway().unwrap(), root.to_owned(), Arc::clone(asked));
    let server = HttpServer::start(move |request| {
        asked.lock().unwrap().push((name, request.path().to_owned()));
        if !request.path().contains(&root) {
            return Reply::status(404);
        }
        let response = send(origin, request.path(), "").unwrap().read_response().unwrap();
        let headers = format!("content-type: {}\r\n", response.head.header("content-type").unwrap());
        Reply { headers, ..Reply::ok(response.expect_ok()) }
    });
    server.unwrap()
}

/// Returns the gateways that were asked for a root, in the order of their first request.
fn asked_for(asked: &Asked, root: &str) -> Vec<&'static str> {
    let mut names = Vec::new();
    for (name, path) in asked.lock().unwrap().iter() {
        if path.contains(root) && !names.contains(name) {
            names.push(*name);
        }
    }
    names
}

/// Starts an index that names this gateway for all content.
fn start_index(gateway: &HttpServer) -> HttpServer {
    let record =
        json!({"Schema": "peer", "Addrs": [gateway.url()], "Protocols": ["transport-ipfs-gateway-http"]});
    let body = json!({ "Providers": [record] }).to_string().into_bytes();
    let headers = "content-type: application/json\r\n".to_owned();
    HttpServer::start(move |_| Reply { headers: headers.clone(), ..Reply::ok(body.clone()) }).unwrap()
}

/// Checks the order in which a node asks its sources. `fetch` returns whether the node has found the root.
fn check_order(fetch: impl Fn(&Node, &str) -> bool) {
    assert!((0..5).any(|_| shows_order(&fetch)), "each attempt has had a slow source, and a wrong order");
}

/// Asks a new node for roots that only one of its sources has. Returns false if a busy machine has made a source slow and
/// the order differs: the next source is then asked too, and the slow one is asked last for a while.
fn shows_order(fetch: impl Fn(&Node, &str) -> bool) -> bool {
    let bucket = tempfile::tempdir().unwrap();
    let bucket = ["--backing-store", bucket.path().to_str().unwrap()];
    let publish =
        |node: &Node, seed| node.publish_bytes(&format!("{seed}"), &random_bytes(1000, seed)).unwrap();
    let uploader = Node::start(&bucket).unwrap();
    let backed = publish(&uploader, 0);
    wait_for_uploads(&uploader, 1);
    let origin = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let (roots, asked) = ([1, 2, 3].map(|seed| publish(&origin, seed)), Asked::default());
    let [first, second, indexed] = [("first", 0), ("second", 1), ("indexed", 2)]
        .map(|(name, root)| start_gateway(name, &origin, &roots[root], &asked));
    let (index, peer) = (start_index(&indexed), Node::start(&[]).unwrap());
    let of_peer = publish(&peer, 4);
    let flags = [
        bucket,
        ["--upstream", &format!("{} {}", first.url(), second.url())],
        ["--index", &index.url()],
        ["--bootstrap", &peer.address().unwrap()],
        ["--gateway-listen", "127.0.0.1:0"],
        ["--gateway-fetch", "free"],
    ];
    let node = Node::start(flags.as_flattened()).unwrap();
    node.wait_for_peer(&peer).unwrap();
    let all = ["first", "second", "indexed"];
    let mut was_slow = false;
    for (root, count) in
        [(&*backed, 0), (&roots[0], 1), (&roots[1], 2), (&of_peer, 2), (&roots[2], 3), (UNKNOWN, 3)]
    {
        let begun = Instant::now();
        assert_eq!(fetch(&node, root), root != UNKNOWN, "{root}");
        let asked = asked_for(&asked, root);
        was_slow |= begun.elapsed() >= HEAD_START;
        if was_slow && !asked.starts_with(&all[..count]) {
            return false;
        }
        assert!(was_slow || asked == all[..count], "{root}: {asked:?}");
    }
    true
}

#[test]
fn get_asks_the_backing_store_upstreams_peers_and_indexed_providers_in_this_order() {
    check_order(|node, root| {
        node.call(&["get", root, "--keep-only"]).map_err(|error| error.assert_code(4)).is_ok()
    });
}

#[test]
fn the_gateway_asks_the_same_sources_in_the_same_order() {
    check_order(|node, root| {
        let request = send(node.gateway().unwrap(), &format!("/ipfs/{root}?format=car"), "").unwrap();
        let status = request.read_response().unwrap().head.status;
        assert!(matches!(status, 200 | 404), "{status}");
        status == 200
    });
}

#[test]
fn a_busy_gateway_is_asked_with_pauses_until_the_timeout() {
    let node = Node::start(&[]).unwrap();
    for wait in ["0", "Wed, 21 Oct 2015 07:28:00 GMT"] {
        let requests = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&requests);
        let busy = HttpServer::start(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            Reply { headers: format!("retry-after: {wait}\r\n"), ..Reply::status(429) }
        });
        let busy = busy.unwrap();
        let get = ["get", UNKNOWN, "--keep-only", "--timeout", "3s", "--provider", &busy.url()];
        let message = node.call(&get).unwrap_err().assert_code(5);
        assert!(message.starts_with(&format!("{} is busy", busy.url())), "{message}");
        assert!((2..=4).contains(&requests.load(Ordering::Relaxed)), "{requests:?}");
    }
}

#[test]
fn a_frozen_upstream_is_overtaken_and_reported_if_nothing_else_has_the_content() {
    let origin = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    // The kernel accepts its connections, and nothing answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let frozen = format!("http://{}", listener.local_addr().unwrap());
    let upstreams = format!("{frozen} http://{}", origin.gateway().unwrap());
    let flags = ["--gateway-listen", "127.0.0.1:0", "--gateway-fetch", "upstream", "--upstream", &upstreams];
    // Without the second upstream, the request would outlast the test.
    let cache = Node::start(&[&flags[..], &["--gateway-timeout", "1h"]].concat()).unwrap();
    let root = origin.publish_bytes("a", b"content").unwrap();
    let response = send(cache.gateway().unwrap(), &format!("/ipfs/{root}/a"), "").unwrap().read_response();
    assert_eq!(response.unwrap().expect_ok(), b"content");
    let message = cache.call(&["get", UNKNOWN, "--keep-only", "--timeout", "3s"]).unwrap_err().assert_code(5);
    assert!(message.starts_with(&format!("{frozen} sent no data for 3s; ")), "{message}");
}

#[test]
fn a_failing_source_beside_peers_without_the_content_is_not_reported_as_not_found() {
    let (failing, peer) = (HttpServer::start(|_| Reply::status(500)).unwrap(), Node::start(&[]).unwrap());
    let (url, address) = (failing.url(), peer.address().unwrap());
    std::thread::scope(|scope| {
        for flag in ["--upstream", "--index"] {
            let flags = [
                flag,
                &url,
                "--bootstrap",
                &address,
                "--gateway-listen",
                "127.0.0.1:0",
                "--gateway-fetch",
                "free",
            ];
            let node = Node::start(&flags).unwrap();
            node.wait_for_peer(&peer).unwrap();
            scope.spawn(move || {
                let request = send(node.gateway().unwrap(), &format!("/ipfs/{UNKNOWN}"), "").unwrap();
                let message = node.call(&["get", UNKNOWN, "--keep-only"]).unwrap_err().assert_code(5);
                let response = request.read_response().unwrap();
                assert_eq!(response.head.status, 504, "{flag}");
                for text in [message, response.text()] {
                    assert!(text.contains("answers with status 500"), "{flag}: {text}");
                }
            });
        }
    });
}

#[test]
fn a_ticket_whose_creator_is_offline_asks_other_sources_unless_it_is_private() {
    let (mut creator, origin) =
        (Node::start(&[]).unwrap(), Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap());
    let [public, private] = ["public", "private"].map(|name| {
        std::fs::write(creator.file(name), name).unwrap();
        let what =
            if name == "public" { creator.publish(&creator.file(name)).unwrap() } else { name.to_owned() };
        creator.call(&["share", &what]).unwrap()
    });
    let root = origin.publish(&creator.file("public")).unwrap();
    assert_eq!(public["root"], root);
    creator.stop().unwrap();
    let asked = Asked::default();
    let gateway = start_gateway("upstream", &origin, &root, &asked);
    let node = Node::start(&["--upstream", &gateway.url()]).unwrap();
    let get =
        |shared: &serde_json::Value| node.call(&["get", shared["ticket"].as_str().unwrap(), "--keep-only"]);
    assert!(get(&private).unwrap_err().assert_code(5).starts_with("cannot reach 12D3"));
    assert!(asked.lock().unwrap().is_empty());
    assert_eq!(get(&public).unwrap()["source"], "gateway");
}
