//! Writes the settings of `serve` to `config.toml`, and leaves none there with which the node cannot run.

use std::io::ErrorKind;

use pop_node::check_first_start;
use pop_node::config::{Config, ConfigCheckError, LockedConfigFile, write_template};
use pop_node::daemon::DaemonError;
use pop_os::write_edited_file;
use pop_rpc::{Client, Error, ErrorCode, NoParams};

use super::request::Named;
use super::settings::{self, Settings};
use crate::context::Context;
use crate::errors::{config_error, daemon_error, file_error, write_error};
use crate::paths::shell_quote;

/// Creates the repo for a name, unless it exists. Writes nothing if its node could not start.
///
/// An existing repo gets its settings from [`apply`], because only its running node can tell whether it is in a cluster.
pub(super) fn create_if_new(named: &Named, context: &Context) -> Result<(), Error> {
    let repo = &context.repo;
    let path = repo.join("config.toml");
    if pop_rpc::is_repo(repo) || path.exists() || pop_config::config_file(repo) != path {
        return Ok(());
    }
    let needed = match named.join {
        Some(_) => Settings::new(),
        None => settings::missing_for(named, &defaults_of_new_repo(context)?, &[])?,
    };
    let config = Config::load(repo, &needed).map_err(|error| config_error(&error))?;
    check_first_start(repo, &config).map_err(|error| start_error(&error, named))?;
    crate::start::create_repo_dir(repo)?;
    write_template(&path, &settings::for_new_repo(needed)).map_err(|error| write_error(&error))
}

/// Turns HTTPS on in a file that already has its ports, because the node would not start with these alone.
pub(super) fn complete_https(named: &Named, context: &Context) -> Result<(), Error> {
    // The start reports every other fault of the settings.
    let Ok(saved) = context.load_config() else { return Ok(()) };
    let has_only_ports = matches!(
        saved.check_consistency(),
        Err(ConfigCheckError::Needs { key: "tls_listen" | "https_redirect", .. })
    );
    if !has_only_ports || named.is_local() || named.join.is_some() {
        return Ok(());
    }
    // Only a running node lists its sites, so one that has run may have any.
    let hosts = Vec::from_iter(pop_rpc::is_repo(&context.repo).then(|| "*".to_owned()));
    let needed = settings::missing_for(named, &saved.show(), &hosts)?;
    let config = Config::load(&context.repo, &needed).map_err(|error| config_error(&error))?;
    check_first_start(&context.repo, &config).map_err(|error| start_error(&error, named))?;
    let path = crate::settings_file::config_path(context)?;
    let file = LockedConfigFile::lock(&path).map_err(|error| write_error(&error))?;
    for (key, value) in &needed {
        file.set(key, value).map_err(|error| write_error(&error))?;
    }
    Ok(())
}

/// Returns the settings that a new repo has before its first name, with the variables of this process.
fn defaults_of_new_repo(context: &Context) -> Result<pop_rpc::EffectiveConfig, Error> {
    let mut shown = context.load_config()?.show();
    if let Some(serve) = shown.0.get_mut("gateway_serve").filter(|serve| serve.origin == "default") {
        serve.value = "none".into();
    }
    // `POP_ACME=on` asks for what a public name gets anyway, with its listener and its redirect.
    shown.0.retain(|key, setting| key != "acme" || setting.value != "on");
    Ok(shown)
}

/// Converts the error that would prevent a start, with the next step for a port.
fn start_error(error: &DaemonError, named: &Named) -> Error {
    let shown = daemon_error(error);
    let DaemonError::Bind { address, source, .. } = error else { return shown };
    let port = address.port();
    if source.kind() == ErrorKind::PermissionDenied && super::place::is_container() {
        Error::new(shown.code, format!("this user may not use port {port}")).with_hint(
            "start the container with --sysctl net.ipv4.ip_unprivileged_port_start=0, or give pop the capability CAP_NET_BIND_SERVICE",
        )
    } else if source.kind() == ErrorKind::PermissionDenied {
        let program = std::env::current_exe().map_or_else(|_| "pop".to_owned(), |path| shell_quote(&path));
        Error::new(shown.code, format!("this user may not use port {port}")).with_hint(format!(
            "run the command with sudo, or install the package, or give pop the right: \
             sudo setcap cap_net_bind_service=+ep {program}"
        ))
    } else if source.kind() == ErrorKind::AddrInUse {
        let other = if named.is_local() {
            ", or choose another port with --port"
        } else {
            ", or give it another port"
        };
        Error::new(shown.code, format!("another program uses port {port}"))
            .with_hint(format!("stop that program{other}; `sudo ss -ltnp sport = :{port}` names it"))
    } else {
        shown
    }
}

/// Returns no settings if the node has a file that pop never writes, and variables have all that are missing.
pub(super) fn without_variables(missing: Settings, context: &Context) -> Settings {
    let is_external = pop_config::external_config_file(&context.repo).is_some();
    if is_external && missing.iter().all(|(key, _)| settings::is_variable(key)) {
        Settings::new()
    } else {
        missing
    }
}

/// Saves settings and applies them to the running node. Restores the file if the node refuses them.
pub(super) async fn apply(client: &Client, missing: &Settings, context: &Context) -> Result<(), Error> {
    if missing.is_empty() {
        return Ok(());
    }
    let path = crate::settings_file::config_path(context)?;
    // The lock stays, so that restoring the file undoes no change of another command.
    let file = LockedConfigFile::lock(&path).map_err(|error| write_error(&error))?;
    let before = std::fs::read(&path).map_err(|error| file_error(&path, &error))?;
    let applied = async {
        for (key, value) in missing {
            file.set(key, value).map_err(|error| write_error(&error))?;
        }
        let waiting = client.reload(NoParams {}).await?.needs_restart;
        let own = missing.iter().map(|(key, _)| *key).find(|key| waiting.iter().any(|other| other == key));
        if own.is_some() || waiting.is_empty() { Ok(own) } else { Err(pop_node::restart_first(&waiting)) }
    };
    let waiting = match applied.await {
        Ok(waiting) => waiting,
        Err(error) => {
            write_edited_file(&path, &before).map_err(|error| file_error(&path, &error))?;
            return Err(error);
        }
    };
    match waiting {
        Some(key) => Err(Error::new(ErrorCode::Refused, format!("{key} is saved, but needs a restart"))
            .with_hint("run `pop restart`, and repeat this command")),
        None => Ok(()),
    }
}
