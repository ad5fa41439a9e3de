//! The errors of commands on a machine that has the system service.

use std::io;
use std::path::Path;

use pop_rpc::socket::is_locked;
use pop_rpc::{Error, ErrorCode};
use rustix::io::Errno;

use crate::context::Context;
use crate::output::print_warning;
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

/// Warns that a restore without `--repo` does not reach the service, if there is one.
pub(crate) fn warn_before_restore(context: &Context) {
    if let Some(service) = service_repo().filter(|service| *service != context.repo) {
        let own = context.repo.display();
        let warning =
            format!("this restores into {own}, which your commands then use instead of the service pop");
        print_warning(
            &format!("{warning}, until you move it away; {}", restore_steps(&service)),
            context.output,
        );
    }
}

/// Replaces the hint of a restore that was refused, if `repo` is that of the service.
pub(crate) fn explain_restore(error: Error, repo: &Path) -> Error {
    if is_service_repo(repo) { error.with_hint(restore_steps(repo)) } else { error }
}

/// Returns how to replace the node of the service. Its start gives a repo of root to the service's user.
fn restore_steps(service: &Path) -> String {
    let repo = shell_quote(service);
    format!(
        "to replace the service's node, run `sudo systemctl stop pop`, move all files out of {repo}, run \
         `sudo chown root {repo}`, restore with sudo and `--repo {repo}`, and run `sudo systemctl start pop`"
    )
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
