//! Requests over loopback: both sides of IL-RFC-38, and webhooks.

use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use bytes::Bytes;
use parking_lot::Mutex;
use pop_connector::{Incoming, Routed, Service};
use pop_ilp::{Fulfill, PEER_FULFILLMENT, Reject};
use pop_testkit::{HttpServer, Reply};
use reqwest::Url;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::vouchers::Unreachable;
use super::*;
use crate::webhooks::EVENTS;
use crate::{
    Accounting, ApiError, Dispatcher, Event, EventKind, HttpClient, IdempotencyKey, PeerMessages, Quantity,
    SettlementApi, SettlementEngine as _, SettlementMessages, Wake, Webhook, WebhookDelivery, Webhooks,
    accounting_routes, add_webhook, engine_routes, remove_webhook,
};

/// A server on loopback. It stops on drop.
pub(super) struct Server {
    pub(super) url: Url,
    client: HttpClient,
    task: JoinHandle<()>,
}

impl Server {
    pub(super) async fn start(routes: Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url: Url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let task = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self { client: HttpClient::new(&url).unwrap(), url, task }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A neighbour whose engine returns the message.
#[derive(Debug)]
pub(super) struct Echo;

impl Service<Routed> for Echo {
    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        Ok(Fulfill::new(&PEER_FULFILLMENT, request.prepare.data()).unwrap())
    }
}

/// Returns a webhook for the administrator.
pub(super) fn webhook(url: &str) -> Webhook {
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".parse().unwrap();
    Webhook {
        name: "admin".to_owned(),
        url: url.parse().unwrap(),
        secret,
        receiver: None,
        is_private: false,
        events: Vec::new(),
    }
}

pub(super) async fn add(ledger: &MemoryLedger, webhook: Webhook) {
    ledger.transact(move |ledger| add_webhook(ledger, &webhook)).await.unwrap();
}

/// Removes the events for the administrator and returns them, in their order.
pub(super) async fn take_events(ledger: &MemoryLedger) -> Vec<Event> {
    let mut events = Vec::new();
    while let Some(entry) = ledger.transact(|ledger| EVENTS.first(ledger, "admin")).await.unwrap() {
        ledger.transact(move |ledger| EVENTS.confirm(ledger, "admin", entry.number)).await.unwrap();
        events.push(entry.request);
    }
    events
}

#[tokio::test]
async fn accounting_system_counts_repeated_settlements_once() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    add_debt(&ledger, bob(), 5000).await;
    add(&ledger, webhook("http://localhost/")).await;
    let messages = PeerMessages::new(Echo, Arc::clone(&clock));
    let accounting = Accounting::new(Arc::clone(&ledger), messages, Arc::default(), clock, Wake::default());
    let server = Server::start(accounting_routes(Arc::new(accounting))).await;
    let (client, key) = (&server.client, IdempotencyKey::random());

    // 0.0000012345 is 1234.5 units of the account, and the half is kept.
    let quantity = Quantity::new(12_345, 10);
    for _ in 0..3 {
        client.settle(&bob(), &key, quantity).await.unwrap();
        assert_eq!(debt_of(&ledger, bob()).await, 5000 - 1234);
    }
    client.settle(&bob(), &IdempotencyKey::random(), Quantity::new(5, 10)).await.unwrap();
    assert_eq!(debt_of(&ledger, bob()).await, 5000 - 1235);

    let reused = client.settle(&bob(), &key, Quantity::new(1, 10)).await.unwrap_err();
    assert!(matches!(reused, ApiError::Refused(_)), "{reused}");
    let alice = AccountId::new("alice/1");
    let unknown = client.settle(&alice, &IdempotencyKey::random(), quantity).await.unwrap_err();
    assert!(matches!(&unknown, ApiError::UnknownAccount(account) if *account == alice), "{unknown}");
    assert_eq!(client.exchange(&bob(), Bytes::from_static(b"hello")).await.unwrap(), "hello");
    assert!(matches!(client.exchange(&alice, Bytes::new()).await, Err(ApiError::UnknownAccount(_))));
    let received = |amount| Event::SettlementReceived { account: bob(), amount: Quantity::new(amount, 10) };
    assert_eq!(take_events(&ledger).await, [received(12_345), received(5)]);
}

