//! The changes of a whole host: its rename and its removal. Its entries end last, when no route has the name any more.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::OpenedMark;
use pop_config::host::Host;
use pop_rpc::{ErrorCode, HostChange};
use pop_trade::record_error;
use pop_web_rules::{ALL_PREVIEWS, AccessRules, Protection, Source, without_auth_url};

use super::order::SaveError;
use super::{Plan, former_names};
use crate::hosts::{self, Target, model, undeclared};
use crate::node::NodeState;

/// Protects the new name, moves the zones with `settings`, and then the site and the users.
pub(super) async fn rename(
    node: &NodeState,
    plan: &Plan,
    settings: impl Future<Output = Result<(), SaveError>>,
) -> Result<()> {
    let old = &plan.before.name;
    let new = &plan.after.name;
    check_free(node, &plan.before, new)?;
    check_no_preview_table(node, old, new)?;
    // The host would get the restrictions on which that zone relies.
    if node.hosts.is_former_name(new) && !node.hosts.former_names(old).contains(new) {
        check_no_zone_holder(node, new).await?;
    }
    if plan.before.is_shared() || model::has_recorded_entries(node, old) {
        check_nothing_stays(node, old).await?;
        undeclared::check_rename(node, old, new).await?;
    }
    if plan.before.has_site {
        crate::protection::convert(&node.hosts, &node.records, old).await?;
    }
    let was_protected = !node.hosts.access(new).protection.is_empty();
    let names = own_names(node, old);
    if plan.before.shared_refusal.is_none() {
        copy_entries(node, &names, old, new).await?;
    }
    if let Err(SaveError { error, is_undone }) = settings.await {
        if is_undone && !was_protected && plan.before.shared_refusal.is_none() {
            for name in &names {
                node.hosts.remove(&with_name(name, old, new)).await.map_err(record_error)?;
            }
        }
        return Err(error);
    }
    finish(node, old, new).await
}

/// Completes a rename that was interrupted after the settings. Returns `None` for any other change.
pub(super) async fn resume(node: &NodeState, name: &str, changes: &[HostChange]) -> Result<Option<Plan>> {
    let [HostChange::Rename { to, .. }] = changes else { return Ok(None) };
    let [old, new] = [name, to.as_str()].map(|text| Target::literal(text).host);
    let _lock = node.host_locks.lock(&old).await;
    if old == new || !has_moved_entries(node, &old, &new) {
        return Ok(None);
    }
    if has_only_site_left(node, &old, &new) {
        check_nothing_stays(node, &old).await?;
        undeclared::check_rename(node, &old, &new).await?;
        node.sites.check_rename(&old, &new)?;
        let mut previews = own_names(node, &old);
        previews.retain(|name| *name != old);
        copy_entries(node, &previews, &old, &new).await?;
    } else if Target::find(node, &old) != Target::literal(&new) || !hosts::has_protection(node, &old) {
        return Ok(None);
    }
    finish(node, &old, &new).await?;
    let after = Host { has_site: node.sites.is_site(&new), name: new, ..Host::default() };
    Ok(Some(Plan { before: after.clone(), after }))
}

/// Returns whether the new name refuses all visitors that the old one refuses.
fn has_moved_entries(node: &NodeState, old: &str, new: &str) -> bool {
    let [before, after] = [old, new].map(|name| {
        let mut protection = node.hosts.access(name).distinct.clone();
        protection.entries.iter_mut().for_each(|known| known.entry = without_auth_url(&known.entry));
        AccessRules::of(&protection)
    });
    !before.is_closed() && before.openings(&after).is_empty()
}

/// Returns whether the table of a host in the settings has the new name, and its site still has the old one.
fn has_only_site_left(node: &NodeState, old: &str, new: &str) -> bool {
    let [before, after] = [old, new].map(|name| Host::from_config(&node.settings.borrow(), name));
    let own = Source::Member(node.roster.own_id().to_string());
    let has_moved_table = if after.zones.is_empty() {
        !after.protection.is_empty() && !node.hosts.access(old).distinct.of(&own).is_empty()
    } else {
        after.zones.iter().all(|own| own.policy.aliases.iter().any(|alias| alias == old))
    };
    has_moved_table
        && before.zones.is_empty()
        && node.sites.is_site(old)
        && !node.sites.is_site(new)
        && node.users.names(new).is_empty()
        && node.cluster_zones.published(Some(old)).is_empty()
}

/// Gives the recorded entries of some `names` of a host to those that they get by its rename.
async fn copy_entries(node: &NodeState, names: &[String], old: &str, new: &str) -> Result<()> {
    for name in names {
        let access = node.hosts.access(name);
        let mut recorded = Protection { is_unreadable: false, ..access.distinct.clone() };
        recorded.entries.retain(|known| known.source != Source::Settings);
        let mark = if access.is_opened() { OpenedMark::Always } else { OpenedMark::Never };
        let renamed = with_name(name, old, new);
        former_names::separate(node, &renamed, false).await?;
        node.hosts.store(&renamed, &Protection::default(), &recorded, mark).await.map_err(record_error)?;
    }
    Ok(())
}

