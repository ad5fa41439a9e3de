//! Purchases from a seller that ends the payment channel.

use std::fs;

use pop_testkit::{Node, random_bytes, wait_for};

use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::market::start_market;

/// Waits until the seller has an open channel with a voucher, settles it, and returns its address.
fn settle(seller: &Node) -> String {
    let channel = wait_for("a voucher", TIMEOUT, || {
        let channels = seller.call(&["pay", "list"])?;
        let mut channels = channels.as_array().unwrap().iter();
        let paying =
            channels.find(|channel| channel["state"] == "open" && channel["best_voucher_atto"] != "0");
        Ok(paying.map(|channel| channel["channel"].as_str().unwrap().to_owned()))
    });
    let channel = channel.unwrap();
    seller.call(&["pay", "settle", &channel]).unwrap();
    channel
}

#[test]
fn the_next_purchase_replaces_a_channel_that_is_settling_or_closed() {
    let (seller, buyer) = start_market();
    let buy = |seed: u64| {
        let root = seller.publish_bytes("a.bin", &random_bytes(MIB, seed)).unwrap();
        assert_eq!(buyer.call(&["get", &root, "--keep-only"]).unwrap()["source"], "network");
    };
    buy(1);
    let closed = settle(&seller);
    seller.call(&["chain", "advance", "1441"]).unwrap();
    // The seller may have collected the channel by itself.
    let _ = seller.call(&["pay", "collect", &closed]);
    buy(2);
    settle(&seller);
    buy(3);
    let states = wait_for("a closed, an open and a settling channel", TIMEOUT, || {
        let channels = buyer.call(&["pay", "list"])?;
        let mut states: Vec<_> =
            channels.as_array().unwrap().iter().map(|row| row["state"].as_str()).collect();
        states.sort_unstable();
        Ok((states == ["closed", "open", "settling"].map(Some)).then_some(()))
    });
    states.unwrap();
}

#[test]
fn a_running_purchase_replaces_a_channel_that_is_settling() {
    let (seller, buyer) = start_market();
    let content = random_bytes(12 * MIB, 4);
    let (root, copy) = (seller.publish_bytes("film.bin", &content).unwrap(), buyer.file("copy"));
    // The transfer cannot end before the limit is raised.
    seller.call(&["config", "set", "up_limit", "256KiB/s"]).unwrap();
    let get = buyer.spawn(&["get", &root, "-o", copy.to_str().unwrap()]).unwrap();
    settle(&seller);
    seller.call(&["config", "set", "up_limit", "1GiB/s"]).unwrap();
    get.wait_for_result().unwrap();
    assert!(fs::read(copy.join("film.bin")).unwrap() == content);
    assert_eq!(buyer.call(&["pay", "list"]).unwrap().as_array().unwrap().len(), 2);
}