/// The client stands for a connector of another project.
#[tokio::test]
async fn settlement_engine_can_be_used_by_other_connectors() {
    let engine = super::delivery::FaultyEngine::new(0, 0);
    let server = Server::start(engine_routes(Arc::clone(&engine))).await;
    let (client, key, quantity) = (&server.client, IdempotencyKey::random(), Quantity::new(5, 9));
    let unknown = client.settle(&bob(), &key, quantity).await.unwrap_err();
    assert!(matches!(unknown, ApiError::UnknownAccount(_)), "{unknown}");
    client.create_account(&bob()).await.unwrap();
    for _ in 0..2 {
        client.settle(&bob(), &key, quantity).await.unwrap();
        assert_eq!(engine.paid(), 5);
    }
    client.delete_account(&bob()).await.unwrap();
    let unknown = client.settle(&bob(), &key, quantity).await.unwrap_err();
    assert!(matches!(unknown, ApiError::UnknownAccount(_)), "{unknown}");
}

/// An API that cannot say whether the first requests had an effect.
#[derive(Debug, Default)]
struct Uncertain(AtomicU32);

impl SettlementApi for Uncertain {
    async fn settle(&self, _: &AccountId, _: &IdempotencyKey, _: Quantity) -> Result<(), ApiError> {
        match self.0.fetch_add(1, Ordering::Relaxed) {
            0 | 1 => Err(ApiError::Unconfirmed("the disk is full".into())),
            _ => Ok(()),
        }
    }

    async fn exchange(&self, _: &AccountId, _: Bytes) -> Result<Bytes, ApiError> {
        Err(ApiError::Unconfirmed("no connection".into()))
    }
}

/// Engines based on `ilp-settlement-core` repeat only requests without a response.
#[tokio::test]
async fn unconfirmed_settlement_gets_no_response() {
    let server = Server::start(accounting_routes(Arc::new(Uncertain::default()))).await;
    let settle = async || server.client.settle(&bob(), &IdempotencyKey::random(), Quantity::new(1, 0)).await;
    for _ in 0..2 {
        let error = settle().await.unwrap_err();
        let ApiError::Unconfirmed(reason) = error else { panic!("{error}") };
        assert!(!reason.to_string().starts_with("status"), "{reason}");
    }
    settle().await.unwrap();
    let error = server.client.exchange(&bob(), Bytes::new()).await.unwrap_err();
    assert!(matches!(error, ApiError::Rejected { status: 502, .. }), "{error}");
}

/// A neighbour that passes messages to its settlement engine.
struct Neighbour(HttpClient);

impl Service<Routed> for Neighbour {
    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        let incoming = Incoming { from: bob(), prepare: request.prepare };
        SettlementMessages::new(Arc::new(self.0.clone()), Unreachable).call(incoming).await
    }
}

#[tokio::test]
async fn errors_of_engines_are_responses_to_the_engines_that_asked() {
    let clock = TestClock::new();
    let ledger = ledger_with(bob(), clock.now()).await;
    for (status, body) in
        [(400, "unknown currency"), (500, "no connection"), (201, "hello"), (500, ""), (404, "")]
    {
        let reply = move |_: &_| Reply { status, headers: String::new(), body: body.into() };
        let engine = HttpServer::start(reply).unwrap();
        let neighbour = Neighbour(HttpClient::new(&engine.url().parse().unwrap()).unwrap());
        let messages = PeerMessages::new(neighbour, Arc::clone(&clock));
        let webhooks = Arc::new(Webhooks::new(Wake::default()));
        let accounting =
            Accounting::new(Arc::clone(&ledger), messages, webhooks, Arc::clone(&clock), Wake::default());
        let server = Server::start(accounting_routes(Arc::new(accounting))).await;
        match server.client.exchange(&bob(), Bytes::from_static(b"USD?")).await {
            Ok(response) => assert_eq!(response, body),
            Err(ApiError::Rejected { status: 502, .. }) => assert_eq!(body, "", "status {status}"),
            Err(error) => panic!("{error} after status {status}"),
        }
    }
}

