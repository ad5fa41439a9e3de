//! The peers that the operator has named, and those that the named ones know.
//!
//! Any node can connect to this one, or be found in the local network, so a connection does not show that the operator
//! has chosen a peer.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::{PeerId, kad};
use parking_lot::Mutex;
use prost::Message;

use crate::error::NetStopped;
use crate::handle::{NetCommand, NetHandle, PeerOrigins};
use crate::protocols::KAD;

/// Maximum number of named peers besides the bootstrap peers. Above it, the one that was named first is forgotten.
const MAX_NAMED: usize = 4096;
/// Maximum number of named peers that are asked which peers they know.
const MAX_ASKED: usize = 8;
/// Maximum number of requests to each of them.
const MAX_REQUESTS: usize = 16;
/// The time for all of these requests. Answers that have arrived by then count.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a Kademlia message, as in libp2p.
const MAX_MESSAGE: usize = 16 << 10;
/// The type of the Kademlia message that asks for the peers closest to a key.
const FIND_NODE: i32 = 4;

/// The fields of a Kademlia message that `FIND_NODE` needs. The library does not tell which peer has given an answer.
#[derive(Message)]
struct KadMessage {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(bytes, tag = "2")]
    key: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    closer_peers: Vec<KadPeer>,
}

/// A peer in a [`KadMessage`].
#[derive(Message)]
struct KadPeer {
    #[prost(bytes, tag = "1")]
    id: Vec<u8>,
}

impl NetHandle {
    /// Records that the operator has named a peer. Bootstrap peers are named without this.
    pub fn name_peer(&self, peer: PeerId) {
        let mut named = self.named.lock();
        named.retain(|known| *known != peer);
        if named.len() >= MAX_NAMED {
            named.pop_front();
        }
        named.push_back(peer);
    }

    /// Returns the connected peers that the operator has named, and those that are in the routing table of a named one. Peers
    /// that were found in the local network count only if they are named themselves. Takes up to five seconds. Cancel safe.
    pub async fn named_and_introduced_peers(&self) -> Result<HashSet<PeerId>, NetStopped> {
        let PeerOrigins { bootstrap: mut named, local, other } =
            self.send_command(|reply| NetCommand::Origins { reply }).await?;
        let is_named = |peer: &PeerId| self.named.lock().contains(peer);
        named.extend(local.iter().chain(&other).copied().filter(is_named));
        let unknown: Vec<PeerId> = other.into_iter().filter(|peer| !named.contains(peer)).collect();
        let known = Mutex::new(HashSet::new());
        let asked = named.iter().take(MAX_ASKED).map(|peer| self.ask_for_peers(*peer, &unknown, &known));
        let _ = tokio::time::timeout(ANSWER_TIMEOUT, join_all(asked)).await;
        let known = known.into_inner();
        Ok(unknown.into_iter().filter(|peer| known.contains(peer)).chain(named).collect())
    }

    /// Asks `peer` for each of the `wanted` peers that is not `known` yet, and adds its answers to `known`.
    async fn ask_for_peers(&self, peer: PeerId, wanted: &[PeerId], known: &Mutex<HashSet<PeerId>>) {
        for target in wanted.iter().filter(|target| !known.lock().contains(*target)).take(MAX_REQUESTS) {
            let answer = self.find_node(peer, target).await;
            let answer =
                answer.inspect_err(|error| tracing::debug!(%peer, %error, "peer has named no others"));
            let closest = answer.unwrap_or_default();
            known.lock().extend(closest.iter().filter_map(|found| PeerId::from_bytes(&found.id).ok()));
            // A shorter answer is the whole routing table.
            if closest.len() < kad::K_VALUE.get() {
                return;
            }
        }
    }

    /// Returns the peers in the routing table of `peer` that are closest to `target`.
    async fn find_node(&self, peer: PeerId, target: &PeerId) -> io::Result<Vec<KadPeer>> {
        let mut stream = self.open_stream(peer, KAD.as_ref()).await.map_err(io::Error::other)?;
        let request = KadMessage { kind: FIND_NODE, key: target.to_bytes(), closer_peers: Vec::new() };
        stream.write_all(&request.encode_length_delimited_to_vec()).await?;
        stream.flush().await?;
        // The peer keeps the stream open for further requests, so the answer ends where it can be decoded.
        let (mut answer, mut length) = (vec![0; MAX_MESSAGE], 0);
        loop {
            match stream.read(&mut answer[length..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => length += read,
            }
            if let Ok(message) = KadMessage::decode_length_delimited(&answer[..length]) {
                return Ok(message.closer_peers);
            }
        }
    }
}
