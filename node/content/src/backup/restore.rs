//! The creation of a repo from a backup.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use crate::private::PrivateContent;
use futures::FutureExt;
use futures::future::BoxFuture;
use pop_api_error::{ApiError, Result};
use pop_backing_store::{BackingStore, BackingStoreUrl, Error, PrivateCopy};
use pop_cluster::records::MEMBER_FOLDER;
use pop_config::repo::Repo;
use pop_config::{Config, RestoreMarker};
use pop_dag::Cid;
use pop_store::{Batch, KeyValueError, KeyValueStore, Options, STALE_RECORDS};
use pop_task::limiter::Shaper;
use pop_task::{Pool, error_chain};
use pop_units::ByteCount;
use serde::Serialize;

use super::backing_store::{RESTORED_ROOTS, SECRET_TABLE, is_writable, restored_roots_row};
use super::content_place::{ContentChoice, RestoreSource, missing_error};
use super::files::{edit_settings, set_setting};
use super::partial::{GAPS_TABLE, GapsHash, encrypted_copy};
use super::restore_root::RestoredRoot;
use super::{Backup, BackupContent, RestoreError, RestoredRepo, Tables};

/// The number of rows that are written at once.
const BATCH: usize = 1000;
/// How long the search for missing public roots may take. The node does not depend on its result.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// The note for a member of a cluster. The members that it connects to may not know of a removal either.
const OUTDATED_CLUSTER: &str = "the members and zones of the cluster are those at the time of the backup; \
    check `pop cluster` and `pop zone list`, and repeat later removals";
/// The note for a backup with users.
const CLOSED_USERS: &str = "users cannot log in until a member or the backing store confirms them; otherwise check \
    `pop access user list`, repeat later removals, and run `pop access user confirm`";

/// The result of [`Backup::restore`].
#[derive(Clone, Debug, Serialize)]
pub struct Restoration {
    /// The repo, with its keys and pinned roots.
    #[serde(flatten)]
    pub repo: RestoredRepo,
    /// The folder or bucket from which content is restored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Whether the node gets its pinned roots from there.
    #[serde(skip)]
    pub has_pinned_content: bool,
    /// The pinned roots that are versions of sites, and that the node pins by itself.
    #[serde(skip)]
    pub site_versions: BTreeSet<String>,
    /// The private roots whose content was restored.
    pub private: Vec<String>,
    /// The private roots whose content was not restored.
    pub private_missing: Vec<String>,
    /// The pinned roots that are missing or damaged in the place of the content. The node keeps their pins.
    pub pinned_missing: Vec<String>,
    /// What the new repo lacks, and what differs from the old one.
    pub notes: Vec<String>,
}

impl From<ApiError> for RestoreError {
    fn from(error: ApiError) -> Self {
        Self::Content(error.into())
    }
}

impl Backup {
    /// Creates the repo of a node at `path`. The private roots are read from `content` now. If the node needs its pinned
    /// roots from there too, that place becomes a backing store that is only read.
    ///
    /// Blocks the thread while it writes, so the caller should have no other work. If the call fails or its future is
    /// dropped, no node starts in a repo that it has changed, and the next call continues.
    ///
    /// # Errors
    /// The repo already contains a node, a file cannot be written, or `content` has a newer format or is needed for
    /// private roots and cannot be read. Incomplete files are removed.
    pub fn restore<'a>(
        &'a self,
        path: &'a Path,
        content: &'a ContentChoice,
    ) -> BoxFuture<'a, Result<Restoration, RestoreError>> {
        self.0.restore(path, content).boxed()
    }
}

