//! Keeps the error of a failed start, and runs the snapshot after an unattended one.
//!
//! A process whose start has failed records that, and replaces itself, because a start that has failed halfway can still
//! hold the store. The new program has the same process ID, finds the record, and loads the whole snapshot. If that fails
//! too, the process ends. `config.toml` is never changed.

use std::os::unix::process::CommandExt;
use std::path::Path;

use pop_config::repo::{RepoError, check_format};
use pop_config::{Config, ConfigError, SETTINGS, SettingsChange, Values, config_file};
use pop_os::write_edited_file;
use pop_rpc::socket::is_locked;
use pop_rpc::{Error, ErrorCode};
use pop_store::OpenError;
use serde::{Deserialize, Serialize};

use super::snapshot::copies::CopiedFiles;
use super::snapshot::{Snapshot, is_service, save_running};
use super::start_files::{read, write};
use super::{DaemonError, last_command};
use crate::node::NodeState;

/// The file with the [`Failure`].
const FAILURE: &str = "start.error";
/// The file with the error because of which the running node has other settings or options than it was given.
const FALLBACK: &str = "start.fallback";
/// The empty file that exists from the report of such a start until the next start.
const REPORTED: &str = "start.reported";

/// The last start that has failed.
#[derive(Serialize, Deserialize)]
struct Failure {
    pid: u32,
    error: Error,
    stage: Stage,
}

/// What has followed a failed start.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    /// The process has ended.
    Ended,
    /// The process replaces itself, to run the snapshot.
    GoingBack,
    /// The process has loaded the snapshot.
    WentBack,
}

/// An attempt of this process to start the node.
#[derive(Debug)]
pub struct StartAttempt<'a> {
    repo: &'a Path,
    flags: &'a [(&'a str, String)],
}

