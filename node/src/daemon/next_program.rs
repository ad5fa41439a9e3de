//! The check of the program that a restart runs. It can be another version than this one, or a damaged file.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;
use std::time::Duration;

use pop_rpc::{CheckStatus, Error, ErrorCode, Finding};
use serde_json::Value;

/// How long a program may take to read the settings, which includes loading it from a slow disk.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The program that replaces this process in a restart. A process that embeds a node has none.
static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// Names the program that replaces this process in a restart. Only the first call has an effect.
pub fn set_next_program(program: &Path) {
    PROGRAM.get_or_init(|| program.to_owned());
}

/// Returns the program that a restart runs.
pub(super) fn path() -> Option<PathBuf> {
    PROGRAM.get().cloned().or_else(|| std::env::current_exe().ok())
}

/// Returns whether that is another file than the running one, or is gone. Blocks the thread.
pub(super) fn is_replaced() -> bool {
    let Ok(running) = std::env::current_exe() else { return false };
    !running.exists() || path().and_then(|next| next.canonicalize().ok()) != running.canonicalize().ok()
}

/// Returns a warning if the installed program is not the running one, and an error if it would not start. Cancel safe.
pub(crate) async fn diagnose(repo: &Path) -> Option<Finding> {
    let program = PROGRAM.get()?;
    if !tokio::task::spawn_blocking(is_replaced).await.ok()? {
        return None;
    }
    let finding = |status, message, next_step: &str| Finding {
        check: "program".to_owned(),
        status,
        message,
        next_step: Some(next_step.to_owned()),
    };
    Some(match check_program(program, repo).await {
        Ok(()) => finding(
            CheckStatus::Warning,
            format!("{} was replaced, but the node still runs the earlier program", program.display()),
            "run `pop restart`",
        ),
        Err(error) => finding(
            CheckStatus::Error,
            format!("the next start would fail: {}", error.message),
            "install the running version again, or correct the settings; then run `pop restart`",
        ),
    })
}

/// Checks the program that replaces this process, if there is one. Cancel safe.
pub(super) async fn check_next_program(repo: &Path) -> Result<(), Error> {
    let Some(program) = PROGRAM.get() else { return Ok(()) };
    let checked = check_program(program, repo).await;
    checked.map_err(|error| error.with_hint("the node still runs; correct that, then run `pop restart`"))
}

/// Checks that `program` runs and can read the settings of `repo`. Dropping the future ends the program.
///
/// # Errors
/// [`ErrorCode::Usage`] if it rejects the settings, and [`ErrorCode::Refused`] if it does not run.
pub async fn check_program(program: &Path, repo: &Path) -> Result<(), Error> {
    let name = program.display();
    let does_not_run =
        |cause: String| Error::new(ErrorCode::Refused, format!("{name} does not run: {cause}"));
    let mut command = tokio::process::Command::new(program);
    // All releases have this command. Unlike `config check`, it does not call the daemon that waits for it.
    command.args(["--json", "config", "show"]).env("POP_REPO", repo);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return Err(does_not_run(error.to_string())),
        Err(_) => return Err(does_not_run(format!("no answer in {} s", TIMEOUT.as_secs()))),
    };
    // The system runs an empty file as a script that succeeds.
    if output.status.success() && !output.stdout.is_empty() {
        return Ok(());
    }
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    Err(match printed.pointer("/error/message").and_then(Value::as_str) {
        Some(cause) => Error::new(ErrorCode::Usage, format!("{name} rejects the settings: {cause}")),
        None => does_not_run(format!("it ends without a result ({})", output.status)),
    })
}
