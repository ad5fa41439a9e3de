//! A backing store that is a backup: the node reads the roots that the backup file lists, and changes nothing.

use std::collections::BTreeSet;
use std::path::Path;

use pop_backing_store::{BackingStore, BackingStoreUrl, Listing};
use pop_config::{Config, external_config_file};
use pop_dag::Cid;
use pop_store::{Batch, KeyValueError, KeyValueStore, Store};
use pop_task::check_answers;
use pop_task::limiter::Shaper;
use serde_bytes::ByteBuf;

use super::{BackedContent, records};

/// The table of the roots that were pinned in the backup from which the repo was restored. Its keys are the binary CIDs.
pub(crate) const RESTORED_ROOTS: &str = "backing-store-restored";
/// The value of a row whose pin must come back, whatever backing store the node starts with. Other rows have no value.
const PENDING: &[u8] = b"pending";

/// Returns whether a node has a backing store to which it writes.
pub fn is_writable(config: &Config) -> bool {
    let (Some(url), backup) = (&config.backing_store, &config.backing_store_backup) else { return false };
    // Paths compare without regard to slashes at their ends.
    !backup
        .as_ref()
        .is_some_and(|backup| backup == url || backup.folder().is_some_and(|at| url.folder() == Some(at)))
}

/// Returns the row of [`RESTORED_ROOTS`] for a root. A restore without content only names the pins, because the owner may
/// have ended them after the backup.
pub(crate) fn restored_roots_row(root: &Cid, has_content: bool) -> (ByteBuf, ByteBuf) {
    let value = if has_content { PENDING.to_vec() } else { Vec::new() };
    (root.to_bytes().into(), value.into())
}

/// Marks exactly the roots of the backup file as pinned by `node`. The folder also has those of earlier and later backups.
/// Each counts as complete whatever the folder has lost, so that its restore is tried, and a failure is reported. Blocks the
/// thread.
pub(super) fn select_restored(
    state: &KeyValueStore,
    backup: &BackingStore,
    mut listing: Listing,
    node: &str,
) -> Result<Listing, KeyValueError> {
    let restored = load_restored(state)?;
    for listed in listing.0.values_mut() {
        listed.pinned_by.clear();
    }
    for root in &restored {
        let listed = listing.0.entry(*root).or_default();
        listed.is_complete = true;
        listed.pinned_by.insert(node.to_owned());
    }
    backup.expect_roots(restored);
    Ok(listing)
}

/// Keeps the pin of a root that cannot be restored, unless the owner has removed the root. Blocks the thread.
pub(super) fn keep_pin(store: &Store, root: Cid) -> Result<(), pop_store::Error> {
    if store.is_withheld(&root) {
        return Ok(());
    }
    store.pin_as_damaged(root)?;
    // With the record, the pin does not come back after the owner has ended it.
    Ok(records::add(&store.state(), &root)?)
}

/// Keeps the pins that have not come back yet, if the node has stopped reading the backup. They count as damaged until a
/// source has their content. Blocks the thread.
pub(super) fn keep_pending_pins(config: &Config, store: &Store) -> Result<(), pop_store::Error> {
    let state = store.state();
    let pending = load_pending(&state)?;
    if reads_backup(config) || pending.is_empty() {
        return Ok(());
    }
    let awaited = awaited_roots(config, store)?;
    // The rows lose their value, so that a pin does not come back after the owner has ended it.
    let finish = |batch: Batch, root: &Cid| batch.put(RESTORED_ROOTS, root.to_bytes(), []);
    state.apply(pending.difference(&awaited).fold(Batch::new(), finish))?;
    for root in &awaited {
        store.pin_as_damaged(*root)?;
        state.apply(finish(Batch::new(), root))?;
    }
    Ok(())
}

/// Returns the roots of the backup file whose pins are still to come back. Blocks the thread.
pub(crate) fn awaited_roots(config: &Config, store: &Store) -> Result<BTreeSet<Cid>, KeyValueError> {
    let state = store.state();
    let mut roots = if reads_backup(config) { load_restored(&state)? } else { load_pending(&state)? };
    let recorded = records::load(&state)?;
    roots.retain(|root| !recorded.contains(root) && !store.is_withheld(root));
    Ok(roots)
}

/// Returns the settings for the backing store. A restore names its backup in `config.toml`, which applies only until the content is
/// back, and also to a node with `--config` and without a backing store. Blocks the thread.
pub fn backing_settings(repo: &Path, config: &Config, store: &Store) -> Config {
    if is_writable(config) {
        return config.clone();
    }
    let mut without = config.clone();
    without.backing_store = None;
    let is_external = config.backing_store.is_none() && external_config_file(repo).is_some();
    let own = if is_external { Config::load_for_start(repo, None, &[]).ok() } else { Some(config.clone()) };
    let is_needed = |own: &Config| reads_backup(own) && lacks_content(own, store).unwrap_or(true);
    let Some(own) = own.filter(is_needed) else { return without };
    let is_usable = |url: &BackingStoreUrl| {
        url.folder().is_none_or(|folder| check_answers(folder).is_ok())
            && BackingStore::new(url, &Shaper::default()).is_ok()
    };
    if let Some(url) = own.backing_store.as_ref().filter(|url| !is_usable(url)) {
        tracing::error!(%url, "cannot read the content of the restored backup; the next start tries again");
        return without;
    }
    own
}

/// Returns whether a root of the backup file is still to come back, or is pinned without all its blocks.
fn lacks_content(config: &Config, store: &Store) -> Result<bool, pop_store::Error> {
    let restored = load_restored(&store.state())?;
    let can_grow = |root: &Cid| restored.contains(root) && !store.has_lost_denied(root);
    let has_incomplete =
        store.pinned_ref_metas()?.iter().any(|found| !found.complete && can_grow(&found.root));
    Ok(has_incomplete || !awaited_roots(config, store)?.is_empty())
}

fn reads_backup(config: &Config) -> bool {
    config.backing_store.is_some() && !is_writable(config)
}

fn load_pending(state: &KeyValueStore) -> Result<BTreeSet<Cid>, KeyValueError> {
    let rows = state.scan(RESTORED_ROOTS, &[])?.into_iter().filter(|(_, value)| value == PENDING);
    Ok(rows.filter_map(|(key, _)| Cid::try_from(key).ok()).collect())
}

fn load_restored(state: &KeyValueStore) -> Result<BTreeSet<Cid>, KeyValueError> {
    let rows = state.scan(RESTORED_ROOTS, &[])?.into_iter();
    Ok(rows.filter_map(|(key, _)| Cid::try_from(key).ok()).collect())
}

impl BackedContent {
    /// Returns whether the backing store is a backup, which the node only reads.
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only
    }
}
