//! The errors of commands on a machine that has the system service.

use std::io;
use std::path::Path;

use pop_rpc::socket::is_locked;
use pop_rpc::{Error, ErrorCode};
use rustix::io::Errno;

use crate::paths::{is_service_repo, service_repo, shell_quote};
use crate::repo_owner::may_enter;

/// Fails if `repo` is that of the service, and this user cannot even tell whether its node runs.
pub(crate) fn check_access(repo: &Path) -> Result<(), Error> {
    if !is_service_repo(repo) || may_enter(repo) {
        return Ok(());
    }
    let message = format!("this user may not control the service pop, whose repo is {}", repo.display());
    Err(Error::new(ErrorCode::NoDaemon, message).with_hint(
        "run the command with sudo, or join the group that the service has in its setting rpc_group; for a node of your own, add --repo ~/.pop",
    ))
}

/// Names the service in an error of the user's own `repo` that it explains: a port in use, or a node that does not run.
pub(crate) fn explain(error: Error, repo: &Path) -> Error {
    // The node has this file while it is ready. Other users cannot look.
    let may_run = |service: &Path| service.join("api").try_exists().unwrap_or(true);
    let Some(service) = service_repo().filter(|service| service != repo && may_run(service)) else {
        return error;
    };
    let command = format!("`sudo pop --repo {} COMMAND`", shell_quote(&service));
    let first = if error.message.contains(&io::Error::from(Errno::ADDRINUSE).to_string()) {
        format!(
            "this machine has the service pop, which probably uses the port; to use its node, run {command}"
        )
    } else if error.code == ErrorCode::NoDaemon && !is_locked(repo) {
        format!("this machine has the service pop, with another repo; to use its node, run {command}")
    } else {
        return error;
    };
    let rest = error.hint.as_deref().map(|hint| format!("; for a node of your own: {hint}"));
    error.with_hint(format!("{first}{}", rest.unwrap_or_default()))
}
