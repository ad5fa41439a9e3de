//! Streams to the peers of the IPFS network.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{NetCommand, NetHandle};
use crate::error::{DialError, NetStopped, OpenError};
use crate::event::PeerSummary;
use crate::ipfs::{IpfsPeer, public_addresses, resolve};
use crate::streams::Stream;

/// Timeout for getting a connection, including the wait for the budget.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before the budget is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl NetHandle {
    /// Opens a stream to an IPFS peer. If it is not connected, waits until the limits on connections and dials allow another
    /// one, and dials it. The peer keeps its place as long as the stream exists. Dropping the future resets the stream.
    ///
    /// # Errors
    /// The network was started without IPFS, or the peer cannot be reached in 30 seconds.
    pub async fn open_ipfs_stream(&self, peer: &IpfsPeer, protocol: &str) -> Result<Stream, OpenError> {
        let (id, protocol) = (peer.id, protocol.to_owned());
        if self.ipfs_bootstrap.is_none() {
            return Err(OpenError::Unsupported { peer: id, protocol });
        }
        let open = async || {
            let protocol = protocol.clone();
            self.send_command(|reply| NetCommand::OpenIpfs { peer: id, protocol, reply }).await?
        };
        match open().await {
            Err(OpenError::Disconnected { .. }) => {}
            result => return result,
        }
        self.connect_ipfs(peer).await.map_err(|source| OpenError::Unreachable { peer: id, source })?;
        open().await
    }

    /// Returns the configured entry points to the IPFS network. They are dialled only when a stream is opened.
    pub fn ipfs_bootstrap(&self) -> Vec<IpfsPeer> {
        self.ipfs_bootstrap.as_deref().unwrap_or_default().to_vec()
    }

    /// Returns the connected IPFS peers, which [`Self::peers`] leaves out. Cancel safe.
    pub async fn ipfs_peers(&self) -> Result<Vec<PeerSummary>, NetStopped> {
        self.send_command(|reply| NetCommand::IpfsPeers { reply }).await
    }

    /// Dials an IPFS peer as soon as the budget allows it.
    async fn connect_ipfs(&self, peer: &IpfsPeer) -> Result<(), DialError> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let named = self.ipfs_bootstrap().into_iter().find(|named| named.id == peer.id);
        let addresses = match named {
            _ if peer.is_trusted && !peer.addresses.is_empty() => peer.addresses.clone(),
            Some(named) => named.addresses,
            None => {
                let mut public = public_addresses(&peer.addresses, resolve).await;
                public.retain(|address| self.check_access(address).is_ok());
                public
            }
        };
        loop {
            let (peer, addresses) = (peer.id, addresses.clone());
            let dial = self.send_command(|reply| NetCommand::DialIpfs { peer, addresses, reply });
            match timeout_at(deadline, dial).await.map_err(|_| DialError::Aborted)?? {
                Err(DialError::Refused { .. }) if Instant::now() + RETRY_PAUSE < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                result => return result.map(drop),
            }
        }
    }
}
