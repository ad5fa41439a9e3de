//! The nodes that the operator has named with `pop connect`. They stay named, and connected, until `pop disconnect`.

use std::time::Duration;

use futures::future::join_all;
use pop_api_error::{ApiError, Result};
use pop_config::PeerAccess;
use pop_net::{Multiaddr, NamedBy, NetHandle, PeerId};
use pop_rpc::{CheckStatus, ErrorCode, Finding};
use pop_store::{Batch, KeyValueError, Store};
use pop_task::error_chain;

use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeState};
use crate::tasks::Tasks;

/// The name of the table. A key is a peer ID, and a value the multiaddr that the operator has given, or empty.
const TABLE: &str = "named-peers";
/// The pauses after the first and the later rounds in which a named node was not reached.
const RETRY: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];

/// A node that `pop connect` has named.
struct NamedPeer {
    peer: PeerId,
    address: Option<Multiaddr>,
}

/// The component that keeps the node connected to its named nodes, and reports what `peer_access` keeps closed.
pub(crate) struct NamedPeersComponent;

impl Component for NamedPeersComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        tasks.spawn_endless("named peers", keep_connected(node.clone()));
        Ok(())
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let note = |check: &str, message, step: &str| Finding {
            check: check.to_owned(),
            status: CheckStatus::Ok,
            message,
            next_step: Some(step.to_owned()),
        };
        let named: Vec<_> = list(node).await.iter().map(|named| named.peer.to_string()).collect();
        if !named.is_empty() {
            let message = format!("`pop connect` has named {}", named.join(", "));
            diagnosis.findings.push(note("named", message, "`pop disconnect PEER` undoes that"));
        }
        let access = node.settings.borrow().peer_access;
        let trade = node.trade.clone();
        if access != PeerAccess::All
            && let Ok(Ok(count @ 1..)) = node.pool.run(move || trade.count_copies_of_strangers()).await
        {
            let message =
                format!("copies that strangers cannot get, because peer_access is {access}: {count}");
            let step = "for a public point of presence, run `pop config set peer_access all`";
            diagnosis.findings.push(note("peer_access", message, step));
        }
    }
}

/// Tells the network which nodes are named, before it serves them. Blocks the thread.
pub(crate) fn restore(store: &Store, net: &NetHandle) {
    match load(store) {
        Ok(peers) => peers.iter().for_each(|named| net.name_peer(named.peer, NamedBy::Command)),
        Err(error) => tracing::warn!(error = %error_chain(&error), "cannot read the named nodes"),
    }
}

/// Durably names a node. Without an address, it keeps the one that it has.
pub(crate) async fn add(node: &NodeState, peer: PeerId, address: Option<Multiaddr>) -> Result<()> {
    let state = node.store.state();
    let write = move || {
        let old = state.get(TABLE, &peer.to_bytes())?;
        let new = address.map(|address| address.to_vec()).or_else(|| old.clone()).unwrap_or_default();
        if old.as_ref() == Some(&new) {
            return Ok(());
        }
        // A node with a full disk must still be able to send its content away.
        state.apply(Batch::new().put(TABLE, peer.to_bytes(), new).use_reserve())
    };
    node.pool.run(write).await??;
    node.net.name_peer(peer, NamedBy::Command);
    node.trade.on_peer_named();
    Ok(())
}

/// Durably undoes [`add`], and closes the connections to the node. Changes nothing if the node would stay named.
pub(crate) async fn remove(node: &NodeState, peer: PeerId) -> Result<()> {
    if node.net.is_named_without_command(&peer) {
        let message = format!("{peer} is a member of the cluster, or is in bootstrap or allow_peer");
        return Err(ApiError::new(ErrorCode::Refused, message).with_hint(
            "first remove it there, with `pop cluster remove NAME` or `pop config remove KEY VALUE`",
        ));
    }
    if !node.net.is_named(&peer) {
        return Err(ApiError::new(ErrorCode::NotFound, format!("{peer} is not a named node")).with_hint(
            "`pop doctor` lists the named nodes; `pop config add block_peer PEER` keeps a node away",
        ));
    }
    let state = node.store.state();
    node.pool.run(move || state.apply(Batch::new().delete(TABLE, peer.to_bytes()).use_reserve())).await??;
    node.net.forget_peer(peer, NamedBy::Command);
    Ok(node.net.disconnect(peer).await?)
}

/// Dials the named nodes that have an address and no connection. Never returns.
async fn keep_connected(node: NodeState) {
    let [mut pause, longest] = RETRY;
    loop {
        let connected = node.net.peers().await.unwrap_or_default();
        let mut missing = list(&node).await;
        missing.retain(|named| connected.iter().all(|known| known.peer != named.peer));
        let dials =
            missing.into_iter().filter_map(|named| Some(node.net.connect(named.peer, vec![named.address?])));
        let is_complete = join_all(dials).await.iter().all(|dialled| dialled.is_ok());
        tokio::time::sleep(if is_complete { longest } else { pause }).await;
        pause = pause.saturating_mul(2).min(longest);
    }
}

/// Returns the named nodes; none if they cannot be read, which [`restore`] has logged.
async fn list(node: &NodeState) -> Vec<NamedPeer> {
    let store = node.store.clone();
    node.pool.run(move || load(&store).unwrap_or_default()).await.unwrap_or_default()
}

/// Reads the named nodes. Blocks the thread.
fn load(store: &Store) -> Result<Vec<NamedPeer>, KeyValueError> {
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let address = Multiaddr::try_from(value).ok().filter(|address| !address.is_empty());
        Some(NamedPeer { peer: PeerId::from_bytes(&key).ok()?, address })
    };
    Ok(store.state().scan(TABLE, &[])?.into_iter().filter_map(parse).collect())
}
