use pop_connector::{NodeStore as _, Routed, Service};
use pop_ilp::btp::{BtpCall, BtpPacket};
use pop_ilp::{ContentType, Fulfill, IlpErrorCode, Prepare, ProtocolData, Reject, decode_reply};
use reqwest::Upgraded;
use tokio::io::AsyncReadExt as _;

use super::*;
use crate::tests::{Silent, TestServer, Waiting, account, in_time, packet, receiver};
use crate::{Chain, HttpLinks, PeerClient, StaticNode};

fn client() -> LinkClient {
    LinkClient::new(b"").unwrap()
}

/// A client that sends packets to the sockets of a pool.
fn peer_client(sockets: &BtpSockets) -> PeerClient<StaticNode> {
    let node = Arc::new(StaticNode::new("test.client".parse().unwrap(), "FIL", 18));
    PeerClient::new(&node, &HttpLinks::new(client()), sockets)
}

async fn send(client: &impl Service<Routed>, to: &str, prepare: Prepare) -> Result<Fulfill, Reject> {
    in_time(client.call(Routed::new(account("me"), account(to), prepare))).await
}

#[tokio::test]
async fn one_socket_carries_packets_in_both_directions() {
    let (bob, bob_chain) = receiver("test.bob");
    let (alice, alice_chain) = receiver("test.alice");
    let server = TestServer::start(BtpSockets::new(), bob_chain, &["alice"]).await;
    let sockets = BtpSockets::new();
    sockets.connect(client(), server.peer("bob", "alice"), alice_chain);
    in_time(sockets.wait_until(&account("bob"), true)).await;
    in_time(server.sockets.wait_until(&account("alice"), true)).await;
    let (to_bob, to_alice) = (peer_client(&sockets), peer_client(&server.sockets));
    for _ in 0..3 {
        assert!(send(&to_bob, "bob", packet(&bob, 5, DEADLINE)).await.is_ok());
        assert!(send(&to_alice, "alice", packet(&alice, 5, DEADLINE)).await.is_ok());
    }
    let reject = send(&to_bob, "alice", packet(&bob, 5, DEADLINE)).await.unwrap_err();
    assert_eq!(reject.code(), IlpErrorCode::PEER_UNREACHABLE, "there is no socket to this account");
    in_time(sockets.close(DEADLINE)).await;
    in_time(server.sockets.wait_until(&account("alice"), false)).await;
}

#[tokio::test]
async fn a_closed_socket_is_opened_again() {
    let (bob, chain) = receiver("test.bob");
    let server = TestServer::start(BtpSockets::new(), chain, &["alice"]).await;
    let sockets = BtpSockets::new();
    sockets.connect(client(), server.peer("bob", "alice"), receiver("test.alice").1);
    for _ in 0..2 {
        in_time(sockets.wait_until(&account("bob"), true)).await;
        assert_eq!(sockets.take_opened(), BTreeSet::from([account("bob")]));
        assert!(sockets.take_opened().is_empty());
        assert!(send(&peer_client(&sockets), "bob", packet(&bob, 5, DEADLINE)).await.is_ok());
        server.sockets.disconnect(&account("alice"));
        in_time(sockets.wait_until(&account("bob"), false)).await;
    }
}

