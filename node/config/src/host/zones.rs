//! The steps that change the zones of this node, and their rules.

use pop_rpc::{AccessEdit, AccessEntry, ErrorCode, RuleEdit, ZoneEdit};
use pop_web_rules::{AccessRules, Condition};

use super::error::{HostError, HostErrorKind, removal_command};
use super::merge::{merge, read_options, with_unset_hint};
use super::{Host, HostZone, access};
use crate::{Zone, ZonePolicies, ZonePolicy, ZoneRule, find_zone, server_of};

/// The flags that a step can end, although they are no options of a policy.
const OTHER_FLAGS: [&str; 3] = ["login", "share", "signed"];

/// Adds a zone, or changes the named options of the one with its path.
pub(super) fn change(host: &mut Host, edit: &ZoneEdit) -> Result<(), HostError> {
    let mut named: ZonePolicy = read_options(&edit.options)?;
    if !named.access.is_empty() || !named.rules.is_empty() {
        return Err(HostError::invalid(
            "access entries and rules are no options: each needs a step of its own",
        ));
    }
    let is_signed = std::mem::take(&mut named.signed);
    let old = find_edited(host, edit)?.cloned();
    let path = format!("{}/", edit.path.as_deref().unwrap_or_default().trim_end_matches('/'));
    let holder = host.member_zones.iter().find(|other| other.path == path);
    if let Some(other) = holder.filter(|_| old.is_none() && edit.origin.is_none()) {
        return Err(HostError::elsewhere(&format!("the zone {}", host.name), &other.holder));
    }
    let new = to_changed(&host.name, edit, &named, old.as_ref())?;
    let was_local = old.as_ref().map_or_else(|| !host.is_shared(), |old| !old.policy.cluster);
    if let Some(own) = host.zones.iter_mut().find(|own| own.zone.label() == new.zone.label()) {
        own.clone_from(&new);
    } else {
        host.zones.push(new.clone());
    }
    if was_local && new.policy.cluster {
        access::share_settings(host);
    }
    let folder = new.zone.host().map_or("/", |_| new.zone.path());
    for (condition, flag, is_wanted) in
        [(Condition::Login, "login", edit.login), (Condition::Signed, "signed", is_signed)]
    {
        if is_wanted {
            access::change(host, AccessEdit::Add, &entry_below(folder, condition), &[])?;
        } else if ends(edit, flag) {
            end_condition(host, &new.zone, condition)?;
        }
    }
    check_mirror(host, edit, &new, old.as_ref())?;
    let names_clients = host.protection.all().any(AccessEntry::names_its_clients);
    if !named.private_repositories.is_empty() && !names_clients {
        let name = &host.name;
        let message =
            format!("{name} has no login and no allow entry, so it would refuse its private repositories");
        return Err(HostError::new(HostErrorKind::NoEffect, message).with_hint(format!(
            "add --login; or add the mirror without them, run `pop access add {name} '/*' --allow NETWORK`, and repeat the command"
        )));
    }
    Ok(())
}

/// Removes a zone. The entries of its host stay, but its paths are not public at a route that takes them over.
pub(super) fn remove(host: &mut Host, path: Option<&str>) -> Result<(), HostError> {
    let removed = find(host, path)?.zone.clone();
    host.zones.retain(|own| own.zone != removed);
    let prefix = removed.path();
    let has_other_holder = host.zone_paths().any(|(path, _)| path == prefix);
    let is_taken_over = host.has_site || host.zone_paths().any(|(path, _)| prefix.starts_with(path));
    let public = AccessEntry { path: format!("{prefix}*"), public: true, ..AccessEntry::default() };
    let is_public = host.protection.all().any(|known| known.public && known.path == public.path);
    if is_public && is_taken_over && !has_other_holder {
        access::change(host, AccessEdit::Remove, &public, &[])?;
    }
    Ok(())
}

/// Adds a rule, or changes the named options of the one with its pattern.
pub(super) fn change_rule(host: &mut Host, edit: &RuleEdit) -> Result<(), HostError> {
    let HostZone { zone, policy } = find(host, edit.zone_path.as_deref())?;
    let named: ZoneRule = read_options(&edit.options)?;
    if named.is_outside(zone) {
        let prefix = zone.path();
        let message = format!(
            "the rule {} never applies, because all paths of the zone {} begin with {prefix}",
            named.path,
            zone.label()
        );
        let hint = format!("write the whole path, like '{prefix}{}'", named.path.trim_start_matches('/'));
        return Err(HostError::new(HostErrorKind::NoEffect, message).with_hint(hint));
    }
    let old = policy.find_rule(&named).cloned().unwrap_or_default();
    policy.add_rule(merge(&old, &named, &edit.unset)?);
    check_policy(zone, policy).map_err(|error| with_unset_hint(error, &old.to_string()))
}

