//! Keeps the sites of the setting `sites` equal to their directories.
//!
//! A row for each site has the fingerprints of the files that were deployed last. Only other files cause a deploy, so a
//! rollback, or a deploy or removal on another member, lasts until the directory changes. A site that has a row but is
//! not declared keeps its versions, and is not served.

pub(crate) mod late_folders;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use pop_api_error::{ApiError, Result, file_error};
use pop_content::delete_root;
use pop_dag::Cid;
use pop_rpc::{CheckStatus, ErrorCode, Finding, Reporter, SiteChange};
use pop_store::{Batch, Store};
use pop_task::{Cancel, check_answers};
use serde::{Deserialize, Serialize};

use crate::deploy::DeployOptions;
use crate::deploy::import::{DeploySource, Watched};
use crate::records::keys::folder;
use crate::sites::folder_state::{DEPLOYED, Folder, FolderSource, LastCheck};
use crate::sites::{Sites, record_error};
use crate::walk::fingerprint::{Scan, TICK};

/// The name of the check in the findings about declared sites.
pub const DEPLOY_CHECK: &str = "deploy";
/// The number of versions that a watched site keeps. Running requests can still read the one before the current one.
const WATCHED_VERSIONS: usize = 2;
/// The time after which a check that holds up requests is a problem.
const STALL_TIME: Duration = Duration::from_secs(30);

/// The last deploy of a directory, which is a row of [`DEPLOYED`] in JSON.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Deployed {
    /// The fingerprint of the sizes and times.
    metadata: u64,
    is_watched: bool,
    pub(crate) version: u64,
    /// The first of the consecutive versions up to this one that `watch` has made.
    #[serde(default)]
    watched_from: Option<u64>,
    /// Whether it has left out matches of the table of private files.
    #[serde(default)]
    is_partial: bool,
}

impl Deployed {
    /// Makes the next check deploy the directory, even if it has not changed.
    pub(crate) const fn forget_files(&mut self) {
        self.metadata = 0;
    }
}

/// Returns the finding for a declared site that cannot be deployed.
pub fn folder_finding(site: &str, error: &ApiError) -> Finding {
    let hint = error.0.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
    Finding {
        check: DEPLOY_CHECK.to_owned(),
        status: CheckStatus::Error,
        message: format!("cannot deploy {site}: {}", error.0.message),
        next_step: Some(format!("{hint}correct the directory or the setting sites, then run `pop reload`")),
    }
}

/// Returns the warning for a watched site that leaves out the new files among those for which another deploy would fail with `refusal`.
fn partial_warning(site: &str, refusal: &ApiError) -> String {
    format!(
        "{site} is served without these paths, apart from the parts of a project that it had: {}",
        refusal.0.message
    )
}

impl Sites {
    /// Replaces the declared sites. Requests for a new one wait for its first deploy. Does not block.
    pub fn declare_folders(&self, sources: Vec<FolderSource>) {
        let mut folders = self.0.folders.write();
        let mut earlier = std::mem::take(&mut folders.declared);
        if earlier.is_empty() && sources.is_empty() {
            return;
        }
        for source in sources {
            let site = source.site.clone();
            let source = Arc::new(source);
            let state = match earlier.remove(&site) {
                Some(mut known) => {
                    if known.source.directory != source.directory {
                        std::mem::take(&mut known.superseded).cancel();
                        known.is_moved = true;
                    }
                    Folder { source, is_deployed: false, ..known }
                }
                None => Folder::new(source),
            };
            folders.declared.insert(site, state);
        }
        drop(folders);
        earlier.values().for_each(|removed| removed.superseded.cancel());
        self.0.served_changed.send_replace(());
    }

    /// Records the declared aliases, and deploys the declared sites whose files have changed. Returns whether a site has got a new version. The work continues if the
    /// future is dropped.
    pub async fn deploy_folders(&self) -> bool {
        let owned = self.clone();
        let work = async move {
            if let Err(error) = owned.forget_removed().await {
                tracing::warn!(%error, "cannot forget the removed sites of the setting");
            }
            if let Err(error) = owned.record_declared_aliases().await {
                tracing::warn!(%error, "cannot tell the members of the aliases in the settings");
            }
            let names: Vec<String> = owned.0.folders.read().declared.keys().cloned().collect();
            let mut has_changed = false;
            for site in names {
                has_changed |= owned.update_folder(&site, true).await;
            }
            owned.0.folders.write().has_started = true;
            has_changed
        };
        self.run_detached(work).await
    }

