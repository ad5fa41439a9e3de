//! Parts of files that the node does not have.

use std::fs;

use pop_testkit::http::HttpResponse;
use pop_testkit::json::atto_field;
use pop_testkit::{Node, random_bytes, wait_for};

use super::send;
use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::market::{PRICE_PER_GIB, start_market};

/// Requests the bytes from `start` to `end`.
fn get_range(node: &Node, path: &str, (start, end): (usize, usize)) -> HttpResponse {
    send(node, path, &format!("Range: bytes={start}-{}\r\n", end - 1)).read_response().unwrap()
}

/// Starts a provider with flags, and a node that gets missing content from it. Returns both and the path of a film of 64 MiB.
fn start_cinema(flags: &[&str]) -> (Node, Node, String) {
    let provider =
        Node::start(&[&["--price", "0 FIL/GiB", "--chain-listen", "127.0.0.1:0"], flags].concat()).unwrap();
    let reader =
        Node::join(&provider, &["--gateway-listen", "127.0.0.2:0", "--gateway-fetch", "free"]).unwrap();
    reader.wait_for_peer(&provider).unwrap();
    let root = provider.publish_bytes("film.bin", &random_bytes(64 * MIB, 31)).unwrap();
    (provider, reader, format!("/ipfs/{root}/film.bin"))
}

#[test]
fn a_range_near_the_end_of_a_film_needs_only_its_blocks() {
    let (provider, reader, path) = start_cinema(&[]);
    let film = random_bytes(64 * MIB, 31);
    for (start, end) in [(60 * MIB, 61 * MIB), (60 * MIB + 5, 62 * MIB), (7, 9)] {
        let response = get_range(&reader, &path, (start, end));
        assert_eq!(response.head.status, 206, "{}", response.text());
        assert!(response.body == film[start..end], "{start}-{end}");
    }
    let used = reader.call(&["store"]).unwrap()["used"].as_u64().unwrap();
    assert!(used < 5 * MIB as u64, "{used} bytes are stored");
    let list = wait_for("the root", TIMEOUT, || Ok(reader.call(&["list"])?.get(0).cloned())).unwrap();
    assert_eq!(list["complete"], false, "{list}");
    drop(provider);
    assert!(get_range(&reader, &path, (60 * MIB, 62 * MIB)).body == film[60 * MIB..62 * MIB]);
    let whole = wait_for("the commit of the first leaf", TIMEOUT, || {
        let response = send(&reader, &path, "Cache-Control: only-if-cached\r\n").read_response()?;
        Ok((response.head.status == 200).then_some(response))
    });
    let whole = whole.unwrap();
    assert!(!whole.is_complete, "{} bytes of a film that is not complete", whole.body.len());
}

#[test]
fn seeking_does_not_wait_for_the_rest_of_the_film() {
    let (_provider, reader, path) = start_cinema(&["--up-limit", "4MiB/s"]);
    let mut film = send(&reader, &path, "");
    film.read_first_bytes().unwrap();
    // The whole film takes 16 seconds.
    let response = get_range(&reader, &path, (60 * MIB, 60 * MIB + 100));
    assert!(response.body == random_bytes(64 * MIB, 31)[60 * MIB..60 * MIB + 100], "{}", response.text());
    let used = reader.call(&["store"]).unwrap()["used"].as_u64().unwrap();
    assert!(used < 40 * MIB as u64, "{used} bytes have arrived");
}

#[test]
fn get_writes_and_pays_for_a_part_of_a_file() {
    let (seller, buyer) = start_market();
    let film = random_bytes(24 * MIB, 32);
    let root = seller.publish_bytes("film.bin", &film).unwrap();
    let target = format!("{root}/film.bin");
    let get = |range: &str| buyer.call(&["get", &target, "--range", range, "-o", "part"]);
    let got = get("20MiB-21MiB").unwrap();
    assert_eq!((&got["size"], &got["source"]), (&(MIB + 1).into(), &"network".into()));
    assert!(fs::read(buyer.file("part")).unwrap() == film[20 * MIB..=21 * MIB]);
    let spent = atto_field(&got, "spent_atto").unwrap();
    let most = PRICE_PER_GIB * (2 * MIB as u128 + 10_000) / (1 << 30);
    assert!(spent > 0 && spent <= most, "{spent} against {most}");
    let again = get("-3MiB").unwrap();
    assert!(fs::read(buyer.file("part")).unwrap() == film[21 * MIB..]);
    assert!(atto_field(&again, "spent_atto").unwrap() <= most, "one of three blocks was stored: {again}");
    assert_eq!(get("20971520-20971529").unwrap()["source"], "local");
    get("24MiB-").unwrap_err().assert_code(7);
    buyer.call(&["get", &root, "--range", "0-9", "-o", "part"]).unwrap_err().assert_code(7);
    assert_eq!(buyer.call(&["list"]).unwrap()[0]["complete"], false);
}
