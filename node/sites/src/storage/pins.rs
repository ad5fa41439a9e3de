//! Keeps the pins of this node equal to what the records ask for: fetches missing bundles, and removes old ones.
//!
//! A row is written before a bundle is committed or pinned, and deleted after the bundle is removed. So a crash leaks no pin.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::ENTRY_FOLDER;
use pop_cluster::records::{ClusterRecords, Stamp};
use pop_content::retrieval::{ContentSource, SourceChoice, SourceFailure};
use pop_content::site::{PINS, VARIANTS};
use pop_content::{abort_retrievals, delete_root};
use pop_dag::Cid;
use pop_rpc::{ErrorCode, EventCause};
use pop_store::{Batch, Store};
use pop_trade::MemberLinks;
use tokio_util::sync::CancellationToken;

use crate::records::history::Bundle;
use crate::records::keys::{FOLDER, REMOVALS, REMOVED_FILES, folder, name_in, site_of};
use crate::sites::Sites;
use crate::storage::denied_variants::extend_denials;
use crate::storage::removed_bytes::withhold_removed_files;

/// The value in [`PINS`] for a bundle that was given up to make room, and that is not fetched again unless it is needed.
const GIVEN_UP: &[u8] = b"given up";
/// The annotation of a bundle that the owner has pinned too.
pub(crate) const OWNER_PIN: &str = "pinned by owner";
/// How long the retrieval of a bundle goes on without a new block.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval of checks without a change of the records, for abandoned deploys and for damaged or restored bundles.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// The pauses after the first and the last of several failures.
const RETRY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// What the task that follows the records has seen of them.
#[derive(Default)]
struct KnownRecords {
    cursor: u64,
    /// The stamp of the last version of each site. The changes of the records leave deletions out.
    stamps: BTreeMap<String, Stamp>,
    aliases: BTreeMap<String, String>,
    /// The arrival of the last deletion of an access entry.
    last_deletion: Option<SystemTime>,
}

/// The reason why a bundle was not pinned.
pub(crate) struct PinFailure {
    pub(crate) error: ApiError,
    /// Whether the bundle could fit if less content were pinned.
    pub(crate) lacks_capacity: bool,
}

impl From<ApiError> for PinFailure {
    fn from(error: ApiError) -> Self {
        Self { error, lacks_capacity: false }
    }
}

impl From<SourceFailure> for PinFailure {
    fn from(failure: SourceFailure) -> Self {
        let lacks_capacity = failure.event_cause() == Some(EventCause::Capacity);
        Self { error: failure.into(), lacks_capacity }
    }
}

impl Sites {
    /// Follows the records until `stop` is cancelled, and then waits for the tasks of all sites.
    pub async fn run(self, stop: CancellationToken) {
        let stop_tasks = self.0.stop.clone().drop_guard();
        let records = &self.0.parts.records;
        let follow = async {
            let mut changed = records.subscribe_lasting();
            let mut known = KnownRecords::default();
            let sites = self.clone();
            if let Err(error) = self.with_store(move |store| sites.load_ready(store)).await {
                tracing::warn!(%error, "cannot read which versions of sites are stored");
            }
            records.caught_up().await;
            match self.with_store(|store| load_pins(store, "")).await {
                Ok(pins) => pins.iter().for_each(|(site, _)| self.update_pins(site)),
                Err(error) => tracing::warn!(%error, "cannot read the pins of sites"),
            }
            loop {
                self.follow_changes(&mut known);
                // Cannot fail, because the records own the sender.
                let _ = changed.changed().await;
            }
        };
        let _: Option<()> = stop.run_until_cancelled(follow).await;
        drop(stop_tasks);
        self.0.tasks.close();
        self.0.tasks.wait().await;
        self.0.archives.close().await;
    }

