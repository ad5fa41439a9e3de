//! The client at the end of a chain.

use std::sync::Arc;

use pop_connector::{BtpClient, NodeStore, PacketClient, Routed, Service};
use pop_ilp::{Fulfill, Reject};

use crate::btp::BtpSockets;
use crate::http_links::HttpLinks;

/// A client that sends packets over HTTP to the accounts in [`HttpLinks`], and over BTP to all others.
#[derive(Debug)]
pub struct PeerClient<N> {
    links: HttpLinks,
    http: PacketClient<N, HttpLinks>,
    btp: BtpClient<N, BtpSockets>,
}

impl<N: NodeStore> PeerClient<N> {
    /// Creates a client.
    pub fn new(node: &Arc<N>, links: &HttpLinks, sockets: &BtpSockets) -> Self {
        Self {
            links: links.clone(),
            http: PacketClient::new(Arc::clone(node), Arc::new(links.clone())),
            btp: BtpClient::new(Arc::clone(node), Arc::new(sockets.clone())),
        }
    }
}

impl<N: NodeStore> Service<Routed> for PeerClient<N> {
    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        if self.links.contains(&request.to) {
            self.http.call(request).await
        } else {
            self.btp.call(request).await
        }
    }
}
