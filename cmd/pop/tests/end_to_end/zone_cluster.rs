//! Zones in a cluster of three nodes.

use std::fs;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{HttpServer, Node, Reply, random_bytes, wait_for};
use serde_json::{Value, json};

use crate::MIB;
use crate::daemon::{TIMEOUT, signal};

/// Three members with the zone `files` at `/files/`, and its origin.
struct ZoneCluster {
    members: Vec<Node>,
    /// The paths that the origin was asked for.
    fetched: Arc<Mutex<Vec<String>>>,
    /// The content of all files of the origin but `/large`.
    version: Arc<AtomicU8>,
    _origin: HttpServer,
    _seed: tempfile::TempDir,
}

fn large() -> Vec<u8> {
    random_bytes(6 * MIB + 17, 1)
}

impl ZoneCluster {
    fn start() -> Self {
        let (fetched, version) = (Arc::<Mutex<Vec<String>>>::default(), Arc::<AtomicU8>::default());
        let (log, current, large) = (Arc::clone(&fetched), Arc::clone(&version), large());
        let origin = HttpServer::start(move |request| {
            log.lock().unwrap().push(request.path().to_owned());
            let body =
                if request.path() == "/large" { large.clone() } else { vec![current.load(Ordering::SeqCst)] };
            Reply {
                headers: "cache-control: max-age=3600\r\nsurrogate-key: all\r\n".to_owned(),
                ..Reply::ok(body)
            }
        });
        let (origin, folder) = (origin.unwrap(), tempfile::tempdir().unwrap());
        let (zone, seed) = (format!("files={};path=/files/", origin.url()), folder.path().join("seed"));
        fs::write(&seed, random_bytes(32, 1)).unwrap();
        let mut members: Vec<Node> = Vec::new();
        for ordinal in ["0", "1", "2"] {
            let mut flags =
                vec!["--identity-seed-file", seed.to_str().unwrap(), "--identity-ordinal", ordinal];
            flags.extend(["--shared-cache", "on", "--gateway-listen", "127.0.0.1:0", "--zones", &zone]);
            let addresses: Vec<String> = members.iter().map(|other| other.address().unwrap()).collect();
            flags.extend(addresses.iter().flat_map(|address| ["--bootstrap", address]));
            members.push(Node::start(&flags).unwrap());
        }
        let cluster = Self { members, fetched, version, _origin: origin, _seed: folder };
        for member in 0..3 {
            let is_linked = || cluster.purge(member, "/unused")["confirmed"].as_array().unwrap().len() == 2;
            wait_for("members", TIMEOUT, || Ok(is_linked().then_some(()))).unwrap();
        }
        cluster
    }

    fn get(&self, member: usize, path: &str, headers: &str) -> HttpResponse {
        let gateway = self.members[member].gateway().unwrap();
        http::send(gateway, &format!("/files{path}"), headers).unwrap().read_response().unwrap()
    }

    fn purge(&self, member: usize, path: &str) -> Value {
        self.members[member].call(&["zone", "purge", "files", &format!("/files{path}")]).unwrap()
    }

    /// Returns the member that fetches a path for all.
    fn owner(&self, path: &str) -> usize {
        let is_owner = |member: &Node| {
            let url = format!("http://{}/files{path}", member.gateway().unwrap());
            member.call(&["zone", "explain", &url]).unwrap()["owner"].is_null()
        };
        self.members.iter().position(is_owner).unwrap()
    }

    fn fetches(&self) -> usize {
        self.fetched.lock().unwrap().len()
    }
}

#[test]
fn eight_clients_through_three_nodes_cause_one_fetch() {
    let cluster = ZoneCluster::start();
    let gateways: Vec<_> = cluster.members.iter().map(|member| member.gateway().unwrap()).collect();
    std::thread::scope(|scope| {
        for gateway in gateways.iter().cycle().take(8) {
            let get = move || http::send(gateway, "/files/large", "").unwrap().read_response().unwrap();
            scope.spawn(move || assert!(get().expect_ok() == large()));
        }
    });
    assert_eq!(cluster.fetches(), 1);
}

#[test]
fn a_seek_through_another_member_is_answered_from_the_owner() {
    let cluster = ZoneCluster::start();
    let owner = cluster.owner("/large");
    cluster.get(owner, "/large", "").expect_ok();
    let start = 6 * MIB - 90;
    let part = cluster.get((owner + 1) % 3, "/large", &format!("Range: bytes={start}-{}\r\n", start + 99));
    assert_eq!((part.head.status, &part.body[..]), (206, &large()[start..start + 100]));
    assert_eq!(cluster.fetches(), 1);
}

#[test]
fn current_members_confirm_a_purge_by_surrogate_key_and_go_on_sharing_responses() {
    let cluster = ZoneCluster::start();
    let versions = || [0, 1, 2].map(|member| cluster.get(member, "/a", "").expect_ok()[0]);
    assert_eq!(versions(), [0; 3]);
    cluster.version.store(1, Ordering::SeqCst);
    let purged = cluster.members[1].call(&["zone", "purge", "files", "--group", "all"]).unwrap();
    assert_eq!(purged["confirmed"], json!(["member 0", "member 2"]));
    assert_eq!(versions(), [1; 3]);
    assert_eq!(cluster.fetches(), 2);
}

#[test]
fn a_purge_reaches_all_members_also_one_that_was_away() {
    let mut cluster = ZoneCluster::start();
    let versions =
        |cluster: &ZoneCluster| [2, 1, 0].map(|member| cluster.get(member, "/a", "").expect_ok()[0]);
    assert_eq!(versions(&cluster), [0; 3]);
    cluster.version.store(1, Ordering::SeqCst);
    assert_eq!(versions(&cluster), [0; 3]);
    assert_eq!(cluster.purge(1, "/a")["confirmed"], json!(["member 0", "member 2"]));
    assert_eq!(versions(&cluster), [1; 3]);
    assert_eq!(cluster.fetches(), 2);

    // A graceful stop keeps its copy.
    cluster.members[2].stop().unwrap();
    cluster.version.store(2, Ordering::SeqCst);
    assert_eq!(cluster.purge(0, "/a")["missing"], json!(["member 2"]));
    // The purge also outlives the member that has received it.
    cluster.members[0].kill();
    cluster.members[2].start_daemon().unwrap();
    assert_eq!(cluster.get(2, "/a", "").expect_ok(), [2]);
}

#[test]
fn the_others_answer_for_a_dead_owner() {
    let mut cluster = ZoneCluster::start();
    let owner = cluster.owner("/a");
    cluster.members[owner].kill();
    for other in [1, 2] {
        assert_eq!(cluster.get((owner + other) % 3, "/a", "").expect_ok(), [0]);
    }
    assert_eq!(cluster.fetches(), 1);
}

#[test]
fn the_others_answer_for_a_frozen_owner_which_learns_their_purge_later() {
    let cluster = ZoneCluster::start();
    let owner = cluster.owner("/a");
    let (other, pid) = ((owner + 1) % 3, cluster.members[owner].pid().unwrap());
    cluster.get(owner, "/a", "").expect_ok();
    signal(pid, "-STOP");
    assert_eq!(cluster.get(other, "/a", "").expect_ok(), [0]);
    cluster.version.store(1, Ordering::SeqCst);
    assert_eq!(cluster.purge(other, "/a")["missing"], json!([format!("member {owner}")]));
    signal(pid, "-CONT");
    assert_eq!(cluster.get(other, "/a", "").expect_ok(), [1]);
    wait_for("purge", TIMEOUT, || Ok((cluster.get(owner, "/a", "").expect_ok() == [1]).then_some(())))
        .unwrap();
}
