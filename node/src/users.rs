//! The users of sites and zones. Each is a shared record with the hash of a token, so that every member checks a login alone.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use pop_dag::hash::sha256;
use pop_gateway::internal::{AccessUser, UserDirectory};
use pop_records::internal::ClusterRecords;
use pop_records::{Record, RecordError, Records};
use pop_rpc::ListedUser;
use pop_task::unix_seconds;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The folder of the records. A key goes on with `HOST/NAME/HASH`.
const FOLDER: &str = "user/";
/// The longest time between two checks for expired users. The clock can jump.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The value of a record. A member that does not know all its conditions admits no user.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRecord {
    expires_s: u64,
}

/// The users of all hosts.
pub(crate) struct Users {
    records: Records,
    table: RwLock<UserTable>,
}

struct UserTable {
    by_hash: HashMap<[u8; 32], Arc<AccessUser>>,
    /// Marked before a change is confirmed, so the request after a removal cannot find the old table.
    changes: watch::Receiver<()>,
}

impl Users {
    pub(crate) fn new(records: Records) -> Self {
        let mut changes = records.subscribe_lasting();
        changes.mark_changed();
        Self { records, table: RwLock::new(UserTable { by_hash: HashMap::new(), changes }) }
    }

    /// Adds a user, and returns the token. If the future is dropped, the user may still be added.
    pub(crate) async fn add(&self, host: &str, name: &str, expires_s: u64) -> Result<String, RecordError> {
        let token: [u8; 32] = rand::random();
        let value = serde_json::to_vec(&UserRecord { expires_s }).unwrap_or_default();
        self.records.put(&format!("{FOLDER}{host}/{name}/{}", hex::encode(sha256(&token))), value).await?;
        Ok(hex::encode(token))
    }

    /// Removes a user, or all of a host. Returns whether there was any. If the future is dropped, that may still happen.
    pub(crate) async fn remove(&self, host: &str, name: Option<&str>) -> Result<bool, RecordError> {
        let folder = format!("{FOLDER}{host}/{}", name.map(|name| format!("{name}/")).unwrap_or_default());
        let exists = !self.records.list(&folder).is_empty();
        if exists {
            self.records.delete(&folder).await?;
        }
        Ok(exists)
    }

    /// Returns all users, also expired ones, by host and name.
    pub(crate) fn list(&self) -> Vec<ListedUser> {
        let listed = |user: &Arc<AccessUser>| {
            Some(ListedUser::new(user.host.clone(), user.name.to_str().ok()?.to_owned(), user.expires_s))
        };
        let mut users: Vec<_> = self.current().by_hash.values().filter_map(listed).collect();
        users.sort_by(|one, other| (&one.host, &one.name).cmp(&(&other.host, &other.name)));
        users
    }

    /// Ends the streams of removed and expired users. Never returns. Cancel safe.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut changes = self.records.subscribe_lasting();
        loop {
            self.table.write().changes.mark_changed();
            let now = unix_seconds();
            let next =
                self.current().by_hash.values().map(|user| user.expires_s).filter(|at| *at > now).min();
            // A member with all rights repeats a removal that the removal of its writer has undone.
            for record in self.split_records().1 {
                if ClusterRecords(&self.records).check_rights().is_ok()
                    && let Err(error) = self.records.delete(&record.key).await
                {
                    tracing::warn!(%error, "cannot repeat the removal of a user");
                }
            }
            let pause = next.map_or(CHECK_INTERVAL, |at| CHECK_INTERVAL.min(Duration::from_secs(at - now)));
            let _ = tokio::time::timeout(pause, changes.changed()).await;
        }
    }

    fn current(&self) -> RwLockReadGuard<'_, UserTable> {
        let is_outdated = |table: &UserTable| table.changes.has_changed().unwrap_or(false);
        let table = self.table.read();
        if !is_outdated(&table) {
            return table;
        }
        drop(table);
        let mut table = self.table.write();
        if is_outdated(&table) {
            table.changes.mark_unchanged();
            let mut old = std::mem::take(&mut table.by_hash);
            for (hash, mut user) in self.split_records().0.iter().filter_map(|record| self.parse(record)) {
                if unix_seconds() < user.expires_s {
                    user.revoked = old.remove(&hash).map(|known| known.revoked.clone()).unwrap_or_default();
                }
                table.by_hash.insert(hash, Arc::new(user));
            }
            old.values().for_each(|gone| gone.revoked.cancel());
        }
        RwLockWriteGuard::downgrade(table)
    }

    /// Returns the records of the users, and those whose timely removal was undone with the rights of its writer.
    fn split_records(&self) -> (Vec<Arc<Record>>, Vec<Arc<Record>>) {
        let mut missed = ClusterRecords(&self.records).missed_changes(FOLDER);
        missed.retain(|change| change.is_deletion);
        self.records.list(FOLDER).into_iter().partition(|record| {
            !missed
                .iter()
                .any(|change| record.key.starts_with(&change.record.key) && record.stamp.time() < change.time)
        })
    }

    fn parse(&self, record: &Record) -> Option<([u8; 32], AccessUser)> {
        let (host, rest) = record.key.strip_prefix(FOLDER)?.split_once('/')?;
        let (name, hash) = rest.split_once('/')?;
        let user = AccessUser {
            host: host.to_owned(),
            name: name.parse().ok()?,
            expires_s: serde_json::from_slice::<UserRecord>(&record.value).ok()?.expires_s,
            is_own: ClusterRecords(&self.records).has_written(&record.key),
            revoked: Default::default(),
        };
        Some((hex::FromHex::from_hex(hash).ok()?, user))
    }
}

impl UserDirectory for Users {
    fn find(&self, token: &[u8]) -> Option<Arc<AccessUser>> {
        let token: [u8; 32] = hex::FromHex::from_hex(token).ok()?;
        self.current().by_hash.get(&sha256(&token)).filter(|user| unix_seconds() < user.expires_s).cloned()
    }

    fn catching_up(&self) -> Option<BoxFuture<'_, ()>> {
        (!self.records.is_caught_up()).then(|| self.records.caught_up().boxed())
    }
}
