//! `pop connector` and `pop accounts`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::mpsc;

use pop_testkit::json::atto_field;
use pop_testkit::{HttpServer, Node, Reply};
use serde_json::json;

use crate::daemon::TIMEOUT;
use crate::interledger::{
    SOON, TOKEN, Wallet, add_account, add_account_with_token, btp_url, buy, debts, start_pair, wait_for_debt,
    wait_for_route,
};

/// The process `pop connector`. It is killed on drop.
pub(crate) struct Connector {
    process: Child,
    pub(crate) address: SocketAddr,
}

impl Connector {
    /// Starts the connector in the repo of a node, and waits until it is ready.
    pub(crate) fn start(node: &Node, flags: &[&str]) -> Self {
        let args = [&["connector", "--listen", "127.0.0.1:0"][..], flags].concat();
        let log = fs::File::create(node.file("log")).unwrap();
        let mut process = node.command(&args).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut addresses = lines.map_while(Result::ok).filter_map(|line| {
            let (name, address) = line.split_once(' ')?;
            (name == "listening").then(|| address.trim().parse().unwrap())
        });
        let address = addresses.next().unwrap_or_else(|| panic!("{}", node.log_tail()));
        Self { process, address }
    }
}

impl Drop for Connector {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn connector_imports_accounts_once_and_keeps_them() {
    let node = Node::new(&[]).unwrap();
    let file = format!(
        "\u{feff}Name;Token;Limit;Balance\r\nalice;{TOKEN}-alice;0.5 FIL;-1 FIL\r\nbob;{TOKEN}-bob;\"0.5 FIL\";2 FIL\r\n"
    );
    fs::write(node.file("accounts.csv"), &file).unwrap();
    fs::write(node.file("wrong.csv"), format!("{file}carol;{TOKEN}-carol;half a FIL;\r\n")).unwrap();
    for is_first in [true, false] {
        let mut connector = Connector::start(&node, &[]);
        let refused = node.call(&["accounts", "import", "wrong.csv"]).unwrap_err().assert_code(7);
        assert!(refused.contains("line 4, column 3, limit: "), "{refused}");
        let names = |are_here: bool| if are_here { json!(["alice", "bob"]) } else { json!([]) };
        let imported = node.call(&["accounts", "import", "accounts.csv"]).unwrap();
        let expected = json!({ "opened": names(is_first), "changed": [], "unchanged": names(!is_first) });
        assert_eq!(imported, expected);
        let accounts = node.call(&["accounts"]).unwrap();
        assert_eq!(accounts[0]["receivable_atto"], "1000000000000000000");
        assert_eq!(accounts[1]["payable_atto"], "2000000000000000000");
        assert!(!accounts.to_string().contains(TOKEN));
        // Everything else needs a node.
        node.call(&["list"]).unwrap_err().assert_code(2);
        node.call(&["off"]).unwrap();
        assert_eq!(connector.process.wait().unwrap().code(), Some(0));
    }
}

#[test]
fn static_route_carries_payments_and_survives_a_restart() {
    let [near, far] = [Node::new(&[]).unwrap(), Node::new(&[]).unwrap()];
    let (first, second) = (Connector::start(&near, &[]), Connector::start(&far, &["--address", "test.far"]));
    add_account(&near, "alice", &[]);
    add_account(&far, "link", &[]);
    // The routes of a child are not asked for, so only the static route leads there.
    let url = format!("http://{}", second.address);
    let link = ["--url", &url, "--relation", "child"];
    add_account(&near, "link", &[&link[..], &["--route", "test.far.", "--route", "test.other"]].concat());
    let other_scheme =
        ["accounts", "add", "link", "--token-file", "token", "--limit", "1 FIL", "--route", "g.far"];
    let refused = near.call(&other_scheme).unwrap_err().assert_code(2);
    assert!(refused.contains("g.far does not begin with \"test.\""), "{refused}");
    near.call(&["limit", "link", "2 FIL"]).unwrap();
    drop(first);

    let first = Connector::start(&near, &[]);
    assert_eq!(near.call(&["accounts"]).unwrap()[1]["routes"], json!(["test.far", "test.other"]));
    assert_eq!(near.call(&["route", "test.far.bob"]).unwrap()[0]["next_hop"], "link");
    Wallet::connect("alice", first.address).pay(&format!("{url}/.well-known/pay"), 1000);
    wait_for_debt((&near, "link"), (&far, "link"), 1_000_000_000_000, SOON);

    fs::write(near.file("accounts.csv"), "name,token_file,limit,routes\nlink,token,1 FIL,test.other\n")
        .unwrap();
    assert_eq!(near.call(&["accounts", "import", "accounts.csv"]).unwrap()["changed"], json!(["link"]));
    assert_eq!(near.call(&["route", "test.far"]).unwrap(), json!([]));
    assert_eq!(near.call(&["route", "test.other"]).unwrap()[0]["next_hop"], "link");
    near.call(&["accounts", "remove", "link"]).unwrap();
    assert_eq!(near.call(&["route", "test.other"]).unwrap(), json!([]));
}

#[test]
fn connector_pays_debts_through_a_settlement_engine() {
    let node = Node::new(&[]).unwrap();
    let (sender, requests) = mpsc::channel();
    let engine = HttpServer::start(move |request| {
        let body = String::from_utf8_lossy(&request.body);
        // The test has ended if nobody receives it.
        let _ = sender.send(format!("{} {body}", request.path()));
        Reply::status(201)
    });
    let engine = engine.unwrap();
    let next_request = || requests.recv_timeout(TIMEOUT).unwrap();
    let mut connector = Connector::start(&node, &[]);
    let file = format!(
        "name,token,limit,balance,settle_at,settlement_engine\nalice,{TOKEN}-alice,1 FIL,0.75 FIL,never,{}\n",
        engine.url()
    );
    fs::write(node.file("accounts.csv"), file).unwrap();
    node.call(&["accounts", "import", "accounts.csv"]).unwrap();
    assert_eq!(next_request(), r#"/accounts {"id":"alice"}"#);
    assert_eq!(node.call(&["accounts"]).unwrap()[0]["settle_at_atto"], json!(null));
    let account = node.call(&["limit", "alice", "1 FIL", "--settle-at", "0.5 FIL"]).unwrap();
    assert_eq!(account["settlement_engine"], engine.url());
    assert_eq!(next_request(), r#"/accounts/alice/settlements {"amount":"750000000","scale":9}"#);
    let accounts = node.call(&["accounts"]).unwrap();
    assert_eq!(accounts[0]["payable_atto"], "0");
    node.call(&["off"]).unwrap();
    assert_eq!(connector.process.wait().unwrap().code(), Some(0));
}

#[test]
fn purchase_is_paid_through_connectors_that_owe_each_other_dollars() {
    let (seller, buyer) = start_pair(&[]);
    let repos = [Node::new(&[]).unwrap(), Node::new(&[]).unwrap()];
    let connectors = repos.each_ref().map(|repo| Connector::start(repo, &["--payment-fee", "0%"]));
    for ((repo, connector), (name, node)) in
        repos.iter().zip(&connectors).zip([("buyer", &buyer), ("seller", &seller)])
    {
        let token = format!("{name}-{TOKEN}");
        add_account_with_token(repo, name, &token, &["--relation", "peer"]);
        add_account_with_token(node, "connector", &token, &["--url", &btp_url(connector.address)]);
    }
    let add =
        ["accounts", "add", "other", "--token-file", "token", "--limit", "10 USD", "--relation", "peer"];
    let url = btp_url(connectors[1].address);
    for (repo, flags) in [(&repos[1], &[][..]), (&repos[0], &["--url", &url])] {
        fs::write(repo.file("token"), TOKEN).unwrap();
        repo.call(&[&add, flags].concat()).unwrap();
        let rates = repo.call(&["accounts", "rate", "4 USD/FIL", "--valid-for", "1h"]).unwrap();
        assert_eq!(rates[0]["rate"], "4.00 USD/FIL");
    }
    wait_for_route(&buyer, &seller);
    let spent = atto_field(&buy(&seller, &buyer, 1), "spent_atto").unwrap();
    wait_for_debt((&buyer, "connector"), (&repos[0], "buyer"), spent, SOON);
    wait_for_debt((&repos[0], "other"), (&repos[1], "other"), 4 * spent, SOON);
    wait_for_debt((&repos[1], "seller"), (&seller, "connector"), spent, SOON);
    assert_eq!(repos[0].call(&["accounts"]).unwrap()[1]["currency"], "USD");
}

#[test]
fn purchase_is_paid_through_a_connector_and_all_books_agree() {
    let (seller, buyer) = start_pair(&[]);
    let repo = Node::new(&[]).unwrap();
    let connector = Connector::start(&repo, &["--payment-fee", "10%"]);
    let url = btp_url(connector.address);
    for (name, node) in [("buyer", &buyer), ("seller", &seller)] {
        let token = format!("{name}-{TOKEN}");
        add_account_with_token(&repo, name, &token, &["--relation", "peer"]);
        add_account_with_token(node, "connector", &token, &["--url", &url]);
    }
    wait_for_route(&buyer, &seller);
    let bought = buy(&seller, &buyer, 1);
    assert_eq!(bought["paid_through"], "connector");

    let [spent, fees] = ["spent_atto", "fees_atto"].map(|field| atto_field(&bought, field).unwrap());
    assert!(fees > spent / 11 && fees < spent / 9, "{fees} of {spent}");
    wait_for_debt((&buyer, "connector"), (&repo, "buyer"), spent, SOON);
    wait_for_debt((&repo, "seller"), (&seller, "connector"), spent - fees, SOON);
    let earnings = seller.call(&["pay", "earnings"]).unwrap();
    assert_eq!(debts(&seller, "connector"), (0, atto_field(&earnings, "forwarded_earned_atto").unwrap()));
    let compared = repo.call(&["reconcile"]).unwrap();
    assert_eq!((&compared[0]["state"], &compared[1]["state"]), (&"equal".into(), &"equal".into()));
}