/// Removes the zones with `settings`, and then the site, the users and the entries.
pub(super) async fn remove(
    node: &NodeState,
    plan: &Plan,
    settings: impl Future<Output = Result<(), SaveError>>,
) -> Result<()> {
    let name = &plan.before.name;
    if plan.before.zones.is_empty() {
        check_no_other_zone(node, name).await?;
    }
    former_names::separate_used(node, name).await?;
    settings.await.map_err(|failed| failed.error)?;
    if node.sites.is_site(name) {
        node.sites.remove(name).await?;
    }
    node.users.remove(name, None).await?;
    for own in own_names(node, name) {
        node.hosts.remove(&own).await.map_err(record_error)?;
    }
    Ok(())
}

/// Fails if a connected member has a local zone with the name that relies on its entries or users. Cancel safe.
async fn check_no_zone_holder(node: &NodeState, name: &str) -> Result<()> {
    let holders = model::find_zone_holders(node, name).await;
    let Some(member) = holders.first() else { return Ok(()) };
    let message = format!("the zone {name} is in the settings of {member}");
    Err(ApiError::new(ErrorCode::Refused, message).with_hint(
        "run the command there; if several members have one, first remove the others with `pop zone rm`",
    ))
}

/// Fails if another member has a local zone with the name, which would stay. Cancel safe.
async fn check_no_other_zone(node: &NodeState, name: &str) -> Result<()> {
    check_no_zone_holder(node, name).await?;
    if node.users.has_private(name) {
        let message = format!("{name} has users that belong to a local zone of another member");
        return Err(ApiError::new(ErrorCode::Refused, message)
            .with_hint("run the command there, or first remove them with `pop access user rm`"));
    }
    Ok(())
}

/// Moves the site and the users, and records the rename unless only this node knows the host.
async fn finish(node: &NodeState, old: &str, new: &str) -> Result<()> {
    if node.sites.is_site(old) {
        node.hosts.declare_site(new).await.map_err(record_error)?;
        node.sites.rename(old, new).await?;
    }
    node.users.rename(old, new).await?;
    if model::is_shared(node, new) || model::has_recorded_entries(node, old) {
        let previews = node.sites.previews_of(new).into_iter().map(|name| with_name(&name, new, old));
        let names: BTreeSet<_> = previews.chain(own_names(node, old)).collect();
        for name in names {
            node.hosts.rename(&name, &with_name(&name, old, new)).await.map_err(record_error)?;
        }
    }
    Ok(())
}

/// Fails unless every member says that it has no local zone of the host. Cancel safe.
///
/// Such a zone would keep the old name, lose its users, and open with the renamed host. The changes of an absent member would
/// not move either.
async fn check_nothing_stays(node: &NodeState, name: &str) -> Result<()> {
    let absent = node.roster.members().into_iter().find(|member| !member.is_own && !member.is_reachable);
    if let Some(member) = absent.map(|absent| absent.profile.name) {
        let message = format!("member {member} is not connected, and what it has of {name} would not move");
        return Err(ApiError::new(ErrorCode::Refused, message).with_hint(format!(
            "repeat the command when it is back; if it is permanently offline, run `pop cluster remove {member}`"
        )));
    }
    if !model::may_have_other_zone(node, name).await {
        return Ok(());
    }
    check_no_zone_holder(node, name).await?;
    let message = format!("a member has not answered whether it has a zone of {name}");
    Err(ApiError::new(ErrorCode::Refused, message)
        .with_hint("check the members with `pop cluster`, and repeat the command"))
}

/// Fails if the settings have entries for previews of a host, and lack them for the new name. They would not move.
fn check_no_preview_table(node: &NodeState, old: &str, new: &str) -> Result<()> {
    let in_settings = |name: &str| node.hosts.access(name).distinct.of(&Source::Settings);
    let stays = |name: &String| {
        name != old && !in_settings(name).is_empty() && in_settings(&with_name(name, old, new)).is_empty()
    };
    let Some(name) = own_names(node, old).into_iter().find(stays) else { return Ok(()) };
    let error = ApiError::new(ErrorCode::Refused, format!("the settings have entries for {name}"));
    Err(error
        .with_hint(format!("first copy its table to {}, and run `pop reload`", with_name(&name, old, new))))
}

/// Fails if the records have a route or users under the new name of a host.
fn check_free(node: &NodeState, host: &Host, new: &str) -> Result<()> {
    let owner = Target::find(node, new);
    let is_taken = hosts::has_routes(node, new)
        || owner.preview.is_some()
        || (owner.host != new && owner.host != host.name)
        || !node.users.names(new).is_empty();
    if is_taken {
        let error = ApiError::new(ErrorCode::Refused, format!("{new} is already a name of another host"));
        return Err(error.with_hint(format!("`pop host {new}` shows it, and `pop host rm` removes it")));
    }
    if host.has_site {
        node.sites.check_rename(&host.name, &node.free_site_name(new)?)?;
    }
    Ok(())
}

/// Returns the names of the previews of a host that have records, also of those that have ended, and then its own.
fn own_names(node: &NodeState, host: &str) -> Vec<String> {
    let mut names = node.hosts.protected_names();
    let is_own = |name: &str| pop_sites::site_of(name).or(name.strip_prefix(ALL_PREVIEWS)) == Some(host);
    names.retain(|name| is_own(name) && !hosts::has_routes(node, name));
    names.extend(node.sites.previews_of(host));
    names.into_iter().chain([host.to_owned()]).collect()
}

/// Returns the name that a host or one of its previews has after a rename.
fn with_name(name: &str, old: &str, new: &str) -> String {
    format!("{}{new}", name.strip_suffix(old).unwrap_or_default())
}