impl BackupContent {
    async fn restore(&self, path: &Path, content: &ContentChoice) -> Result<Restoration, RestoreError> {
        check_unused(path)?;
        self.check_place_known(content).map_err(|error| early_error(error, path))?;
        let versions = self.site_versions();
        let sites: Vec<_> =
            versions.iter().filter_map(|root| self.encrypted_copy(root.parse().ok()?)).collect();
        let place = content
            .resolve(self.place.as_ref(), !self.private.is_empty(), &sites)
            .await
            .map_err(|error| early_error(error, path))?;
        let place = place.filter(|place| place.has_pinned || !self.private.is_empty());
        let pinned_url = place.as_ref().filter(|place| place.has_pinned).map(|place| place.url.as_str());
        let repo =
            RestoredRepo { repo: path.to_owned(), keys: self.count_keys(), pinned: self.pinned.clone() };
        let notes = self.left_out.iter().map(|what| format!("not in the backup: {what}"));
        let mut records = self.tables.get("records").into_iter().flatten();
        let is_member = records.any(|(key, _)| key.starts_with(MEMBER_FOLDER.as_bytes()));
        let outdated = [is_member.then_some(OUTDATED_CLUSTER), self.has_users().then_some(CLOSED_USERS)];
        let notes = outdated.into_iter().flatten().map(str::to_owned).chain(notes).collect();
        let mut result = Restoration {
            repo,
            content: place.as_ref().map(|place| place.url.clone()),
            has_pinned_content: pinned_url.is_some(),
            site_versions: versions,
            private: Vec::new(),
            private_missing: Vec::new(),
            pinned_missing: Vec::new(),
            notes,
        };
        let source = match &place {
            Some(place) => {
                self.open_content(place, &mut result).await.map_err(|error| early_error(error, path))?
            }
            None => None,
        };
        let repo = Repo::open(path)?;
        let mut lock = repo.lock()?;
        // Another restore may have finished in the meantime.
        check_unused(path)?;
        lock.raise_format()?;
        let marker = RestoreMarker::of(path);
        marker.set()?;
        // First, because it takes long, and a later failure does not undo it.
        self.restore_private(path, source.as_ref(), &mut result).await?;
        let notes = self.write_repo(&repo, pinned_url).inspect_err(|_| {
            // Errors are ignored, because the caller needs to know the first one.
            let _ = fs::remove_dir_all(repo.state());
            self.files.keys().for_each(|name| _ = fs::remove_file(path.join(name)));
        })?;
        marker.clear()?;
        result.notes.extend(notes);
        result.notes.splice(..0, self.find_faults(path));
        Ok(result)
    }

    /// Returns whether a host has or has had users.
    fn has_users(&self) -> bool {
        let mut records = self.tables.get("records").into_iter().flatten();
        records.any(|(key, _)| key.starts_with(b"user/"))
            || ["users", "records/restored-users"].iter().any(|table| self.tables.contains_key(*table))
    }

    /// Returns the roots of the bundles that sites have pinned.
    fn site_versions(&self) -> BTreeSet<String> {
        let rows = self.tables.get(crate::site::PINS).into_iter().flatten();
        rows.filter_map(|(key, _)| Some(str::from_utf8(key).ok()?.split_once('/')?.1.to_owned())).collect()
    }

    /// Returns the copy that a pinned root has if it was not published, or was partial.
    fn encrypted_copy(&self, root: Cid) -> Option<PrivateCopy> {
        let (_, secret) = self.tables.get(SECRET_TABLE)?.first()?;
        Some(encrypted_copy(root, gaps_of(&self.tables, &root), secret[..].try_into().ok()?))
    }

    /// Returns those of the `pinned` roots that have neither an intact readable copy in `source` nor an encrypted one.
    async fn find_damaged(
        &self,
        source: &BackingStore,
        pinned: &BTreeSet<Cid>,
    ) -> Result<BTreeSet<Cid>, Error> {
        let mut damaged = source.damaged_roots(pinned).await?;
        for root in damaged.clone() {
            let is_in_backup = match self.encrypted_copy(root) {
                Some(copy) => source.has_private(&copy).await?,
                None => false,
            };
            // The place can also be the backing store of the old node.
            if is_in_backup || !source.list_root(&root).await?.encrypted_with.is_empty() {
                damaged.remove(&root);
            }
        }
        Ok(damaged)
    }

