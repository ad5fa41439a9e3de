//! `config`: shows, checks and changes settings. It accesses `config.toml` directly and needs no daemon, but tells a running one about changes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Subcommand;
use pop_config::internal::{canonical_value, load_for_start, unset_in_file};
use pop_node::config::{self, Config, LockedConfigFile, LogLevel, SETTINGS};
use pop_platform::internal::write_edited_file;
use pop_rpc::{Client, EffectiveConfig, Error, ErrorCode, NoParams};
use serde_json::{Value, json};

use crate::context::Context;
use crate::errors::{config_error, daemon_error, file_error, write_error};
use crate::output::{print_warning, table};
use crate::paths::to_absolute;
use crate::reload;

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
    /// Change a setting in config.toml, and apply it to the running node
    Set {
        /// The name of the setting, like capacity
        key: String,
        /// The new value, with its unit, like 20GiB
        value: String,
        /// Fail and keep the earlier value if the node could not start with the new one
        #[arg(long)]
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
            let mut shown = context.load_config()?.show();
            if let Some(key) = key {
                select_setting(&mut shown, &key)?;
            }
            if origin {
                context.output.show(&shown, |shown| settings_table(shown, true));
                let mut overrides = running_overrides(context).await;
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
        ConfigCommand::Set { key, value, strict } => {
            match check_local_names(&key, &value, context).await {
                Err(error) if strict => return Err(error),
                Err(error) => print_warning(&error.message, context.output),
                Ok(()) => {}
            }
            if strict {
                set_if_usable(&key, &value, context).await?;
            } else {
                config::set_in_file(&config_path(context)?, &key, &value)
                    .map_err(|error| write_error(&error))?;
            }
            let setting = SETTINGS.iter().find(|setting| setting.key == key.replace('-', "_"));
            if let Some(warning) = setting.and_then(|setting| setting.warning(&value)) {
                print_warning(&warning, context.output);
            }
            warn_of_unpayable_price(&key, context).await;
            show_value(&key, &canonical_value(&key.replace('-', "_"), &value), context).await;
        }
        ConfigCommand::Unset { key } => {
            let default = unset_in_file(&config_path(context)?, &key).map_err(|error| write_error(&error))?;
            warn_of_unpayable_price(&key, context).await;
            show_value(&key, default, context).await;
        }
        ConfigCommand::TestAlert => test_alert(context).await?,
        ConfigCommand::Add { key, value } => {
            let list = config::add_in_file(&config_path(context)?, &key, &value)
                .map_err(|error| write_error(&error))?;
            show_value(&key, &list, context).await;
        }
        ConfigCommand::Remove { key, value } => {
            let list = config::remove_in_file(&config_path(context)?, &key, &value)
                .map_err(|error| write_error(&error))?;
            show_value(&key, &list, context).await;
        }
    }
    Ok(())
}

/// Fails if a value opens the gateway of a running node to other machines, although it has a name that is only for this one.
async fn check_local_names(key: &str, value: &str, context: &Context) -> Result<(), Error> {
    let key = key.replace('-', "_");
    let is_open = |address: SocketAddr| !address.ip().is_loopback();
    if ["gateway_listen", "tls_listen"].contains(&key.as_str())
        && canonical_value(&key, value).trim().parse().is_ok_and(is_open)
        && !context.load_config().is_ok_and(|config| config.gateway_listen.is_some_and(is_open))
        && let Ok(client) = Client::open(&context.repo).await
    {
        return crate::local_names::check_none(&client, "this address").await;
    }
    Ok(())
}

/// Saves a value, and restores the file if the node could not start with it. The daemon can check only what is saved.
async fn set_if_usable(key: &str, value: &str, context: &Context) -> Result<(), Error> {
    let path = config_path(context)?;
    let file = LockedConfigFile::lock(&path).map_err(|error| write_error(&error))?;
    file.create_if_missing().map_err(|error| write_error(&error))?;
    let before = std::fs::read(&path).map_err(|error| file_error(&path, &error))?;
    file.set(key, value).map_err(|error| write_error(&error))?;
    let verdict = reload::ask_daemon(context).await.unwrap_or_else(|| {
        let config = context.load_config()?;
        pop_node::internal::check_paths_answer(&config)?;
        pop_node::internal::check_first_start(&context.repo, &config).map_err(|error| daemon_error(&error))
    });
    if verdict.is_err() {
        write_edited_file(&path, &before).map_err(|error| file_error(&path, &error))?;
    }
    verdict
}

