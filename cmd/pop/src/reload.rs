//! `reload`: makes the daemon apply the changes of `config.toml`.

use pop_rpc::{Client, Error, ErrorCode, NoParams, ReloadResult};

use crate::cli::Context;
use crate::output::{fields, print_note};
use crate::paths::command_for;
use crate::{client, config};

/// Runs `pop reload`.
pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let result = client::connect(&context.repo).await?.reload(NoParams {}).await?;
    context.output.show(&result, |result| text(result, context));
    Ok(())
}

/// Applies the file after a command has changed `keys` in it, if a daemon runs. Says on stderr what the daemon has done.
///
/// The file stays changed if the daemon refuses it, because some settings are only valid together.
pub(crate) async fn after_change(keys: &[&str], context: &Context) -> Option<ReloadResult> {
    let reloaded = async { Client::open(&context.repo).await?.reload(NoParams {}).await };
    let result = match reloaded.await {
        Ok(result) => result,
        Err(error) if error.code == ErrorCode::NoDaemon => return None,
        Err(error) => {
            let warning = format!("saved, but the running node keeps its settings: {}", error.message);
            config::print_warning(&warning, context.output);
            return None;
        }
    };
    for key in result.overridden.iter().filter(|key| keys.contains(&key.as_str())) {
        let warning = format!("{key} is saved, but an option or a variable of the running node overrides it");
        config::print_warning(&warning, context.output);
    }
    let is_changed = !result.applied.is_empty() || !result.needs_restart.is_empty();
    if is_changed && !context.output.json && !context.output.quiet {
        print_note(&text(&result, context));
    }
    Some(result)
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
        "the node already uses the settings of config.toml".to_owned()
    } else {
        fields(&rows)
    }
}