    /// Writes the state, the files and the settings. Returns what the operator must know about the settings.
    fn write_repo(&self, repo: &Repo, content: Option<&str>) -> Result<Vec<String>, RestoreError> {
        let path = repo.path();
        // An interrupted restore can have left a part of the state.
        if let Err(source) = fs::remove_dir_all(repo.state())
            && source.kind() != ErrorKind::NotFound
        {
            return Err(RestoreError::Io { path: repo.state(), source });
        }
        let roots = self.pinned.iter().filter_map(|root| root.parse::<Cid>().ok());
        let rows = roots.map(|root| restored_roots_row(&root, content.is_some()));
        let restored = Tables::from([(RESTORED_ROOTS.to_owned(), rows.collect())]);
        let database = KeyValueStore::open(repo.state())?;
        [&self.tables, &restored].into_iter().try_for_each(|tables| write_tables(&database, tables))?;
        database.apply(Batch::new().put(STALE_RECORDS, [], []))?;
        drop(database);
        repo.restrict_state();
        self.write_files(path)?;
        edit_settings(path, || {
            let mut notes = self.write_settings(path)?;
            if let Some(url) = content {
                notes.extend(set_backing_store(path, url)?);
            }
            Ok(notes)
        })
    }

    /// Returns the notes on why the restored node does not start, or is not the same as the old one.
    fn find_faults(&self, repo: &Path) -> Vec<String> {
        let fault = match Config::load(repo, &[]) {
            Ok(config) if config.identity_seed_file.is_some() || self.files.contains_key("identity.key") => {
                None
            }
            Ok(_) => Some("the backup lacks identity.key, so the node gets another peer ID".to_owned()),
            Err(error) => Some(format!(
                "correct {} before you start the node: {}",
                repo.join("config.toml").display(),
                error_chain(&error)
            )),
        };
        let warnings = self.warnings.iter().map(|warning| format!("at the time of the backup, {warning}"));
        fault.into_iter().chain(warnings).collect()
    }

    /// Opens the place of the content, and notes which pinned roots it lacks. Returns `None` if it cannot be read, and
    /// the node can try that later.
    async fn open_content(
        &self,
        place: &RestoreSource,
        result: &mut Restoration,
    ) -> Result<Option<BackingStore>> {
        let url: BackingStoreUrl = place.url.parse()?;
        let pinned = self.pinned.iter().filter(|_| place.has_pinned);
        let pinned: BTreeSet<Cid> = pinned.filter_map(|root| root.parse().ok()).collect();
        let open = async {
            let source = BackingStore::new(&url, &Shaper::default())?;
            let late = || Error::TimedOut { url: url.clone(), limit: CHECK_TIMEOUT };
            let checked = tokio::time::timeout(CHECK_TIMEOUT, source.check_format()).await;
            let has_format = match checked.map_err(|_| late())? {
                // The backup file states its own format, and each block is checked against its hash.
                Err(Error::Damaged { object, .. }) => {
                    result.notes.push(format!(
                        "{object} in {url} is damaged, and is ignored; delete it before a node or a backup writes there"
                    ));
                    false
                }
                checked => checked?,
            };
            Ok::<_, Error>((source, has_format))
        };
        let opened = open.await;
        let (source, has_format) = match opened {
            Ok(opened) => opened,
            Err(error @ Error::NewerFormat { .. }) => return Err(error.into()),
            Err(error) if !self.private.is_empty() => return Err(error.into()),
            Err(error) => {
                result.notes.push(format!("the content was not checked: {error}"));
                return Ok(None);
            }
        };
        // Without the file that states it, the format is the first one.
        if !self.private.is_empty() && !has_format && !source.has_content().await? {
            return Err(missing_error(&url.to_string()));
        }
        match tokio::time::timeout(CHECK_TIMEOUT, self.find_damaged(&source, &pinned)).await {
            Ok(Ok(damaged)) => note_damage(&source, damaged, result).await,
            Ok(Err(error)) => result.notes.push(format!("the content was not checked: {error}")),
            Err(_) => {
                result.notes.push(format!("the content was not checked: {url} is too large or too slow"))
            }
        }
        Ok(Some(source))
    }

