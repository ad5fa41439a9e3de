//! Clients, peers and origins cannot use up the file descriptors that the store needs.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};

use pop_testkit::{Node, http, random_bytes, wait_for};

use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::probes::admin_address;

const LIMIT: usize = 256;
/// The descriptors that sockets may have under this limit.
const FOR_SOCKETS: usize = 232;
/// Those that clients may have.
const FOR_CLIENTS: usize = 192;

fn open_files(node: &Node) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", node.pid().unwrap())).unwrap().count()
}

fn connect(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    (0..count).map(|_| TcpStream::connect(address).unwrap()).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn the_store_and_the_probes_work_during_a_burst_on_all_listeners() {
    // It accepts connections, but never answers.
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let zone = format!("--zones=zone.example=http://{}", origin.local_addr().unwrap());
    let limit = format!("--max-open-files={LIMIT}");
    let listeners = ["--gateway-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"];
    let others = ["--interledger-listen", "127.0.0.1:0", "--capacity=64MiB", &limit, &zone];
    let node = Node::start(&[&listeners[..], &others].concat()).unwrap();
    let gateway = node.gateway().unwrap();
    let peer_port = node.address().unwrap().split('/').nth(4).unwrap().parse().unwrap();
    let links = node.interledger().unwrap();

    let mut clients = connect(gateway, LIMIT + 50);
    clients.extend(connect(links, 100));
    clients.extend(connect(([127, 0, 0, 1], peer_port).into(), 50));
    for (number, client) in clients.iter_mut().enumerate().take(100) {
        // The node may have closed the connection.
        let _ = write!(client, "GET /{number} HTTP/1.1\r\nHost: zone.example\r\n\r\n");
    }
    let is_full = || Ok((open_files(&node) >= FOR_CLIENTS).then_some(()));
    wait_for("the clients' descriptors", TIMEOUT, is_full).unwrap();
    // This needs new segments.
    let root = node.publish_bytes("file", &random_bytes(10 * MIB, 1)).unwrap();
    assert!(open_files(&node) <= FOR_SOCKETS + 8, "{}", open_files(&node));
    // The new segments have taken the operator's share, and these take any gaps in it.
    let _other_probes = connect(admin_address(&node).parse().unwrap(), 3);
    http::get(admin_address(&node), "/readyz").unwrap().expect_ok();
    assert!(!node.log().contains("Too many open files"), "{}", node.log_tail());

    drop((clients, origin));
    let is_served = || {
        let response = http::get(gateway, &format!("/ipfs/{root}/file"));
        Ok(response.is_ok_and(|response| response.head.status == 200).then_some(()))
    };
    wait_for("a response", TIMEOUT, is_served).unwrap();
}
