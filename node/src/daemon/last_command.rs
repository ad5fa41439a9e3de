//! The arguments with which the service last ran. A service whose unit has a wrong option runs with them again.

use std::path::Path;
use std::process::Command;

use pop_rpc::Error;

use super::last_run::is_service;
use super::start_files::{read, write};

/// The file with the arguments.
const FILE: &str = "config.last-command";
/// The variable with the error of the unit's options. It outlasts `pop restart`, as the earlier arguments do, and ends with the
/// process. It lacks the prefix `POP_`, which marks a setting.
const CAUSE: &str = "_POP_REFUSED_OPTIONS";

/// Records the arguments of a service that has started. Blocks the thread.
pub(super) fn record(repo: &Path) -> std::io::Result<()> {
    let is_new = |own: &Vec<String>| is_service() && read::<Vec<String>>(repo, FILE).as_ref() != Some(own);
    own_arguments().filter(is_new).map_or(Ok(()), |own| write(repo, FILE, &own))
}

/// Returns the command to which this process can go back after `cause`. Blocks the thread.
pub(super) fn find(repo: &Path, cause: &Error) -> Option<Command> {
    let earlier: Vec<String> = read(repo, FILE)?;
    if !is_service() || refused_options().is_some() || own_arguments().as_ref() == Some(&earlier) {
        return None;
    }
    let mut command = Command::new(super::next_program::path()?);
    // The earlier unit may have named the repo in this variable.
    command.args(earlier).env("POP_REPO", repo).env(CAUSE, &cause.message);
    Some(command)
}

/// Returns the error because of which this process runs with other options than its unit has.
pub(super) fn refused_options() -> Option<String> {
    std::env::var(CAUSE).ok().filter(|_| is_service())
}

/// Returns the arguments of this process, unless one is not text.
fn own_arguments() -> Option<Vec<String>> {
    std::env::args_os().skip(1).map(|argument| argument.into_string().ok()).collect()
}
