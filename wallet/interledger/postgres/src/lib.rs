//! A ledger in PostgreSQL, which several processes on several machines can share.
//!
//! The table `pop_ledger` contains the rows, and `pop_format` the version of their format. One transaction at a time
//! changes the rows, so a process should write many packets together, as `pop-connector` does.
//!
//! [`ProcessRequests`] carries requests between the processes, without a connection between their machines.

mod read_rows;
mod requests;
mod session;

use std::time::Duration;

use pop_ledger::{LedgerDatabase, LedgerStoreError, PostError, RowChanges, Transaction};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_postgres::Config;

use crate::read_rows::ReadRows;
pub use crate::requests::{ProcessRequests, RequestHandler};
use crate::session::Session;

/// The key of the number of the last process. The table of all first bytes is in `pop_ledger`.
const LAST_PROCESS: &[u8] = b"n";
/// The longest time for a transaction, including a new connection. The server ends statements earlier.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// A double-entry ledger in a PostgreSQL database, which several processes can share.
///
/// The process holds one connection. If it breaks, the next transaction opens a new one. A lock on the server
/// shows the other processes that this one is alive.
#[derive(Debug)]
pub struct PostgresLedger {
    config: Config,
    process: u64,
    /// `None` after an error.
    session: Mutex<Option<Session>>,
}

/// The reason why the ledger in a PostgreSQL database cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The connection string is invalid.
    #[error("invalid configuration of the PostgreSQL connection")]
    Config(#[source] tokio_postgres::Error),
    /// The server cannot be reached, or rejected a statement.
    #[error("cannot open the ledger in PostgreSQL")]
    Database(#[from] PostError),
    /// A newer program has written the ledger. Nothing was changed.
    #[error("cannot open the ledger in PostgreSQL")]
    NewerFormat(#[from] pop_units::NewerFormat),
}

impl PostgresLedger {
    /// Opens the ledger in the database that a connection string names, like `host=/run/postgresql
    /// dbname=pop`. Creates the table if it does not exist.
    ///
    /// Connections are not encrypted: use a Unix socket, or a private network.
    ///
    /// # Errors
    /// The string is invalid, the server cannot be used, or the ledger has a newer format.
    pub async fn open(connection: &str) -> Result<Self, OpenError> {
        let config: Config = connection.parse().map_err(OpenError::Config)?;
        let mut session = Session::connect(&config).await?;
        let number = |ledger: &mut Transaction<'_>| {
            let process = ledger.read::<u64>(LAST_PROCESS)?.unwrap_or_default().saturating_add(1);
            ledger.write(LAST_PROCESS, &process)?;
            Ok::<_, PostError>(process)
        };
        let process = session.transact(&number).await?;
        session.mark_alive(process).await?;
        Ok(Self { config, process, session: Mutex::new(Some(session)) })
    }

    /// Creates the requests between this process and others that use the same ledger.
    pub fn requests(&self) -> ProcessRequests {
        ProcessRequests::new(self.config.clone(), self.process)
    }

    /// Returns the open connection to the server, or connects again after an error.
    async fn take_session(&self, current: &mut Option<Session>) -> Result<Session, PostError> {
        if let Some(session) = current.take().filter(Session::is_open) {
            return Ok(session);
        }
        let session = Session::connect(&self.config).await.map_err(|error| match error {
            OpenError::Database(error) => error,
            OpenError::Config(_) | OpenError::NewerFormat(_) => storage(error),
        })?;
        session.mark_alive(self.process).await?;
        Ok(session)
    }
}

impl LedgerDatabase for PostgresLedger {
    fn process(&self) -> u64 {
        self.process
    }

    async fn ended_processes(&self, mut processes: Vec<u64>) -> Result<Vec<u64>, PostError> {
        processes.retain(|process| *process != self.process);
        if processes.is_empty() {
            return Ok(processes);
        }
        let query = async {
            let mut current = self.session.lock().await;
            let session = self.take_session(&mut current).await?;
            let ended = session.ended_processes(processes).await;
            *current = Some(session);
            ended
        };
        timeout(TRANSACTION_TIMEOUT, query).await.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn transact<T, E, F>(&self, change: F) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<PostError> + Send + 'static,
        F: Fn(&mut Transaction<'_>) -> Result<T, E> + Send + Sync + 'static,
    {
        let transaction = async {
            let mut current = self.session.lock().await;
            let mut session = self.take_session(&mut current).await?;
            let result = session.transact(&change).await;
            // If this future is dropped in the middle of a transaction, the session is closed.
            *current = Some(session);
            result
        };
        timeout(TRANSACTION_TIMEOUT, transaction).await.unwrap_or_else(|_| Err(timed_out().into()))
    }
}

/// The result of calling a transaction's function with the rows that are loaded so far.
enum Attempt<T, E> {
    /// The change needs more rows.
    Incomplete,
    Done(Result<(T, RowChanges), E>),
}

/// Calls the function of a transaction with the rows that are loaded so far.
fn attempt<T, E>(
    rows: &mut ReadRows,
    change: &dyn Fn(&mut Transaction<'_>) -> Result<T, E>,
) -> Attempt<T, E> {
    let mut transaction = Transaction::new(rows);
    let result = change(&mut transaction);
    let changes = transaction.into_changes();
    if rows.is_complete() { Attempt::Done(result.map(|value| (value, changes))) } else { Attempt::Incomplete }
}

/// Returns the error for a PostgreSQL server that does not respond in time.
fn timed_out() -> PostError {
    storage("the PostgreSQL server did not respond in time")
}

/// Converts an error of the PostgreSQL server.
fn storage(error: impl Into<LedgerStoreError>) -> PostError {
    PostError::Storage(error.into())
}
