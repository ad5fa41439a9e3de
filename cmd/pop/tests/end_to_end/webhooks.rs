//! Webhooks of a node.

use std::sync::{Arc, Mutex};

use pop_settlement::WebhookSecret;
use pop_testkit::json::string_field;
use pop_testkit::{HttpServer, Node, Reply, wait_for};
use serde_json::{Value, json};

use crate::connector::Connector;
use crate::interledger::{SOON, Wallet, add_account, buy, debts, wait_for_route};
use crate::market::start_market;

/// A request to a webhook.
#[derive(Clone, Debug)]
struct Delivery {
    path: String,
    id: String,
    sent_at: u64,
    signature: String,
    body: String,
}

impl Delivery {
    fn event(&self) -> Value {
        serde_json::from_str(&self.body).unwrap()
    }

    /// Returns whether the request was signed with a secret.
    fn is_signed_with(&self, secret: &str) -> bool {
        secret.parse::<WebhookSecret>().unwrap().sign(&self.id, self.sent_at, &self.body) == self.signature
    }
}

/// A server that stores all requests. It fails to process the first `failures` of them.
struct Receiver {
    server: HttpServer,
    deliveries: Arc<Mutex<Vec<Delivery>>>,
}

impl Receiver {
    fn start(failures: usize) -> Self {
        Self::start_with(failures, Reply::status(500))
    }

    /// Starts a server that answers the first `failures` requests with `failure`.
    fn start_with(failures: usize, failure: Reply) -> Self {
        let deliveries = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&deliveries);
        let server = HttpServer::start(move |request| {
            let header = |name| request.head.header(name).unwrap().to_owned();
            let mut received = received.lock().unwrap();
            received.push(Delivery {
                path: request.path().to_owned(),
                id: header("webhook-id"),
                sent_at: header("webhook-timestamp").parse().unwrap(),
                signature: header("webhook-signature"),
                body: String::from_utf8(request.body.clone()).unwrap(),
            });
            if received.len() <= failures { failure.clone() } else { Reply::status(204) }
        });
        Self { server: server.unwrap(), deliveries }
    }

    /// Waits for a number of requests and returns them.
    fn wait_for(&self, count: usize) -> Vec<Delivery> {
        let received = || {
            let deliveries = self.deliveries.lock().unwrap().clone();
            Ok((deliveries.len() >= count).then_some(deliveries))
        };
        wait_for("webhook requests", SOON, received)
            .unwrap_or_else(|error| panic!("{error}: {:?}", self.deliveries.lock().unwrap()))
    }

    /// Returns the types of all events that were sent to a path.
    fn events(&self, path: &str) -> Vec<Value> {
        let deliveries = self.deliveries.lock().unwrap();
        deliveries.iter().filter(|sent| sent.path == path).map(|sent| sent.event()["type"].clone()).collect()
    }
}

/// Adds a webhook, and returns its secret.
fn add_webhook(node: &Node, name: &str, url: &str, flags: &[&str]) -> String {
    let added = node.call(&[&["webhook", "add", name, url][..], flags].concat()).unwrap();
    string_field(&added, "secret").unwrap()
}

#[test]
fn shop_is_told_about_each_of_its_payments_once() {
    let mut node = Node::start(&["--interledger-listen", "127.0.0.1:0"]).unwrap();
    let receiver = Receiver::start(1);
    add_account(&node, "bob", &[]);
    let alice = Wallet::open("alice", &node);
    let secret = add_webhook(&node, "shop", &receiver.server.url(), &["--receiver", "bob+shop"]);
    let server = node.interledger().unwrap();
    let pay = |name: &str, amount| alice.pay(&format!("http://{server}/{name}"), amount);
    let others = ["bob", "bob+other", ".well-known/pay"];
    others.iter().for_each(|other| pay(other, 1000));
    pay("bob+shop", 2000);
    // The first request has failed, so there is another one with the same ID.
    receiver.wait_for(2);
    let is_confirmed = || Ok((node.call(&["webhook", "list"])?[0]["waiting"] == 0).then_some(()));
    wait_for("recorded confirmation", SOON, is_confirmed).unwrap();
    node.kill();
    node.start_daemon().unwrap();
    alice.wait_until_connected();
    others.iter().for_each(|other| pay(other, 1000));
    pay("bob+shop", 3000);

    let deliveries = receiver.wait_for(3);
    node.call(&["webhook", "test", "shop"]).unwrap();
    let last = receiver.wait_for(4).pop().unwrap();
    assert_eq!((deliveries.len(), last.event()["type"].clone()), (3, "webhook.test".into()));
    assert_eq!((&deliveries[0].id, &deliveries[0].body), (&deliveries[1].id, &deliveries[1].body));
    assert_ne!(deliveries[1].id, deliveries[2].id);
    for (delivery, amount) in deliveries.iter().zip(["2000", "2000", "3000"]) {
        assert!(delivery.is_signed_with(&secret));
        let data = json!({ "receiver": "bob+shop", "amount": { "amount": amount, "scale": 9 } });
        assert_eq!(
            (&delivery.event()["type"], &delivery.event()["data"]),
            (&"payment.received".into(), &data)
        );
    }
}