#[tokio::test]
async fn the_pool_uses_all_sockets_of_an_account_and_closes_the_oldest() {
    let server = TestServer::start(BtpSockets::new(), Arc::new(silent()), &["alice"]).await;
    let mut clients = Vec::new();
    for count in 1..=MAX_SOCKETS + 1 {
        clients.push(raw_client(&server, "alice").await.unwrap());
        let open = || server.sockets.0.accounts.read().get(&account("alice")).map_or(0, Vec::len);
        in_time(async {
            while open() < count.min(MAX_SOCKETS) {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
    assert!(in_time(clients[0].receive()).await.is_err(), "the oldest is closed");
    let to_alice = peer_client(&server.sockets);
    let (bob, _) = receiver("test.bob");
    let lifetime = DEADLINE / 2;
    let requests = (1..=MAX_SOCKETS).map(|_| send(&to_alice, "alice", packet(&bob, 5, lifetime)));
    let receive = clients[1..].iter_mut().map(|client| in_time(client.receive()));
    tokio::select! {
        _ = futures::future::join_all(requests) => panic!("nobody has answered"),
        messages = futures::future::join_all(receive) => assert!(messages.iter().all(Result::is_ok)),
    }
}

#[tokio::test]
async fn requests_end_when_their_packet_expires() {
    let server = TestServer::start(BtpSockets::new(), Arc::new(silent()), &["alice"]).await;
    let sockets = BtpSockets::new();
    sockets.connect(client(), server.peer("bob", "alice"), receiver("test.alice").1);
    in_time(sockets.wait_until(&account("bob"), true)).await;
    let prepare = packet(&receiver("test.bob").0, 5, Duration::from_millis(200));
    let reject = send(&peer_client(&sockets), "bob", prepare).await.unwrap_err();
    assert_eq!(reject.code(), IlpErrorCode::PEER_UNREACHABLE);
}

#[tokio::test]
async fn clients_need_a_token() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    for token in ["", "bob"] {
        assert!(matches!(raw_client(&server, token).await, Err(LinkError::Token)), "{token}");
    }
    // Another message than the token.
    let mut socket = Socket::new(client().open_web_socket(&server.url()).await.unwrap(), Mode::Client);
    socket.send(message(7, "ilp", &[12, 0])).await.unwrap();
    let response = in_time(socket.receive()).await.unwrap();
    assert!(matches!(BtpPacket::decode(&response).unwrap().call, BtpCall::Error(_)));
    assert!(in_time(socket.receive()).await.is_err(), "the socket is closed");
}

#[tokio::test]
async fn unreadable_and_unexpected_packets_are_not_answered() {
    let (bob, chain) = receiver("test.bob");
    let server = TestServer::start(BtpSockets::new(), chain, &["alice"]).await;
    let mut socket = raw_client(&server, "alice").await.unwrap();
    let response = BtpPacket { request_id: 1, call: BtpCall::Response, protocols: Vec::new() };
    for packet in [vec![], vec![1, 2, 3], vec![3, 0, 0, 0, 1, 0], response.encode().unwrap()] {
        socket.send(packet).await.unwrap();
    }
    let transfer = BtpCall::Transfer { amount: pop_ilp::Amount::new(5) };
    let transfer = BtpPacket { request_id: 2, call: transfer, protocols: Vec::new() };
    socket.send(transfer.encode().unwrap()).await.unwrap();
    socket.send(message(3, "unknown", b"")).await.unwrap();
    socket.send(message(4, "ilp", b"hello")).await.unwrap();
    socket.send(message(5, "ilp", packet(&bob, 5, DEADLINE).as_bytes())).await.unwrap();
    let mut responses = Vec::new();
    for _ in 2..=5 {
        let response = in_time(socket.receive()).await.unwrap();
        let packet = BtpPacket::decode(&response).unwrap();
        let ilp = packet
            .protocols
            .first()
            .map(|ilp| decode_reply(response.to_vec().into()).is_err() && ilp.data[0] == 13);
        responses.push((packet.request_id, ilp));
    }
    responses.sort_unstable();
    assert_eq!(responses, [(2, None), (3, None), (4, Some(false)), (5, Some(true))]);
}

#[tokio::test]
async fn a_client_that_only_sends_is_disconnected() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    let mut socket = raw_client(&server, "alice").await.unwrap();
    // Each response is about as long as the request, because the message of the error contains nothing of it.
    let request = message(1, "unknown", &[0; 10]);
    let flood = async {
        // Many times what the queue and the buffers of the sockets can hold.
        for _ in 0..2_000_000 {
            socket.send(request.clone()).await?;
        }
        Ok::<_, LinkError>(())
    };
    assert!(in_time(flood).await.is_err());
}

#[tokio::test]
async fn only_some_packets_of_a_socket_are_in_progress() {
    let server = TestServer::start(BtpSockets::new(), Arc::new(silent()), &["alice"]).await;
    let mut socket = raw_client(&server, "alice").await.unwrap();
    let prepare = packet(&receiver("test.bob").0, 5, DEADLINE);
    for id in 0..=4096 {
        socket.send(message(id, "ilp", prepare.as_bytes())).await.unwrap();
    }
    let response = in_time(socket.receive()).await.unwrap();
    let response = BtpPacket::decode(&response).unwrap();
    let reject = decode_reply(response.protocols[0].data.to_vec().into()).unwrap().unwrap_err();
    assert_eq!((response.request_id, reject.code()), (4096, IlpErrorCode::CONNECTOR_BUSY));
}

#[tokio::test]
async fn packets_in_progress_are_answered_before_the_pool_closes() {
    let (waiting, chain) = Waiting::new();
    let server = TestServer::start(BtpSockets::new(), chain, &["alice"]).await;
    let mut socket = raw_client(&server, "alice").await.unwrap();
    let prepare = packet(&receiver("test.bob").0, 5, DEADLINE);
    socket.send(message(1, "ilp", prepare.as_bytes())).await.unwrap();
    in_time(waiting.started.notified()).await;
    let close = server.sockets.close(DEADLINE);
    let proceed = async { waiting.proceed.notify_one() };
    in_time(futures::future::join(close, proceed)).await;
    let response = in_time(socket.receive()).await.unwrap();
    assert_eq!(BtpPacket::decode(&response).unwrap().call, BtpCall::Response);
    assert!(in_time(socket.receive()).await.is_err(), "the socket is closed");
}

#[tokio::test]
async fn too_long_messages_close_the_socket() {
    let server = TestServer::start(BtpSockets::new(), receiver("test.bob").1, &["alice"]).await;
    let mut socket = raw_client(&server, "alice").await.unwrap();
    let _ = socket.send(vec![0; crate::MAX_PACKET + 1]).await;
    assert!(in_time(socket.receive()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_token_is_disconnected() {
    let (stream, _client) = tokio::io::duplex(100);
    let mut socket = Socket::new(stream, Mode::Server);
    let result = authentication::accept(&mut socket, &crate::AccessTokens::default()).await;
    assert!(matches!(result, Err(LinkError::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_asked_for_a_sign_and_disconnected() {
    let (stream, mut other) = tokio::io::duplex(100);
    let sockets = BtpSockets::new();
    let socket = Socket::new(stream, Mode::Server);
    let started = tokio::time::Instant::now();
    sockets.run(socket, account("alice"), Arc::new(silent())).await;
    let minute = Duration::from_secs(60);
    assert!((minute..minute * 2).contains(&started.elapsed()));
    let mut received = Vec::new();
    other.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, [0x89, 0, 0x88, 2, 0x03, 0xe8], "a ping and the end");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_read_is_disconnected() {
    let (stream, _other) = tokio::io::duplex(100);
    let sockets = BtpSockets::new();
    let run = sockets.run(Socket::new(stream, Mode::Server), account("alice"), Arc::new(silent()));
    let request = async {
        sockets.wait_until(&account("alice"), true).await;
        let request = message(1, "ilp", &[0; 1000]).into();
        sockets.exchange(&account("alice"), request, pop_ilp::Timestamp::MAX).await
    };
    let ((), response) = futures::future::join(run, request).await;
    assert_eq!(response, None);
}

const DEADLINE: Duration = Duration::from_secs(50);

/// A chain that never answers.
fn silent() -> Chain<Silent, StaticNode> {
    let node = StaticNode::new("test.silent".parse().unwrap(), "FIL", 18);
    assert_eq!(node.address().as_str(), "test.silent");
    Chain::new(Silent, Arc::new(node))
}

/// Opens a socket without a pool.
async fn raw_client(server: &TestServer, token: &str) -> Result<Socket<Upgraded>, LinkError> {
    let mut socket = Socket::new(client().open_web_socket(&server.url()).await?, Mode::Client);
    authentication::authenticate(&mut socket, "", token).await?;
    Ok(socket)
}

/// Returns a BTP message.
fn message(request_id: u32, name: &str, data: &[u8]) -> Vec<u8> {
    let protocols = vec![ProtocolData { name, content_type: ContentType::OCTET_STREAM, data }];
    BtpPacket { request_id, call: BtpCall::Message, protocols }.encode().unwrap()
}