    /// Creates the private store, with the roots that `source` has. The grants of the others are kept, so that their
    /// tickets work when they are shared again.
    async fn restore_private(
        &self,
        repo: &Path,
        source: Option<&BackingStore>,
        result: &mut Restoration,
    ) -> Result<()> {
        if self.private_tables.is_empty() {
            return Ok(());
        }
        let options = Options { capacity: ByteCount::new(u64::MAX), ..Options::default() };
        let private = PrivateContent::open(repo.join("private"), options)?;
        let store = private.create_store()?;
        write_tables(&store.state(), &self.private_tables)?;
        let secret = private.backup_secret()?.map(|(_, secret)| secret);
        let pool = Pool::new();
        for (root, is_pinned) in self.private.iter().copied() {
            let is_restored = match source.zip(secret) {
                _ if store.ref_meta(&root)?.is_some() => true,
                Some((source, secret)) => {
                    let gaps = gaps_of(&self.private_tables, &root);
                    let restored =
                        RestoredRoot { copy: encrypted_copy(root, gaps, &secret), gaps, is_pinned };
                    restored.restore(source, &store, &pool).await?
                }
                None => false,
            };
            if is_restored { &mut result.private } else { &mut result.private_missing }
                .push(root.to_string());
        }
        Ok(store.close()?)
    }
}

/// Returns the error for a restore that has failed before its first write. Without a marker, a start in `repo` would create a
/// new node, which would prevent the next restore.
fn early_error(error: ApiError, repo: &Path) -> RestoreError {
    let mut error: pop_rpc::Error = error.into();
    if !RestoreMarker::of(repo).is_set() {
        let warning = "no repo was created, so do not start the node before a restore has succeeded";
        let hints: Vec<&str> = error.hint.as_deref().into_iter().chain([warning]).collect();
        error.hint = Some(hints.join("; "));
    }
    RestoreError::Content(error)
}

/// Notes which of the `damaged` roots lack only their index, and which cannot be restored.
async fn note_damage(source: &BackingStore, damaged: BTreeSet<Cid>, result: &mut Restoration) {
    source.expect_roots(damaged.clone());
    let checked = tokio::time::timeout(CHECK_TIMEOUT, source.damaged_roots(&damaged)).await;
    let lost = checked.ok().and_then(std::result::Result::ok);
    let url = source.url();
    for root in &damaged {
        if lost.as_ref().is_none_or(|lost| lost.contains(root)) {
            result.pinned_missing.push(root.to_string());
            result.notes.push(format!("the pinned root {root} is missing or damaged in {url}"));
        } else {
            let fault = format!("roots/{root}/index is missing or damaged in {url}");
            result.notes.push(format!("{fault}; the node derives it from the other files"));
        }
    }
}

/// Checks that the repo contains no node. What an unfinished restore has written does not count, unless a node has run there.
fn check_unused(repo: &Path) -> Result<(), RestoreError> {
    // A file that cannot be examined may exist.
    let may_exist = |name: &str| {
        repo.join(name).try_exists().unwrap_or_else(|error| error.kind() != ErrorKind::NotADirectory)
    };
    let is_unfinished = RestoreMarker::of(repo).is_set() && !may_exist("blocks/segs");
    if !is_unfinished && (may_exist("identity.key") || may_exist("state")) {
        return Err(RestoreError::Exists(repo.to_owned()));
    }
    Ok(())
}

/// Makes `url` the backing store of a restored repo, which the node only reads. Returns a note if it had another one.
fn set_backing_store(repo: &Path, url: &str) -> Result<Option<String>, RestoreError> {
    let old = Config::load(repo, &[]).ok().filter(is_writable).and_then(|config| config.backing_store);
    ["backing_store", "backing_store_backup"].iter().try_for_each(|key| set_setting(repo, key, url))?;
    let old = old.filter(|old| old.to_string() != url);
    Ok(old.map(|old| format!("backing_store was {old}; set it again when the node has its content")))
}

/// Returns the gaps that the `tables` of a store give for a root.
fn gaps_of(tables: &Tables, root: &Cid) -> Option<GapsHash> {
    let key = root.to_bytes();
    GapsHash::from_row(&tables.get(GAPS_TABLE)?.iter().find(|(own, _)| own[..] == key)?.1)
}

/// Writes the tables of a backup to a state.
fn write_tables(state: &KeyValueStore, tables: &Tables) -> Result<(), KeyValueError> {
    for (table, rows) in tables {
        for rows in rows.chunks(BATCH) {
            state
                .apply(rows.iter().fold(Batch::new(), |batch, (key, value)| batch.put(table, key, value)))?;
        }
    }
    Ok(())
}