    /// Brings the names and the pins of the sites up to date whose records have changed. Reads no other history.
    fn follow_changes(&self, known: &mut KnownRecords) {
        let records = &self.0.parts.records;
        let changes = records.changes(&mut known.cursor);
        let names_in = |folder: &str| -> BTreeSet<&str> {
            let own = changes.iter().filter(|record| record.key.starts_with(folder));
            own.filter_map(|record| name_in(&record.key)).collect()
        };
        let deployed = names_in(FOLDER);
        let named = &names_in(REMOVALS) | &names_in(REMOVED_FILES);
        // A removal under a former name applies to the site.
        let renamed = named.iter().filter_map(|name| self.alias_target(site_of(name).unwrap_or(name)));
        let with_removal: BTreeSet<String> =
            renamed.chain(named.iter().map(|name| (*name).to_owned())).collect();
        let stamps = self.stamps();
        let is_changed = |site: &&String| {
            stamps.get(*site) != known.stamps.get(*site)
                || deployed.contains(site.as_str())
                || with_removal.contains(site.as_str())
                || site_of(site).is_some_and(|parent| with_removal.contains(parent))
        };
        let changed: BTreeSet<&String> =
            stamps.keys().chain(known.stamps.keys()).filter(is_changed).collect();
        changed.iter().for_each(|site| self.publish(site));
        changed.iter().for_each(|site| self.update_pins(site));
        for site in deployed.into_iter().filter(|site| self.load(site).has_lost_deploy) {
            tracing::warn!(
                site,
                "members have deployed without knowing of each other, and a deploy has lost to one with a later clock; \
                 if the wrong version is served, deploy again or roll back",
            );
        }
        let aliases = self.aliases();
        let all = aliases.keys().chain(known.aliases.keys());
        all.filter(|alias| aliases.get(*alias) != known.aliases.get(*alias))
            .for_each(|alias| self.publish(alias));
        let mut deletions = ClusterRecords(records).deletions(ENTRY_FOLDER);
        deletions.retain(|record| Some(record.received) > known.last_deletion);
        let mut with_entry = names_in(ENTRY_FOLDER);
        with_entry.extend(deletions.iter().filter_map(|record| name_in(&record.key)));
        with_entry.into_iter().filter(|name| stamps.contains_key(*name)).for_each(|site| self.publish(site));
        known.last_deletion = deletions.iter().map(|record| record.received).max().or(known.last_deletion);
        known.stamps = stamps;
        known.aliases = aliases;
    }

    /// Records that the owner has pinned or unpinned a root. A bundle that the owner has pinned outlives its version.
    ///
    /// # Errors
    /// The root is a bundle that must stay pinned for its site, or the store fails.
    pub async fn on_owner_pin(&self, root: Cid, is_pinned: bool) -> Result<()> {
        let has_bundle =
            |site: &String| self.load(site).versions().any(|version| version.bundle.cid.0 == root);
        if !self.names().iter().any(has_bundle) {
            return Ok(());
        }
        let value = is_pinned.then_some(&[][..]);
        self.with_store(move |store| Ok(store.set_annotation(&root, OWNER_PIN, value).map(drop)?)).await?;
        if is_pinned { Ok(()) } else { self.check_unused(&root) }
    }

    /// Starts the task that keeps the pins of a site up to date, and stops the previous one. Fetched blocks are kept.
    pub(crate) fn update_pins(&self, site: &str) {
        let stop = self.0.stop.child_token();
        let mut states = self.0.states.write();
        let state = states.entry(site.to_owned()).or_default();
        let stamp = self.0.parts.records.last(&folder(site)).map(|record| record.stamp);
        state.announced.take_if(|next| next.after != stamp);
        state.failure = None;
        state.task = Some(stop.clone().drop_guard());
        let sites = self.clone();
        let site = site.to_owned();
        self.0.tasks.spawn(stop.run_until_cancelled_owned(Box::pin(sites.keep_pins(site))));
    }

    /// Pins a bundle, after fetching what is missing of it from the members or the backing store. Cancel safe.
    pub(crate) async fn pin(&self, site: &str, bundle: Bundle) -> Result<()> {
        self.try_pin(site, bundle).await.map_err(|failure| failure.error)
    }

