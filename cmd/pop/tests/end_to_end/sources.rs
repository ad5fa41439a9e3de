//! The order in which `get` and the gateway ask the sources of missing content.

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

/// The names of the gateways that have received requests, in the order of their first one.
type Asked = Arc<Mutex<Vec<&'static str>>>;

/// Starts a gateway that serves one root of `origin`, and records its name when it is asked.
fn start_gateway(name: &'static str, origin: &Node, root: &str, asked: &Asked) -> HttpServer {
    let (origin, root, asked) = (origin.gateway().unwrap(), root.to_owned(), Arc::clone(asked));
    let server = HttpServer::start(move |request| {
        let mut asked = asked.lock().unwrap();
        if !asked.contains(&name) {
            asked.push(name);
        }
        if !request.path().contains(&root) {
            return Reply::status(404);
        }
        let response = send(origin, request.path(), "").unwrap().read_response().unwrap();
        let headers = format!("content-type: {}\r\n", response.head.header("content-type").unwrap());
        Reply { headers, ..Reply::ok(response.expect_ok()) }
    });
    server.unwrap()
}

/// Starts an index that names this gateway for all content.
fn start_index(gateway: &HttpServer) -> HttpServer {
    let record =
        json!({"Schema": "peer", "Addrs": [gateway.url()], "Protocols": ["transport-ipfs-gateway-http"]});
    let body = json!({ "Providers": [record] }).to_string().into_bytes();
    let headers = "content-type: application/json\r\n".to_owned();
    HttpServer::start(move |_| Reply { headers: headers.clone(), ..Reply::ok(body.clone()) }).unwrap()
}

/// Asks a node for roots that only one of its sources has. `fetch` returns whether the node has found the root.
fn check_order(fetch: impl Fn(&Node, &str) -> bool) {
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
    for (root, count) in
        [(&*backed, 0), (&roots[0], 1), (&roots[1], 2), (&of_peer, 2), (&roots[2], 3), (UNKNOWN, 3)]
    {
        let begun = Instant::now();
        assert_eq!(fetch(&node, root), root != UNKNOWN, "{root}");
        let mut asked = std::mem::take(&mut *asked.lock().unwrap());
        if begun.elapsed() >= HEAD_START {
            // A busy machine makes a source slow, and then the next one is asked too.
            asked.truncate(count);
        }
        assert_eq!(asked, all[..count], "{root}");
    }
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
