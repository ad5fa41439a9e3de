//! `config`: shows, checks, exports and changes settings. It accesses `config.toml` directly and needs no daemon, but tells a running one about changes.

mod change;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::Subcommand;
use pop_node::config::{self, Config, LogLevel, SETTINGS};
use pop_rpc::{EffectiveConfig, Error, ErrorCode, HostListParams};
use serde_json::{Value, json};

use self::change::Change;
use crate::context::Context;
use crate::errors::{config_error, daemon_error};
use crate::output::{print_warning, table};
use crate::paths::to_absolute;
use crate::{client, reload};

/// The subcommands of `pop config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show all settings, or one
    #[command(aliases = ["get", "list"])]
    Show {
        /// The name of a setting, like capacity
        key: Option<String>,
        /// Also show where each value comes from: default, file, environment or flag
        #[arg(long)]
        origin: bool,
    },
    /// Check the settings without starting the node
    Check {
        /// Check this file, as `pop start --config` would read it
        #[arg(long, env = "POP_CONFIG", hide_env = true, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
        config: Option<OsString>,
    },
    /// Print the whole setup as one file for `pop start --config`, without secrets
    Export,
    /// Change a setting in config.toml, and apply it to the running node
    Set {
        /// The name of the setting, like capacity
        key: String,
        /// The new value, with its unit, like 20GiB
        value: String,
        /// Has no effect: a value that the node cannot use is never saved
        #[arg(long, hide = true)]
        strict: bool,
    },
    /// Return a setting to its default, and apply that to the running node
    Unset {
        /// The name of the setting, like capacity
        key: String,
    },
    /// Add to a setting that is a list, like bootstrap
    Add {
        /// The name of the setting
        key: String,
        /// What to add
        value: String,
    },
    /// Remove from a setting that is a list, like block_peer
    Remove {
        /// The name of the setting
        key: String,
        /// What to remove
        value: String,
    },
    /// Send a test message to alert_url
    TestAlert,
}

/// Runs `pop config`.
pub(crate) async fn run(command: ConfigCommand, context: &Context) -> Result<(), Error> {
    match command {
        ConfigCommand::Show { key, origin } => {
            let mut shown = load_snapshot(context, &[]).unwrap_or_else(|| context.load_config())?.show();
            if let Some(key) = key {
                select_setting(&mut shown, &key)?;
            }
            if origin {
                client::check_version(&context.repo).await?;
                context.output.show(&shown, |shown| settings_table(shown, true));
                let mut overrides = reload::running_overrides(context).await;
                overrides.0.retain(|key, _| shown.0.contains_key(key));
                if !overrides.0.is_empty() {
                    let table = settings_table(&overrides, true);
                    context.output.note(&format!("the running node was started with:\n{}", table.trim_end()));
                }
            } else {
                let values: BTreeMap<&String, &Value> =
                    shown.0.iter().map(|(key, value)| (key, &value.value)).collect();
                context.output.show(&values, |_| settings_table(&shown, false));
            }
        }
        ConfigCommand::Check { config } => {
            let file =
                config.filter(|file| !file.is_empty()).map(|file| to_absolute(file.as_ref())).transpose()?;
            check(file, context).await?;
        }
        ConfigCommand::Export => export(context).await?,
        ConfigCommand::Set { key, value, .. } => change::run(&key, Change::Set(&value), context).await?,
        ConfigCommand::Unset { key } => change::run(&key, Change::Unset, context).await?,
        ConfigCommand::Add { key, value } => change::run(&key, Change::Add(&value), context).await?,
        ConfigCommand::Remove { key, value } => change::run(&key, Change::Remove(&value), context).await?,
        ConfigCommand::TestAlert => test_alert(context).await?,
    }
    Ok(())
}

/// Runs `pop config export`.
async fn export(context: &Context) -> Result<(), Error> {
    let exported = match client::connect(&context.repo).await {
        Ok(client) => {
            let hosts = client.host_list(HostListParams::default()).await?;
            let overrides = reload::running_overrides(context).await;
            let flags = to_flags(&overrides);
            load_snapshot(context, &flags).unwrap_or_else(|| load_file(context, &flags))?.export(&hosts)
        }
        Err(error) if error.code == ErrorCode::NoDaemon => {
            let config = context.load_config()?;
            let has_routes = !(config.sites.is_empty() && config.zones.is_empty());
            if has_routes && pop_config::may_have_records(&context.repo) {
                let message = "the node does not run, so the export could lack access entries of its hosts";
                return Err(
                    Error::new(ErrorCode::NoDaemon, message).with_hint("run `pop start --detach` first")
                );
            }
            if pop_config::may_have_records(&context.repo) {
                print_warning(
                    "the node does not run, so the export lacks the sites that a command has deployed",
                    context.output,
                );
            }
            config.export(&[])
        }
        Err(error) => return Err(error),
    };
    context.output.show(&exported, |exported| exported.toml.clone());
    Ok(())
}

