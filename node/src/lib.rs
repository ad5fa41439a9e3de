//! The node's daemon: startup and shutdown, the control API, and the node's side of the gateway.

mod api;
pub mod connector;
pub mod daemon;
mod dns_discovery;
pub mod doctor;
mod influx;
pub mod log;
mod node;
mod publish;
mod resources;
pub mod signals;
mod traffic;
mod web;

pub use pop_config::{identity_seed, repo};
pub use pop_interledger::{InvalidAccount, check_account};

/// Restoring a repository from a backup.
pub mod backup {
    pub use pop_backup::{Backup, Restoration, RestoreError, RestoredRepo, restore_repo};
}

/// The settings of a node.
pub mod config {
    pub use pop_config::{
        AccessLogFormat, ChainChoice, Config, ConfigCheckError, ConfigEntry, ConfigError, EncryptionChoice,
        FetchChoice, LogFormat, LogLevel, Network, Origin, Percent, SETTINGS, SellChoice, ServeChoice,
        SettingInfo, SwitchChoice, WriteError, add_in_file, remove_in_file, set_in_file, write_template,
    };
}

/// The wallet of a node, and its chain.
pub mod money {
    pub use pop_money::{ChainControl, Endpoint, LedgerServer, Money, PaymentSetupError, ledger_url};
}

/// The thread pool for blocking work.
pub mod pool {
    pub use pop_task::{Cancel, CancelGuard, Pool, PoolClosed};
}

/// Verification of the receipts that a node has signed.
pub mod receipts {
    pub use pop_money::receipts::{ReceiptsError, VerifiedReceipts, verify_receipts};
}

/// The server of the control API.
pub mod rpc_server {
    pub use pop_rpc_server::{BrowserListenOptions, RpcListen, RpcServeError, RpcServer, serve};
}

/// Transfers between nodes.
pub mod trade {
    pub use pop_exchange::offer::OfferStrategy;
    pub use pop_retrieval::{
        DEFAULT_PROVIDERS, FetchObserver, FetchRequest, Fetched, PrivateRetrieval, Purchase,
    };
    pub use pop_trade::{
        DispatchError, DispatchOptions, FetchError, PaymentError, Quote, RemoteCopy, RootReplicas, Trade,
        protocols, topics,
    };
}
