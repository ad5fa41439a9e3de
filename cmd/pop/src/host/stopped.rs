//! The hosts of a node that does not run. Only its settings are known, and only they can change.

use pop_config::host::{self, Host, HostZone};
use pop_config::{Config, LockedConfigFile};
use pop_rpc::{
    AccessEdit, ChangedHost, Error, ErrorCode, HostChange, ListedHost, ListedHostEntry, ListedRoute, OwnZone,
};
use pop_web_rules::{PasswordHash, Protection};

use crate::context::Context;
use crate::errors::{file_error, write_error};
use crate::{repo_owner, settings_file, signing_key};

pub(super) fn list(context: &Context) -> Result<Vec<ListedHost>, Error> {
    let config = context.load_config()?;
    Ok(config.host_names().iter().map(|name| to_listed(&Host::from_config(&config, name))).collect())
}

pub(super) fn find(name: &str, context: &Context) -> Result<Option<ListedHost>, Error> {
    let config = context.load_config()?;
    let name = if config.host_names().contains(name) {
        Some(name.to_owned())
    } else {
        host::find_name(&config, name)
    };
    Ok(name.map(|name| to_listed(&Host::from_config(&config, &name))))
}

/// Changes the host with exactly this name in the file, while no other command can.
pub(super) fn change(
    name: &str,
    mut changes: Vec<HostChange>,
    context: &Context,
) -> Result<ChangedHost, Error> {
    let file =
        LockedConfigFile::lock(&settings_file::config_path(context)?).map_err(|error| write_error(&error))?;
    let saved = context.load_config()?;
    if let Some(source) = saved.hosts_overridden_by() {
        let error = Error::new(ErrorCode::Refused, format!("{source} overrides the zones of config.toml"));
        return Err(error.with_hint("change the variable, or run the command without it"));
    }
    hash_passwords(&mut changes)?;
    let before = Host::from_config(&saved, name);
    let after = host::apply(&before, &changes).map_err(Error::from);
    let has_records = pop_config::may_have_records(&context.repo);
    if has_records && may_be_shared(&before) && misses_entry(&before, &after, &changes) {
        return Err(needs_node(&format!("the entries that members share for {name}")));
    }
    let after = after?;
    let mut next = saved.clone();
    host::write(&mut next, &before, &after, &changes, |_| None)?;
    // Another host with the same origin may be private through entries that are not in the file.
    let assume_closed =
        |other: &str| may_be_shared(&Host::from_config(&saved, other)).then(Protection::unreadable);
    if has_records && host::write(&mut saved.clone(), &before, &after, &changes, assume_closed).is_err() {
        return Err(needs_node(&format!("whether {name} would lead around the protection of another host")));
    }
    check_files(&before, &after, &next, context)?;
    if after.zones.len() < before.zones.len() {
        // A removal is not checked, so that removals can repair a file step by step.
        record_removal(name, context)?;
    } else {
        settings_file::check_new_jobs_have_clients(&saved, &next)?;
        // The other settings may be consistent only with the flags of the daemon.
        next.check_hosts().map_err(|error| Error::of(ErrorCode::Usage, &error))?;
    }
    file.set_host(name, &saved.host_settings(name), &next.host_settings(name))
        .map_err(|error| write_error(&error))?;
    pop_node::update_snapshot(&context.repo)?;
    let warnings = host::notes(&before, &after, &changes);
    Ok(ChangedHost { host: to_listed(&after), warnings, ..ChangedHost::default() })
}

/// Returns whether the records can have entries for a host. One without a zone for its whole name can have a deployed site.
pub(crate) fn may_be_shared(host: &Host) -> bool {
    host.is_shared() || host.zones.iter().all(|own| own.zone.host().is_some() && own.zone.path() != "/")
}

/// Returns whether a step ends a condition that the file does not have.
fn misses_entry(before: &Host, after: &Result<Host, Error>, changes: &[HostChange]) -> bool {
    changes.iter().any(|change| match after {
        Err(error) => error.code == ErrorCode::NotFound && matches!(change, HostChange::Access { .. }),
        Ok(after) => {
            let is_condition = |flag: &String| matches!(flag.as_str(), "login" | "signed");
            after.protection == before.protection
                && matches!(change, HostChange::Zone(edit) if edit.unset.iter().any(is_condition))
        }
    })
}

fn needs_node(unknown: &str) -> Error {
    Error::new(ErrorCode::NoDaemon, format!("only the running node knows {unknown}"))
        .with_hint("start it with `pop start`, and repeat the command")
}

fn hash_passwords(changes: &mut [HostChange]) -> Result<(), Error> {
    for change in changes {
        if let HostChange::Access { edit: AccessEdit::Add | AccessEdit::Replace, entry } = change
            && let Some(password) = &mut entry.password
        {
            pop_node::check_password(password)?;
            *password = PasswordHash::new(password).to_string();
        }
    }
    Ok(())
}

/// Fails if a changed zone cannot read its secrets, or if new signed URLs have no key.
fn check_files(before: &Host, after: &Host, config: &Config, context: &Context) -> Result<(), Error> {
    for HostZone { zone, policy } in after.zones.iter().filter(|zone| !before.zones.contains(zone)) {
        pop_config::check_secret_file(zone, policy).map_err(|why| Error::new(ErrorCode::BadInput, why))?;
    }
    let count_signed = |host: &Host| host.protection.all().filter(|entry| entry.signed).count();
    if count_signed(after) > count_signed(before) && config.signing_key_file.is_none() {
        return Err(signing_key::missing(context));
    }
    Ok(())
}

/// Makes the next start purge the responses of a removed zone, even if the zone has been added again.
fn record_removal(name: &str, context: &Context) -> Result<(), Error> {
    let folder = pop_node::repo::Repo::removed_zones(&context.repo);
    std::fs::create_dir_all(&folder)
        .and_then(|()| repo_owner::give_to_owner(&context.repo, &folder))
        .and_then(|()| pop_os::write_edited_file(&folder.join(name), b""))
        .map_err(|error| file_error(&folder, &error))
}

fn to_listed(host: &Host) -> ListedHost {
    let site = host.has_site.then(|| ListedRoute {
        path: "/".to_owned(),
        kind: "site".to_owned(),
        ..ListedRoute::default()
    });
    let zones = host.zones.iter().map(|HostZone { zone, policy }| ListedRoute {
        path: zone.path().to_owned(),
        kind: if policy.kind.is_some() { "mirror" } else { "zone" }.to_owned(),
        target: zone.origin().to_owned(),
        options: policy.summary(),
        cluster: policy.cluster,
        zone: Some(OwnZone {
            setting: zone.to_string(),
            policy: serde_json::to_value(policy).unwrap_or_default(),
        }),
        ..ListedRoute::default()
    });
    let mut routes: Vec<_> = site.into_iter().chain(zones).collect();
    routes.sort_by(|one, other| one.path.cmp(&other.path));
    let access = host.protection.all().map(|entry| ListedHostEntry {
        entry: entry.with_hidden_password(),
        settings_of: Some("this node".to_owned()),
    });
    ListedHost {
        host: host.name.clone(),
        aliases: host.aliases(),
        routes,
        access: access.collect(),
        ..ListedHost::default()
    }
}
