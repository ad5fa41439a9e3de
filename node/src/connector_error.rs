//! The error of `pop connector`, which is a part of that of the daemon.

use pop_ilp::IlpAddressError;
use pop_postgres::OpenError;

/// The reason why the accounts of an Interledger connector cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectorError {
    /// The durable state cannot be opened.
    #[error("state")]
    State(#[from] pop_store::KeyValueError),
    /// The database cannot be opened.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The configured address is invalid.
    #[error("invalid Interledger address")]
    Address(#[from] IlpAddressError),
}
