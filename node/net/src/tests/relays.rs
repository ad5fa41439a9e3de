//! Tests of connections through relays. Hole punching needs public addresses, so the end-to-end tests in `cmd/pop` cover it.

use libp2p::{identify, relay};

use super::access::{ForeignRelay, ForeignRelayEvent, foreign_relay};
use super::*;

/// A node that cannot be dialled directly, because it listens on no address.
pub(super) fn unreachable_node(relay: &Multiaddr) -> Node {
    Node::start(|config| {
        config.listen.clear();
        config.bootstrap = vec![relay.clone()];
        config.limits.punch = Duration::ZERO;
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_cannot_be_dialled_exchange_streams_through_a_relay() {
    for transport in [TCP, QUIC] {
        let relay = Node::start(|config| {
            config.listen = vec![transport.parse().unwrap()];
            config.relay = FeatureMode::On;
        });
        let address = relay.address().await;
        let mut provider = unreachable_node(&address);
        let reachable = within(provider.net.reachable_addresses()).await.unwrap();
        let expected = format!("{address}/p2p/{}/p2p-circuit/p2p/{}", relay.id(), provider.id());
        assert_eq!(reachable, [expected.parse().unwrap()]);

        let client = Node::start(|config| {
            config.listen.clear();
            config.limits.punch = Duration::ZERO;
        });
        within(client.net.connect(provider.id(), dialable_addresses(&[], &reachable))).await.unwrap();
        let peers = within(client.net.peers()).await.unwrap();
        assert!(peers.iter().find(|peer| peer.peer == provider.id()).unwrap().is_relayed);
        let stream = within(client.net.open_stream(provider.id(), TRANSFER)).await.unwrap();
        let sent = pattern(1, 2 << 20);
        let sending = tokio::spawn(exchange(stream, sent.clone()));
        assert!(exchange(provider.inbound().await, pattern(2, 1000)).await == sent);
        assert!(within(sending).await.unwrap() == pattern(2, 1000));
        for node in [client, provider, relay] {
            node.shutdown().await;
        }
    }
}

#[tokio::test]
async fn a_relayed_connection_survives_when_its_nodes_become_relays() {
    let relay = Node::start(|config| config.relay = FeatureMode::On);
    let address = relay.address().await;
    let (mut provider, client) = (unreachable_node(&address), unreachable_node(&address));
    let reachable = within(provider.net.reachable_addresses()).await.unwrap();
    within(client.net.connect(provider.id(), dialable_addresses(&[], &reachable))).await.unwrap();
    let mut outbound = within(client.net.open_stream(provider.id(), TRANSFER)).await.unwrap();
    outbound.write_all(b"a").await.unwrap();
    outbound.flush().await.unwrap();
    let inbound = provider.inbound().await;
    for node in [&provider, &client] {
        let settings = PeerSettings {
            bootstrap: vec![address.clone()],
            allow: Vec::new(),
            block: Vec::new(),
            relay: FeatureMode::On,
            is_open: true,
            upnp: FeatureMode::Off,
            mdns: FeatureMode::Off,
        };
        node.net.apply_settings(settings).await.unwrap();
        within(node.net.peers()).await.unwrap();
    }
    let received = tokio::join!(exchange(outbound, b"b".to_vec()), exchange(inbound, b"c".to_vec()));
    assert_eq!(received, (b"c".to_vec(), b"ab".to_vec()));
    for node in [client, provider, relay] {
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_node_that_is_not_public_does_not_relay() {
    let other = Node::on(TCP);
    let client = unreachable_node(&other.address().await);
    assert_eq!(within(client.net.reachable_addresses()).await.unwrap(), []);
    assert_eq!(other.net.reachability(), Reachability::Unknown);
    client.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn a_reservation_is_renewed_after_the_relay_restarts() {
    let keypair = Keypair::generate_ed25519();
    let start_relay = |address: Multiaddr| {
        Node::start(|config| {
            config.keypair = keypair.clone();
            config.listen = vec![address];
            config.relay = FeatureMode::On;
        })
    };
    let relay = start_relay(TCP.parse().unwrap());
    let address = relay.address().await;
    let mut client = unreachable_node(&address);
    assert_eq!(within(client.net.reachable_addresses()).await.unwrap().len(), 1);
    let id = relay.id();
    relay.shutdown().await;
    client.wait_for_disconnect(id).await;
    assert_eq!(within(client.net.listeners()).await.unwrap(), []);
    let relay = start_relay(address);
    client.wait(|event| matches!(event, NetEvent::Connected { peer } if peer == id).then_some(())).await;
    assert_eq!(within(client.net.reachable_addresses()).await.unwrap().len(), 1);
    client.shutdown().await;
    relay.shutdown().await;
}

/// Runs a relay until an event for which `pick` returns a value.
async fn run_relay<T>(
    relay: &mut Swarm<ForeignRelay>,
    pick: impl Fn(SwarmEvent<ForeignRelayEvent>) -> Option<T>,
) -> T {
    within(async {
        loop {
            if let Some(found) = pick(relay.select_next_some().await) {
                return found;
            }
        }
    })
    .await
}

#[tokio::test]
async fn a_relay_can_accept_a_reservation_after_the_node_has_become_public() {
    let mut relay = foreign_relay();
    let id = *relay.local_peer_id();
    let address = run_relay(&mut relay, |event| match event {
        SwarmEvent::NewListenAddr { address, .. } => Some(address),
        _ => None,
    })
    .await;
    relay.add_external_address(address.clone());
    let mut node = Node::start(|config| {
        config.listen.clear();
        config.bootstrap = vec![address];
    });
    run_relay(&mut relay, |event| {
        let SwarmEvent::Behaviour(event) = event else { return None };
        matches!(event, ForeignRelayEvent::Identify(identify::Event::Sent { .. })).then_some(())
    })
    .await;
    // Now the relay answers no requests, because that needs its swarm.
    node.wait(|event| matches!(event, NetEvent::Identified { peer, .. } if peer == id).then_some(())).await;
    // When another node has answered, the request for a reservation has been sent too.
    let other = Node::on(TCP);
    node.net.ping(other.address().await, DEADLINE).await.unwrap();
    let public: Multiaddr = "/ip4/1.2.3.4/tcp/1".parse().unwrap();
    node.net.announce(public.clone()).await.unwrap();
    within(node.net.peers()).await.unwrap();
    run_relay(&mut relay, |event| {
        let SwarmEvent::Behaviour(ForeignRelayEvent::Relay(event)) = event else { return None };
        matches!(event, relay::Event::ReservationReqAccepted { .. }).then_some(())
    })
    .await;
    node.net.ping(other.id(), DEADLINE).await.unwrap();
    assert_eq!(within(node.net.listeners()).await.unwrap(), [public]);
    node.shutdown().await;
    other.shutdown().await;
}
