//! `config set`, `unset`, `add` and `remove`: they save only what the node can use, and succeed only if it is in effect.

use std::path::Path;

use crate::updater::{ReleaseKey, ReleaseServer};
use pop_config::{FileSnapshot, Mark, RETIRED_KEYS, check_retired, has_mark, load_values};
use pop_node::config::{AlertUrl, Config, LockedConfigFile, Origin, SettingInfo, WriteError};
use pop_node::{check_new_value, check_paths_answer, check_site_folders, restart_first};
use pop_rpc::{AccessEntry, Client, Error, ErrorCode, ListedRoute, NoParams, ReloadResult};
use serde_json::json;

use super::load_as_node;
use crate::context::Context;
use crate::errors::{config_error, daemon_error, write_error};
use crate::host::Hosts;
use crate::host::stopped::may_be_shared;
use crate::output::print_warning;
use crate::reload;

/// A change of one setting.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Set(&'a str),
    Unset,
    Add(&'a str),
    Remove(&'a str),
}

/// A change that is written to the file, and can still be undone. The lock stays, so that this undoes no other command's change.
struct Draft<'a> {
    file: LockedConfigFile,
    key: &'a str,
    change: Change<'a>,
    before: FileSnapshot,
    /// The settings before and after the change, if they can be parsed.
    earlier: Option<Config>,
    next: Option<Config>,
    value: String,
}

impl Change<'_> {
    /// Changes the file, and returns the new value.
    fn write(self, file: &LockedConfigFile, key: &str) -> Result<String, WriteError> {
        match self {
            Self::Set(value) => file.set(key, value),
            Self::Unset => file.unset(key).map(str::to_owned),
            Self::Add(value) => file.add(key, value),
            Self::Remove(value) => file.remove(key, value),
        }
    }
}

/// Saves a change, applies it to the running node, and prints the new value.
pub(super) async fn run(given_key: &str, change: Change<'_>, context: &Context) -> Result<(), Error> {
    let key = &given_key.replace('-', "_");
    crate::client::check_version(&context.repo).await?;
    let path = crate::settings_file::config_path(context)?;
    if let Change::Set(value) | Change::Add(value) = change {
        check_retired(key, value, Origin::File).transpose().map_err(|error| config_error(&error))?;
        if let Some(setting) = pop_config::find_row(key) {
            check_value(setting, value, context)?;
        }
    }
    let is_retired = RETIRED_KEYS.contains(&key.as_str());
    let daemon = reload::find_daemon(context).await?;
    let (value, reloaded) = match change {
        Change::Set(value) | Change::Add(value) if is_retired => (value.to_owned(), None),
        _ if is_retired => match Draft::write(&path, key, Change::Unset, context).await {
            // The file need not have the key.
            Err(error) if error.code != ErrorCode::Usage => return Err(error),
            Ok(_) | Err(_) => (String::new(), None),
        },
        _ => {
            let draft = Draft::write(&path, key, change, context).await?;
            let reloaded = match &daemon {
                Some(client) => Some(draft.apply(client, context).await?),
                None => draft.check_stopped(context).map(|()| None)?,
            };
            (draft.value, reloaded)
        }
    };
    warn_of_unpayable_price(key, context).await;
    let reloaded = match daemon.zip(reloaded) {
        Some((_, result)) if result.needs_restart.contains(key) => return Err(reload::needs_restart(&[key])),
        Some((client, result)) => {
            reload::report(&[key], &result, &client, context).await.map(|()| Some(result))?
        }
        // A node can have started meanwhile.
        None => reload::after_change(&[key], context).await?,
    };
    let secret = value.trim().parse::<AlertUrl>().ok().filter(|_| has_mark(key, Mark::Hidden));
    let value = secret.map_or(value, |url| url.redacted());
    let mut shown = json!({ "key": given_key, "value": value });
    if let (Some(fields), Some(reloaded)) = (shown.as_object_mut(), reloaded) {
        fields.insert("reload".to_owned(), json!(reloaded));
    }
    context.output.show(&shown, |_| format!("{given_key} = {value}"));
    Ok(())
}

/// Fails if no other setting could make a value valid. Warns if it may be read differently than it was meant.
fn check_value(setting: &SettingInfo, value: &str, context: &Context) -> Result<(), Error> {
    let values = [(setting.key.to_owned(), value.to_owned())].into();
    let alone = load_values(&context.repo, &values, &[]).map_err(|error| config_error(&error))?;
    check_paths_answer(&alone)?;
    check_new_value(&context.repo, &alone, setting.key).map_err(|error| daemon_error(&error))?;
    reload::fail_on(&check_site_folders(&alone), ErrorCode::Usage)?;
    let invalid =
        |error: &dyn std::error::Error| Error::new(ErrorCode::Usage, format!("{}: {error}", setting.key));
    alone.update_url.as_deref().map(ReleaseServer::new).transpose().map_err(|error| invalid(&error))?;
    for key in &alone.update_key {
        key.parse::<ReleaseKey>().map_err(|error| invalid(&error))?;
    }
    if let Some(warning) = setting.warning(value) {
        print_warning(&warning, context.output);
    }
    Ok(())
}

impl<'a> Draft<'a> {
    /// Writes a change, unless it adds a job that would serve nobody. The daemon can check only what is saved.
    async fn write(path: &Path, key: &'a str, change: Change<'a>, context: &Context) -> Result<Self, Error> {
        let file = LockedConfigFile::lock(path).map_err(|error| write_error(&error))?;
        let before = file.snapshot().map_err(|error| write_error(&error))?;
        let earlier = load_as_node(context).await.ok();
        let value = change.write(&file, key).map_err(|error| write_error(&error))?;
        let draft =
            Self { file, key, change, before, earlier, next: load_as_node(context).await.ok(), value };
        if let (Some(earlier), Some(next)) = (&draft.earlier, &draft.next)
            && !has_mark(key, Mark::Clients)
            && let Err(error) = crate::settings_file::check_new_jobs_have_clients(earlier, next)
        {
            return draft.undo().and(Err(error));
        }
        if let Err(error) = draft.check_opens_nothing(context).await {
            return draft.undo().and(Err(error));
        }
        Ok(draft)
    }

