//! Payments of `@interledger/pay`, the sender in Rafiki. It gets only the URL of the receiver.
//!
//! ```console
//! $ npm install --ignore-scripts @interledger/pay@0.4.0-alpha.12 ilp-plugin-btp@1.5.0
//! $ POP_ILP_MODULES=$PWD cargo test -p pop --test end_to_end interledger_pay -- --ignored
//! ```

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use pop_testkit::{Node, wait_for};
use serde_json::{Value, json};

use crate::connector::Connector;
use crate::interledger::{SOON, debts, token};

/// The number of attoFIL in the unit of packets.
const UNIT: u128 = 1_000_000_000;

/// Opens an account with the token of its name.
fn add_account(node: &Node, name: &str, limit: &str, flags: &[&str]) {
    fs::write(node.file("token"), token(name)).unwrap();
    node.call(&[&["accounts", "add", name, "--token-file", "token", "--limit", limit], flags].concat())
        .unwrap();
}

/// Sends billionths of a FIL from the account `alice` at `server` to the receiver at `path` of the server `spsp`.
fn pay(server: SocketAddr, spsp: SocketAddr, path: &str, amount: u64) -> Value {
    let folder =
        std::env::var("POP_ILP_MODULES").expect("POP_ILP_MODULES must be a folder with npm packages");
    let settings = json!({
        "server": server.to_string(), "token": token("alice"), "spspPort": spsp.port(), "path": path, "amount": amount,
    });
    let mut node = Command::new("node");
    node.arg("-e").arg(include_str!("interledger_pay.js")).arg(settings.to_string());
    let output = node.current_dir(folder).env("DEBUG", "").output().expect("node must be installed");
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Waits until a node has recorded the debt of `alice`, in billionths of a FIL.
fn wait_for_debt_of_alice(node: &Node, debt: u128) {
    wait_for("debt", SOON, || Ok((debts(node, "alice") == (0, debt * UNIT)).then_some(()))).unwrap();
}

#[test]
#[ignore = "needs Node.js and npm packages in POP_ILP_MODULES"]
fn rafikis_sender_pays_receivers_in_any_unit_until_its_limit_is_nearly_reached() {
    let node = Node::start(&["--interledger-listen", "127.0.0.1:0"]).unwrap();
    let server = node.interledger().unwrap();
    add_account(&node, "alice", "0.5 FIL", &[]);
    add_account(&node, "bob", "0.5 FIL", &[]);
    add_account(&node, "carol", "0.03 FIL", &[]);
    add_account(&node, "dave", "10 USD", &["--scale", "6"]);
    add_account(&node, "erin", "0.5 FIL", &["--scale", "18"]);
    node.call(&["accounts", "rate", "4 USD/FIL"]).unwrap();
    for (path, amount, code, scale, delivered) in [
        ("", 10_000_000, "FIL", 9, "10000000"),
        ("carol", 30_000_000, "FIL", 9, "30000000"),
        ("dave", 10_000_000, "USD", 6, "40000"),
        ("erin", 10_000_000, "FIL", 18, "10000000000000000"),
        ("bob+shop", 420_000_000, "FIL", 9, "420000000"),
        ("bob", 20_000_000, "FIL", 9, "20000000"),
    ] {
        let expected = json!({ "code": code, "scale": scale, "delivered": delivered });
        assert_eq!(pay(server, server, path, amount), expected, "{path}");
    }
    wait_for_debt_of_alice(&node, 500_000_000);
}

#[test]
#[ignore = "needs Node.js and npm packages in POP_ILP_MODULES"]
fn rafikis_sender_pays_over_a_static_route_with_a_smaller_limit() {
    let [near, far] = [Node::new(&[]).unwrap(), Node::new(&[]).unwrap()];
    let first = Connector::start(&near, &["--payment-fee", "0.1%"]);
    let second = Connector::start(&far, &["--address", "test.far"]);
    add_account(&near, "alice", "0.5 FIL", &[]);
    add_account(&far, "bob", "0.5 FIL", &[]);
    add_account(&far, "link", "0.2 FIL", &[]);
    // The routes of a child are not asked for, so only the static route leads there.
    let url = format!("http://{}", second.address);
    add_account(&near, "link", "0.2 FIL", &["--url", &url, "--relation", "child", "--route", "test.far"]);
    let paid = pay(first.address, second.address, "bob", 100_000_000);
    assert_eq!(paid, json!({ "code": "FIL", "scale": 9, "delivered": "99900000" }));
    wait_for_debt_of_alice(&near, 100_000_000);
}