/// Warns if no other node can pay the price after a change of this setting.
async fn warn_of_unpayable_price(key: &str, context: &Context) {
    let is_about_price = ["price", "chain", "chain_listen"].contains(&key.replace('-', "_").as_str());
    if is_about_price
        && context.load_config().is_ok_and(|config| config.has_unpayable_price())
        && !has_chain_override(context).await
    {
        print_warning(
            &format!("{}; {}", Config::UNPAYABLE_PRICE, Config::UNPAYABLE_PRICE_STEP),
            context.output,
        );
    }
}

/// Sends a test message to the URL in the settings.
async fn test_alert(context: &Context) -> Result<(), Error> {
    let url = context.load_config()?.alert_url.ok_or_else(|| {
        Error::new(ErrorCode::Usage, "alert_url is not set").with_hint("run `pop config set alert_url URL`")
    })?;
    pop_node::internal::send_test_alert(&url).await?;
    context.output.show(&json!({ "ok": true }), |_| format!("{} has accepted the test message", url.host()));
    Ok(())
}

/// Runs `pop config check`. A running daemon decides, because it has its own rights, flags and variables.
///
/// It cannot judge another `file` than its own.
async fn check(file: Option<PathBuf>, context: &Context) -> Result<(), Error> {
    let own = pop_config::internal::config_file(&context.repo);
    let other = file.filter(|file| *file != own);
    let loaded = match &other {
        Some(file) => load_for_start(&context.repo, Some(file), &[]).map_err(|error| config_error(&error)),
        None => context.load_config(),
    };
    let local = loaded.and_then(|config| check_locally(config, context));
    let folders = local.as_ref().map(pop_node::internal::check_site_folders).unwrap_or_default();
    let mut text = "the settings are valid";
    if other.is_none()
        && let Some(verdict) = reload::ask_daemon(context).await
    {
        // The daemon does not know the variables of this command.
        if SETTINGS.iter().any(|row| std::env::var_os(format!("POP_{}", row.key.to_uppercase())).is_some()) {
            local?;
        }
        verdict?;
        if let Ok(client) = Client::open(&context.repo).await {
            reload::warn_of_lost_names(&client, context).await;
        }
    } else if let Err(error) = pop_node::internal::check_resources(&context.repo, &local?) {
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
    pop_node::internal::check_paths_answer(&config)?;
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

/// Returns the path of the settings file for a change. Fails if the repo does not exist.
pub(crate) fn config_path(context: &Context) -> Result<PathBuf, Error> {
    if !context.repo.is_dir() {
        let message = format!("there is no repo at {}", context.repo.display());
        return Err(Error::new(ErrorCode::NotFound, message).with_hint("create one with `pop init`"));
    }
    pop_node::internal::check_settings_not_lost(&context.repo).map_err(|error| {
        Error::of(ErrorCode::Usage, &error)
            .with_hint("restore the file first; config.last-run in the repo has its last values")
    })?;
    pop_node::internal::record_lost_settings(&context.repo);
    Ok(context.repo.join("config.toml"))
}

/// Applies a changed setting to the running node, if there is one, and prints it with its new value.
async fn show_value(key: &str, value: &str, context: &Context) {
    let reloaded = reload::after_change(&[&key.replace('-', "_")], context).await;
    let secret =
        value.trim().parse::<config::AlertUrl>().ok().filter(|_| key.replace('-', "_") == "alert_url");
    let value = secret.map_or_else(|| value.to_owned(), |url| url.redacted());
    let mut shown = json!({ "key": key, "value": value });
    if let (Some(fields), Some(reloaded)) = (shown.as_object_mut(), reloaded) {
        fields.insert("reload".to_owned(), json!(reloaded));
    }
    context.output.show(&shown, |_| format!("{key} = {value}"));
}

/// Returns whether an option or a variable of the running node selects or shares its chain, which the file does not show.
async fn has_chain_override(context: &Context) -> bool {
    running_overrides(context).await.0.keys().any(|key| key == "chain" || key == "chain_listen")
}

/// Returns the settings that the running node has from options and variables. Returns none if no node runs.
async fn running_overrides(context: &Context) -> EffectiveConfig {
    let running = async { Client::open(&context.repo).await?.config_show(NoParams {}).await };
    let mut config = running.await.unwrap_or_else(|_| EffectiveConfig(BTreeMap::new()));
    config.0.retain(|_, value| ["flag", "environment"].contains(&value.origin.as_str()));
    config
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
