//! The snapshot: the settings of the last success, with which an unattended start runs if the new ones fail.
//!
//! It is replaced as a whole after each start, reload and change by a command. One that cannot be replaced is discarded,
//! because it would open again what has been closed since. [`copies`] has the lists and certificates that it names.

pub(super) mod copies;
mod migrate;

use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use pop_config::{
    AlertUrl, Config, ConfigError, Mark, Origin, Values, check_no_variable_lost, check_not_emptied,
    file_values, has_mark, load_values, variable_values,
};
use pop_rpc::{Error, ErrorCode};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::start_files::{read, write};
use super::useless_files::find_useless_file;
use crate::node::NodeState;

/// The file with the [`Snapshot`].
const FILE: &str = "config.last-run";

/// The settings of the last success.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    /// The process that has saved it. A restart keeps this ID.
    pid: u32,
    /// The values that the file has set.
    file: Values,
    /// How the service has last run.
    service: Option<Invocation>,
    /// How a user has started the node since then. The service must not get these options.
    by_hand: Option<Invocation>,
}

/// The command and the variables of a start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Invocation {
    /// `None` if they are not known.
    arguments: Option<Vec<String>>,
    /// The values of the flags and variables.
    overrides: Values,
}

/// Why the snapshot is not up to date.
#[derive(Debug, thiserror::Error)]
enum SaveError {
    /// There is no snapshot now.
    #[error("cannot write {FILE}")]
    Discarded(#[source] io::Error),
    #[error("cannot replace or delete {FILE}, so a failed start would go back to outdated settings")]
    Outdated(#[source] io::Error),
}

impl Snapshot {
    /// Reads the snapshot of a repo. Blocks the thread.
    pub(super) fn read(repo: &Path) -> Option<Self> {
        read(repo, FILE).or_else(|| migrate::read_last_run(repo))
    }

    /// Like [`Self::read`], unless a user has started this process and sees its error.
    pub(super) fn if_unattended(repo: &Path) -> Option<Self> {
        Self::read(repo).filter(|snapshot| snapshot.pid == std::process::id() || is_service())
    }

    /// Describes this process, which runs with `config`. Blocks the thread.
    fn of(config: &Config, repo: &Path, earlier: Self) -> Self {
        let mut file = config.values_from(&[Origin::File]);
        let overrides = config.values_from(&[Origin::Flag, Origin::Environment]);
        // Reading the file again takes long for thousands of hosts.
        if !overrides.is_empty() {
            let written = file_values(repo).unwrap_or(earlier.file);
            file.extend(written.into_iter().filter(|(key, _)| overrides.contains_key(key)));
        }
        let own = Some(Invocation { arguments: own_arguments(), overrides });
        let pid = std::process::id();
        if is_service() {
            Self { pid, file, service: own, by_hand: None }
        } else {
            Self { pid, file, service: earlier.service, by_hand: own }
        }
    }

    /// Returns the last start of the same kind as that of this process.
    fn invocation(&self) -> Option<&Invocation> {
        if is_service() { self.service.as_ref() } else { self.by_hand.as_ref() }
    }

    /// Returns the arguments of [`Self::invocation`], if this process has others.
    pub(super) fn other_arguments(&self) -> Option<&[String]> {
        self.invocation()?.arguments.as_deref().filter(|earlier| own_arguments().as_deref() != Some(*earlier))
    }

    /// Returns the whole settings, for a process with these flags. Returns `None` if it needs [`Self::other_arguments`].
    pub(super) fn settings(&self, repo: &Path, flags: &[(&str, String)]) -> Option<Config> {
        if self.other_arguments().is_some() {
            return None;
        }
        // A service that has never run has only the options and variables of its unit.
        let Some(Invocation { overrides, .. }) = self.invocation() else {
            return Config::from_values(repo, &self.file, &variable_values(), flags).ok();
        };
        // A relative path in a flag depends on the working directory.
        let flags: Vec<_> =
            flags.iter().map(|(key, value)| (*key, overrides.get(*key).unwrap_or(value).clone())).collect();
        Config::from_values(repo, &self.file, overrides, &flags).ok()
    }

    /// Returns the values that the file has set.
    pub(super) fn into_file(self) -> Values {
        self.file
    }

    /// Returns whether the file, a flag or a variable has given a setting this value.
    pub(super) fn has(&self, key: &str, value: &str) -> bool {
        let overrides = self.service.iter().chain(&self.by_hand).map(|start| &start.overrides);
        overrides.chain([&self.file]).any(|values| values.get(key).is_some_and(|own| own == value))
    }

    /// Returns the receiver of alerts.
    pub(super) fn alert_url(&self, repo: &Path) -> Option<AlertUrl> {
        let overridden = self.invocation().and_then(|start| alert_url_in(&start.overrides, repo));
        overridden.or_else(|| alert_url_in(&self.file, repo))
    }

    /// Checks that the file has not been emptied or lost since. Blocks the thread.
    pub(super) fn check_file_kept(&self, repo: &Path) -> Result<(), ConfigError> {
        check_not_emptied(repo, self.file.keys().map(String::as_str))
    }

    /// Checks that the unit of a service has not lost a variable by a typing mistake.
    pub(super) fn check_variables(&self, config: &Config) -> Result<(), ConfigError> {
        let unit = self.service.as_ref().filter(|_| is_service());
        unit.map_or(Ok(()), |unit| check_no_variable_lost(config, &unit.overrides))
    }

    /// Checks that no zone has lost its file with secrets, no site its directory, and the gateway no file that it needs, by a typing mistake. Blocks the thread.
    pub(super) fn check_files_of_hosts(&self, repo: &Path, config: &Config) -> Result<(), ConfigError> {
        let Ok(ran) = load_values(repo, &self.file, &[]) else { return Ok(()) };
        let is_new = |key: &str| config.origin(key) == Origin::File && !ran.has_same_value(config, key);
        if let Some((key, why)) = find_useless_file(config).filter(|(key, _)| is_new(key)) {
            return Err(ConfigError::BadValue { key, origin: Origin::File, why });
        }
        pop_config::check_new_host_files(&ran, config)
    }

    /// Replaces the snapshot of the repo durably. Blocks the thread.
    fn save(&self, repo: &Path) -> Result<(), SaveError> {
        if let Err(error) = write(repo, FILE, self) {
            discard(repo).map_err(SaveError::Outdated)?;
            return Err(SaveError::Discarded(error));
        }
        migrate::remove_last_command(repo);
        Ok(())
    }
}

impl SaveError {
    /// Returns the error for a command, whose change is in effect.
    fn to_api(&self) -> Error {
        Error::of(ErrorCode::Storage, self)
            .with_hint("the change is made; make the repo writable, then run `pop reload` or start the node")
    }
}

/// Returns the receiver of alerts in some values, without parsing their hosts.
fn alert_url_in(values: &Values, repo: &Path) -> Option<AlertUrl> {
    let plain = values.iter().filter(|(key, _)| !has_mark(key, Mark::Host));
    let plain: Values = plain.map(|(key, value)| (key.clone(), value.clone())).collect();
    load_values(repo, &plain, &[]).ok()?.alert_url
}

/// Makes sure that no start uses the snapshot. An empty file needs no space, and still shows that the node has run.
fn discard(repo: &Path) -> io::Result<()> {
    let path = repo.join(FILE);
    // A command of root must not follow a link of the repo's owner.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let emptied = std::fs::File::options().write(true).truncate(true).custom_flags(flags).open(&path);
    let discarded = emptied
        .and_then(|file| file.sync_all())
        .or_else(|_| std::fs::remove_file(&path).and_then(|()| pop_os::sync_parent(&path)));
    // Only a regular file is read.
    discarded.or_else(|error| if path.is_file() { Err(error) } else { Ok(()) })
}

/// Saves the settings of a node. While that fails, the node has a problem. The caller has the lock for reloads.
///
/// # Errors
/// The repo still has the snapshot of earlier settings.
pub(super) async fn save_running(node: &NodeState) -> Result<(), Error> {
    let repo = node.repo.clone();
    let config = node.stated_settings();
    let runtime = tokio::runtime::Handle::current();
    // Not in the pool, whose threads may all wait for another disk.
    let saved = tokio::task::spawn_blocking(move || {
        let earlier = Snapshot::read(&repo).unwrap_or_default();
        let earlier_url = alert_url_in(&earlier.file, &repo);
        let saved = Snapshot::of(&config, &repo, earlier).save(&repo);
        // A file that has lost its last lines may have lost protections too.
        if let Some(url) = earlier_url.filter(|_| config.alert_url.is_none() && saved.is_ok()) {
            runtime.spawn(crate::alerts::report_lost_url(url));
        }
        saved
    });
    let failure = saved.await.map_err(|error| Error::of(ErrorCode::Interrupted, &error))?.err();
    let cause = failure.as_ref().map(|error| pop_task::error_chain(error));
    if node.snapshot_error.send_replace(cause.clone()).is_none() && cause.is_some() {
        tracing::warn!(cause, "cannot save the settings to which a failed start goes back");
    }
    match failure {
        Some(error @ SaveError::Outdated(_)) => Err(error.to_api()),
        Some(SaveError::Discarded(_)) | None => Ok(()),
    }
}

/// Gives the snapshot of a node that does not run the file that a command has just changed. Blocks the thread.
///
/// # Errors
/// The repo still has the snapshot of earlier settings.
pub fn update_snapshot(repo: &Path) -> Result<(), Error> {
    let saved = match Snapshot::read(repo).map(|earlier| (earlier, file_values(repo))) {
        Some((earlier, Ok(file))) => Snapshot { file, ..earlier }.save(repo),
        // A snapshot that this command cannot read may be readable for a start.
        Some((_, Err(_))) | None => discard(repo).map_err(SaveError::Outdated),
    };
    match saved {
        Err(error @ SaveError::Outdated(_)) => Err(error.to_api()),
        Err(SaveError::Discarded(_)) | Ok(()) => Ok(()),
    }
}

/// Returns whether systemd has started this process.
pub(super) fn is_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|started| started == std::process::id().to_string())
}