impl<'a> StartAttempt<'a> {
    /// Creates the attempt for a repository and the flags of the command.
    pub const fn new(repo: &'a Path, flags: &'a [(&'a str, String)]) -> Self {
        Self { repo, flags }
    }

    /// Loads the settings: the snapshot if this process has failed with those of the file. `describe` converts an error.
    ///
    /// # Errors
    /// The settings are invalid, and no snapshot can replace them.
    pub fn load(&self, describe: fn(&ConfigError) -> Error) -> Result<Config, Error> {
        if let Some(failure) = self.own_failure() {
            remove_failure(self.repo);
            if failure.stage == Stage::GoingBack
                && let Some(config) = self.go_back(&failure.error)
            {
                return Ok(config);
            }
        }
        self.load_file().or_else(|error| {
            let error = describe(&error);
            self.go_back(&error).ok_or_else(|| {
                self.record(&error, Stage::Ended);
                error
            })
        })
    }

    /// Records why the daemon has ended. Returns whether the process should replace itself, to run the snapshot.
    pub fn fail(&self, error: &DaemonError) -> bool {
        // A repo that a newer program has written, or that another daemon uses, must not change.
        if matches!(
            error,
            DaemonError::Repo(RepoError::InUse { .. } | RepoError::NewerStore(_))
                | DaemonError::Store(OpenError::NewerRecord { .. })
        ) {
            return false;
        }
        // A start that has failed for lack of descriptors still holds them, and the next program inherits the limit.
        let _ = crate::resources::raise_file_limit(None);
        let described = Error::of(error.code(), error).with_hint(error.hint());
        let is_failed_start =
            !matches!(error, DaemonError::TaskEnded(_) | DaemonError::Close(_) | DaemonError::Vouchers(_));
        let has_run_snapshot = self.own_failure().is_some_and(|failure| failure.stage == Stage::WentBack);
        if is_failed_start && !has_run_snapshot && self.load_snapshot().is_some() {
            return self.record(&described, Stage::GoingBack);
        }
        self.record(&described, Stage::Ended);
        false
    }

    /// Logs and records that the process ends, because it could not replace itself.
    pub fn fail_to_replace(&self, error: &Error) {
        tracing::error!(%error, "cannot start the program again");
        self.record(error, Stage::Ended);
        crate::log::flush_log();
    }

    /// Records an error that ends the start before the settings are loaded.
    pub fn fail_early(&self, error: &Error) {
        self.record(error, Stage::Ended);
    }

    /// Replaces the process of a service by the command of the snapshot, if that has other options. Otherwise returns.
    pub fn go_back_to_last_command(&self, cause: &Error) {
        if let Some(mut command) = last_command::find(self.repo, cause)
            && self.record(cause, Stage::GoingBack)
        {
            crate::log::flush_log();
            let error = command.exec();
            tracing::error!(%error, "cannot start the program again");
            self.record(cause, Stage::Ended);
        }
    }

    /// Tells `alert_url` that the node is down, unless a user sees the error or another process runs the node.
    pub async fn report_end(&self) {
        let is_ours = !is_locked(self.repo) && check_format(self.repo).is_ok();
        let snapshot = Snapshot::if_unattended(self.repo);
        if !is_ours || (snapshot.is_none() && !is_service()) {
            return;
        }
        let url = snapshot.and_then(|snapshot| snapshot.alert_url(self.repo));
        if let Some(url) = url.or_else(|| Config::load(self.repo, self.flags).ok()?.alert_url) {
            crate::alerts::report_failed_start(self.repo, &url).await;
        }
    }

    /// Loads the settings of the file, the variables and the flags.
    fn load_file(&self) -> Result<Config, ConfigError> {
        let Some(snapshot) = Snapshot::if_unattended(self.repo) else {
            return Config::load(self.repo, self.flags);
        };
        snapshot.check_file_kept(self.repo)?;
        let config = Config::load(self.repo, self.flags)?;
        snapshot.check_variables(&config)?;
        snapshot.check_files_of_hosts(self.repo, &config)?;
        Ok(config)
    }

    /// Loads the settings of the snapshot, unless they are those that have failed.
    fn load_snapshot(&self) -> Option<Config> {
        let earlier = Snapshot::if_unattended(self.repo)?.settings(self.repo, self.flags)?;
        let is_same = |failed: Config| SETTINGS.iter().all(|row| failed.has_same_value(&earlier, row.key));
        let has_failed = self.load_file().is_ok_and(is_same);
        (!has_failed).then_some(earlier)
    }

    /// Returns the failure of this process.
    fn own_failure(&self) -> Option<Failure> {
        read::<Failure>(self.repo, FAILURE).filter(|failure| failure.pid == std::process::id())
    }

    /// Returns the settings of the snapshot, if it can be recorded that `cause` has put them into effect.
    fn go_back(&self, cause: &Error) -> Option<Config> {
        self.load_snapshot().filter(|_| self.record(cause, Stage::WentBack))
    }

    /// Writes the failure, and returns whether that has succeeded.
    fn record(&self, error: &Error, stage: Stage) -> bool {
        let failure = Failure { pid: std::process::id(), error: error.clone(), stage };
        let is_ours = pop_rpc::is_repo(self.repo) || pop_os::text::metadata(&config_file(self.repo)).is_ok();
        is_ours
            && !is_locked(self.repo)
            && check_format(self.repo).is_ok()
            && write(self.repo, FAILURE, &failure).is_ok()
    }
}

/// Returns the error with which the node has ended, unless it has started since.
pub fn last_start_error(repo: &Path) -> Option<Error> {
    read::<Failure>(repo, FAILURE)
        .filter(|failure| failure.stage != Stage::WentBack)
        .map(|failure| failure.error)
}

/// Returns the error because of which the process `pid` has gone back to earlier settings.
pub fn fallback_cause(repo: &Path, pid: u32) -> Option<Error> {
    let failure: Failure = read(repo, FAILURE)?;
    (failure.pid == pid && failure.stage == Stage::WentBack).then_some(failure.error)
}

/// Returns the values that the snapshot has in place of the file, if the node of a repo runs it. Blocks the thread.
pub fn running_snapshot(repo: &Path) -> Option<Values> {
    read::<Failure>(repo, FAILURE).filter(|failure| failure.stage == Stage::WentBack && is_locked(repo))?;
    Some(Snapshot::read(repo)?.into_file())
}

/// Records for [`check_service_start`] whether this process has gone back. The caller has the lock of the repo.
pub(super) fn record_for_service(repo: &Path) {
    let of_options = || last_command::refused_options().map(|cause| Error::new(ErrorCode::Usage, cause));
    match fallback_cause(repo, std::process::id()).or_else(of_options) {
        // Without the file, the start counts as a success.
        Some(cause) => drop(write(repo, FALLBACK, &cause)),
        // The file is usually missing.
        None => drop(std::fs::remove_file(repo.join(FALLBACK))),
    }
}

/// Decides whether the start of a service whose node is ready has succeeded. Blocks the thread.
///
/// systemd stops a service whose start fails, and starts it again by itself. That next start passes, so that the node runs.
///
/// # Errors
/// The node has gone back to earlier settings or options, and the start before this one has not failed for that.
pub fn check_service_start(repo: &Path) -> Result<(), Error> {
    let follows_report = std::fs::remove_file(repo.join(REPORTED)).is_ok();
    match read::<Error>(repo, FALLBACK).filter(|_| !follows_report) {
        Some(cause) if write_edited_file(&repo.join(REPORTED), b"").is_ok() => {
            let message = format!("the new settings have failed: {}", cause.message);
            Err(Error::new(ErrorCode::Refused, message).with_hint(
                "the service starts again with its earlier settings; correct the new ones, and restart it",
            ))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that a reload does not end the snapshot of a service whose unit still has a misspelt variable. Blocks the thread.
pub(super) fn check_variables(node: &NodeState, next: &Config) -> Result<(), Error> {
    let runs_snapshot = node.fallback_cause.borrow().is_some();
    let Some(snapshot) = runs_snapshot.then(|| Snapshot::read(&node.repo)).flatten() else { return Ok(()) };
    snapshot.check_variables(next).map_err(|error| {
        Error::of(ErrorCode::Usage, &error)
            .with_hint("the node keeps its settings; correct the unit, and restart it with `systemctl`")
    })
}

/// Saves the snapshot of a node that has started with its file, and forgets the error of an earlier start.
pub(super) async fn on_started(node: &NodeState) {
    let _reloading = node.reloading.lock().await;
    if let Some(cause) = &node.refused_options {
        tracing::error!(cause, "the new options have failed; running with those that last ran");
    }
    let cause = node.fallback_cause.borrow().clone();
    if let Some(cause) = cause {
        tracing::error!(cause, "the new settings have failed; running with those that last ran");
    } else {
        // The failure is logged, and is a problem of the node.
        let _ = record_success(node, SETTINGS.iter().map(|row| row.key).collect()).await;
    }
}

/// Saves the snapshot of a node that has applied its whole file, which ends a fallback. The caller has the lock for reloads.
///
/// # Errors
/// The repo still has the snapshot of earlier settings.
pub(super) async fn on_reloaded(node: &NodeState, change: &SettingsChange) -> Result<(), Error> {
    let ran_snapshot = node.fallback_cause.send_replace(None).is_some();
    let is_saved = !ran_snapshot && change.changed.is_empty() && node.snapshot_error.borrow().is_none();
    if is_saved { Ok(()) } else { record_success(node, change.changed.clone()).await }
}

/// Saves the settings, and copies the files of the `changed` ones.
async fn record_success(node: &NodeState, changed: Vec<&'static str>) -> Result<(), Error> {
    let saved = save_running(node).await;
    let config = node.stated_settings();
    let repo = node.repo.clone();
    let substitutes = node.substitutes.borrow().list.clone();
    let copy = move || {
        remove_failure(&repo);
        for files in CopiedFiles::all(&config, &repo) {
            let is_lost = substitutes.iter().any(|lost| lost.keys == files.keys);
            if !is_lost && files.keys.iter().any(|key| changed.contains(key)) {
                files.update(&config, &repo);
            }
        }
    };
    // The watch of the files repeats a copy that fails.
    let _ = tokio::task::spawn_blocking(copy).await;
    saved
}

fn remove_failure(repo: &Path) {
    // The file is usually missing.
    let _ = std::fs::remove_file(repo.join(FAILURE));
}
