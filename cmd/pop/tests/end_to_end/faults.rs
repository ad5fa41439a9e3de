//! A table of faults, each with a site and a zone, on one node and in a cluster of three. In no cell does a client get a
//! wrong byte or the response for another client, and no purge or rollback is lost.

mod origin;
mod setup;

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use pop_testkit::{Node, wait_for};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::origin::{PRIVATE, PUBLIC, body};
use self::setup::{Fault, SITE, Setup, ZONE, get};
use crate::daemon::TIMEOUT;

/// How long a request is watched that cannot be answered, because its origin is silent.
const WATCH: Duration = Duration::from_millis(500);

const TABLE: [(Fault, &[usize]); 9] = [
    (Fault::FlippedBit, &[1, 3]),
    (Fault::FullDisk, &[1, 3]),
    (Fault::SilentOrigin, &[1, 3]),
    (Fault::WrongClock, &[1, 3]),
    (Fault::JumpingClock, &[1, 3]),
    (Fault::FailingBucket, &[1, 3]),
    (Fault::NoWayToOrigin, &[1, 3]),
    (Fault::Frozen, &[3]),
    (Fault::Partition, &[3]),
];

#[test]
#[ignore = "needs root to mount small disks, and Debian's package faketime"]
fn no_fault_causes_a_wrong_byte_a_private_byte_or_a_lost_purge() {
    let failed = TABLE.into_iter().flat_map(|(fault, sizes)| {
        std::thread::scope(|scope| {
            let cell = |size: &usize| {
                let (size, name) = (*size, format!("{fault:?} with {size} nodes"));
                let thread = std::thread::Builder::new().name(name.clone());
                (name, thread.spawn_scoped(scope, move || run(fault, size)).unwrap())
            };
            let cells = Vec::from_iter(sizes.iter().map(cell));
            Vec::from_iter(cells.into_iter().filter_map(|(name, cell)| cell.join().err().map(|_| name)))
        })
    });
    assert_eq!(Vec::from_iter(failed), [""; 0]);
}

#[test]
#[ignore = "needs root to mount a small disk"]
fn a_small_body_of_a_zone_is_read_by_its_cid_on_a_full_disk() {
    let (mut setup, expected) = (Setup::start(Fault::FullDisk, 1), body(ZONE, "/small", 1));
    expect(&setup.nodes[0], ZONE, "/small", 1, true, TIMEOUT);
    let cid = pop_dag::Block::of(pop_dag::Codec::Raw, expected.clone().into()).cid().to_string();
    wait_for("the body", TIMEOUT, || {
        Ok(setup.nodes[0].call(&["list"]).unwrap().to_string().contains(&cid).then_some(()))
    })
    .unwrap();
    setup.inject();
    assert_eq!(setup.nodes[0].call(&["get", &cid, "-o", "body"]).unwrap()["size"], expected.len());
    assert!(std::fs::read(setup.nodes[0].file("body")).unwrap() == expected);
}

/// Runs one cell. The site goes from version 2 back to 1, and the origin from version 1 to 2.
fn run(fault: Fault, size: usize) {
    let mut setup = Setup::start(fault, size);
    for node in &setup.nodes {
        expect_site(node, 2, true);
        expect_zone(node, 1, true, TIMEOUT);
        for path in PRIVATE {
            let own = get(node, ZONE, path, "X-Api-Key: bob\r\n", TIMEOUT).unwrap();
            assert_eq!(own.expect_ok(), b"bob");
        }
    }

    setup.inject();
    // Only these have no other copy of what they have lost, or no way to the new version.
    let has_site = size > 1 || fault != Fault::FlippedBit;
    let has_origin = fault != Fault::SilentOrigin && (size > 1 || fault != Fault::NoWayToOrigin);
    let limit = if fault == Fault::SilentOrigin { WATCH } else { TIMEOUT };
    for node in &setup.nodes[usize::from(fault == Fault::Frozen)..] {
        expect_site(node, 2, has_site);
        expect_zone(node, 1, true, TIMEOUT);
        expect_nothing_private(node, limit);
    }
    setup.origin.set_version(2);
    setup.purge_and_roll_back();
    for node in setup.running() {
        expect_site(node, 1, true);
        expect_zone(node, 2, has_origin, limit);
    }

    setup.heal();
    for node in &setup.nodes {
        expect_site(node, 1, true);
        expect_zone(node, 2, true, TIMEOUT);
        expect_nothing_private(node, TIMEOUT);
    }
    // The same files again repair what was damaged.
    setup.deploy(2);
    setup.nodes.iter().for_each(|node| expect_site(node, 2, true));
}

fn expect_site(node: &Node, version: u8, must_succeed: bool) {
    PUBLIC.into_iter().for_each(|path| expect(node, SITE, path, version, must_succeed, TIMEOUT));
}

fn expect_zone(node: &Node, version: u8, must_succeed: bool, limit: Duration) {
    PUBLIC.into_iter().for_each(|path| expect(node, ZONE, path, version, must_succeed, limit));
}

/// Checks that a response is right, or else that it fails visibly and has no wrong byte before that.
fn expect(node: &Node, host: &str, path: &str, version: u8, must_succeed: bool, limit: Duration) {
    let (expected, response) = (body(host, path, version), get(node, host, path, "", limit));
    let status = response.as_ref().map(|response| response.head.status);
    let sent = response.filter(|_| status == Some(200)).map(|response| response.body).unwrap_or_default();
    assert!(expected.starts_with(&sent), "{host}{path} is not version {version}");
    assert!(
        sent == expected || !must_succeed,
        "{host}{path}: {status:?}, {} bytes\n{}",
        sent.len(),
        node.log_tail()
    );
}

fn expect_nothing_private(node: &Node, limit: Duration) {
    for path in PRIVATE {
        assert!(get(node, ZONE, path, "", limit).is_none_or(|response| response.body != b"bob"), "{path}");
    }
}

#[test]
#[ignore = "needs 8,192 open files"]
fn other_hosts_are_served_while_5000_requests_wait_for_a_silent_origin() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let (setup, silent) = (Setup::start(Fault::SilentOrigin, 1), TcpListener::bind("127.0.0.1:0").unwrap());
    let (node, origin) = (&setup.nodes[0], format!("http://{}", silent.local_addr().unwrap()));
    node.call(&["zone", "add", "silent.example", "--origin", &origin]).unwrap();
    let (gateway, mut waiting) = (node.gateway().unwrap(), Vec::new());
    for number in 0..5000 {
        let mut stream = TcpStream::connect(gateway).unwrap();
        let client = format!("X-Forwarded-For: 192.0.2.{}", number % 250);
        let request = format!("GET /{number} HTTP/1.1\r\nHost: silent.example\r\n{client}\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        waiting.push(stream);
        if number % 250 == 249 {
            expect(node, SITE, "/small", 2, true, TIMEOUT);
            expect(node, ZONE, "/small", 1, true, TIMEOUT);
            expect(node, ZONE, &format!("/miss-{number}"), 1, true, TIMEOUT);
        }
    }
    let all_arrived = || {
        let zones = node.call(&["zone", "list"])?;
        let zone = zones.as_array().unwrap().iter().find(|zone| zone["zone"] == "silent.example").cloned();
        Ok(zone.filter(|zone| zone["requests"] == 5000))
    };
    assert!(wait_for("requests", TIMEOUT, all_arrived).unwrap()["rejected"].as_u64() > Some(0));
    expect_site(node, 2, true);
    expect_zone(node, 1, true, TIMEOUT);
}