/// Removes the rule with a pattern.
pub(super) fn remove_rule(host: &mut Host, zone_path: Option<&str>, path: &str) -> Result<(), HostError> {
    let rules = &mut find(host, zone_path)?.policy.rules;
    let index = rules.iter().position(|rule| rule.path == path).ok_or_else(|| {
        let error = HostError::of(ErrorCode::NotFound, format!("there is no rule for {path:?}"));
        error.with_hint("`pop zone rule list ZONE` shows the rules")
    })?;
    rules.remove(index);
    Ok(())
}

/// Returns the zone with a path. Without a path, that is the one for the whole name, or else the only one.
fn find<'a>(host: &'a mut Host, path: Option<&str>) -> Result<&'a mut HostZone, HostError> {
    let prefix = path.map(|path| format!("{}/", path.trim_end_matches('/')));
    let is_wanted = |own: &str| prefix.as_deref().is_none_or(|prefix| prefix == own);
    let zones: Vec<Zone> =
        host.zones.iter().map(|own| own.zone.clone()).filter(|zone| is_wanted(zone.path())).collect();
    let label = format!("{}{}", host.name, path.filter(|path| *path != "/").unwrap_or_default());
    if let Some(other) = host.member_zones.iter().find(|other| zones.is_empty() && is_wanted(&other.path)) {
        return Err(HostError::elsewhere(&format!("the zone {label}"), &other.holder));
    }
    let missing =
        |why: String| HostError::of(ErrorCode::NotFound, why).with_hint("`pop zone list` shows the zones");
    let found = find_zone(&zones, if zones.is_empty() { &label } else { &host.name }).map_err(missing)?;
    let own = host.zones.iter_mut().find(|own| own.zone == *found);
    Ok(own.expect("the list has only zones of the host"))
}

/// Returns the zone that a step changes. One for every host is found without its path.
fn find_edited<'a>(host: &'a Host, edit: &ZoneEdit) -> Result<Option<&'a HostZone>, HostError> {
    let named = Zone::new(&host.name, "http://origin.invalid", edit.path.as_deref(), false);
    let named = named.map_err(HostError::invalid)?;
    let found = host.zones.iter().find(|own| own.zone.label() == named.label());
    let Some(other) = found.filter(|own| edit.path.is_some() && own.zone.path() != named.path()) else {
        return Ok(found);
    };
    let name = &host.name;
    let message =
        format!("the zone {name} already serves {}, and a zone has only one path", other.zone.path());
    Err(HostError::of(ErrorCode::Refused, message).with_hint(format!(
        "give the new zone another name; to replace the old zone, first run `pop zone rm {name}`"
    )))
}

/// Returns the zone after a step with the `named` options.
fn to_changed(
    name: &str,
    edit: &ZoneEdit,
    named: &ZonePolicy,
    old: Option<&HostZone>,
) -> Result<HostZone, HostError> {
    let old_zone = old.map(|old| &old.zone);
    let Some(origin) = edit.origin.as_deref().or(old_zone.map(Zone::origin)) else {
        let place = format!("{name}{}", edit.path.as_deref().unwrap_or_default());
        return Err(HostError::invalid(format!("the new zone {place} needs --origin"))
            .with_hint("to change a zone, write its name and its --path as `pop zone list` shows them"));
    };
    let share = edit.share || (old_zone.is_some_and(Zone::is_shared) && !ends(edit, "share"));
    let zone = Zone::new(name, origin, edit.path.as_deref().or(old_zone.map(Zone::path)), share).map_err(
        |error| {
            let hint = "write https://BUCKET.s3.REGION.amazonaws.com or https://SERVER/BUCKET, and add --s3";
            if origin.starts_with("s3:") {
                HostError::invalid(error).with_hint(hint)
            } else {
                HostError::invalid(error)
            }
        },
    )?;
    let kept = old.map(|old| old.policy.clone()).unwrap_or_default();
    let mut unset = edit.unset.clone();
    unset.retain(|flag| !OTHER_FLAGS.contains(&flag.as_str()));
    let mut policy = merge(&kept, named, &unset)?;
    if let Some(origins) = &edit.fallback_origins {
        policy.fallback_origins.clone_from(origins);
    }
    let new = HostZone { zone, policy };
    if let Some(old) = old.filter(|old| has_other_host(old, &new)) {
        check_secrets(edit, named, old)?;
    }
    check_policy(&new.zone, &new.policy).map_err(|error| with_unset_hint(error, &kept.summary()))?;
    Ok(new)
}