/// Returns the arguments of this process, unless one is not text.
fn own_arguments() -> Option<Vec<String>> {
    std::env::args_os().skip(1).map(|argument| argument.into_string().ok()).collect()
}

/// Checks that a service or a running node has not lost its file. A new one would pass for the operator's, and end all settings.
/// Blocks the thread.
///
/// # Errors
/// The file is missing or empty.
pub fn check_settings_not_lost(repo: &Path) -> Result<(), ConfigError> {
    let is_in_use =
        |snapshot: &Snapshot| snapshot.by_hand.is_none() || is_service() || pop_rpc::socket::is_locked(repo);
    Snapshot::read(repo).filter(is_in_use).map_or(Ok(()), |snapshot| snapshot.check_file_kept(repo))
}

/// Deletes the snapshot of a node that has only run to set its repo up.
pub fn forget_last_run(repo: &Path) {
    // The file is missing if the start has failed.
    let _ = std::fs::remove_file(repo.join(FILE));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives the repo a file, and returns the snapshot of a start with it.
    fn start(repo: &Path, file: &str, flags: &[(&str, String)]) -> Snapshot {
        std::fs::write(repo.join("config.toml"), file).unwrap();
        Snapshot::of(&Config::load(repo, flags).unwrap(), repo, Snapshot::default())
    }

    #[test]
    fn a_command_gives_the_snapshot_its_file_or_discards_it() {
        let flags = [("capacity", "2GiB".to_owned())];
        for (changed, expected) in [("peer_access = 'members'", true), ("peer_access = ?", false)] {
            let dir = tempfile::tempdir().unwrap();
            let repo = dir.path();
            start(repo, "peer_access = 'all'\ncapacity = '1GiB'", &flags).save(repo).unwrap();
            std::fs::write(repo.join("config.toml"), changed).unwrap();
            update_snapshot(repo).unwrap();
            let settings = Snapshot::read(repo).and_then(|snapshot| snapshot.settings(repo, &flags));
            let whole = expected.then(|| Config::load(repo, &flags).unwrap().entries());
            assert_eq!(settings.map(|config| config.entries()), whole, "{changed}");
            assert!(repo.join(FILE).exists());
        }
    }

    #[test]
    fn a_snapshot_that_cannot_be_replaced_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let repo = dir.path();
        let mut snapshot = start(repo, "peer_access = 'all'", &[]);
        snapshot.save(repo).unwrap();
        snapshot.file.insert("announce".to_owned(), "\0".repeat(11 << 20));
        assert!(matches!(snapshot.save(repo), Err(SaveError::Discarded(_))));
        assert_eq!(Snapshot::read(repo), None);
    }

    #[test]
    fn the_options_of_the_service_outlast_a_start_by_hand() {
        let dir = tempfile::tempdir().unwrap();
        let unit = Invocation { arguments: Some(vec!["start".to_owned()]), overrides: Values::new() };
        let earlier = Snapshot { service: Some(unit.clone()), ..Snapshot::default() };
        let config = Config::load(dir.path(), &[("peer_access", "all".to_owned())]).unwrap();
        let snapshot = Snapshot::of(&config, dir.path(), earlier);
        assert_eq!((snapshot.service, snapshot.file), (Some(unit), Values::new()));
    }
}
