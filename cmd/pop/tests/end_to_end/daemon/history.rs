//! `pop history`, `pop stats`, `pop events`, and the pages of `pop list`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use pop_testkit::json::atto_field;
use pop_testkit::{HttpServer, Node, Reply, http, random_bytes, wait_for};
use serde_json::{Value, json};

use crate::daemon::TIMEOUT;
use crate::market::start_market;
use crate::{MIB, UNKNOWN};

fn total(node: &Node, since: &str) -> Value {
    node.call(&["history", "--since", since]).unwrap()["total"].clone()
}

/// Requests a path of the zone `a.example`, and returns the status.
fn zone_status(node: &Node, path: &str) -> u16 {
    let (mut stream, mut bytes) = (TcpStream::connect(node.gateway().unwrap()).unwrap(), Vec::new());
    write!(stream, "GET {path} HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\n\r\n").unwrap();
    stream.read_to_end(&mut bytes).unwrap();
    http::parse_status(&bytes).unwrap()
}

/// Returns the messages of the events of one kind.
fn messages(node: &Node, kind: &str) -> Vec<String> {
    let events = node.call(&["events"]).unwrap();
    let events = events.as_array().unwrap().iter().filter(|event| event["kind"] == kind);
    events.map(|event| event["message"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_restart_keeps_the_history_and_resets_the_counters() {
    let cached = || Reply { headers: "cache-control: max-age=600\r\n".to_owned(), ..Reply::ok(vec![7; 10]) };
    let origin = HttpServer::start(move |_| cached()).unwrap();
    let mut node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let root = node.publish_bytes("a.bin", &[1; 1000]).unwrap();
    http::get(node.gateway().unwrap(), &format!("/ipfs/{root}/a.bin")).unwrap().expect_ok();
    node.call(&["zone", "add", "a.example", "--origin", &origin.url()]).unwrap();
    for _ in 0..3 {
        assert_eq!(zone_status(&node, "/x"), 200);
    }
    let expected =
        [json!({"requests": 4, "hits": 3, "saved": 1020}), json!({"requests": 3, "hits": 2, "saved": 20})];
    let caches = |counts: Value| [counts["gateway"].clone(), counts["zones"].clone()];
    let stats = || caches(node.call(&["stats"]).unwrap());
    let counted = wait_for("the counters", TIMEOUT, || Ok((stats() == expected).then_some(())));
    assert!(counted.is_ok(), "{:?}", stats());
    node.stop().unwrap();
    node.start_daemon().unwrap();
    for since in ["1h", "1d", "30d", "365d"] {
        assert_eq!(caches(total(&node, since)), expected, "{since}");
    }
    assert_eq!(node.call(&["stats"]).unwrap()["gateway"]["requests"], 0);
    assert_eq!(total(&node, "1h")["used"], node.call(&["store"]).unwrap()["used"]);
    assert_eq!(node.call(&["history", "--since", "7d", "--step", "minute"]).unwrap_err().code, Some(2));
}

#[test]
fn all_commands_agree_on_the_earnings_after_a_crash_and_a_removal() {
    let (mut seller, buyer) = start_market();
    let output = buyer.file("out");
    let roots = [1, 2].map(|size| {
        let root = seller.publish_bytes("film", &random_bytes(size * MIB, 1)).unwrap();
        buyer.call(&["get", &root, "--output", &format!("{}{size}", output.display())]).unwrap();
        root
    });
    let earned = atto_field(&buyer.call(&["stats"]).unwrap()["money"], "spent_atto").unwrap();
    let page = wait_for("the revenue of both roots", TIMEOUT, || {
        let page = seller.call(&["list", "--order", "revenue", "--limit", "1"])?;
        Ok((atto_field(&page, "stored_revenue_atto")? == earned).then_some(page))
    });
    let page = page.unwrap();
    assert_eq!((&page["roots"][0]["root"], &page["total"]), (&json!(roots[1]), &json!(2)));
    let rest =
        seller.call(&["list", "--order", "revenue", "--cursor", page["next"].as_str().unwrap()]).unwrap();
    assert_eq!((&rest["roots"][0]["root"], &rest["next"]), (&json!(roots[0]), &Value::Null));
    seller.call(&["rm", &roots[1]]).unwrap();
    assert_eq!(
        seller.call(&["list", "--search", "FILM"]).unwrap()["removed_revenue_atto"],
        page["roots"][0]["revenue_atto"]
    );
    assert!(earned > 0 && total(&buyer, "1h")["received"].as_u64().unwrap() > MIB as u64);
    seller.kill();
    seller.start_daemon().unwrap();
    let [stats, overview] = ["stats", "overview"].map(|command| seller.call(&[command]).unwrap());
    for source in
        [&stats["money"], &overview, &total(&seller, "1d"), &seller.call(&["pay", "earnings"]).unwrap()]
    {
        assert_eq!(atto_field(source, "earned_atto").unwrap(), earned, "{source}");
    }
}

#[test]
fn events_name_evictions_failed_fetches_and_warnings_without_addresses() {
    let flags = ["--capacity", "64MiB", "--gateway-listen", "127.0.0.1:0"];
    let node = Node::start(&flags).unwrap();
    for seed in 0..5 {
        let file = node.file("large");
        fs::write(&file, random_bytes(15 * MIB, seed)).unwrap();
        node.call(&["unpin", &node.publish(&file).unwrap()]).unwrap();
    }
    assert!(messages(&node, "eviction")[0].starts_with("evicted "));
    node.call(&["get", UNKNOWN, "--timeout", "1s", "--output", node.file("out").to_str().unwrap()])
        .unwrap_err();
    assert!(messages(&node, "failed_fetch")[0].starts_with(&format!("cannot fetch {UNKNOWN}: ")));
    let broken =
        HttpServer::start(|_| Reply { headers: "content-length: x\r\n".to_owned(), ..Reply::status(200) })
            .unwrap();
    node.call(&["zone", "add", "a.example", "--origin", &broken.url()]).unwrap();
    assert_eq!(zone_status(&node, "/secret"), 502);
    let warnings = messages(&node, "warning");
    assert!(warnings[0].starts_with("cannot get a response from the origin (zone "), "{warnings:?}");
    assert!(!warnings[0].contains("secret") && !warnings[0].contains(&broken.url()), "{warnings:?}");
}
