//! `reload`: makes the daemon apply the changes of `config.toml`.

use std::time::Duration;

use pop_config::internal::config_file_name;
use pop_node::internal::DEPLOY_CHECK;
use pop_rpc::internal::is_starting;
use pop_rpc::{CheckStatus, Client, Error, ErrorCode, Finding, NoParams, ReloadResult};

use crate::client;
use crate::context::Context;
use crate::errors::{commands_with_repo, daemon_error};
use crate::output::{fields, print_note, print_warning};
use crate::paths::command_for;
use crate::released::is_unknown_call;

/// The daemon's check for names that new certificate files lack.
const LOST_NAMES: &str = "https";
/// The longest wait for that check. It needs the daemon's pool, which may wait for a disk that only a restart brings back.
const LOST_NAMES_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the daemon could start with the file. Returns `None` if none runs, or if its version cannot tell.
pub(crate) async fn ask_daemon(context: &Context) -> Option<Result<(), Error>> {
    match Client::open(&context.repo).await.ok()?.config_check(NoParams {}).await {
        Ok(_) => Some(Ok(())),
        Err(error) if error.code == ErrorCode::Usage && !is_unknown_call(&error) => Some(Err(error)),
        Err(_) => None,
    }
}

/// Runs `pop reload`.
pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let client = client::connect(&context.repo).await?;
    warn_of_lost_names(&client, context).await;
    let result = client.reload(NoParams {}).await?;
    if let Some(Err(error)) = ask_daemon(context).await {
        // The daemon applies changed zones also from a file that it refuses. Without such a change, it says so.
        if !result.applied.is_empty() {
            client.reload(NoParams {}).await.inspect_err(|_| note_applied(&result, context))?;
        }
        // This is no failure, because a script may provide the file or the port between this command and its restart.
        warn_of_refusal(
            "the running node keeps its settings where it cannot use the new ones",
            &error,
            context,
        );
    }
    // The daemon of an earlier version lacks the method.
    let findings = client.config_warnings(NoParams {}).await.unwrap_or_default();
    let (failed, others): (Vec<Finding>, Vec<Finding>) = findings
        .into_iter()
        .partition(|found| found.check == DEPLOY_CHECK && found.status == CheckStatus::Error);
    let outcome = fail_on(&failed, ErrorCode::BadInput);
    if outcome.is_ok() {
        context.output.show(&result, |result| text(result, context));
    } else {
        note_applied(&result, context);
    }
    print_findings(others, |check| check != LOST_NAMES, context);
    outcome
}

/// Fails with the messages of all findings and the next step of the first, if there are any.
pub(crate) fn fail_on(findings: &[Finding], code: ErrorCode) -> Result<(), Error> {
    let Some(first) = findings.first() else { return Ok(()) };
    let messages: Vec<&str> = findings.iter().map(|finding| finding.message.as_str()).collect();
    let mut error = Error::new(code, messages.join("; "));
    error.hint.clone_from(&first.next_step);
    Err(error)
}

/// Applies the file after a command has changed `keys` in it, if a daemon runs. Says on stderr what the daemon has done.
///
/// The file stays changed if the daemon refuses it, because some settings are only valid together, and a script may
/// provide a file, a port or a right only afterwards.
pub(crate) async fn after_change(keys: &[&str], context: &Context) -> Option<ReloadResult> {
    let repo = &context.repo;
    let reloaded = async {
        // A daemon that is starting has already read the file.
        let client = if is_starting(repo) { client::connect(repo).await } else { Client::open(repo).await }?;
        warn_of_lost_names(&client, context).await;
        Ok::<_, Error>((client.reload(NoParams {}).await?, client))
    };
    let is_concerned = |check: &str| {
        keys.contains(&check)
            || (check == "sites" && keys.contains(&"zones"))
            || (check == DEPLOY_CHECK && keys.contains(&"sites"))
    };
    let (result, client) = match reloaded.await {
        Ok(reloaded) => reloaded,
        Err(error) if error.code == ErrorCode::NoDaemon => {
            let config = context.load_config().ok()?;
            print_findings(config.settings_without_effect(repo), is_concerned, context);
            let start_error =
                || Some(daemon_error(&pop_node::internal::check_first_start(repo, &config).err()?));
            let error = pop_node::internal::check_paths_answer(&config).err().or_else(start_error)?;
            print_warning(&format!("saved, but the node cannot start yet: {error}"), context.output);
            return None;
        }
        Err(error) => {
            warn_of_refusal("saved, but the running node keeps its settings", &error, context);
            return None;
        }
    };
    if let Some(Err(error)) = ask_daemon(context).await {
        let part = if result.applied.is_empty() { "" } else { " in part" };
        warn_of_refusal(&format!("saved, but the running node keeps its settings{part}"), &error, context);
        note_applied(&result, context);
        return Some(result);
    }
    let warned = warn_of_no_effect(&client, is_concerned, context).await;
    for key in result.overridden.iter().filter(|key| is_concerned(key) && !warned.contains(key)) {
        let warning = format!("{key} is saved, but an option or a variable of the running node overrides it");
        print_warning(&warning, context.output);
    }
    let is_changed = !result.applied.is_empty() || !result.needs_restart.is_empty();
    if is_changed && !context.output.json && !context.output.quiet {
        print_note(&text(&result, context));
    }
    Some(result)
}

