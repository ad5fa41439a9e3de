//! Tests of peers and relays that vanish without closing their connections, and come back.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use libp2p::multiaddr::Protocol;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::relays::unreachable_node;
use super::*;

/// Well below the minutes after which libp2p's pings close a dead connection.
const SOON: Duration = Duration::from_secs(25);

/// A TCP proxy in front of a node.
struct Proxy {
    address: Multiaddr,
    /// Each change stops the existing connections without closing them.
    target: watch::Sender<Multiaddr>,
    accepted: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Proxy {
    async fn start(target: Multiaddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address =
            format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port()).parse().unwrap();
        let (target, accepted, mut task) =
            (watch::Sender::new(target), Arc::<AtomicUsize>::default(), JoinSet::new());
        let (targets, count) = (target.clone(), Arc::clone(&accepted));
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                connections.spawn(forward(client, targets.subscribe()));
            }
        });
        Self { address, target, accepted, _task: task }
    }

    /// Stops the existing connections, and closes new ones.
    fn cut(&self) {
        self.target.send_replace(Multiaddr::empty());
    }
}

/// Forwards a connection until the target changes, and then keeps it open.
async fn forward(mut client: TcpStream, mut target: watch::Receiver<Multiaddr>) {
    let Some(Protocol::Tcp(port)) = target.borrow_and_update().clone().pop() else { return };
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    tokio::select! {
        biased;
        _ = target.changed() => std::future::pending().await,
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
    }
}

/// Calls `connect` until it succeeds and the peer answers a ping, with pauses as in a retrieval.
async fn reach(client: &Node, peer: PeerId, addresses: &[Multiaddr]) {
    let (start, mut attempts) = (Instant::now(), tokio::time::interval(Duration::from_millis(250)));
    loop {
        attempts.tick().await;
        let is_connected = within(client.net.connect(peer, addresses.to_vec())).await.is_ok();
        assert!(start.elapsed() < SOON, "not reached");
        if is_connected && client.net.ping(peer, Duration::from_secs(1)).await.is_ok() {
            println!("reached after {:?}", start.elapsed());
            return;
        }
    }
}

/// Lets the existing connections become idle.
async fn skip_recent_progress() {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(2)).await;
    tokio::time::resume();
}

/// Returns a client, a server, and a proxy that carries their idle connection.
async fn connected_through_a_proxy(server_key: &Keypair) -> (Node, Node, Proxy) {
    let mut client = Node::start(|config| config.listen.clear());
    let server = Node::start(|config| config.keypair = server_key.clone());
    let proxy = Proxy::start(server.address().await).await;
    within(client.net.dial(proxy.address.clone())).await.unwrap();
    client.wait(|event| matches!(event, NetEvent::Identified { .. }).then_some(())).await;
    skip_recent_progress().await;
    (client, server, proxy)
}

#[tokio::test]
async fn a_peer_is_reached_at_a_new_address_while_its_dead_connection_is_open() {
    for (uses_dial, transport) in [(false, TCP), (true, TCP), (false, QUIC)] {
        let key = Keypair::generate_ed25519();
        let (client, server, proxy) = connected_through_a_proxy(&key).await;
        proxy.cut();
        server.shutdown().await;
        let moved = Node::start(|config| {
            config.keypair = key;
            config.listen = vec![transport.parse().unwrap()];
        });
        let (address, start) = (moved.address().await, Instant::now());
        if uses_dial {
            within(client.net.dial(address.with(Protocol::P2p(moved.id())))).await.unwrap();
        } else {
            within(client.net.connect(moved.id(), vec![address])).await.unwrap();
        }
        client.net.ping(moved.id(), SOON).await.unwrap();
        println!("reached after {:?}", start.elapsed());
    }
}

#[tokio::test]
async fn a_peer_is_reached_at_its_old_address_while_its_dead_connection_is_open() {
    let (client, server, proxy) = connected_through_a_proxy(&Keypair::generate_ed25519()).await;
    proxy.target.send_replace(server.address().await);
    within(client.net.connect(server.id(), vec![proxy.address.clone()])).await.unwrap();
    client.net.ping(server.id(), SOON).await.unwrap();
}

