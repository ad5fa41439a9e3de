use std::sync::Arc;

use pop_ilp::spsp::ReceiverDetails;

use super::*;
use crate::stream::{PathRate, Payment, PaymentError, PaymentGoal, pay};

const AMOUNT: u64 = 1_000_000;

fn payment(receiver: ReceiverDetails) -> Payment {
    let minimum_rate = PathRate::new(Amount::new(1), Amount::new(1)).unwrap();
    Payment { receiver, goal: PaymentGoal::Send(Amount::new(AMOUNT)), minimum_rate, source_address: None }
}

/// A sender with an account at a connector, to which it is connected over BTP. Returns its chain, in which
/// packets from any account are sent to the connector.
async fn sender(connector: &TestServer, name: &str) -> (BtpSockets, Arc<dyn PacketHandler>) {
    let address = format!("test.connector.{name}").parse().unwrap();
    let route = AddressPrefix::new("").unwrap();
    let node = Arc::new(StaticNode::new(address, "FIL", 18).with_route(route, account("connector")));
    let sockets = BtpSockets::new();
    let client = LinkClient::new(b"").unwrap();
    sockets.connect(client.clone(), connector.peer("connector", name), receiver("test.unused").1);
    in_time(sockets.wait_until(&account("connector"), true)).await;
    let client = PeerClient::new(&node, &HttpLinks::new(client), &sockets);
    let router = pop_connector::Router::new(Arc::clone(&node), client);
    (sockets, Arc::new(Chain::new(router, node)))
}

#[tokio::test]
async fn a_payment_through_a_connector_has_the_same_total_in_all_books() {
    let (bob, bob_chain) = receiver("test.connector.bob");
    let bob_server = TestServer::start(BtpSockets::new(), bob_chain, &["connector"]).await;

    let route = |name: &str| (AddressPrefix::new(format!("test.connector.{name}")).unwrap(), account(name));
    let node = StaticNode::new("test.connector".parse().unwrap(), "FIL", 18)
        .with_max_packet(Amount::new(9999))
        .with_route(route("alice").0, route("alice").1)
        .with_route(route("bob").0, route("bob").1);
    let balances = balances(&node, &["alice", "bob"]);
    let (sockets, links) = (BtpSockets::new(), HttpLinks::new(LinkClient::new(b"").unwrap()));
    links.insert(account("bob"), bob_server.url(), "connector");
    let node = Arc::new(node);
    let chain = node.connector(Arc::clone(&balances), PeerClient::new(&node, &links, &sockets));
    let connector = TestServer::start(sockets, chain, &["alice"]).await;

    let (_sockets, alice) = sender(&connector, "alice").await;
    let details = bob.open(Amount::MAX).unwrap();
    let report = in_time(pay(&alice, &account("self"), payment(details.clone()))).await;
    assert_eq!((report.error, report.sent.get(), report.delivered.get()), (None, AMOUNT, AMOUNT));
    assert_eq!(report.packets, 101);
    assert_eq!(bob.received(&details.destination).amount.get(), AMOUNT);
    let debt = |name| balances.account(&account(name)).unwrap().debt;
    assert_eq!((debt("alice"), debt("bob")), (i128::from(AMOUNT), -i128::from(AMOUNT)));

    // The sender learns that nothing else is accepted.
    let report = in_time(pay(&alice, &account("self"), payment(details))).await;
    assert_eq!((report.error, report.sent), (Some(PaymentError::Closed), Amount::ZERO));
}
