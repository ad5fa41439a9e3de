//! Copies of content: those of this node at other peers, those for other peers, and those of popular content.

pub(crate) mod copies_for_peers;
pub(crate) mod dispatch;
pub(crate) mod holder_addresses;
pub(crate) mod popular;
pub(crate) mod recipients;
pub(crate) mod replicas;
pub(crate) mod summary;
