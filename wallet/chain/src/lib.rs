//! Access to a chain: a client for Filecoin nodes, and an embedded ledger.
//!
//! The wallet always uses [`FilecoinRpc`], whether the chain is a Filecoin network, an embedded ledger in another
//! process of the same operator, or the embedded ledger in this process.

mod checked;
mod cids;
mod client;
mod embedded;
mod exchange_rate;
mod lanes;
mod lotus_json;
mod paych;
mod response;
mod router;
mod server;
#[cfg(any(test, feature = "simulated"))]
mod simulated;
mod store;
mod token;
mod transport;

pub use crate::checked::CheckedTransport;
pub use crate::client::{ChainInfo, FilecoinRpc};
pub use crate::embedded::{Clock, EmbeddedChain, Error, Genesis, LedgerInfo, PushError};
pub use crate::exchange_rate::fetch_number;
pub use crate::lotus_json::RpcErrorObject;
pub use crate::router::{MAX_REQUEST, Router, RouterResponse, RpcHandler};
pub use crate::server::serve;
#[cfg(any(test, feature = "simulated"))]
pub use crate::simulated::{ExecutedMessage, NodeFault, NodeKind, PushFault, SimulatedNode, TestTransport};
pub use crate::store::{ChainStore, Change, MAX_VALUE, MemoryChainStore, Row, StoreError};
pub use crate::token::Token;
pub use crate::transport::{CallError, HttpTransport, InProcessTransport, RetryPolicy, Transport};
