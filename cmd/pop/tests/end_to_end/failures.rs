//! Killed processes, interrupted commands, damaged input, used ports and full stores.

use std::fs;
use std::path::Path;
use std::time::Duration;

use pop_testkit::json::atto_field;
use pop_testkit::{Node, RunningCommand, random_bytes, wait_for};

use crate::market::{PRICE_PER_GIB, start_market};
use crate::{MIB, testdata};

/// The price of the largest payment interval: the maximum loss from a crash.
const INTERVAL: u128 = PRICE_PER_GIB * 16 / 1024;

/// Starts a paid `get` and waits until it has received more than `bytes`.
fn start_get(buyer: &Node, path: &str, copy: &Path, bytes: u64) -> RunningCommand {
    let mut get = buyer.spawn(&["get", path, "-o", copy.to_str().unwrap()]).unwrap();
    get.wait_for_progress("transfer", bytes).unwrap();
    get
}

/// Completes an interrupted `get`, and checks the content and its cost.
fn complete_get(seller: &Node, buyer: &Node, path: &str, size: usize) {
    buyer.wait_for_peer(seller).unwrap();
    let copy = buyer.file("copy.bin");
    buyer.call(&["get", path, "-o", "copy.bin"]).unwrap();
    assert!(fs::read(&copy).unwrap() == random_bytes(size, 11), "the copy differs");
    let held = atto_field(&seller.call(&["pay", "list"]).unwrap()[0], "best_voucher_atto").unwrap();
    let given = atto_field(&buyer.call(&["pay", "list"]).unwrap()[0], "best_voucher_atto").unwrap();
    let price = PRICE_PER_GIB * size as u128 / 1024 / MIB as u128;
    assert!(given >= held, "the seller holds more than the buyer knows of");
    assert!(given <= price + price / 100 + INTERVAL, "{given} for {price}");
    assert!(held + 2 * INTERVAL >= price, "{held} for {price}");
}

#[test]
fn killed_seller_keeps_its_vouchers_and_the_get_completes() {
    let (mut seller, buyer) = start_market();
    let path = format!("{}/film.bin", seller.publish_bytes("film.bin", &random_bytes(48 * MIB, 11)).unwrap());
    let get = start_get(&buyer, &path, &buyer.file("copy.bin"), 4 * MIB as u64);
    let held = atto_field(&seller.call(&["pay", "list"]).unwrap()[0], "best_voucher_atto").unwrap();
    seller.kill();
    seller.start_daemon().unwrap();
    assert!(atto_field(&seller.call(&["pay", "list"]).unwrap()[0], "best_voucher_atto").unwrap() >= held);
    let got = get.wait_for_result().unwrap();
    // If the kill comes after the last block, there is no second deal, and the last payment stays a debt.
    let debt = atto_field(&buyer.call(&["pay", "list"]).unwrap()[0], "exposure_atto").unwrap();
    let spent = atto_field(&got, "spent_atto").unwrap();
    assert!(spent + debt >= PRICE_PER_GIB * 48 / 1024, "all deals count: {got}, with a debt of {debt}");
    complete_get(&seller, &buyer, &path, 48 * MIB);
}

#[test]
fn killed_buyer_keeps_its_vouchers_and_resumes_the_get() {
    let (seller, mut buyer) = start_market();
    let path = format!("{}/film.bin", seller.publish_bytes("film.bin", &random_bytes(48 * MIB, 11)).unwrap());
    let get = start_get(&buyer, &path, &buyer.file("copy.bin"), 4 * MIB as u64);
    buyer.kill();
    let _ = get.wait_for_result();
    buyer.start_daemon().unwrap();
    complete_get(&seller, &buyer, &path, 48 * MIB);
}

#[test]
fn interrupted_get_exits_with_130_and_its_debt_is_paid_when_it_is_repeated() {
    let (seller, buyer) = start_market();
    let path = format!("{}/film.bin", seller.publish_bytes("film.bin", &random_bytes(96 * MIB, 11)).unwrap());
    let exposure = |node: &Node| atto_field(&node.call(&["pay", "list"])?[0], "exposure_atto");
    let mut received = MIB as u64;
    loop {
        let get = start_get(&buyer, &path, &buyer.file("copy.bin"), received);
        get.interrupt().unwrap();
        get.wait_for_result().unwrap_err().assert_code(130);
        assert!(!buyer.file("copy.bin").exists());
        // Usually, some of the received blocks are not paid yet.
        let has_debt = || Ok((exposure(&buyer)? > 0).then_some(()));
        if wait_for("debt", Duration::from_secs(1), has_debt).is_ok() {
            break;
        }
        received += 10 * MIB as u64;
    }
    assert!(exposure(&seller).unwrap() >= exposure(&buyer).unwrap());
    complete_get(&seller, &buyer, &path, 96 * MIB);
    assert_eq!(exposure(&buyer).unwrap(), 0);
}

