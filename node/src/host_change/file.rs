//! The change of a host in `config.toml`, and the reload that applies it.

use std::sync::Arc;

use pop_api_error::{ApiError, Result};
use pop_config::{Config, HostSettings, LockedConfigFile, WriteError};
use pop_rpc::{Error, ErrorCode};

use super::order::SaveError;
use crate::daemon::reload::{read_applicable, reload, restart_first};
use crate::node::NodeState;

/// The settings of the hosts while no other command can change them.
pub(super) struct HostFile {
    /// The settings of the file if it can be changed, and otherwise the running ones.
    pub(super) config: Config,
    file: Result<Arc<LockedConfigFile>, Error>,
}

/// The settings of a host before or after a change.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct NamedSettings {
    pub(super) name: String,
    pub(super) settings: HostSettings,
}

impl HostFile {
    /// Locks and reads the file. It cannot be changed if the hosts of this node come from elsewhere, or if a reload would not apply it.
    pub(super) async fn open(node: &NodeState) -> Result<Self> {
        let refused = |error| Ok(Self { config: node.stated_settings(), file: Err(error) });
        let sources = node.settings.borrow().hosts_overridden_by();
        if let Some(sources) = sources {
            let error =
                Error::new(ErrorCode::Refused, format!("the zones of this node are set by {sources}"));
            let hint = "change the zones where the node is started; with Helm, in the value `zones`";
            return refused(error.with_hint(hint));
        }
        let path = node.repo.join("config.toml");
        let file = match blocking(move || Ok(LockedConfigFile::lock(&path))).await? {
            Ok(file) => Arc::new(file),
            Err(error) => return refused(write_error(&error).0),
        };
        match Box::pin(read_applicable(node)).await {
            Ok(config) => Ok(Self { config, file: Ok(file) }),
            Err(error) => refused(error),
        }
    }

    /// Returns why the file cannot be changed.
    pub(super) fn refusal(&self) -> Option<Error> {
        self.file.as_ref().err().cloned()
    }

    /// Writes the table of a host, and applies the file. A change that the node does not apply is undone.
    pub(super) async fn save(
        &self,
        node: &NodeState,
        old: NamedSettings,
        new: NamedSettings,
    ) -> Result<(), SaveError> {
        let unchanged = |error: ApiError| SaveError { error, is_undone: true };
        let is_same =
            old.settings == new.settings && (old.name == new.name || old.settings == HostSettings::default());
        let file = match &self.file {
            // A command for a zone also applies what the file has got by hand.
            Ok(_) if is_same && new.settings.zones.is_empty() => return Ok(()),
            Ok(file) => Arc::clone(file),
            Err(_) if is_same => return Ok(()),
            Err(error) => return Err(unchanged(ApiError(error.clone()))),
        };
        let written = Arc::clone(&file);
        let write = move || {
            let snapshot = written.snapshot()?;
            if old.name != new.name {
                written.rename_host(&old.name, &new.name, &old.settings, &new.settings)?;
            } else if old.settings != new.settings {
                written.set_host(&old.name, &old.settings, &new.settings)?;
            }
            Ok(snapshot)
        };
        let snapshot = blocking(move || write().map_err(|error: WriteError| write_error(&error)))
            .await
            .map_err(unchanged)?;
        // The lock stays, so that restoring the file undoes no change of another command.
        let error = match Box::pin(reload(node)).await {
            Ok(result) if result.needs_restart.is_empty() => return Ok(()),
            // An editor has changed the file meanwhile.
            Ok(result) => restart_first(&result.needs_restart),
            Err(error) if error.code == ErrorCode::Usage => error.with_hint(
                "the change is not saved; correct that setting or its file, and repeat the command",
            ),
            // Only a refusal shows that the node has applied nothing.
            Err(error) => {
                let error = error.with_hint("the change is saved; remove the cause, then run `pop reload`");
                return Err(SaveError { error: ApiError(error), is_undone: false });
            }
        };
        // A saved change would apply at the next reload, which an unrelated command can cause.
        let restored = blocking(move || file.restore(&snapshot).map_err(|error| write_error(&error))).await;
        restored.map_err(|error| SaveError { error, is_undone: false })?;
        Err(unchanged(ApiError(error)))
    }
}

/// Runs work with the file outside of the pool, because the wait for its lock can take a minute.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ApiError::of(ErrorCode::Interrupted, &error))?
}

fn write_error(error: &WriteError) -> ApiError {
    let code = match error {
        WriteError::Config(_) => ErrorCode::Usage,
        WriteError::ExternalFile { .. } => ErrorCode::Refused,
        WriteError::Io { .. } => ErrorCode::Storage,
    };
    ApiError::of(code, error)
}