    /// Fails if the change of a setting for hosts lets a visitor read more.
    async fn check_opens_nothing(&self, context: &Context) -> Result<(), Error> {
        let both = self.earlier.as_ref().zip(self.next.as_ref());
        let Some((earlier, next)) = both.filter(|_| has_mark(self.key, Mark::Host)) else { return Ok(()) };
        let hosts = Hosts::open(context).await?;
        let listed = if hosts.client().is_some() { hosts.list().await? } else { Vec::new() };
        let is_unknown = hosts.client().is_none() && pop_config::may_have_records(&context.repo);
        let recorded = |name: &str| {
            // Only the running node knows its records, so they count as strict as they can be.
            let before = is_unknown.then(|| pop_config::host::Host::from_config(earlier, name));
            if let Some(before) = before.filter(may_be_shared) {
                let is_same = earlier.host_settings(name) == next.host_settings(name);
                let has_site =
                    before.folder.is_none() && !before.zones.iter().any(|own| own.zone.path() == "/");
                let login = (is_same && !before.zones.is_empty()).then(|| AccessEntry::login_below("/"));
                return (Vec::from_iter(login), has_site);
            }
            let Some(host) = listed.iter().find(|host| host.host == name) else { return (Vec::new(), false) };
            let shared = host.access.iter().filter(|found| found.settings_of.is_none());
            let is_recorded = |route: &ListedRoute| {
                !route.holders.is_empty()
                    || (route.kind == "site" && earlier.host_settings(name).site.is_none())
            };
            (shared.map(|found| found.entry.clone()).collect(), host.routes.iter().any(is_recorded))
        };
        Ok(pop_config::host::check_short_forms(earlier, next, recorded)?)
    }

    fn undo(&self) -> Result<(), Error> {
        self.file.restore(&self.before).map_err(|error| write_error(&error))
    }

    fn redo(&self) -> Result<(), Error> {
        self.change.write(&self.file, self.key).map(drop).map_err(|error| write_error(&error))
    }

    /// Lets the daemon apply the file. The change is undone unless it is in effect, needs a restart itself, or lacks another
    /// setting: some require each other, so one of them must be saved first.
    async fn apply(&self, client: &Client, context: &Context) -> Result<ReloadResult, Error> {
        reload::warn_of_lost_names(client, context).await;
        let result = match client.reload(NoParams {}).await {
            Ok(result) => result,
            Err(error) if error.code != ErrorCode::Usage => {
                return Err(error.with_hint("the change is saved; remove the cause, then run `pop reload`"));
            }
            Err(error) => {
                let lacks = missing(self.next.as_ref());
                if lacks.is_some() && lacks != missing(self.earlier.as_ref()) {
                    return Err(reload::saved_in_vain(&[self.key], error));
                }
                return self.undo().and(Err(error));
            }
        };
        let waiting = &result.needs_restart;
        if waiting.is_empty() || waiting.iter().any(|key| key == self.key) || self.is_running(client).await {
            return Ok(result);
        }
        let is_usable = client.config_check(NoParams {}).await.is_ok();
        self.undo()?;
        // The restart would fail without a change that has corrected or completed the file.
        if is_usable && client.config_check(NoParams {}).await.is_err() {
            return self.redo().and(Err(reload::needs_restart(&[self.key])));
        }
        Err(restart_first(waiting))
    }

    /// Returns whether the node already has the new value, as after a change that takes a waiting one back.
    async fn is_running(&self, client: &Client) -> bool {
        // Their shown values lack secrets, and so can be equal although the values differ.
        let is_redacted = has_mark(self.key, Mark::Hidden) || has_mark(self.key, Mark::Host);
        let (Some(next), Ok(running)) = (&self.next, client.config_show(NoParams {}).await) else {
            return false;
        };
        let value = |shown: &pop_rpc::EffectiveConfig| shown.0.get(self.key).map(|own| own.value.clone());
        !is_redacted && value(&running) == value(&next.show())
    }

    /// Undoes the change if it keeps a stopped node from starting. A file with several mistakes is corrected one setting at a time.
    fn check_stopped(&self, context: &Context) -> Result<(), Error> {
        let Err(error) = reload::check_stopped(context) else {
            return pop_node::update_snapshot(&context.repo);
        };
        if missing(self.next.as_ref()).is_some() {
            return Ok(());
        }
        self.undo()?;
        if missing(self.earlier.as_ref()).is_some() || reload::check_stopped(context).is_ok() {
            return Err(error);
        }
        self.redo()
    }
}

/// Returns a setting that lacks another one, and what it lacks.
fn missing(config: Option<&Config>) -> Option<(&'static str, &'static str)> {
    config?.missing_requirement()
}

/// Warns if no other node can pay the price after a change of this setting.
async fn warn_of_unpayable_price(key: &str, context: &Context) {
    let is_chain = |key: &str| key == "chain" || key == "chain_listen";
    if (key == "price" || is_chain(key))
        && context.load_config().is_ok_and(|config| config.has_unpayable_price())
        // The file does not show the options and variables of the running node.
        && !reload::running_overrides(context).await.0.keys().any(|key| is_chain(key))
    {
        print_warning(
            &format!("{}; {}", Config::UNPAYABLE_PRICE, Config::UNPAYABLE_PRICE_STEP),
            context.output,
        );
    }
}