#[test]
fn second_daemon_is_refused_with_the_process_id_of_the_first() {
    let pop = Node::start(&[]).unwrap();
    // The port is used too, but the process ID is more helpful.
    let message = pop.call(&["start", "--listen", &pop.address().unwrap()]).unwrap_err().assert_code(8);
    assert!(message.contains(&format!("process ID {}", pop.pid().unwrap())), "{message}");
    pop.call(&["ping"]).unwrap();
}

#[test]
fn error_for_a_used_port_names_the_address() {
    let pop = Node::start(&[]).unwrap();
    let address = pop.address().unwrap();
    let taken = address.split("/p2p/").next().unwrap();
    let other = Node::new(&[]).unwrap();
    let message = other.call(&["start", "--listen", taken]).unwrap_err().assert_code(1);
    assert!(message.contains(taken), "{message}");
}

#[test]
fn damaged_cars_are_refused_and_leave_no_content() {
    let pop = Node::start(&[]).unwrap();
    let whole = testdata("cars/mixed-files.car");
    let bytes = fs::read(&whole).unwrap();
    let broken = pop.file("broken.car");
    let mut flipped = bytes.clone();
    *flipped.last_mut().unwrap() ^= 1;
    for (damaged, words) in
        [(&bytes[..bytes.len() - 7], "byte"), (&flipped[..], "byte"), (&bytes[..20], "byte")]
    {
        fs::write(&broken, damaged).unwrap();
        let message = pop.call(&["import", "broken.car"]).unwrap_err().assert_code(7);
        assert!(message.contains(words), "{message}");
        assert_eq!(pop.call(&["list"]).unwrap().as_array().unwrap().len(), 0);
    }
    // The header has 59 bytes. The length of the first section follows.
    fs::write(&broken, [&bytes[..59], &[0xff, 0xff, 0xff, 0x7f], &bytes[60..]].concat()).unwrap();
    assert!(pop.call(&["import", "broken.car"]).unwrap_err().assert_code(7).contains("section at byte 59"));

    let imported = pop.call(&["import", &whole]).unwrap();
    let root = imported["roots"][0].as_str().unwrap();
    pop.call(&["export", root, "-o", "out.car"]).unwrap();
    assert_eq!(pop.call(&["list"]).unwrap()[0]["root"], root);
    pop.call(&["rm", root]).unwrap();
    assert_eq!(pop.call(&["import", "out.car"]).unwrap()["roots"][0], root);
}

#[test]
fn failed_put_does_not_change_the_open_transaction() {
    let pop = Node::start(&[]).unwrap();
    let good = pop.file("good.txt");
    fs::write(&good, b"good").unwrap();
    pop.call(&["put", "good.txt"]).unwrap();
    let before = pop.call(&["status"]).unwrap();
    let tree = pop.file("tree");
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("a.txt"), random_bytes(MIB, 1)).unwrap();
    // This path is too long, which is detected after the file was read.
    fs::create_dir_all(tree.join("z/".repeat(200))).unwrap();
    for path in [tree.as_path(), &pop.file("missing")] {
        let message = pop.call(&["put", path.to_str().unwrap()]).unwrap_err().assert_code(7);
        assert!(message.contains(path.to_str().unwrap()), "{message}");
        assert_eq!(pop.call(&["status"]).unwrap(), before);
    }
}

#[test]
fn put_above_the_capacity_is_refused_and_keeps_stored_content() {
    let pop = Node::start(&["--capacity", "8MiB"]).unwrap();
    let (small, large) = (pop.file("small.bin"), pop.file("large.bin"));
    fs::write(&small, random_bytes(2 * MIB, 1)).unwrap();
    fs::write(&large, random_bytes(32 * MIB, 2)).unwrap();
    let root = pop.publish(&small).unwrap();
    let message = pop.call(&["put", "large.bin"]).unwrap_err().assert_code(8);
    assert!(message.contains("full"), "{message}");
    let copy = pop.file("copy.bin");
    pop.call(&["get", &format!("{root}/small.bin"), "-o", "copy.bin"]).unwrap();
    assert_eq!(fs::read(&copy).unwrap(), random_bytes(2 * MIB, 1));
    fs::write(&small, random_bytes(MIB, 3)).unwrap();
    pop.publish(&small).unwrap();
}

#[test]
fn get_is_refused_above_the_highest_price_and_with_an_empty_wallet() {
    let seller = Node::start(&["--price", "0.01 FIL/GiB", "--chain-listen", "127.0.0.1:0"]).unwrap();
    let buyer = Node::join(&seller, &["--max-price", "0.001 FIL/GiB"]).unwrap();
    buyer.wait_for_peer(&seller).unwrap();
    let root = seller.publish_bytes("a.bin", &random_bytes(MIB, 4)).unwrap();
    let message = buyer.call(&["get", &root, "--timeout", "5s"]).unwrap_err().assert_code(6);
    assert!(message.contains("price"), "{message}");
    let message = buyer
        .call(&["get", &root, "--max-price", "0.02 FIL/GiB", "--timeout", "10s"])
        .unwrap_err()
        .assert_code(6);
    assert!(message.contains("needs") || message.contains("funds"), "{message}");
    assert_eq!(buyer.call(&["pay", "list"]).unwrap().as_array().unwrap().len(), 0);
}
