//! Backups: keys, settings, payments and the lists of pinned and private roots, encrypted with a passphrase. The content
//! itself is in a folder or bucket that the backup names.
//!
//! A backup is a JSON object with the fields of [`pop_payments::keys::encrypt`] and those of [`FormatVersion`].

pub mod backing_store;
mod content_place;
mod create;
mod files;
mod migrate;
mod newer_sites;
mod partial;
mod restore;
mod restore_root;

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::PathBuf;

use pop_api_error::Result;
use pop_config::Config;
use pop_config::repo::RepoError;
use pop_dag::Cid;
use pop_payments::keys::EncryptionError;
use pop_store::{KeyValueError, KeyValueStore, RefMeta, Store};
use pop_units::{FormatVersion, NewerFormat};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::{Map, Value};

pub use self::backing_store::advice::BackingFacts;
pub use self::backing_store::read_only::backing_settings;
pub use self::content_place::{ContentChoice, ContentPlace, NO_CONTENT};
pub use self::create::{BackupNotes, create_backup};
use self::files::SavedSetting;
use self::partial::{GAPS_TABLE, PartialRoot};
pub use self::restore::Restoration;

/// The format that this program writes. It reads all earlier ones.
const FORMAT: u32 = 3;
/// The table of the open transaction, which depends on staged blocks.
const TX_TABLE: &str = "node/tx";
/// The start of the names of the tables that describe the stored blocks.
const STORE_TABLES: &str = "store/";
/// The table of the store with the records of copies at other nodes. Its keys start with the CID of a root.
const ANNOTATIONS: &str = "store/annotation";

/// The rows of each table of a state.
type Tables = BTreeMap<String, Vec<(ByteBuf, ByteBuf)>>;

/// The decrypted content of a backup.
pub struct Backup(BackupContent);

/// What a backup contains. All but the first three fields are optional.
#[derive(Default, Serialize, Deserialize)]
struct BackupContent {
    /// Files by their path in the repo.
    files: BTreeMap<String, ByteBuf>,
    tables: Tables,
    /// The pinned public roots.
    pinned: Vec<String>,
    /// The private roots that are complete or lack only denied content, and whether each is pinned.
    #[serde(default)]
    private: Vec<(Cid, bool)>,
    /// The number of private roots that are left out, because they lack blocks.
    #[serde(default)]
    incomplete_private: usize,
    /// The state of the private store: who may fetch each root, and the secret of their encrypted copies.
    #[serde(default)]
    private_tables: Tables,
    /// The settings that name a file, or that are not in `config.toml`.
    #[serde(default)]
    settings: Vec<SavedSetting>,
    /// Descriptions of what the node had, but the backup lacks.
    #[serde(default)]
    left_out: Vec<String>,
    /// The faults of the settings at the time of the backup.
    #[serde(default)]
    warnings: Vec<String>,
    /// The place of the content.
    #[serde(default)]
    place: Option<ContentPlace>,
}

/// A repo that was created from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RestoredRepo {
    /// The path of the repo.
    pub repo: PathBuf,
    /// The number of wallet keys.
    pub keys: usize,
    /// The roots that were pinned. Their content has to be retrieved again.
    pub pinned: Vec<String>,
}