    /// Returns whether the deploys of the node's start are still running. Does not block.
    pub fn is_deploying_at_start(&self) -> bool {
        let folders = self.0.folders.read();
        !folders.has_started && !folders.declared.is_empty()
    }

    /// Returns whether a declared site has got all files of its directory since [`Self::declare_folders`]. Does not block.
    pub fn has_deployed_folder(&self, site: &str) -> bool {
        self.0.folders.read().declared.get(site).is_some_and(|state| state.is_deployed)
    }

    /// Returns the sites whose versions are from a directory of the settings, also of earlier ones. Does not block.
    pub fn deployed_from_folders(&self) -> BTreeSet<String> {
        self.0.folders.read().deployed.clone()
    }

    /// Returns each declared site whose last deploy has failed, with its finding. Does not block.
    pub fn failed_folders(&self) -> Vec<(String, Finding)> {
        let folders = self.0.folders.read();
        let mut failed = Vec::new();
        for (site, state) in &folders.declared {
            failed.extend(state.failure.as_ref().map(|error| (site.clone(), folder_finding(site, error))));
        }
        failed
    }

    /// Returns each declared site whose requests fail because its deploy takes too long, with its finding. Does not block.
    pub fn stalled_folders(&self) -> Vec<(String, Finding)> {
        let stalled = |state: &Folder| {
            let is_late = state.delays_requests() && state.checking_since?.elapsed() > STALL_TIME;
            is_late.then(|| Arc::clone(&state.source))
        };
        let mut sources: Vec<_> = self.0.folders.read().declared.values().filter_map(stalled).collect();
        sources.retain(|source| source.is_watched || self.served(&source.site).is_none());
        let finding = |site: &str| Finding {
            check: DEPLOY_CHECK.to_owned(),
            status: CheckStatus::Error,
            message: format!("{site} answers 503, because its deploy has not ended"),
            next_step: Some("unless the directory is large, check its disk and the backing store".to_owned()),
        };
        sources.iter().map(|source| (source.site.clone(), finding(&source.site))).collect()
    }

    /// Returns a warning for each watched site that lacks files which need an answer, and for each site that was taken out of the
    /// setting. Does not block.
    pub fn folder_warnings(&self) -> Vec<Finding> {
        let folders = self.0.folders.read();
        let mut findings = Vec::new();
        for (site, state) in &folders.declared {
            findings.extend(state.unanswered.as_ref().map(|error| Finding {
                check: DEPLOY_CHECK.to_owned(),
                status: CheckStatus::Warning,
                message: partial_warning(site, error),
                next_step: error.0.hint.clone(),
            }));
        }
        drop(folders);
        findings.extend(self.left_behind_findings());
        findings
    }

    /// Returns a warning for each site that was taken out of the setting.
    fn left_behind_findings(&self) -> Vec<Finding> {
        let others = if self.has_members() { ", but other members still serve it" } else { "" };
        let stopped = self.stopped().into_iter().filter(|site| self.load(site).current().is_some());
        stopped
            .map(|site| Finding {
                check: DEPLOY_CHECK.to_owned(),
                status: CheckStatus::Warning,
                message: format!(
                    "{site} was taken out of the setting sites, so this node does not serve it{others}"
                ),
                next_step: Some(format!(
                    "put it back or deploy it here, or delete its versions with `pop site rm {site}`"
                )),
            })
            .collect()
    }

    /// Runs work in a task that ends when the node stops, and returns false in that case.
    async fn run_detached(&self, work: impl Future<Output = bool> + Send + 'static) -> bool {
        let task = self.0.tasks.spawn(self.0.stop.clone().run_until_cancelled_owned(work));
        task.await.ok().flatten().unwrap_or(false)
    }

