//! A pop node as a library: [`Node`] runs one in the tokio runtime of another program, and [`daemon`] runs one as a process.
//!
//! The crate connects the parts of a node, and implements the control API and the content of the gateway with them.

mod access;
mod alerts;
mod api;
mod certificates;
mod checks;
mod claims;
mod cluster;
mod components;
mod congestion;
pub mod connector;
mod connector_error;
mod current;
pub mod daemon;
mod daemon_error;
mod damage;
mod detours;
mod dns_discovery;
mod embedded;
mod follow;
mod gateway_urls;
mod guards;
mod hanging_files;
mod health;
mod host_change;
#[cfg(test)]
mod host_search;
mod hosts;
mod in_place;
mod influx;
mod ipfs;
mod key_files;
pub mod log;
mod losses;
mod lost_settings;
mod lost_stores;
mod maintenance;
mod memory;
mod memory_watch;
mod migrate;
mod money_checks;
mod monitor;
mod named_peers;
mod names;
mod node;
mod outages;
mod private_tmp;
mod problems;
mod protection;
mod publication;
mod publish;
mod repair;
mod resources;
mod restart_rules;
mod role;
mod settings_check;
mod shares;
pub mod signals;
mod sites;
mod sled_panics;
mod state_copies;
mod store_faults;
mod store_health;
mod substitutes;
mod tasks;
mod ticket_reach;
mod traffic;
mod users;
mod vitals;
mod volunteer_table;
mod volunteers;
mod watchdog;
mod web;
mod websites;
mod zones;

pub use pop_billing::interledger::{InvalidAccount, check_account};
pub use pop_config::{identity_seed, repo};
pub use pop_gateway::MIN_VOLUNTEER_FILE;
pub use pop_rpc::{Error, ErrorCode};

pub use self::alerts::send_test_alert;
pub use self::daemon::check_start::{check_first_start, check_new_value, check_resources};
pub use self::daemon::fallback::{
    StartAttempt, check_service_start, fallback_cause, last_start_error, running_snapshot,
};
pub use self::daemon::next_program::{check_program, set_next_program};
pub use self::daemon::reload::restart_first;
pub use self::daemon::snapshot::{check_settings_not_lost, forget_last_run, update_snapshot};
pub use self::daemon::start_files::cancelled_restart;
pub use self::daemon::stop_error::check_stop;
pub use self::embedded::{Node, NodeBuilder, unwritten_size};
pub use self::hanging_files::check_paths_answer;
pub use self::host_change::check_password;
pub use self::in_place::DOWNLOAD_FOLDER;
pub use self::losses::find_losses;
pub use self::lost_settings::record_lost_settings;
pub use self::memory_watch::set_page_release;
pub use self::repair::{LostRows, StoreRepair, repair_repo};
pub use self::resources::is_disk_full;
pub use self::shares::is_spooled;
pub use self::sites::check_site_folders;
pub use self::sled_panics::log_sled_panics;
pub use self::store_health::check_inodes;
pub use self::ticket_reach::is_local_ticket;
pub use pop_admin::dashboard::{MIRROR_SERVICES, set_console_program};
pub use pop_content::{
    CallerOutput, OutputDisk, SPOOL_ARCHIVE, SPOOL_REQUEST, check_receivable, is_own_read_only_folder,
};
pub use pop_dag::{is_name_refused, portable_name};
pub use pop_sites::{DEPLOY_CHECK, folder_fingerprint, is_archive, preview_host};
pub use pop_task::limiter::is_public_address;
pub use pop_upstream::{Visit, Visitor};
pub use pop_zones::{UnusedRule, ZonesByPath, lost_bypasses, unused_rules};

/// `pop doctor`: checks whether the node works and how other nodes can reach it.
pub mod doctor {
    pub use crate::checks::{ChainFacts, Facts, KeyFacts, NodeFacts, Reach, check_stopped, diagnose};
    pub use crate::role::Role;
}

/// Own sources of content.
pub mod source {
    pub use async_trait::async_trait;
    pub use pop_content::retrieval::{Attempt, ContentSource, Provider, ProviderFinder, SourceFailure};
    pub use pop_dag::Cid;
}

/// Restoring a repository from a backup.
pub mod backup {
    pub use pop_content::backup::{
        Backup, ContentChoice, NO_CONTENT, Restoration, RestoreError, RestoredRepo,
    };
}

/// The settings of a node.
pub mod config {
    pub use pop_config::{
        AccessLogFormat, AlertUrl, ChainChoice, Config, ConfigCheckError, ConfigEntry, ConfigError,
        EncryptionChoice, FetchChoice, IpfsMode, LockedConfigFile, LogFormat, LogLevel, MirrorKind, Network,
        Origin, ParseAlertUrlError, ParseZoneError, PeerAccess, Percent, RoutingChoice, SETTINGS,
        ServeChoice, SettingInfo, SiteFolder, SwitchChoice, TcpCongestion, Toggle, WriteError, Zone,
        ZonePolicies, ZonePolicy, ZonePolicyError, ZoneRule, add_in_file, remove_in_file, set_in_file,
        write_template,
    };
}

/// The wallet of a node, and its chain.
pub mod money {
    pub use pop_billing::money::{
        ChainControl, Endpoint, LedgerServer, Money, PaymentSetupError, format_date, ledger_url,
    };
    pub use pop_payments::keys::ChainId;
}

/// The thread pool for blocking work.
pub mod pool {
    pub use pop_task::{Cancel, CancelGuard, Pool, PoolClosed};
}

/// Verification of the receipts that a node has signed.
pub mod receipts {
    pub use pop_billing::money::receipts::{ReceiptsError, VerifiedReceipts, verify_receipts};
}

/// The server of the control API.
pub mod rpc_server {
    pub use pop_admin::rpc_server::{BrowserListenOptions, RpcListen, RpcServeError, RpcServer, serve};
}

/// Transfers between nodes.
pub mod trade {
    pub use pop_content::retrieval::{
        DEFAULT_PROVIDERS, FetchObserver, FetchRequest, Fetched, PrivateRetrieval, Purchase,
    };
    pub use pop_exchange::offer::OfferStrategy;
    pub use pop_trade::{
        DispatchError, DispatchOptions, FetchError, PaymentError, Quote, RemoteCopy, RootReplicas, Trade,
        protocols, topics,
    };
}