    /// Like [`Self::pin`], with the cause of a failure.
    pub(crate) async fn try_pin(&self, site: &str, bundle: Bundle) -> Result<(), PinFailure> {
        let size = bundle.size;
        let cid = bundle.cid.0;
        let key = format!("{site}/{cid}");
        let prepare = move |store: &Store| {
            let (guard, state) = (store.protect(&cid), store.state());
            // No source can complete a bundle from which the owner has deleted a denied file.
            let stored = store.ref_meta(&cid)?;
            let stored =
                stored.filter(|found| found.complete || (found.pinned && store.has_lost_denied(&cid)));
            // A bundle stays given up until it is back, so that a failed rollback starts no retries.
            if state.get(PINS, key.as_bytes())?.is_none_or(|value| value == GIVEN_UP && stored.is_some()) {
                state.apply(Batch::new().put(PINS, key, []).use_reserve())?;
            }
            Ok((guard, stored))
        };
        // A deploy can bring back the files of a removed version.
        let _permit = self.0.parts.store.permit_retrieval(&cid);
        let (_guard, stored) = self.with_store(prepare).await?;
        if stored.is_none() {
            let (parts, capacity) = (&self.0.parts, self.0.parts.store.capacity());
            // Each attempt would evict the whole cache.
            if size > capacity {
                let message = format!("the site has {size}, but the capacity of the store is {capacity}");
                return Err(ApiError::new(ErrorCode::Storage, message).with_hint("raise --capacity").into());
            }
            let backed = parts.backed.clone().map(|backed| -> Arc<dyn ContentSource> { Arc::new(backed) });
            let sources: Vec<_> =
                parts.members.iter().map(MemberLinks::stored_content).chain(backed).collect();
            if !sources.iter().any(|source| source.is_enabled()) {
                return Err(ApiError::new(
                    ErrorCode::NotFound,
                    "the node has no cluster and no backing store",
                )
                .into());
            }
            let choice = SourceChoice::Only(sources);
            let refused = parts.retriever.retrieve_undenied(cid, &choice, FETCH_TIMEOUT).await?;
            if !refused.is_empty() {
                let private = parts.private.clone();
                self.with_store(move |store| extend_denials(store, &private, bundle, &refused)).await?;
            }
        }
        if !stored.is_some_and(|found| found.pinned) {
            self.with_store(move |store| Ok(store.set_pinned(&cid, true)?)).await?;
        }
        self.set_ready(site, cid, true);
        Ok(())
    }

    /// Removes the bundles of a site that no version needs any more. Waits for a running deploy. Cancel safe.
    pub(crate) async fn release(&self, site: &str) -> Result<()> {
        let lock = self.0.locks.lock(site).await;
        let history = self.load(site);
        // A site that has got another name has passed its bundles on.
        if let Some(successor) = self.alias_target(site_of(site).unwrap_or(site)) {
            self.with_previews(&successor).iter().for_each(|host| drop(self.load(host)));
        }
        let wanted: BTreeSet<_> = self.wanted(site, &history).iter().map(|bundle| bundle.cid.0).collect();
        let mut removed = history.removed();
        removed.retain(|bundle| !wanted.contains(&bundle.cid.0));
        let sites = self.clone();
        let release = move |store: &Store| {
            for bundle in &removed {
                sites.withdraw(store, *bundle)?;
            }
            let pins = load_pins(store, &format!("{}/", lock.name()))?;
            let mut bundles: BTreeSet<_> = pins.into_iter().map(|(_, bundle)| bundle).collect();
            for version in history.versions() {
                // The backing store restores the pins of a lost volume, but not their rows.
                let found = store.ref_meta(&version.bundle.cid.0)?;
                bundles.extend(found.filter(|found| found.pinned).map(|found| found.root));
            }
            for bundle in bundles.difference(&wanted) {
                sites.release_bundle(store, lock.name(), bundle)?;
            }
            withhold_removed_files(store, &history)?;
            sites.forget_searches(lock.name(), &history)
        };
        self.with_store(release).await
    }

    /// Deletes a bundle that is not wanted, its cached root and its row. The caller must hold the lock of the site. Blocks the thread.
    fn release_bundle(&self, store: &Store, site: &str, bundle: &Cid) -> Result<()> {
        // The retrieval could stage or pin the bundle again. Its end starts another release, which needs the row.
        if self.is_fetching_announced(site, bundle) {
            return Ok(());
        }
        self.set_ready(site, *bundle, false);
        self.0.states.write().get_mut(site).map(|state| state.permits.remove(bundle));
        if !self.is_kept(bundle) && store.get_annotation(bundle, OWNER_PIN)?.is_none() {
            // A request could commit the staged blocks of a removed file. The staging area of a retrieval that has just
            // been cancelled is in use until its last write returns.
            abort_retrievals(store, bundle)?;
            let entries = store.get_ref(bundle)?.map(|found| found.keys).unwrap_or_default();
            for root in entries.iter().filter(|entry| entry.name != VARIANTS).map(|entry| &entry.cid) {
                let is_cached = store.ref_meta(root)?.is_some_and(|found| !found.pinned);
                // A response or a deploy that still reads the files protects them.
                if is_cached && !store.is_protected(root) && !self.is_kept(root) {
                    delete_root(store, root)?;
                }
            }
            delete_root(store, bundle)?;
        }
        let key = format!("{site}/{bundle}");
        store.state().apply(Batch::new().delete(PINS, key.clone()).use_reserve())?;
        // A retrieval that has begun meanwhile may have found the old row, and so has written none.
        if self.is_fetching_announced(site, bundle) {
            store.state().apply(Batch::new().put(PINS, key, []).use_reserve())?;
        }
        Ok(())
    }