    /// Waits until a site has the files that its directory has now, or their deploy has failed. Returns whether this call has
    /// made a new version. Requests that wait at the same time share one check. Cancel safe.
    pub(crate) async fn update_folder(&self, site: &str, is_reload: bool) -> bool {
        let asked = Instant::now();
        let lock = self.0.folders.read().declared.get(site).map(|state| Arc::clone(&state.last_check));
        let Some(lock) = lock else { return false };
        let mut last = lock.lock_owned().await;
        let is_checked = last.begun.is_some_and(|begun| begun > asked);
        let is_due = |state: &&Folder| is_reload || (state.delays_requests() && !is_checked);
        let current = |state: &Folder| (Arc::clone(&state.source), state.superseded.clone());
        let due = self.0.folders.read().declared.get(site).filter(is_due).map(current);
        let Some((source, superseded)) = due else { return false };
        if is_reload {
            last.failed = None;
        }
        let sites = self.clone();
        self.run_detached(async move {
            last.begun = Some(Instant::now());
            if let Some(state) = sites.0.folders.write().declared.get_mut(&source.site) {
                state.checking_since = last.begun;
            }
            let deploy = superseded.run_until_cancelled(sites.check_and_deploy(&source, &mut last));
            let Some(outcome) = deploy.await else { return false };
            sites.record_outcome(&source, outcome.clone().err());
            outcome.unwrap_or(false)
        })
        .await
    }

    /// Ends the wait for the first check of a site, and keeps and logs a failure.
    fn record_outcome(&self, source: &Arc<FolderSource>, failure: Option<ApiError>) {
        let site = source.site.as_str();
        let mut folders = self.0.folders.write();
        let Some(state) = folders.declared.get_mut(site) else { return };
        state.checking_since = None;
        let was_pending = std::mem::take(&mut state.is_pending);
        let earlier = std::mem::replace(&mut state.failure, failure.clone());
        let is_current = failure.is_none() && Arc::ptr_eq(source, &state.source);
        state.is_moved &= !is_current;
        let is_first_success = is_current && !state.is_deployed && state.unanswered.is_none();
        state.is_deployed |= is_first_success;
        drop(folders);
        if was_pending || is_first_success || earlier != failure {
            self.0.served_changed.send_replace(());
        }
        if let Some(error) = failure.filter(|error| earlier.as_ref() != Some(error)) {
            tracing::warn!(site, %error, "cannot deploy a site from its directory");
        }
    }

    /// Deploys a directory if it has changed. Returns whether that has made a new version.
    async fn check_and_deploy(&self, source: &FolderSource, last: &mut LastCheck) -> Result<bool> {
        if let Some(refusal) = &source.refusal {
            return Err(refusal.clone());
        }
        let site = source.site.clone();
        let directory = source.directory.clone();
        let secrets = source.secrets.clone();
        let current = self.load(&site).current();
        let cancel = Cancel::default();
        let _cancel = cancel.cancel_on_drop();
        let read = move |store: &Store| -> Result<(Scan, PathBuf, Option<Deployed>)> {
            // The scan and the deploy read the same directory, even if a link gets another target between them.
            let target = check_answers(&directory)
                .and_then(|()| directory.canonicalize())
                .map_err(|error| file_error(&directory, "read", &error))?;
            let row = store.state().get(DEPLOYED, site.as_bytes())?;
            let mut row: Option<Deployed> = row.and_then(|row| serde_json::from_slice(&row).ok());
            // The directory has the files that the store has lost.
            if let Some((row, current)) = row.as_mut().zip(current)
                && row.version == current.number
                && !store.ref_meta(&current.bundle.cid.0)?.is_some_and(|found| found.complete)
            {
                row.forget_files();
            }
            Ok((Scan::of(&target, &secrets, &cancel)?, target, row))
        };
        let (found, target, deployed) = self.with_store(read).await?;
        // After a start, only a deploy finds out what is left out.
        let is_reported =
            self.0.folders.read().served(&source.site).is_some_and(|state| state.unanswered.is_some());
        let is_same = |row: Deployed| {
            row.metadata == found.fingerprint
                && row.is_watched == source.is_watched
                && row.is_partial == is_reported
        };
        if deployed.is_some_and(is_same) && self.served(&source.site).is_some() {
            return Ok(false);
        }
        if let Some((fingerprint, error)) = &last.failed
            && *fingerprint == found.fingerprint
        {
            return Err(error.clone());
        }
        tokio::time::sleep(found.unsettled).await;
        let outcome = self.deploy_folder(source, &target, &found, deployed, last).await;
        last.failed = outcome.clone().err().map(|error| (found.fingerprint, error));
        outcome
    }