#[test]
fn webhooks_of_a_connector_obey_gone_and_retry_after_also_after_a_restart() {
    let node = Node::new(&[]).unwrap();
    let connector = Connector::start(&node, &[]);
    add_account(&node, "alice", &[]);
    let busy = |seconds| Reply { headers: format!("retry-after: {seconds}\r\n"), ..Reply::status(429) };
    let [brief, gone, long] =
        [busy(4), Reply::status(410), busy(3600)].map(|reply| Receiver::start_with(1, reply));
    for (name, receiver) in [("brief", &brief), ("gone", &gone), ("long", &long)] {
        add_webhook(&node, name, &receiver.server.url(), &["--receiver", "own"]);
    }
    let pay = |server, amount| {
        Wallet::connect("alice", server).pay(&format!("http://{server}/.well-known/pay"), amount)
    };
    pay(connector.address, 1000);
    let attempts = brief.wait_for(2);
    assert!(attempts[1].sent_at - attempts[0].sent_at >= 4, "{attempts:?}");
    let is_confirmed = || Ok((node.call(&["webhook", "list"])?[0]["waiting"] == 0).then_some(()));
    wait_for("recorded confirmation", SOON, is_confirmed).unwrap();
    drop(connector);

    let connector = Connector::start(&node, &[]);
    pay(connector.address, 2000);
    brief.wait_for(3);
    let list = node.call(&["webhook", "list"]).unwrap();
    assert_eq!((&list[1]["disabled"], &list[2]["disabled"]), (&true.into(), &false.into()));
    assert!((3000..3600).contains(&list[2]["paused_for_s"].as_u64().unwrap()), "{list}");
    // A confirmed test event ends the pause, and no event is lost.
    for (name, receiver) in [("gone", &gone), ("long", &long)] {
        assert_eq!(receiver.events("/").len(), 1, "{name}");
        node.call(&["webhook", "test", name]).unwrap();
        let amounts =
            receiver.wait_for(4).into_iter().map(|sent| sent.event()["data"]["amount"]["amount"].clone());
        assert_eq!(amounts.collect::<Value>(), json!(["1000", null, "1000", "2000"]), "{name}");
        node.call(&["webhook", "remove", name]).unwrap();
    }
}

#[test]
fn operators_are_told_about_new_nodes_debts_withdrawals_and_settlements() {
    let (mut seller, mut buyer) = start_market();
    let receiver = Receiver::start(0);
    let [seller_id, buyer_id] =
        [&seller, &buyer].map(|node| string_field(&node.call(&["ping"]).unwrap(), "peer_id").unwrap());
    for (node, path) in [(&seller, "/seller"), (&buyer, "/buyer")] {
        add_webhook(node, "admin", &format!("{}{path}", receiver.server.url()), &[]);
    }
    seller.call(&["webhook", "add", "other", "http://example.com/"]).unwrap_err().assert_code(2);

    // The content costs nearly as much as the buyer may owe.
    buyer.call(&["limit", &seller_id, "0.00003 FIL", "--settle-at", "0.00003 FIL"]).unwrap();
    assert_eq!(receiver.wait_for(1)[0].event()["data"]["peer"], buyer_id);
    seller.call(&["limit", &buyer_id, "0.00003 FIL"]).unwrap();
    wait_for_route(&buyer, &seller);
    let bought = buy(&seller, &buyer, 1);
    assert_eq!(bought["paid_through"], seller_id);
    assert_eq!(receiver.wait_for(2)[1].event()["data"]["account"], buyer_id);

    // The seller asks for its money, and the buyer pays with a voucher.
    let requested = seller.call(&["accounts", "withdraw", &buyer_id]).unwrap();
    assert_eq!((&requested["owed_atto"], &requested["paid"]), (&bought["spent_atto"], &true.into()));
    receiver.wait_for(4);
    assert_eq!((debts(&seller, &buyer_id), debts(&buyer, &seller_id)), ((0, 0), (0, 0)));

    for node in [&mut seller, &mut buyer] {
        node.kill();
        node.start_daemon().unwrap();
        node.call(&["webhook", "test", "admin"]).unwrap();
    }
    let seller_events = ["peering.requested", "account.near-limit", "settlement.received", "webhook.test"];
    // A node that is killed before it has recorded a delivery repeats it.
    let [mut of_seller, mut of_buyer] = ["/seller", "/buyer"].map(|path| receiver.events(path));
    [&mut of_seller, &mut of_buyer].into_iter().for_each(Vec::dedup);
    assert_eq!(of_seller, seller_events);
    assert_eq!(of_buyer, ["withdrawal.requested", "webhook.test"]);
    seller.call(&["webhook", "remove", "admin"]).unwrap();
    seller.call(&["webhook", "test", "admin"]).unwrap_err().assert_code(4);
}
