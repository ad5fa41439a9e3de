//! One connection to the server.

use std::collections::BTreeSet;
use std::time::Duration;

use pop_ledger::{PostError, Row, RowChanges, Transaction};
use pop_units::FormatVersion;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, NoTls, Statement};

use crate::read_rows::{MissingRows, ReadRows};
use crate::{Attempt, OpenError, attempt, storage};

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest number of rows that are loaded because the previous transaction has read them.
const MAX_EXPECTED: usize = 256;

/// The format of the tables that this program reads and writes.
const FORMAT: u32 = 1;

/// Begins to open the tables. The lock makes processes that start at the same time, or that migrate the tables, wait for
/// each other. `pop_format` has one row, and the same columns in every format.
const BEGIN_OPEN: &str = "
    BEGIN;
    SELECT pg_advisory_xact_lock(hashtext('pop_ledger'));
    CREATE TABLE IF NOT EXISTS pop_format (format integer NOT NULL, version text NOT NULL);";
const READ_FORMAT: &str = "SELECT format, version FROM pop_format ORDER BY format DESC LIMIT 1";
const WRITE_FORMAT: &str = "INSERT INTO pop_format VALUES ($1, $2)";
const END_OPEN: &str = "
    CREATE TABLE IF NOT EXISTS pop_ledger (key bytea PRIMARY KEY, value bytea NOT NULL);
    COMMIT;";
/// No statement may wait forever, and a process that hangs must not block the others. A machine that is lost
/// must count as ended before its packets are reconciled, which takes half a minute. Commits are durable,
/// even if the server is configured otherwise.
pub(crate) const SETTINGS: &str = "
    SET statement_timeout = '30s';
    SET lock_timeout = '30s';
    SET idle_in_transaction_session_timeout = '10s';
    SET tcp_keepalives_idle = 10;
    SET tcp_keepalives_interval = 5;
    SET tcp_keepalives_count = 3;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off';";
const LOAD: &str = "SELECT key, value FROM pop_ledger WHERE key = ANY($1)";
const LOAD_PREFIX: &str =
    "SELECT key, value FROM pop_ledger WHERE key >= $1 AND ($2::bytea IS NULL OR key < $2)";
const WRITE: &str = "
    INSERT INTO pop_ledger SELECT * FROM unnest($1::bytea[], $2::bytea[])
    ON CONFLICT (key) DO UPDATE SET value = EXCLUDED.value";
const DELETE: &str = "DELETE FROM pop_ledger WHERE key = ANY($1)";

/// An open connection to the PostgreSQL server. When it is dropped, the server ends its transaction and its locks.
#[derive(Debug)]
pub(crate) struct Session {
    client: Client,
    connection: JoinHandle<()>,
    statements: Statements,
    /// The keys that the last transaction has read. The next one usually needs the same rows.
    expected: BTreeSet<Vec<u8>>,
}

/// The prepared SQL statements of a connection.
#[derive(Debug)]
struct Statements {
    load: Statement,
    load_prefix: Statement,
    write: Statement,
    delete: Statement,
}

impl Session {
    /// Connects to the PostgreSQL server and prepares the statements.
    pub(crate) async fn connect(config: &Config) -> Result<Self, OpenError> {
        let mut config = config.clone();
        config.connect_timeout(CONNECT_TIMEOUT);
        let (client, connection) = config.connect(NoTls).await.map_err(storage)?;
        // The error also ends the requests of the client.
        let connection = tokio::spawn(async move { drop(connection.await) });
        client.batch_execute(SETTINGS).await.map_err(storage)?;
        open_tables(&client).await?;
        let statements = Statements {
            load: client.prepare(LOAD).await.map_err(storage)?,
            load_prefix: client.prepare(LOAD_PREFIX).await.map_err(storage)?,
            write: client.prepare(WRITE).await.map_err(storage)?,
            delete: client.prepare(DELETE).await.map_err(storage)?,
        };
        Ok(Self { client, connection, statements, expected: BTreeSet::new() })
    }

    /// Returns whether the connection is open.
    pub(crate) fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    /// Locks the number of this process on the server until the connection ends, which shows other processes that this
    /// one is running.
    pub(crate) async fn mark_alive(&self, process: u64) -> Result<(), PostError> {
        let lock = "SELECT pg_advisory_lock('pop_ledger'::regclass::oid::int, $1)";
        self.client.execute(lock, &[&lock_number(process)?]).await.map(drop).map_err(storage)
    }