    /// Reads the metadata of the files that a declared site has in `directory`. Cancel safe.
    pub(crate) async fn scan(&self, source: &FolderSource, directory: &Path) -> Result<Scan> {
        let directory = directory.to_owned();
        let secrets = source.secrets.clone();
        let cancel = Cancel::default();
        let _cancel = cancel.cancel_on_drop();
        let scan = move || {
            check_answers(&directory).map_err(|error| file_error(&directory, "read", &error))?;
            Scan::of(&directory, &secrets, &cancel)
        };
        self.0.parts.pool.run(scan).await?
    }

    /// Returns a check that fails if the files with rules differ from those with the fingerprint `rules`. An editor that saves one
    /// can remove it for a moment, and the deploy would then leave nothing out.
    fn check_rules(
        &self,
        source: &FolderSource,
        target: &Path,
        rules: u64,
    ) -> BoxFuture<'static, Result<()>> {
        let pool = self.0.parts.pool.clone();
        let target = target.to_owned();
        let secrets = source.secrets.clone();
        Box::pin(async move {
            let now = pool.run(move || Scan::of(&target, &secrets, &Cancel::default())).await??;
            let changed =
                || ApiError::new(ErrorCode::BadInput, "a file with rules has changed during the deploy");
            (now.rules == rules).then_some(()).ok_or_else(changed)
        })
    }

    /// Deploys `target`, which was as `found`. If a watched directory fails, it is tried again without the files that
    /// are the cause, so that one of them does not take all pages down. Also returns the refusal that has left files out.
    async fn deploy_attempts(
        &self,
        source: &FolderSource,
        target: &Path,
        found: &Scan,
        was_deployed: bool,
    ) -> Result<(SiteChange, Option<ApiError>)> {
        let begun = SystemTime::now();
        let mut watched = source.is_watched.then(Watched::default);
        let mut unanswered = None;
        let mut rules = found.rules;
        loop {
            let files = DeploySource::Directory(target.to_owned(), source.secrets.clone());
            // A watched site shows its directory as it is, also without a script that was just deleted.
            let before_switch = source.is_watched.then(|| self.check_rules(source, target, rules));
            let options =
                DeployOptions { no_fallback: source.is_watched, before_switch, ..DeployOptions::default() };
            let deploy = Box::pin(self.deploy_files(&source.site, files, options, watched, Reporter::mute()));
            let error = match deploy.await {
                Ok(change) => return Ok((change, unanswered)),
                Err(error) => error,
            };
            let Some(next) = &mut watched else { return Err(error) };
            if error.0.undecided.is_some() && was_deployed && !next.new_matches {
                next.new_matches = true;
                unanswered = Some(error);
            } else if error.0.undecided.is_none()
                && next.changed_since.is_none()
                && let now = self.scan(source, target).await?
                && now.fingerprint != found.fingerprint
            {
                rules = now.rules;
                tokio::time::sleep(now.unsettled).await;
                // The next check finds another fingerprint, and tries a growing file again.
                next.changed_since = Some(begun.checked_sub(TICK).unwrap_or(begun));
            } else {
                return Err(error);
            }
        }
    }

    /// Deploys `target`, the resolved directory that was as `found`, and writes its row.
    async fn deploy_folder(
        &self,
        source: &FolderSource,
        target: &Path,
        found: &Scan,
        deployed: Option<Deployed>,
        last: &mut LastCheck,
    ) -> Result<bool> {
        let site = source.site.as_str();
        let metadata = found.fingerprint;
        self.0.parts.records.caught_up().await;
        let before = self.load(site).current_or_last();
        // A fingerprint of zero stands for a version that the store has lost.
        if before.is_none() && deployed.is_some_and(|row| [metadata, 0].contains(&row.metadata)) {
            self.check_not_removed(site)?;
        }
        let is_watched = source.is_watched;
        let is_moved = self.0.folders.read().declared.get(site).is_some_and(|state| state.is_moved);
        let was_deployed = !is_moved && deployed.is_some() && self.served(site).is_some();
        let (mut change, unanswered) = self.deploy_attempts(source, target, found, was_deployed).await?;
        change.warnings.extend(unanswered.as_ref().map(|error| partial_warning(site, error)));
        let is_partial = unanswered.is_some();
        if let Some(state) = self.0.folders.write().declared.get_mut(site) {
            state.unanswered = unanswered;
        }
        for warning in change.warnings.iter().filter(|warning| !last.warnings.contains(warning)) {
            tracing::warn!(site, "{warning}");
        }
        last.warnings = change.warnings;
        let version = change.current.version;
        let watched_from = deployed
            .filter(|row| row.version.saturating_add(u64::from(change.changed)) == version)
            .and_then(|row| row.watched_from)
            .or_else(|| change.changed.then_some(version))
            .filter(|_| is_watched);
        let row = Deployed { metadata, is_watched, version, watched_from, is_partial };
        self.write_row(site, Some(row)).await?;
        if let Some(first) = watched_from
            && let Err(error) = self.drop_earlier_versions(site, first..=version, &mut last.in_use).await
        {
            tracing::warn!(site, %error, "cannot delete the earlier versions of a watched site");
        }
        Ok(change.changed)
    }

    /// Shortens the history of a watched site, and deletes the files that only the dropped versions had. A history can
    /// only lose its beginning, so one with a version outside `watched` stays whole. Files that a response still reads stay in
    /// `in_use` until a later call.
    async fn drop_earlier_versions(
        &self,
        site: &str,
        watched: RangeInclusive<u64>,
        in_use: &mut Vec<Cid>,
    ) -> Result<()> {
        let lock = self.lock(site).await;
        let versions = Vec::from_iter(self.load(site).versions().copied());
        if versions.iter().any(|version| !watched.contains(&version.number)) {
            return Ok(());
        }
        self.0.parts.records.trim(&folder(site), WATCHED_VERSIONS).await.map_err(record_error)?;
        self.update_pins(site);
        drop(lock);
        self.release(site).await?;
        let sites = self.clone();
        let mut roots = std::mem::take(in_use);
        roots.extend(versions.iter().map(|version| version.bundle.root.0));
        let delete = move |store: &Store| {
            let mut kept = Vec::new();
            for root in roots {
                let is_dropped =
                    store.ref_meta(&root)?.is_some_and(|found| !found.pinned) && !sites.is_kept(&root);
                if is_dropped && store.is_protected(&root) {
                    kept.push(root);
                } else if is_dropped {
                    delete_root(store, &root)?;
                }
            }
            Ok(kept)
        };
        *in_use = self.with_store(delete).await?;
        Ok(())
    }

    /// Returns the sites that were taken out of the setting.
    fn stopped(&self) -> Vec<String> {
        let folders = self.0.folders.read();
        folders.deployed.iter().filter(|site| folders.is_stopped(site)).cloned().collect()
    }

    /// Forgets that a site was taken out of the setting, because a command has deployed or removed it. Cancel safe.
    pub(crate) async fn resume(&self, site: &str) -> Result<()> {
        let is_stopped = self.0.folders.read().is_stopped(site);
        if is_stopped { self.write_row(site, None).await } else { Ok(()) }
    }

    /// Deletes the rows of the undeclared sites that another member has removed.
    async fn forget_removed(&self) -> Result<()> {
        for site in self.stopped() {
            if self.load(&site).stamp.is_none() && self.check_not_removed(&site).is_err() {
                self.resume(&site).await?;
            }
        }
        Ok(())
    }

    /// Writes or deletes the row of a site.
    async fn write_row(&self, site: &str, row: Option<Deployed>) -> Result<()> {
        let key = site.to_owned();
        let batch = match row {
            Some(row) => {
                let value = serde_json::to_vec(&row).expect("numbers and booleans have a JSON form");
                Batch::new().put(DEPLOYED, key, value)
            }
            None => Batch::new().delete(DEPLOYED, key),
        };
        let sites = self.clone();
        let site = site.to_owned();
        self.with_store(move |store| {
            store.state().apply(batch.use_reserve())?;
            let mut folders = sites.0.folders.write();
            let has_changed =
                if row.is_some() { folders.deployed.insert(site) } else { folders.deployed.remove(&site) };
            drop(folders);
            if has_changed {
                sites.0.served_changed.send_replace(());
            }
            Ok(())
        })
        .await
    }
}