#[tokio::test]
async fn connecting_to_a_vanished_peer_fails_until_it_is_back() {
    let key = Keypair::generate_ed25519();
    let (client, server, proxy) = connected_through_a_proxy(&key).await;
    let (id, addresses) = (server.id(), [proxy.address.clone()]);
    proxy.cut();
    server.shutdown().await;
    let failed = within(client.net.connect(id, addresses.to_vec())).await;
    assert!(matches!(failed, Err(DialError::Unreachable { .. })), "{failed:?}");
    let server = Node::start(|config| config.keypair = key);
    proxy.target.send_replace(server.address().await);
    reach(&client, id, &addresses).await;
}

#[tokio::test]
async fn a_refused_ping_shows_that_the_connection_works() {
    for listen in [TCP, QUIC] {
        let (client, mut server) = (Node::on(listen), Node::on(listen));
        client.dial(&mut server).await;
        let peer = server.id();
        let ping = async || {
            within(crate::ping::is_answered(client.net.open_stream(peer, TRANSFER).await.unwrap())).await
        };
        assert!(tokio::join!(ping(), async { drop(server.inbound().await) }).0, "a reset, {listen}");
        let close = async {
            let stream = server.inbound().await;
            server.net.disconnect(client.id()).await.unwrap();
            stream
        };
        assert!(!tokio::join!(ping(), close).0, "a closed connection, {listen}");
    }
}

#[tokio::test]
async fn an_idle_connection_that_works_is_used_again() {
    let (client, server, proxy) = connected_through_a_proxy(&Keypair::generate_ed25519()).await;
    within(client.net.connect(server.id(), vec![proxy.address.clone()])).await.unwrap();
    assert_eq!(proxy.accepted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_peer_is_reached_although_another_one_answers_first_at_its_old_address() {
    let (client, successor, moved) = (Node::on(TCP), Node::on(TCP), Node::on(TCP));
    // The first attempt at the new address gets no answer, so the successor wins.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let new = format!("/ip4/127.0.0.1/tcp/{}", listener.local_addr().unwrap().port()).parse().unwrap();
    let (target, mut tasks) = (watch::Sender::new(moved.address().await), JoinSet::new());
    tasks.spawn(async move {
        let _first = listener.accept().await.unwrap();
        forward(listener.accept().await.unwrap().0, target.subscribe()).await;
    });
    within(client.net.connect(moved.id(), vec![successor.address().await, new])).await.unwrap();
}

fn start_relay(key: &Keypair) -> Node {
    Node::start(|config| {
        config.keypair = key.clone();
        config.relay = FeatureMode::On;
    })
}

fn relayed_client() -> Node {
    Node::start(|config| {
        config.listen.clear();
        config.limits.punch = Duration::ZERO;
    })
}

fn through_relay(address: &Multiaddr, relay: PeerId) -> [Multiaddr; 1] {
    [address.clone().with(Protocol::P2p(relay)).with(Protocol::P2pCircuit)]
}

#[tokio::test]
async fn a_peer_is_reached_while_the_dead_connection_to_its_relay_is_open() {
    let relay = start_relay(&Keypair::generate_ed25519());
    let (client, provider) = (relayed_client(), unreachable_node(&relay.address().await));
    within(provider.net.reachable_addresses()).await.unwrap();
    let proxy = Proxy::start(relay.address().await).await;
    let addresses = through_relay(&proxy.address, relay.id());
    reach(&client, provider.id(), &addresses).await;
    proxy.target.send_replace(relay.address().await);
    reach(&client, provider.id(), &addresses).await;
}

#[tokio::test]
async fn attempts_while_a_peer_is_offline_do_not_use_up_the_limit_of_its_relay() {
    let (relay, key) = (start_relay(&Keypair::generate_ed25519()), Keypair::generate_ed25519());
    let (client, address) = (relayed_client(), relay.address().await);
    let (id, addresses) = (key.public().to_peer_id(), through_relay(&address, relay.id()));
    for _ in 0..70 {
        assert!(within(client.net.connect(id, addresses.to_vec())).await.is_err());
    }
    let _provider = Node::start(|config| {
        config.keypair = key;
        config.listen.clear();
        config.bootstrap = vec![address];
        config.limits.punch = Duration::ZERO;
    });
    reach(&client, id, &addresses).await;
}