/// Removes the login or the signature for all paths of a zone. Fails if other routes have it from the same entry.
fn end_condition(host: &mut Host, zone: &Zone, condition: Condition) -> Result<(), HostError> {
    let is_only_route = !host.has_site && host.zone_paths().all(|(path, _)| path == zone.path());
    for folder in [zone.path()].into_iter().chain(is_only_route.then_some("/")) {
        let entry = entry_below(folder, condition);
        if host.protection.all().any(|known| known.path == entry.path && condition.is_in(known)) {
            access::change(host, AccessEdit::Remove, &entry, &[])?;
        }
    }
    let rules = AccessRules::of(&host.protection);
    let covering = rules.covering(&format!("{}*", zone.path()));
    let Some(rule) = covering.iter().find(|rule| condition.is_in(&rule.entry)) else { return Ok(()) };
    let path = &rule.entry.path;
    let message =
        format!("{} has its {} from the entry for {path} of its host", zone.label(), condition.flag());
    let removal = removal_command(&host.name, path, condition);
    Err(HostError::of(ErrorCode::Refused, message)
        .with_hint(format!("to end it for all routes, run {removal}")))
}

/// Fails if a mirror would not do what a step expects, or become a proxy for all.
fn check_mirror(
    host: &Host,
    edit: &ZoneEdit,
    new: &HostZone,
    old: Option<&HostZone>,
) -> Result<(), HostError> {
    let name = &host.name;
    if edit.unnamed.is_some_and(|is_served| is_served != new.zone.mirrors_docker_hub()) {
        let message = "the mirror of Docker Hub, and no other, answers pulls that name no registry";
        return Err(HostError::invalid(message).with_hint(format!(
            "leave out --unnamed; for such clients, give the mirror a host of its own: `pop zone add {name} --alias HOST`"
        )));
    }
    let loses_kind = new.policy.kind.is_none() && old.is_some_and(|old| old.policy.kind.is_some());
    if loses_kind && !edit.public && !AccessRules::of(&host.protection).is_private_below(new.zone.path()) {
        let message =
            format!("without its kind, {name} would forward all requests of all clients, also uploads");
        return Err(HostError::new(HostErrorKind::Widens, message)
            .with_hint("add --login, or --public if that is intended"));
    }
    Ok(())
}

/// Fails if an origin on another host would get a secret that was given for an earlier one.
fn check_secrets(edit: &ZoneEdit, named: &ZonePolicy, old: &HostZone) -> Result<(), HostError> {
    let policy = &old.policy;
    let headers = named.headers_for_origin();
    let kept = [
        ("origin-login-file", policy.origin_login_file.is_some() && named.origin_login_file.is_none()),
        ("request-header", policy.headers_for_origin().keys().any(|name| !headers.contains_key(name))),
        (
            "request-headers-file",
            policy.request_headers_file.is_some() && named.request_headers_file.is_none(),
        ),
        ("s3", policy.s3 && !named.s3),
    ];
    let Some((flag, _)) = kept.into_iter().find(|(flag, is_kept)| *is_kept && !ends(edit, flag)) else {
        return Ok(());
    };
    let message = format!("with its --{flag}, {} would send credentials to another host", old.zone.label());
    Err(HostError::new(HostErrorKind::Widens, message)
        .with_hint(format!("give `pop zone add` the new origin with --{flag} again, or with --unset {flag}")))
}

/// Returns whether the first origin of a zone has moved to another host, or a further one is on a host that had none.
fn has_other_host(old: &HostZone, new: &HostZone) -> bool {
    let host = |url: &str| {
        let server = server_of(url);
        server.trim_end_matches(char::is_numeric).strip_suffix(':').unwrap_or(&server).to_owned()
    };
    let known: Vec<_> =
        old.policy.fallback_origins.iter().map(|url| host(url)).chain([host(old.zone.origin())]).collect();
    host(new.zone.origin()) != host(old.zone.origin())
        || new.policy.fallback_origins.iter().any(|url| !known.contains(&host(url)))
}

fn check_policy(zone: &Zone, policy: &ZonePolicy) -> Result<(), HostError> {
    ZonePolicies::default().set(&zone.label(), policy.clone()).map_err(HostError::invalid)
}

/// Returns the entry with a login or a signature for all paths with a prefix.
fn entry_below(prefix: &str, condition: Condition) -> AccessEntry {
    let is_signed = condition == Condition::Signed;
    AccessEntry { login: !is_signed, signed: is_signed, ..AccessEntry::login_below(prefix) }
}

fn ends(edit: &ZoneEdit, flag: &str) -> bool {
    edit.unset.iter().any(|name| name == flag)
}
