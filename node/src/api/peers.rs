//! API methods for information about this node and its peers.

use std::time::{Duration, Instant};

use pop_api_error::{ApiError, Result};
use pop_billing::interledger::Interledger;
use pop_net::{Multiaddr, PeerId, PeerSummary, PingError, PingTarget};
use pop_rpc::{ErrorCode, PeerEntry, PingParams, Pong, Reporter, Transfer, TransfersParams};
use pop_task::limiter::RemoteEndpoint;

use crate::named_peers;
use crate::node::NodeState;

/// The timeout of a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum interval between two lists of transfers.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Describes this node, or pings another node if `target` is set.
pub(super) async fn ping(node: &NodeState, params: PingParams) -> Result<Pong> {
    match params.target {
        None => describe_this_node(node).await,
        Some(target) => Ok(ping_peer(node, &target).await?.1),
    }
}

/// Connects to another node and pings it, and records that the operator has named it.
pub(super) async fn connect(node: &NodeState, target: &str) -> Result<Pong> {
    let (peer, pong) = ping_peer(node, target).await?;
    let address = match parse_target(target)? {
        PingTarget::Address(address) => Some(address),
        PingTarget::Peer(_) => None,
    };
    named_peers::add(node, peer, address).await?;
    Ok(pong)
}

/// Undoes [`connect`] for a peer ID, or for a multiaddr that ends with one. Returns the ID.
pub(super) async fn disconnect(node: &NodeState, target: &str) -> Result<String> {
    let peer = parse_peer(target.rsplit_once("/p2p/").map_or(target, |(_, id)| id))?;
    named_peers::remove(node, peer).await?;
    node.trade.leases().on_unnamed(peer).await?;
    Ok(peer.to_string())
}

/// Returns the IDs and addresses of this node.
async fn describe_this_node(node: &NodeState) -> Result<Pong> {
    let addresses = node.net.listeners().await?;
    let peers = node.net.peers().await?;
    let gateway = node.gateway.get();
    let urls = gateway.as_ref();
    Ok(Pong::Own {
        peer_id: node.net.local_peer_id().to_string(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        peers: peers.iter().map(|peer| peer.peer.to_string()).collect(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        reachability: Some(node.net.reachability().as_str().to_owned()),
        chain_id: node.money.unknown_chain.is_none().then(|| node.money.chain.id().to_string()),
        price: node.price.in_fil(Instant::now()).map(|price| price.to_string()),
        exchange_rate: node.price.rate(Instant::now()).map(|rate| rate.to_string()),
        gateway: urls.map(|urls| urls.http.clone()),
        gateway_network: urls.and_then(|urls| urls.network.clone()),
        gateway_note: urls.and_then(|urls| urls.note.clone()),
        gateway_https: urls.and_then(|urls| urls.https.clone()),
        interledger: node.trade.interledger().and_then(Interledger::listen_address).map(|at| at.to_string()),
    })
}

/// Pings another node, and also returns its ID.
async fn ping_peer(node: &NodeState, target: &str) -> Result<(PeerId, Pong)> {
    let peer = match parse_target(target)? {
        PingTarget::Peer(peer) => peer,
        PingTarget::Address(address) => node.net.dial(address).await.map_err(PingError::Dial)?,
    };
    let latency_s = node.net.ping(peer, PING_TIMEOUT).await?.as_secs_f64();
    let found = node.net.peers().await?.into_iter().find(|known| known.peer == peer);
    let agent = found.and_then(|known| known.agent).unwrap_or_default();
    let version = agent.strip_prefix("pop/").unwrap_or(&agent).to_owned();
    Ok((peer, Pong::Peer { peer_id: peer.to_string(), version, latency_s }))
}

/// Parses a peer ID or multiaddr to ping.
fn parse_target(text: &str) -> Result<PingTarget> {
    let target =
        text.parse::<PeerId>().map(Into::into).or_else(|_| text.parse::<Multiaddr>().map(Into::into));
    target.map_err(|_| {
        let message = format!("{text:?} is neither a peer ID nor a multiaddr");
        ApiError::new(ErrorCode::Usage, message).with_hint("`pop peers` lists the connected nodes")
    })
}

/// Lists the connected nodes, and then the IPFS peers.
pub(super) async fn peers(node: &NodeState) -> Result<Vec<PeerEntry>> {
    let (nodes, ipfs) = (node.net.peers().await?, node.net.ipfs_peers().await?);
    let ipfs = ipfs.into_iter().map(|peer| {
        let why =
            peer.agent.as_ref().map_or_else(|| "IPFS peer".to_owned(), |agent| format!("IPFS peer: {agent}"));
        PeerEntry { why, ..peer_entry(node, peer) }
    });
    Ok(nodes.into_iter().map(|peer| peer_entry(node, peer)).chain(ipfs).collect())
}

/// Returns the running transfers with other nodes. If the caller follows the progress and has set an interval, reports
/// the transfers repeatedly until the call is cancelled.
pub(super) async fn transfers(
    node: &NodeState,
    params: &TransfersParams,
    progress: &Reporter,
) -> Vec<Transfer> {
    let Some(interval) = params.interval.filter(|_| !progress.is_mute()) else {
        return node.running_transfers();
    };
    loop {
        progress.list_transfers(node.running_transfers());
        tokio::time::sleep(interval.as_duration().max(MIN_INTERVAL)).await;
    }
}

/// Converts a connected peer to its API type.
fn peer_entry(node: &NodeState, peer: PeerSummary) -> PeerEntry {
    let regions = peer.topics.iter().filter_map(|topic| pop_exchange::wire::region_of(topic));
    let (score, why) = node.trade.score(&peer.peer);
    let traffic =
        node.traffic.shaper().traffic_with(&RemoteEndpoint::Peer(peer.peer.to_bytes())).unwrap_or_default();
    PeerEntry {
        peer_id: peer.peer.to_string(),
        addresses: peer.addresses.iter().map(ToString::to_string).collect(),
        regions: regions.map(str::to_owned).collect(),
        latency_s: peer.latency.map(|latency| latency.as_secs_f64()),
        relayed: peer.is_relayed,
        sent: traffic.sent,
        received: traffic.received,
        score,
        why,
    }
}

/// Parses a peer ID.
pub(super) fn parse_peer(text: &str) -> Result<PeerId> {
    text.parse().map_err(|_| {
        let message = format!("invalid peer ID {text:?}");
        ApiError::new(ErrorCode::Usage, message).with_hint("`pop peers` lists the connected nodes")
    })
}

/// Parses the multiaddr or peer ID of a provider. A peer ID refers to a connected peer.
pub(super) fn parse_address(text: &str) -> Result<Multiaddr> {
    if let Ok(peer) = text.parse::<PeerId>() {
        return Ok(Multiaddr::empty().with(multiaddr::Protocol::P2p(peer)));
    }
    text.parse().map_err(|_| {
        let message = format!("{text:?} is neither a multiaddr nor a peer ID");
        ApiError::new(ErrorCode::Usage, message)
            .with_hint("write a multiaddr like /ip4/192.0.2.1/tcp/41504/p2p/12D3…")
    })
}