/// The receiver fails at first. Then it gets all events in order, and each with one ID.
#[tokio::test]
async fn webhook_gets_each_event_in_order_with_a_signature() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let server = HttpServer::start({
        let requests = Arc::clone(&requests);
        move |request| {
            let header = |name: &str| request.head.header(name).unwrap().to_owned();
            let mut requests = requests.lock();
            let body = String::from_utf8(request.body.clone()).unwrap();
            requests.push((
                header("webhook-id"),
                header("webhook-timestamp"),
                header("webhook-signature"),
                body,
            ));
            Reply::status(if requests.len() == 1 { 500 } else { 204 })
        }
    })
    .unwrap();
    let (clock, wake) = (TestClock::new(), Wake::default());
    let webhook = webhook(&server.url());
    let webhooks = Arc::new(Webhooks::new(wake.clone()));
    let ledger = Arc::new(MemoryLedger::new());
    add(&ledger, webhook.clone()).await;
    let peering = |peer: &str| Event::PeeringRequested { peer: peer.to_owned() };
    for event in [peering("a"), payment(), peering("b")] {
        let (webhooks, now) = (Arc::clone(&webhooks), clock.now());
        ledger.transact(move |ledger| webhooks.publish(ledger, &event, now)).await.unwrap();
    }
    let delivery = WebhookDelivery::new(Arc::clone(&ledger), Arc::clone(&clock)).unwrap();
    let dispatcher = Dispatcher::new(Arc::clone(&ledger), delivery, clock, wake);
    let is_done =
        wait_until(async || ledger.transact(|ledger| EVENTS.waiting(ledger)).await.unwrap().is_empty());
    dispatcher.run(is_done).await;
    let requests = requests.lock();
    let [first, second, third] = requests.as_slice() else { panic!("{requests:?}") };
    assert_eq!((&first.0, &first.3), (&second.0, &second.3));
    assert_ne!(first.0, third.0);
    for ((id, sent_at, signature, body), peer) in [(second, "a"), (third, "b")] {
        let signed = webhook.secret.sign(id, sent_at.parse().unwrap(), body);
        assert_eq!(*signature, signed);
        let body: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!((&body["type"], &body["data"]["peer"]), (&"peering.requested".into(), &peer.into()));
        assert!(body["timestamp"].as_str().unwrap().starts_with("2027-01-15T08:00:0"), "{body}");
    }
}

fn payment() -> Event {
    Event::PaymentReceived { receiver: "bob+shop".to_owned(), amount: Quantity::new(5, 2) }
}

#[tokio::test]
async fn payments_are_reported_only_to_the_webhook_of_their_receiver() {
    let (ledger, now) = (MemoryLedger::new(), TestClock::new().now());
    let shop = |name: &str, receiver: &str| Webhook {
        name: name.to_owned(),
        receiver: Some(receiver.to_owned()),
        ..webhook("http://localhost/")
    };
    let selective = Webhook { events: vec![EventKind::Test], ..shop("test", "bob+shop") };
    let others = [webhook("http://localhost/"), shop("other", "bob+other"), selective];
    for webhook in [shop("shop", "bob+shop")].into_iter().chain(others) {
        add(&ledger, webhook).await;
    }
    let publish = move |ledger: &mut Transaction<'_>| Webhooks::default().publish(ledger, &payment(), now);
    ledger.transact(publish).await.unwrap();
    assert_eq!(ledger.transact(|ledger| EVENTS.waiting(ledger)).await.unwrap(), ["shop"]);
    // A new webhook with the same name does not get the events of the old one.
    let remove = |ledger: &mut Transaction<'_>| remove_webhook(ledger, "shop");
    assert!(ledger.transact(remove).await.unwrap() && !ledger.transact(remove).await.unwrap());
    add(&ledger, shop("shop", "bob+shop")).await;
    assert!(ledger.transact(|ledger| EVENTS.waiting(ledger)).await.unwrap().is_empty());
}