/// Loads the file with the options and variables of the running node.
async fn load_as_node(context: &Context) -> Result<Config, Error> {
    load_file(context, &to_flags(&reload::running_overrides(context).await))
}

fn load_file(context: &Context, flags: &[(&str, String)]) -> Result<Config, Error> {
    Config::load(&context.repo, flags).map_err(|error| config_error(&error))
}

/// Loads the snapshot, with a warning, if the node runs it instead of the file.
fn load_snapshot(context: &Context, flags: &[(&str, String)]) -> Option<Result<Config, Error>> {
    let values = pop_node::running_snapshot(&context.repo)?;
    print_warning(
        "the node runs with these earlier settings, not with its file; `pop doctor` says why",
        context.output,
    );
    Some(pop_config::load_values(&context.repo, &values, flags).map_err(|error| config_error(&error)))
}

/// Converts the options and variables of the running node to flags.
fn to_flags(overrides: &EffectiveConfig) -> Vec<(&str, String)> {
    overrides.0.keys().map(|key| (key.as_str(), crate::own_hosts::setting_text(overrides, key))).collect()
}

/// Sends a test message to the URL in the settings.
async fn test_alert(context: &Context) -> Result<(), Error> {
    let url = context.load_config()?.alert_url.ok_or_else(|| {
        Error::new(ErrorCode::Usage, "alert_url is not set").with_hint("run `pop config set alert_url URL`")
    })?;
    pop_node::send_test_alert(&url).await?;
    context.output.show(&json!({ "ok": true }), |_| format!("{} has accepted the test message", url.host()));
    Ok(())
}

/// Runs `pop config check`. A running daemon decides, because it has its own rights, flags and variables.
///
/// It cannot judge another `file` than its own.
async fn check(file: Option<PathBuf>, context: &Context) -> Result<(), Error> {
    let own = pop_config::config_file(&context.repo);
    let other = file.filter(|file| *file != own);
    if other.is_none() {
        client::check_version(&context.repo).await?;
    }
    let loaded = match &other {
        Some(file) => {
            Config::load_for_start(&context.repo, Some(file), &[]).map_err(|error| config_error(&error))
        }
        None => context.load_config(),
    };
    let local = loaded.and_then(|config| check_locally(config, context));
    let folders = local.as_ref().map(pop_node::check_site_folders).unwrap_or_default();
    let mut text = "the settings are valid";
    if other.is_none()
        && let Some(verdict) = reload::ask_daemon(context).await
    {
        // The daemon does not know the variables of this command.
        if SETTINGS.iter().any(|row| std::env::var_os(format!("POP_{}", row.key.to_uppercase())).is_some()) {
            local?;
        }
        verdict?;
        if let Ok(client) = client::open(&context.repo).await {
            reload::warn_of_lost_names(&client, context).await;
        }
    } else if let Err(error) = pop_node::check_resources(&context.repo, &local?) {
        // The node may start later, as another user or on another machine.
        let message = format!("a start by this user would fail: {}; {}", daemon_error(&error), error.hint());
        print_warning(&message, context.output);
        text = "the settings are consistent, but the node cannot start yet";
    }
    reload::fail_on(&folders, ErrorCode::Usage)?;
    let path = other.unwrap_or(own);
    context.output.show(&json!({ "ok": true, "file": path.to_string_lossy() }), |_| text.to_owned());
    Ok(())
}

/// Checks the settings with the rights and variables of this command, and prints their warnings.
fn check_locally(mut config: Config, context: &Context) -> Result<Config, Error> {
    // The checks log the lines that have no effect or are ambiguous.
    config.log_level = if context.output.quiet { LogLevel::Error } else { LogLevel::Warn };
    if context.output.json {
        config.log_format = config::LogFormat::Json;
    }
    pop_node::log::start(&config);
    pop_node::check_paths_answer(&config)?;
    pop_node::daemon::check(&context.repo, &config).map_err(|error| daemon_error(&error))?;
    Ok(config)
}

/// Removes all settings except `key`, in which dashes count as underscores.
fn select_setting(shown: &mut EffectiveConfig, key: &str) -> Result<(), Error> {
    let name = key.replace('-', "_");
    shown.0.retain(|setting, _| *setting == name);
    if shown.0.is_empty() {
        let message = format!("there is no setting {key:?}");
        return Err(Error::new(ErrorCode::Usage, message).with_hint("`pop config show` lists all settings"));
    }
    Ok(())
}

/// Formats all settings as a table.
fn settings_table(shown: &EffectiveConfig, with_origin: bool) -> String {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    };
    let rows = shown.0.iter().map(|(key, value)| {
        let origin = with_origin.then(|| value.origin.clone());
        [key.clone()].into_iter().chain(origin).chain([text(&value.value)]).collect()
    });
    if with_origin { table(&["key", "origin", "value"], rows) } else { table(&["key", "value"], rows) }
}
