//! The node's daemon: startup and shutdown, configuration, the control API, and the tasks that serve peers and the
//! gateway.

mod api;
mod api_error;
mod backing_store;
pub mod backup;
pub mod config;
pub mod connector;
mod content;
pub mod daemon;
mod daily_usage;
mod dns_discovery;
pub mod doctor;
mod hash;
pub mod identity_seed;
mod influx;
mod interledger;
mod keyed_semaphore;
pub mod log;
pub mod money;
mod name_locks;
mod node;
pub mod pool;
mod price;
mod private;
mod publish;
pub mod receipts;
pub mod repo;
mod resources;
pub mod rpc_server;
pub mod signals;
mod staged_fetch;
pub mod trade;
mod traffic;
mod upstream;
mod wallet;
mod web;

pub use crate::interledger::{InvalidAccount, check_account};