    /// Pins the bundle of an earlier version, unless it was evicted to make room. Cancel safe.
    async fn pin_earlier(&self, site: &str, bundle: Bundle) -> Result<()> {
        let (key, cid) = (format!("{site}/{}", bundle.cid), bundle.cid.0);
        let is_evicted = move |store: &Store| {
            let is_given_up = store.state().get(PINS, key.as_bytes())?.is_some_and(|value| value == GIVEN_UP);
            Ok(is_given_up && !store.ref_meta(&cid)?.is_some_and(|found| found.complete))
        };
        let is_evicted = self.with_store(is_evicted).await?;
        self.set_evicted(site, cid, is_evicted);
        if is_evicted {
            self.set_ready(site, cid, false);
            return Ok(());
        }
        self.pin(site, bundle).await
    }

    /// Records whether an earlier bundle is evicted, which decides whether it is a fallback.
    fn set_evicted(&self, site: &str, bundle: Cid, is_evicted: bool) {
        let history = self.load(site);
        let mut states = self.0.states.write();
        let state = states.entry(site.to_owned()).or_default();
        state.evicted.retain(|cid| history.keeps(cid));
        let is_changed =
            if is_evicted { state.evicted.insert(bundle) } else { state.evicted.remove(&bundle) };
        if is_changed {
            state.served = None;
            drop(states);
            self.0.served_changed.send_replace(());
        }
    }

    /// Brings the pins of a site up to date, again and again as long as it has any.
    async fn keep_pins(self, site: String) {
        let [mut pause, longest] = RETRY;
        loop {
            let lifetime = self.expire(&site).await;
            let is_last = self.wanted(&site, &self.load(&site)).is_empty();
            let mut outcome = self.release(&site).await;
            let (permit, history) = (self.0.updates.acquire().await, self.load(&site));
            outcome = outcome.and(self.keep_undone_removals(&site).await);
            outcome = outcome.and(self.keep_former_files(&site, &history).await);
            for (at, bundle) in history.kept().into_iter().enumerate().filter(|_| !history.is_held) {
                outcome = outcome.and(if at == 0 {
                    let pinned = self.pin_with_room(&site, bundle).await.map(drop);
                    self.0.states.write().entry(site.clone()).or_default().failure = pinned.clone().err();
                    pinned
                } else {
                    self.pin_earlier(&site, bundle).await
                });
            }
            drop(permit);
            match outcome.and(lifetime) {
                Ok(_) if is_last => return,
                Ok(left) => tokio::time::sleep(left.unwrap_or(CHECK_INTERVAL).min(CHECK_INTERVAL)).await,
                Err(error) => {
                    if pause < longest {
                        tracing::warn!(site, %error, "cannot get all versions of a site; trying again");
                    }
                    tokio::time::sleep(pause).await;
                    pause = longest.min(pause * 4);
                }
            }
        }
    }
}

/// Writes the row of a bundle that is about to be committed, so that the bundle is removed if its change is interrupted. Blocks
/// the thread.
pub(crate) fn add_row(store: &Store, site: &str, bundle: &Cid) -> Result<()> {
    let key = format!("{site}/{bundle}");
    if store.state().get(PINS, key.as_bytes())?.is_none() {
        store.state().apply(Batch::new().put(PINS, key, []).use_reserve())?;
    }
    Ok(())
}

/// Lets the store evict the bundle of an earlier version. Blocks the thread.
pub(crate) fn give_up(store: &Store, site: &str, bundle: &Cid) -> Result<()> {
    store.state().apply(Batch::new().put(PINS, format!("{site}/{bundle}"), GIVEN_UP))?;
    Ok(store.set_pinned(bundle, false)?)
}

/// Returns the sites and the bundles of the rows with a prefix. Blocks the thread.
fn load_pins(store: &Store, prefix: &str) -> Result<Vec<(String, Cid)>> {
    let parse = |key: &[u8]| {
        let (site, bundle) = str::from_utf8(key).ok()?.split_once('/')?;
        Some((site.to_owned(), bundle.parse().ok()?))
    };
    Ok(store.state().scan(PINS, prefix.as_bytes())?.iter().filter_map(|(key, _)| parse(key)).collect())
}
