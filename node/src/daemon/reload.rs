//! Applies the whole configuration file to the running node, or nothing of it.
//!
//! All that can fail comes first: the file is checked, and the next gateway is built. Only then do the parts of the node get the
//! new settings. A valid file of which one change needs a restart waits whole, because its other changes may rely on that one.

use std::io::ErrorKind;

use pop_config::{Config, ConfigCheckError, ConfigError, Mark, Origin, SETTINGS, SettingsChange};
use pop_config::{check_new_host_files, config_file_name, has_mark, keys_with, line_of_key};
use pop_content::retrieval::Retriever;
use pop_content::retrieval::upstream::UpstreamClient;
use pop_rpc::{Error, ErrorCode, ReloadResult};
use pop_server::ServeError;

use super::check_running::check_new_chain;
use super::check_start::{check_next_start, refusal};
use super::degraded::{for_next_start, for_reload};
use super::peer_settings::peer_settings;
use super::start::store_options;
use crate::hanging_files::{END_THE_WAIT, hang_error};
use crate::node::{Component, NodeState};
use crate::restart_rules::waiting_keys;

/// What has become of a valid change.
pub(super) enum Outcome {
    Applied,
    /// Nothing has changed, because these settings need a restart.
    Waits(Vec<&'static str>),
}

/// Reads the configuration file, and applies it unless a change needs a restart.
///
/// # Errors
/// With [`ErrorCode::Usage`], the file cannot be used, and nothing has changed.
pub(crate) async fn reload(node: &NodeState) -> Result<ReloadResult, Error> {
    // In a task, so that a cancelled call does not apply half of the changes.
    let node = node.clone();
    let task = tokio::spawn(async move {
        let reloading = node.reloading.lock().await;
        let change = read(&node).await?;
        let mut result = ReloadResult::default();
        let is_fixed = |origin| matches!(origin, Origin::Flag | Origin::Environment);
        let keys = SETTINGS.iter().map(|setting| setting.key);
        result.overridden.extend(keys.filter(|key| is_fixed(change.next.origin(key))).map(str::to_owned));
        if let Outcome::Waits(keys) = apply(&node, &change).await? {
            drop(reloading);
            check_new_chain(&node, &change.next).await?;
            result.needs_restart.extend(keys.into_iter().map(str::to_owned));
            return Ok(result);
        }
        let recorded = super::fallback::on_reloaded(&node, &change).await;
        crate::sites::declare(&node);
        // A restart does not wait for the deploys.
        drop(reloading);
        let mut applied = change.changed;
        // A failure is a problem of its site, which keeps its last version. The settings are in effect.
        if crate::sites::deploy_declared(&node).await && !applied.contains(&"sites") {
            applied.push("sites");
        }
        crate::hosts::finish_deploys(&node).await;
        result.applied.extend(applied.into_iter().map(str::to_owned));
        recorded.map(|()| result)
    });
    task.await.map_err(|error| Error::of(ErrorCode::Internal, &error))?
}

/// Returns the settings of the file, if a reload would apply them. Changes nothing. Cancel safe.
///
/// # Errors
/// The file cannot be used, or waits for a restart. The hint is for a command that would change the file.
pub(crate) async fn read_applicable(node: &NodeState) -> Result<Config, Error> {
    let _reloading = node.reloading.lock().await;
    let change = read(node).await.map_err(|error| {
        let step = error.hint.clone().unwrap_or_default();
        error.with_hint(format!("{step}; then repeat the command"))
    })?;
    let waiting = waiting_keys(&node.settings.borrow(), &change);
    if waiting.is_empty() { Ok(change.next) } else { Err(restart_first(&waiting)) }
}

/// Returns the error of a command that cannot take effect, because the file waits for a restart for these settings.
pub fn restart_first(keys: &[impl AsRef<str>]) -> Error {
    let keys: Vec<&str> = keys.iter().map(AsRef::as_ref).collect();
    let message = format!("nothing is changed, because the settings wait for a restart: {}", keys.join(", "));
    Error::new(ErrorCode::Refused, message).with_hint("run `pop restart`, and repeat the command")
}

/// Compares the file with the running settings, and checks it. The caller holds `node.reloading`.
async fn read(node: &NodeState) -> Result<SettingsChange, Error> {
    let reader = node.clone();
    let change = node.pool.run(move || {
        let running = reader.stated_settings();
        let change = running.reload(&reader.repo).map_err(|error| unreadable(&reader, &error))?;
        super::fallback::check_variables(&reader, &change.next)?;
        check(&reader, &running, &change).map(|()| change)
    });
    change.await.map_err(|error| Error::of(ErrorCode::Interrupted, &error))?
}

/// Checks a change as a start would. Hosts depend on no other file or address, so a change of them alone tries none. Blocks the thread.
fn check(node: &NodeState, running: &Config, change: &SettingsChange) -> Result<(), Error> {
    let next = &change.next;
    if change.changed.is_empty() {
        Ok(())
    } else if change.changed.iter().all(|key| has_mark(key, Mark::Host)) {
        check_new_host_files(running, next).map_err(|error| unreadable(node, &error))?;
        next.check_hosts().map_err(|error| refusal(&error.into()))?;
        crate::sites::SitesComponent.check_settings(next, &node.repo).map_err(|error| refusal(&error))
    } else {
        check_keeps_secrets(running, change)?;
        check_next_start(node, &for_next_start(node, next))
    }
}

/// Fails if a new gateway could not read the tokens or keys that the running one has. Blocks the thread.
fn check_keeps_secrets(running: &Config, change: &SettingsChange) -> Result<(), Error> {
    let mut kept =
        keys_with(Mark::Admits).filter(|key| change.has(Mark::Gateway) && !change.changed.contains(key));
    kept.find_map(|key| Some(ConfigCheckError::Wrong { key, why: hang_error(running.path(key)?)? })).map_or(
        Ok(()),
        |error| {
            Err(Error::of(ErrorCode::Usage, &error)
                .with_hint(format!("the node keeps its settings; {END_THE_WAIT}")))
        },
    )
}

/// Returns the error for a file that cannot be loaded. Blocks the thread.
fn unreadable(node: &NodeState, error: &ConfigError) -> Error {
    // The other errors name their line themselves.
    let line =
        if let ConfigError::UnknownKey { key, .. } = error { line_of_key(&node.repo, key) } else { None };
    let place = line.map(|line| format!("line {line} of ")).unwrap_or_default();
    Error::of(ErrorCode::Usage, error)
        .with_hint(format!("the node keeps its settings; correct {place}{}", config_file_name(&node.repo)))
}

/// Passes checked settings to the parts of the node, unless they need a restart. The caller holds `node.reloading`.
///
/// # Errors
/// No gateway can be built from them, and nothing has changed; or the node is stopping.
pub(super) async fn apply(node: &NodeState, change: &SettingsChange) -> Result<Outcome, Error> {
    if change.changed.is_empty() {
        return Ok(Outcome::Applied);
    }
    let waiting = waiting_keys(&node.settings.borrow(), change);
    if !waiting.is_empty() {
        return Ok(Outcome::Waits(waiting));
    }
    let reader = node.clone();
    let mut change = change.clone();
    let usable = node.pool.run(move || (for_reload(&reader, &mut change), change)).await;
    let (substitutes, ref change) = usable.map_err(|error| Error::of(ErrorCode::Interrupted, &error))?;
    let config = &change.next;
    let gateway = match crate::web::prepare_reload(node, change).await {
        Ok(gateway) => gateway,
        // A listener moves to the port of another one, which only a restart releases first.
        Err(ServeError::Listen { address, source })
            if source.kind() == ErrorKind::AddrInUse && node.sockets.holds_port(address.port()) =>
        {
            let of_gateway = change.changed.iter().copied().filter(|key| has_mark(key, Mark::Gateway));
            return Ok(Outcome::Waits(of_gateway.collect()));
        }
        Err(error) => return Err(refusal(&super::DaemonError::Gateway(error))),
    };
    node.substitutes.send_replace(substitutes);
    node.settings.send_replace(config.clone());
    if let Some(activation) = gateway {
        activation.await;
        // `pop doctor` reports records that cannot be stored.
        let _ = crate::cluster::publish(node).await;
    }
    for component in &node.components {
        component.reload(node, change).await;
    }
    node.traffic.apply_settings();
    node.price.apply(config);
    node.trade.set_spending_limit(config.max_spend_per_day);
    set_sources(&node.retriever, &node.upstream, config);
    crate::log::set_level(config);
    let (stores, options) = (node.clone(), store_options(config));
    let resized = node.pool.run(move || {
        stores.store.resize(&options);
        stores.private.resize(&options);
    });
    resized.await.map_err(|error| Error::of(ErrorCode::Interrupted, &error))?;
    let peers = peer_settings(config);
    node.net.apply_settings(peers).await.map_err(|error| Error::of(ErrorCode::Interrupted, &error))?;
    node.trade.set_peer_access(config.peer_access);
    tracing::info!(settings = change.changed.join(" "), "settings applied");
    Ok(Outcome::Applied)
}

/// Gives the configured HTTP gateways and indexes to the retriever.
pub(super) fn set_sources(retriever: &Retriever, client: &UpstreamClient, config: &Config) {
    let gateways = config.upstream.iter().map(|url| client.gateway(url));
    retriever.set_configured(gateways.collect(), config.index.iter().map(|url| client.index(url)).collect());
}