/// Warns if the daemon, which has applied a change of the zones, cannot use the rest of the file.
pub(crate) async fn warn_of_other_settings(context: &Context) {
    if let Some(Err(error)) = ask_daemon(context).await {
        warn_of_refusal("the zones are applied, but another setting cannot be used", &error, context);
    }
}

/// Warns of names that new certificate files lack. The daemon can tell that only until it uses the files.
pub(crate) async fn warn_of_lost_names(client: &Client, context: &Context) {
    let warning = warn_of_no_effect(client, |check| check == LOST_NAMES, context);
    let _ = tokio::time::timeout(LOST_NAMES_TIMEOUT, warning).await;
}

/// Prints why the daemon does not take the file, and the next step.
fn warn_of_refusal(outcome: &str, error: &Error, context: &Context) {
    print_warning(&format!("{outcome}: {}", error.message), context.output);
    if let Some(hint) = error.hint.as_deref() {
        context.output.note(&commands_with_repo(hint, &context.repo));
    }
}

/// Names the settings that were applied although the file has an unusable value.
fn note_applied(result: &ReloadResult, context: &Context) {
    if !result.applied.is_empty() && !context.output.json && !context.output.quiet {
        print_note(&format!("applied  {}", result.applied.join(", ")));
    }
}

/// Prints the daemon's warnings about settings, sites and zones without effect, of the checks for which `is_concerned` is
/// true. Returns the names of their checks.
pub(crate) async fn warn_of_no_effect(
    client: &Client,
    is_concerned: impl Fn(&str) -> bool,
    context: &Context,
) -> Vec<String> {
    // The daemon of an earlier version lacks the method.
    print_findings(client.config_warnings(NoParams {}).await.unwrap_or_default(), is_concerned, context)
}

/// Prints the findings of some checks as warnings, and returns the names of their checks.
pub(crate) fn print_findings(
    mut findings: Vec<Finding>,
    is_concerned: impl Fn(&str) -> bool,
    context: &Context,
) -> Vec<String> {
    findings.retain(|finding| is_concerned(&finding.check));
    for Finding { message, next_step, .. } in &findings {
        let step = next_step.as_ref().map(|step| format!("; {}", commands_with_repo(step, &context.repo)));
        print_warning(&format!("{message}{}", step.unwrap_or_default()), context.output);
    }
    findings.into_iter().map(|finding| finding.check).collect()
}

/// Names the settings that were applied, and those that need a restart.
fn text(result: &ReloadResult, context: &Context) -> String {
    let restart = format!("needs `{} restart`", command_for(&context.repo));
    let rows = [("applied", &result.applied), (restart.as_str(), &result.needs_restart)];
    let rows: Vec<_> = rows
        .iter()
        .filter(|(_, keys)| !keys.is_empty())
        .map(|(name, keys)| (*name, keys.join(", ")))
        .collect();
    if rows.is_empty() {
        format!("the node already uses the settings of {}", config_file_name(&context.repo))
    } else {
        fields(&rows)
    }
}