    /// Returns those of the processes that have ended, because their numbers are not locked on the server.
    pub(crate) async fn ended_processes(&self, mut processes: Vec<u64>) -> Result<Vec<u64>, PostError> {
        let numbers: Vec<i32> =
            processes.iter().map(|process| lock_number(*process)).collect::<Result<_, _>>()?;
        // Shared locks, so that two processes can ask at the same time. They end with the statement.
        let query = "SELECT number FROM unnest($1::int[]) AS number
            WHERE pg_try_advisory_xact_lock_shared('pop_ledger'::regclass::oid::int, number)";
        let rows = self.client.query(query, &[&numbers]).await.map_err(storage)?;
        let ended: Vec<i32> =
            rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>().map_err(storage)?;
        processes.retain(|process| lock_number(*process).is_ok_and(|number| ended.contains(&number)));
        Ok(processes)
    }

    /// Runs a transaction: loads the rows that `change` reads, and writes its changes.
    pub(crate) async fn transact<T, E: From<PostError>>(
        &mut self,
        change: &(dyn Fn(&mut Transaction<'_>) -> Result<T, E> + Send + Sync),
    ) -> Result<T, E> {
        let transaction = self.client.transaction().await.map_err(storage)?;
        // Reads of other sessions are not blocked.
        transaction.batch_execute("LOCK TABLE pop_ledger IN EXCLUSIVE MODE").await.map_err(storage)?;
        let mut rows = ReadRows::default();
        let mut missing = MissingRows { keys: std::mem::take(&mut self.expected), ..MissingRows::default() };
        let result = loop {
            let loaded = self.statements.load(&transaction, &missing).await?;
            rows.add(missing, loaded);
            match attempt(&mut rows, change) {
                Attempt::Incomplete => missing = rows.take_missing(),
                Attempt::Done(result) => break result,
            }
        };
        let (value, changes) = match result {
            Ok(result) => result,
            Err(error) => {
                transaction.rollback().await.map_err(storage)?;
                return Err(error);
            }
        };
        self.statements.write(&transaction, changes).await?;
        transaction.commit().await.map_err(storage)?;
        self.expected = rows.into_keys().into_iter().take(MAX_EXPECTED).collect();
        Ok(value)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

/// Checks the format of the tables, and creates them if they do not exist. After an error, nothing is committed.
async fn open_tables(client: &Client) -> Result<(), OpenError> {
    client.batch_execute(BEGIN_OPEN).await.map_err(storage)?;
    match client.query_opt(READ_FORMAT, &[]).await.map_err(storage)? {
        Some(row) => {
            let format: i32 = row.try_get(0).map_err(storage)?;
            FormatVersion::written_by(format.unsigned_abs(), row.try_get(1).map_err(storage)?)
                .check(FORMAT)?;
        }
        None => {
            let (format, own) = (FORMAT.cast_signed(), FormatVersion::new(FORMAT));
            client.execute(WRITE_FORMAT, &[&format, &own.version()]).await.map_err(storage)?;
        }
    }
    Ok(client.batch_execute(END_OPEN).await.map_err(storage)?)
}

/// Converts the number of a process to the key of a PostgreSQL advisory lock.
fn lock_number(process: u64) -> Result<i32, PostError> {
    i32::try_from(process).map_err(storage)
}

impl Statements {
    /// Loads missing rows of the ledger from the server.
    async fn load(
        &self,
        transaction: &tokio_postgres::Transaction<'_>,
        missing: &MissingRows,
    ) -> Result<Vec<Row>, PostError> {
        let mut rows = Vec::new();
        if !missing.keys.is_empty() {
            let keys: Vec<&[u8]> = missing.keys.iter().map(Vec::as_slice).collect();
            rows.extend(transaction.query(&self.load, &[&keys]).await.map_err(storage)?);
        }
        for prefix in &missing.prefixes {
            let end = next_prefix(prefix);
            rows.extend(transaction.query(&self.load_prefix, &[prefix, &end]).await.map_err(storage)?);
        }
        let row = |row: tokio_postgres::Row| Ok((row.try_get(0)?, row.try_get(1)?));
        rows.into_iter().map(row).collect::<Result<_, tokio_postgres::Error>>().map_err(storage)
    }

    /// Writes changed rows of the ledger to the server.
    async fn write(
        &self,
        transaction: &tokio_postgres::Transaction<'_>,
        changes: RowChanges,
    ) -> Result<(), PostError> {
        let (mut keys, mut values, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for (key, value) in changes {
            match value {
                Some(value) => {
                    keys.push(key);
                    values.push(value);
                }
                None => deleted.push(key),
            }
        }
        if !keys.is_empty() {
            transaction.execute(&self.write, &[&keys, &values]).await.map_err(storage)?;
        }
        if !deleted.is_empty() {
            transaction.execute(&self.delete, &[&deleted]).await.map_err(storage)?;
        }
        Ok(())
    }
}

/// Returns the first key after all keys that start with `prefix`, or `None` if there is none.
fn next_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < 0xff)?;
    let mut next = prefix.get(..=last)?.to_vec();
    *next.last_mut()? += 1;
    Some(next)
}
