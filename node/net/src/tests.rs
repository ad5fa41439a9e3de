//! Tests with real swarms on loopback. All listeners use port 0, and every wait has a deadline.

use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use libp2p::swarm::SwarmEvent;
use libp2p::{Swarm, SwarmBuilder, noise, ping, tcp, tls, yamux};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;

mod access;
mod gossip;
mod ipfs;
mod muxers;
mod reconnection;
mod relays;
mod requests;
mod traffic;
mod transports;
mod web_sockets;

const TCP: &str = "/ip4/127.0.0.1/tcp/0";
const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";
const WS: &str = "/ip4/127.0.0.1/tcp/0/ws";
const TOPIC: &str = "/pop/query/1.0.0/Test";
const TRANSFER: &str = "/pop/transfer/1.0.0";
/// Generous, because the tests may run on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);

struct Node {
    net: NetHandle,
    events: mpsc::Receiver<NetEvent>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Node {
    fn start(change: impl FnOnce(&mut NetConfig)) -> Self {
        let mut config = NetConfig::new(Keypair::generate_ed25519());
        config.listen = vec![TCP.parse().unwrap()];
        config.topics = vec![TOPIC.to_owned()];
        config.protocols = vec![TRANSFER.to_owned()];
        config.limits.target_peers = 0;
        change(&mut config);
        let stop = CancellationToken::new();
        let (net, events, run) = start(config, stop.clone()).unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(run);
        Self { net, events, stop, tasks }
    }

    fn on(listen: &str) -> Self {
        Self::start(|config| config.listen = vec![listen.parse().unwrap()])
    }

    fn id(&self) -> PeerId {
        self.net.local_peer_id()
    }

    async fn address(&self) -> Multiaddr {
        within(self.net.listeners()).await.unwrap().remove(0)
    }

    /// Connects to another node, and waits until both sides have noticed.
    async fn dial(&self, other: &mut Node) {
        let found = within(self.net.dial(other.address().await)).await.unwrap();
        assert_eq!(found, other.id());
        let own = self.id();
        other.wait(|event| matches!(event, NetEvent::Connected { peer } if peer == own).then_some(())).await;
    }

    /// Waits for the first event for which `pick` returns a value.
    async fn wait<T>(&mut self, pick: impl Fn(NetEvent) -> Option<T>) -> T {
        within(async {
            loop {
                let event = self.events.recv().await.expect("the network loop has stopped");
                if let Some(found) = pick(event) {
                    return found;
                }
            }
        })
        .await
    }

    async fn inbound(&mut self) -> Stream {
        self.wait(|event| match event {
            NetEvent::Inbound { stream, protocol, .. } => {
                assert_eq!(protocol, TRANSFER);
                Some(stream)
            }
            _ => None,
        })
        .await
    }

    async fn wait_for_subscription(&mut self, other: PeerId) {
        self.wait(|event| match event {
            NetEvent::Subscribed { peer, topic } if peer == other => {
                assert_eq!(topic, TOPIC);
                Some(())
            }
            _ => None,
        })
        .await;
    }

    async fn wait_for_disconnect(&mut self, other: PeerId) {
        self.wait(|event| matches!(event, NetEvent::Disconnected { peer } if peer == other).then_some(()))
            .await;
    }

    /// Waits for a gossip message and accepts it.
    async fn gossip(&mut self) -> (PeerId, Vec<u8>) {
        let (author, data, id, source) = self
            .wait(|event| match event {
                NetEvent::Gossip { author, source, topic, data, id } => {
                    assert_eq!(topic, TOPIC);
                    Some((author, data, id, source))
                }
                _ => None,
            })
            .await;
        self.net.report_validation(id, source, ValidationResult::Accept).await.unwrap();
        (author, data)
    }

    async fn shutdown(mut self) {
        self.stop.cancel();
        within(self.tasks.join_next()).await.unwrap().unwrap();
    }
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("deadline exceeded")
}

/// Returns test data that depends on the seed and differs at each position.
fn pattern(seed: usize, length: usize) -> Vec<u8> {
    const PERIOD: usize = 251 * 251;
    let byte = |at| u8::try_from((at * 31 + at / 251 + seed * 7) % 251).unwrap();
    let mut bytes = (0..length.min(PERIOD)).map(byte).collect::<Vec<_>>().repeat(length.div_ceil(PERIOD));
    bytes.truncate(length);
    bytes
}

/// Writes and reads concurrently, as both sides of a deal do.
async fn exchange(stream: Stream, send: Vec<u8>) -> Vec<u8> {
    let (reader, mut writer) = stream.split();
    let write = async {
        writer.write_all(&send).await.unwrap();
        writer.close().await.unwrap();
    };
    let mut received = Vec::new();
    // Without optimization, `read_to_end` spends most of its time zeroing the buffer.
    let (_, read) = tokio::join!(write, futures::io::copy(reader, &mut received));
    read.unwrap();
    received
}

/// Opens `count` concurrent streams from each side, and sends `length` bytes in both directions on each.
async fn exchange_in_both_directions(listen: &str, count: usize, length: usize) {
    let (mut left, mut right) = (Node::on(listen), Node::on(listen));
    left.dial(&mut right).await;
    let (left_id, right_id) = (left.id(), right.id());
    let mut work = JoinSet::new();
    for seed in 0..count {
        for (net, other) in [(left.net.clone(), right_id), (right.net.clone(), left_id)] {
            work.spawn(async move {
                let stream = net.open_stream(other, TRANSFER).await.unwrap();
                assert_eq!(exchange(stream, pattern(seed, length)).await.len(), length);
            });
        }
    }
    for _ in 0..count {
        for node in [&mut left, &mut right] {
            let stream = node.inbound().await;
            work.spawn(async move {
                // Echoes its input, so that every byte is compared in both directions.
                let (mut reader, mut writer) = stream.split();
                let mut buffer = vec![0; 16 * 1024];
                let mut received = Vec::new();
                loop {
                    let got = reader.read(&mut buffer).await.unwrap();
                    if got == 0 {
                        break;
                    }
                    received.extend_from_slice(&buffer[..got]);
                    writer.write_all(&buffer[..got]).await.unwrap();
                }
                writer.close().await.unwrap();
                let seeds = (0..256).find(|seed| received[..64] == pattern(*seed, 64)).unwrap();
                assert!(received == pattern(seeds, length), "all bytes arrive in order");
            });
        }
    }
    within(async {
        while let Some(done) = work.join_next().await {
            done.unwrap()
        }
    })
    .await;
    assert_eq!(left.net.counters().streams_refused() + right.net.counters().streams_refused(), 0);
    left.shutdown().await;
    right.shutdown().await;
}

const KIB: usize = 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_streams_in_each_direction_transfer_all_data_over_tcp() {
    exchange_in_both_directions(TCP, 64, 256 * KIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_streams_in_each_direction_transfer_all_data_over_quic() {
    exchange_in_both_directions(QUIC, 64, 256 * KIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_work_over_websocket() {
    exchange_in_both_directions(WS, 2, 64 * KIB).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_stream_is_lost_when_four_are_opened_concurrently() {
    let (left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let other = right.id();
    for round in 0..50_u8 {
        let mut opens = JoinSet::new();
        for _ in 0..4 {
            let net = left.net.clone();
            opens.spawn(async move {
                let mut stream = net.open_stream(other, TRANSFER).await.unwrap();
                stream.write_all(&[round]).await.unwrap();
                stream.close().await.unwrap();
                let mut answer = Vec::new();
                stream.read_to_end(&mut answer).await.unwrap();
                assert_eq!(answer, [round]);
            });
        }
        for _ in 0..4 {
            let mut stream = right.inbound().await;
            let mut request = Vec::new();
            within(stream.read_to_end(&mut request)).await.unwrap();
            stream.write_all(&request).await.unwrap();
            stream.close().await.unwrap();
        }
        within(async {
            while let Some(done) = opens.join_next().await {
                done.unwrap()
            }
        })
        .await;
    }
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_over_the_connection_limit_are_queued() {
    let (left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let other = right.id();
    let mut opens = JoinSet::new();
    for _ in 0..250 {
        let net = left.net.clone();
        opens.spawn(async move {
            let mut stream = net.open_stream(other, TRANSFER).await.unwrap();
            let mut end = Vec::new();
            stream.read_to_end(&mut end).await.unwrap();
        });
    }
    for _ in 0..250 {
        let mut stream = right.inbound().await;
        stream.close().await.unwrap();
    }
    within(async {
        while let Some(done) = opens.join_next().await {
            done.unwrap()
        }
    })
    .await;
    left.shutdown().await;
    right.shutdown().await;
}

fn stranger() -> Swarm<ping::Behaviour> {
    SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default)
        .unwrap()
        .with_behaviour(|_| ping::Behaviour::default())
        .unwrap()
        .with_swarm_config(|config| config.with_idle_connection_timeout(DEADLINE))
        .build()
}

#[tokio::test]
async fn peers_that_are_not_pop_nodes_are_disconnected() {
    let mut node = Node::on(TCP);
    let mut stranger = stranger();
    stranger.dial(node.address().await).unwrap();
    let id = *stranger.local_peer_id();
    let theirs = async {
        loop {
            if let SwarmEvent::ConnectionClosed { .. } = stranger.select_next_some().await {
                break;
            }
        }
    };
    within(async { tokio::join!(theirs, node.wait_for_disconnect(id)) }).await;
    assert_eq!(node.net.counters().foreign_peers(), 1);
    node.shutdown().await;
}

#[tokio::test]
async fn a_peer_that_supports_only_tls_can_connect() {
    let mut node = Node::on(TCP);
    let mut other = SwarmBuilder::with_new_identity()
        .with_tokio()
        .with_tcp(tcp::Config::default(), tls::Config::new, yamux::Config::default)
        .unwrap()
        .with_behaviour(|_| ping::Behaviour::default())
        .unwrap()
        .build();
    let id = *other.local_peer_id();
    other.dial(node.address().await).unwrap();
    let connected =
        node.wait(|event| matches!(event, NetEvent::Connected { peer } if peer == id).then_some(()));
    within(async {
        tokio::select! {
            () = connected => {}
            () = async { loop { other.select_next_some().await; } } => {}
        }
    })
    .await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_disconnect_is_reported_and_later_opens_fail() {
    let (mut left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let right_id = right.id();
    right.shutdown().await;
    left.wait_for_disconnect(right_id).await;
    let opened = within(left.net.open_stream(right_id, TRANSFER)).await;
    assert!(matches!(opened, Err(OpenError::Unreachable { .. })), "{opened:?}");
    left.shutdown().await;
}

#[tokio::test]
async fn pending_opens_end_when_the_peer_disconnects() {
    let (left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let right_id = right.id();
    let mut opens = JoinSet::new();
    for _ in 0..200 {
        let net = left.net.clone();
        opens.spawn(async move {
            // The result does not matter, but the call must not hang.
            let _ = net.open_stream(right_id, TRANSFER).await;
        });
    }
    right.shutdown().await;
    within(async {
        while let Some(done) = opens.join_next().await {
            done.unwrap()
        }
    })
    .await;
    left.shutdown().await;
}

#[tokio::test]
async fn opening_a_stream_to_a_disconnected_peer_dials_it() {
    let (mut left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let (left_id, right_id) = (left.id(), right.id());
    left.wait(|event| matches!(event, NetEvent::Identified { peer, .. } if peer == right_id).then_some(()))
        .await;
    within(right.net.disconnect(left_id)).await.unwrap();
    left.wait_for_disconnect(right_id).await;
    let mut opens = JoinSet::new();
    for _ in 0..4 {
        let net = left.net.clone();
        opens.spawn(async move { net.open_stream(right_id, TRANSFER).await.unwrap() });
    }
    within(async {
        while let Some(done) = opens.join_next().await {
            done.unwrap();
        }
    })
    .await;
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test]
async fn a_protocol_that_the_peer_does_not_support_is_an_error() {
    let mut left = Node::start(|config| config.protocols.push("/pop/other/1.0.0".to_owned()));
    let mut right = Node::on(TCP);
    left.dial(&mut right).await;
    let id = right.id();
    left.wait(|event| matches!(event, NetEvent::Identified { peer, .. } if peer == id).then_some(())).await;
    for protocol in ["/pop/other/1.0.0", "/never/configured"] {
        let opened = within(left.net.open_stream(right.id(), protocol)).await;
        assert!(matches!(opened, Err(OpenError::Unsupported { .. })), "{opened:?}");
    }
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test]
async fn a_full_event_channel_refuses_streams_and_counts_them() {
    let left = Node::on(TCP);
    let mut right = Node::start(|config| config.limits.events = 4);
    left.dial(&mut right).await;
    let (net, other) = (left.net.clone(), right.id());
    within(async {
        let mut kept = Vec::new();
        while right.net.counters().streams_refused() == 0 {
            if let Ok(stream) = net.open_stream(other, TRANSFER).await {
                kept.push(stream);
            }
        }
    })
    .await;
    assert!(within(left.net.ping(other, DEADLINE)).await.is_ok(), "the loop is not blocked");
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test]
async fn ping_accepts_a_peer_id_or_an_address() {
    let (left, right) = (Node::on(TCP), Node::on(QUIC));
    let address = right.address().await;
    assert!(within(left.net.ping(address, DEADLINE)).await.unwrap() > Duration::ZERO);
    assert!(within(left.net.ping(right.id(), DEADLINE)).await.unwrap() > Duration::ZERO);
    let unknown = within(left.net.ping(PeerId::random(), DEADLINE)).await;
    assert!(matches!(unknown, Err(PingError::Open(OpenError::Unreachable { .. }))), "{unknown:?}");
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test]
async fn dial_errors_are_distinguished() {
    let (left, right) = (Node::on(TCP), Node::on(TCP));
    let own = within(left.net.dial(left.address().await)).await;
    assert_eq!(own, Err(DialError::Itself));
    let other = PeerId::random();
    let wrong_peer = within(left.net.connect(other, vec![right.address().await])).await;
    assert!(matches!(wrong_peer, Err(DialError::WrongPeer { .. })), "{wrong_peer:?}");
    let address = right.address().await;
    right.shutdown().await;
    let closed = within(left.net.dial(address)).await;
    assert!(matches!(closed, Err(DialError::Unreachable { .. })), "{closed:?}");
    left.shutdown().await;
}

#[tokio::test]
async fn peers_are_listed_with_their_agents_and_topics() {
    let (mut left, mut right) = (Node::on(TCP), Node::on(TCP));
    left.dial(&mut right).await;
    let other = right.id();
    let seen = std::cell::RefCell::new((false, false));
    left.wait(|event| {
        let mut seen = seen.borrow_mut();
        match event {
            NetEvent::Identified { peer, agent, addresses, protocols } if peer == other => {
                assert!(agent.starts_with("pop/"));
                assert!(protocols.iter().any(|protocol| protocol == TRANSFER));
                assert!(!addresses.is_empty());
                seen.0 = true;
            }
            NetEvent::Subscribed { peer, .. } if peer == other => seen.1 = true,
            _ => {}
        }
        (*seen == (true, true)).then_some(())
    })
    .await;
    let peers = within(left.net.peers()).await.unwrap();
    assert_eq!(peers.len(), 1);
    assert_eq!(peers[0].peer, other);
    assert!(peers[0].agent.as_ref().unwrap().starts_with("pop/"));
    assert_eq!(peers[0].topics, [TOPIC]);
    left.shutdown().await;
    right.shutdown().await;
}

#[tokio::test]
async fn nodes_discover_each_other_through_a_bootstrap_peer() {
    let hub = Node::start(|config| config.limits.target_peers = 12);
    let address = hub.address().await;
    let mut nodes: Vec<Node> = (0..2)
        .map(|_| {
            Node::start(|config| {
                config.bootstrap = vec![address.clone(), address.clone()];
                config.limits.target_peers = 12;
            })
        })
        .collect();
    let (last, first) = (nodes.pop().unwrap(), nodes.pop().unwrap());
    let mut first = first;
    let other = last.id();
    first.wait(|event| matches!(event, NetEvent::Connected { peer } if peer == other).then_some(())).await;
    for node in [hub, first, last] {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_bootstrap_peer_that_starts_later_is_found() {
    let keypair = Keypair::generate_ed25519();
    let early = Node::start(|config| config.keypair = keypair.clone());
    let address = early.address().await;
    early.shutdown().await;
    let mut waiting = Node::start(|config| config.bootstrap = vec![address.clone()]);
    let late = Node::start(|config| {
        config.keypair = keypair;
        config.listen = vec![address];
    });
    let other = late.id();
    waiting.wait(|event| matches!(event, NetEvent::Connected { peer } if peer == other).then_some(())).await;
    waiting.shutdown().await;
    late.shutdown().await;
}

#[tokio::test]
async fn starting_on_a_port_in_use_fails() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = NetConfig::new(Keypair::generate_ed25519());
    config.listen =
        vec![format!("/ip4/127.0.0.1/tcp/{}", taken.local_addr().unwrap().port()).parse().unwrap()];
    let started = start(config, CancellationToken::new());
    assert!(matches!(started, Err(StartError::Listen { .. })));
}

#[tokio::test]
async fn calls_after_shutdown_return_an_error() {
    let node = Node::on(TCP);
    let net = node.net.clone();
    node.shutdown().await;
    assert!(matches!(net.peers().await, Err(NetStopped)));
    assert!(matches!(net.open_stream(PeerId::random(), TRANSFER).await, Err(OpenError::Stopped(_))));
}