/// The reason why a backup cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The repo would be overwritten.
    #[error("{0} already contains a node")]
    Exists(PathBuf),
    /// The passphrase is wrong, or this is not a backup.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The backup contains something that this version does not know.
    #[error("the backup has an unknown format")]
    Format,
    /// The repo cannot be created.
    #[error(transparent)]
    Repo(#[from] RepoError),
    /// The state cannot be written.
    #[error(transparent)]
    State(#[from] KeyValueError),
    /// A file cannot be written.
    #[error("cannot write {path}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A newer program has written the backup.
    #[error(transparent)]
    NewerFormat(#[from] NewerFormat),
    /// The content of the backup cannot be read, or cannot be written to the repo.
    #[error(transparent)]
    Content(pop_rpc::Error),
}

impl Backup {
    /// Decrypts a backup. Blocks the thread.
    ///
    /// # Errors
    /// The passphrase is wrong, the text is not a backup, or it has a newer format.
    pub fn decrypt(backup: &str, passphrase: &str) -> Result<Self, RestoreError> {
        let mut fields: Map<String, Value> =
            serde_json::from_str(backup).map_err(|_| EncryptionError::Locked)?;
        let stated = ["format", "version"].into_iter().filter_map(|name| fields.remove_entry(name)).collect();
        let stated = migrate::stated_format(stated);
        stated.check(FORMAT)?;
        let plain = pop_payments::keys::decrypt(
            &Value::Object(fields).to_string(),
            &context(stated.format()),
            passphrase,
        )?;
        let content: BackupContent =
            serde_ipld_dagcbor::from_slice(&plain).map_err(|_| RestoreError::Format)?;
        let is_valid = content.files.keys().all(|name| files::is_restorable(name))
            && content.pinned.iter().all(|root| root.parse::<Cid>().is_ok());
        if is_valid { Ok(Self(content)) } else { Err(RestoreError::Format) }
    }

    /// Returns the number of private roots that the backup lists.
    pub fn private_roots(&self) -> usize {
        self.0.private.len()
    }

    /// Returns the number of private roots that are left out, because they lack blocks.
    pub fn incomplete_private_roots(&self) -> usize {
        self.0.incomplete_private
    }

    /// Returns descriptions of what the node had, but the backup lacks.
    pub fn left_out(&self) -> &[String] {
        &self.0.left_out
    }

    /// Returns the faults of the settings at the time of the backup.
    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup").finish_non_exhaustive()
    }
}

impl BackupContent {
    /// Returns the number of wallet keys. The keystore also has a file that names the default key.
    fn count_keys(&self) -> usize {
        self.files.keys().filter(|name| name.starts_with("keystore/") && name.ends_with(".key")).count()
    }

    /// Adds the pinned roots, and the state of the public store.
    fn add_public(&mut self, config: &Config, store: &Store) -> Result<()> {
        // First, so that a root that arrives in the meantime is in one of the lists.
        let mut awaited = backing_store::awaited_roots(config, store)?;
        let metas = store.pinned_ref_metas()?;
        let partial = PartialRoot::find_all(store, &metas);
        let lacking = metas.iter().filter(|found| !has_copy(found, &partial));
        self.left_out.extend(
            lacking.map(|found| format!("the content of the pinned root {}, which lacks blocks", found.root)),
        );
        let mut pinned: Vec<Cid> = metas.into_iter().map(|found| found.root).collect();
        for root in &pinned {
            awaited.remove(root);
        }
        let describe =
            |root: &Cid| format!("the content of the pinned root {root}, which is not restored yet");
        self.left_out.extend(awaited.iter().map(describe));
        pinned.extend(awaited);
        self.pinned = pinned.iter().map(ToString::to_string).collect();
        // The content can also be copied after this backup.
        backing_store::backup_secret(&store.state())?;
        self.tables = read_tables(&store.state())?;
        self.tables.insert(GAPS_TABLE.to_owned(), partial.iter().map(PartialRoot::row).collect());
        if self.tables.remove(TX_TABLE).is_some() {
            self.left_out.push("the open transactions, which `pop tx list` shows".to_owned());
        }
        if store.stats().pinned_refs > store.pinned_ref_metas()?.len().try_into().unwrap_or(u64::MAX) {
            self.left_out.push("the pins of mirrors, which `pop mirror list` shows".to_owned());
        }
        self.name_files_in_place(store)?;
        let pinned: HashSet<_> = pinned.iter().map(Cid::hash).collect();
        let mut annotations = read_rows(&store.state(), ANNOTATIONS)?;
        annotations
            .retain(|(key, _)| Cid::read_bytes(&key[..]).is_ok_and(|root| pinned.contains(root.hash())));
        self.tables.insert(ANNOTATIONS.to_owned(), annotations);
        Ok(())
    }

    /// Adds the private roots, and the state of their store.
    fn add_private(&mut self, store: &Store) -> Result<()> {
        let metas = store.ref_metas()?;
        let partial = PartialRoot::find_all(store, &metas);
        let (saved, lacking): (Vec<_>, Vec<_>) =
            metas.into_iter().partition(|found| has_copy(found, &partial));
        self.private = saved.into_iter().map(|found| (found.root, found.pinned)).collect();
        self.incomplete_private = lacking.len();
        self.left_out.extend(
            lacking.iter().map(|found| format!("the private root {}, which lacks blocks", found.root)),
        );
        self.private_tables = read_tables(&store.state())?;
        self.private_tables.insert(GAPS_TABLE.to_owned(), partial.iter().map(PartialRoot::row).collect());
        self.name_files_in_place(store)
    }

    fn name_files_in_place(&mut self, store: &Store) -> Result<()> {
        let roots = store.in_place().survey(None)?.roots;
        self.left_out.extend(roots.iter().map(|root| {
            format!("the paths of the files that were added in place for {root}; add them again after a restore, unless the backup has their content and they fit into the capacity")
        }));
        Ok(())
    }

    /// Returns the text of the backup.
    fn encrypt(&self, passphrase: &str) -> Result<String, Box<dyn std::error::Error>> {
        let plain = pop_payments::keys::Zeroizing::new(serde_ipld_dagcbor::to_vec(self)?);
        let encrypted = pop_payments::keys::encrypt(&plain, &context(FORMAT), passphrase)?;
        // Two JSON objects become one, which starts with the version.
        let version = serde_json::to_string(&FormatVersion::new(FORMAT))?;
        Ok(format!("{},{}", version.trim_end_matches('}'), encrypted.trim_start_matches('{')))
    }
}

/// Returns whether the content of a backup has a root.
fn has_copy(found: &RefMeta, partial: &[PartialRoot]) -> bool {
    found.complete || partial.iter().any(|other| other.root == found.root)
}

/// Returns the context of the encryption, which protects the number of the format.
fn context(format: u32) -> String {
    format!("pop backup {format}")
}

/// Reads the tables that do not depend on the stored blocks.
fn read_tables(state: &KeyValueStore) -> Result<Tables, KeyValueError> {
    let is_included = |table: &String| {
        !table.starts_with(STORE_TABLES)
            && ![backing_store::TABLE, backing_store::RESTORED_ROOTS].contains(&table.as_str())
    };
    let tables = state.tables()?.into_iter().filter(is_included);
    tables.map(|table| read_rows(state, &table).map(|rows| (table, rows))).collect()
}

/// Reads the rows of a table.
fn read_rows(state: &KeyValueStore, table: &str) -> Result<Vec<(ByteBuf, ByteBuf)>, KeyValueError> {
    Ok(state.scan(table, &[])?.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    pub(super) fn restore_repo(
        path: &Path,
        backup: &str,
        passphrase: &str,
    ) -> Result<RestoredRepo, RestoreError> {
        let backup = Backup::decrypt(backup, passphrase)?;
        let content = ContentChoice::Recorded { beside: path.join("missing") };
        futures::executor::block_on(backup.restore(path, &content)).map(|restoration| restoration.repo)
    }

    #[test]
    fn a_backup_of_a_newer_format_creates_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let backup = r#"{"format":4,"version":"7.1.0","unknown":[]}"#;
        let error = restore_repo(&dir.path().join("repo"), backup, "secret").unwrap_err();
        assert!(error.to_string().ends_with("install pop 7.1.0 or newer"), "{error}");
        assert!(!dir.path().join("repo").exists());
    }
}
