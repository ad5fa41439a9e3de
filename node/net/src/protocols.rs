//! The IDs of the protocols that the network layer itself uses.

use libp2p::StreamProtocol;

/// The protocol for pings on demand, which libp2p's own ping does not support.
pub(super) const PING: StreamProtocol = StreamProtocol::new("/pop/ping/1.0.0");

/// The Kademlia protocol ID. A private one keeps nodes of other networks out of the routing table.
pub(super) const KAD: StreamProtocol = StreamProtocol::new("/pop/kad/1.0.0");

/// The protocol ID of Bitswap.
pub const BITSWAP: &str = "/ipfs/bitswap/1.2.0";

/// The protocol ID of the public DHT. This node only opens such streams, so it is in no routing table.
pub const IPFS_KAD: &str = "/ipfs/kad/1.0.0";

/// The protocols for which this node opens streams without offering them as its own.
pub(super) const OUTBOUND_ONLY: [StreamProtocol; 2] = [KAD, StreamProtocol::new(IPFS_KAD)];
