//! The checks of a change that need the node, and the warnings after it.

use pop_api_error::{ApiError, Result};
use pop_config::host::{Host, HostZone};
use pop_config::{Config, MirrorKind, UnservedJob, Zone, check_secret_file, is_only_for_users, matches_glob};
use pop_rpc::{AccessEdit, AccessEntry, ErrorCode, HostChange, MirroredItem, ZoneEdit};
use pop_web_rules::{AccessRule, AccessRules};
use pop_zones::separates_repositories;

use super::{Plan, Request};
use crate::access::findings::{self, to_warning};
use crate::access::needed_files::NeededFile;
use crate::hosts::list::published_roots;
use crate::hosts::takeover::{self, HostRoute};
use crate::maintenance;
use crate::node::NodeState;

/// The settings under which a pin of a mirror was stored.
#[derive(PartialEq)]
struct PinTerms<'a> {
    zone: &'a Zone,
    kind: Option<MirrorKind>,
    is_for_cluster: bool,
    is_private: bool,
    separates_repositories: bool,
}

/// Checks the settings after a change. `known` are the jobs that had no clients before.
pub(super) fn check_settings(config: &Config, known: &[UnservedJob], plan: &Plan) -> Result<()> {
    // Removals can repair a file step by step.
    if plan.after.zones.len() < plan.before.zones.len() {
        return Ok(());
    }
    let entries: Vec<AccessEntry> = plan.after.protection.all().cloned().collect();
    let mut jobs = config.jobs_without_clients();
    jobs.retain(|job| !known.contains(job));
    for own in plan.after.zones.iter().filter(|own| is_only_for_users(&own.zone, &entries)) {
        jobs.retain(|job| *job != UnservedJob::Mirror(own.zone.label()));
    }
    if let Some(job) = jobs.first() {
        return Err(ApiError::new(ErrorCode::Usage, format!("{job} would have no clients"))
            .with_hint(job.next_step()));
    }
    config.check_hosts().map_err(|error| ApiError::of(ErrorCode::Usage, &error))
}

/// Checks the zones that a change adds, changes or removes. Cancel safe.
pub(super) async fn check_zones(node: &NodeState, request: &Request, plan: &Plan) -> Result<()> {
    let Plan { before, after } = plan;
    let is_exclusive =
        request.changes.iter().any(|change| matches!(change, HostChange::Zone(edit) if edit.exclusive));
    let names_zone = request.changes.iter().any(|change| matches!(change, HostChange::Zone(_)));
    let changed: Vec<HostZone> =
        after.zones.iter().filter(|own| !before.zones.contains(own)).cloned().collect();
    for own in changed {
        if own.policy.cluster && before.shared_refusal.is_some() {
            let message = "this member only serves, so it cannot publish a zone for the cluster";
            return Err(ApiError::new(ErrorCode::Refused, message).with_hint(
                "run the command on a member with all rights, or give `pop zone add` --unset cluster instead of --cluster",
            ));
        }
        if names_zone {
            check_names(node, before, &own, is_exclusive)?;
            let checked = node.pool.run(move || check_secret_file(&own.zone, &own.policy)).await?;
            checked.map_err(|why| ApiError::new(ErrorCode::BadInput, why))?;
        }
    }
    let is_told = |change: &HostChange| {
        matches!(
            change,
            HostChange::Zone(ZoneEdit { take_over: true, .. }) | HostChange::Rename { take_over: true, .. }
        )
    };
    let known = HostRoute::of_host(before);
    let mut new = HostRoute::of_host(after);
    new.retain(|route| !known.contains(route) && !request.changes.iter().any(is_told));
    takeover::check(node, &new)
}

/// Fails if a gateway of the host would refuse all visitors, because it cannot check a new country or signature, or would
/// lose a pin. Cancel safe.
pub(super) async fn check_entries(node: &NodeState, request: &Request, plan: &Plan) -> Result<()> {
    let mut has_countries = false;
    let mut is_signed = false;
    for change in &request.changes {
        if let HostChange::Access { edit: AccessEdit::Add | AccessEdit::Replace, entry } = change {
            let rules = AccessRules::new(std::slice::from_ref(entry)).unwrap_or_default();
            has_countries |= rules.all().iter().any(AccessRule::has_countries);
            is_signed |= entry.signed;
        } else if let HostChange::Zone(edit) = change {
            is_signed |= edit.options.get("signed").is_some_and(|value| *value == true);
        }
    }
    if is_signed && !plan.after.zones.is_empty() && node.settings.borrow().signing_key_file.is_none() {
        return Err(ApiError::new(ErrorCode::Refused, "this node has no key for signed URLs").with_hint(
            "run `(umask 077; openssl rand -hex 32 > ~/signing.key)`, and then `pop config set signing_key_file ~/signing.key`",
        ));
    }
    let is_shared = plan.after.is_shared() || !plan.after.has_routes();
    for (file, is_needed) in [(NeededFile::Countries, has_countries), (NeededFile::SigningKeys, is_signed)] {
        if is_needed {
            file.check(node, is_shared).await?;
        }
    }
    check_pins(node, plan).await
}

/// Returns what the owner should know about a changed host. Cancel safe.
pub(super) async fn warnings(node: &NodeState, plan: &Plan) -> Vec<String> {
    let Plan { before, after } = plan;
    let name = &after.name;
    let mut findings = findings::of_host(node, name).await;
    let changes_zones = before.zones != after.zones;
    if changes_zones && after.has_site {
        let zones = crate::sites::zone_paths(&node.zones.claims(), name);
        findings.extend(node.sites.hidden_folders(name, zones).await);
    }
    // A zone for every host comes before each site.
    if changes_zones && after.zones.iter().any(|own| own.zone.host().is_none()) {
        let hidden = crate::sites::check_hidden_folders(node).await.into_iter();
        findings.extend(hidden.filter(|found| found.subjects.contains(name)));
    }
    if changes_zones && !after.member_zones.is_empty() {
        let is_own = |subject: &String| subject.split('/').next() == Some(name.as_str());
        let conflicts = node.cluster_zones.holder_conflicts().into_iter();
        findings.extend(conflicts.filter(|found| found.subjects.iter().any(is_own)));
    }
    if changes_zones {
        findings.extend(
            after.zones.iter().flat_map(|own| maintenance::findings_of(node, &own.zone.label(), &own.policy)),
        );
    }
    let mut warnings: Vec<String> = findings.iter().map(to_warning).collect();
    if after.has_site && before.protection != after.protection {
        warnings.extend(published_warning(node, name).await);
    }
    if !after.has_routes() && after.protection.is_empty() && !node.users.of_other_members(name).is_empty() {
        warnings.push(format!(
            "{name} keeps the users that another member has added; `pop access user rm` removes one"
        ));
    }
    warnings
}

/// Names the versions of a private site that this node has published. Cancel safe.
pub(super) async fn published_warning(node: &NodeState, site: &str) -> Option<String> {
    if !node.hosts.access(site).is_private() || published_roots(node, site).await.is_empty() {
        return None;
    }
    // A name that follows the site has pinned its root. If that pin stays, the warning names it.
    node.sites.on_privacy_change();
    let _ = crate::publication::update_name_pins(node, |_| false).await;
    let roots: Vec<_> = published_roots(node, site).await.iter().map(ToString::to_string).collect();
    (!roots.is_empty()).then(|| {
        format!(
            "everyone can still read these versions of {site} by their CIDs, because this node has published them: {}; `pop unpin ROOT` ends a pin, and `pop site rm {site} VERSION` any other publication",
            roots.join(", ")
        )
    })
}

/// Fails if a zone for a whole name gets a name that a site has, or with `is_exclusive` one that another member serves.
fn check_names(node: &NodeState, before: &Host, new: &HostZone, is_exclusive: bool) -> Result<()> {
    if new.zone.path() != "/" || new.policy.is_registry() {
        return Ok(());
    }
    let old = before.zones.iter().find(|old| old.zone.path() == "/");
    let mut names: Vec<&str> = new.policy.aliases.iter().map(String::as_str).collect();
    names.retain(|alias| old.is_none_or(|old| !old.policy.aliases.iter().any(|known| known == alias)));
    names.extend(old.is_none().then_some(new.zone.name()));
    if let Some(name) =
        names.iter().find(|name| node.sites.is_site(name) || node.sites.alias_target(name).is_some())
    {
        let error = ApiError::new(ErrorCode::Usage, format!("{name} is the name of a site"));
        return Err(
            error.with_hint("remove the site with `pop site rm`, or cache only a part of it with --path")
        );
    }
    let name = new.zone.name();
    let of_members =
        if new.policy.cluster { node.cluster_zones.published_aliases() } else { Default::default() };
    let owner = |alias: &&str| {
        of_members.get(*alias).filter(|zone| *alias != name && *zone != name && !zone.contains('/'))
    };
    if let Some((alias, zone)) = names.iter().find_map(|alias| Some((alias, owner(alias)?))) {
        let error = ApiError::new(ErrorCode::Refused, format!("{alias} is an alias of the zone {zone}"));
        return Err(error.with_hint(format!("remove it first on its holder; `pop host {zone}` names that")));
    }
    if (is_exclusive || new.policy.cluster) && old.is_none_or(|old| !old.policy.cluster) {
        let holder = before.member_zones.iter().find(|other| is_exclusive && other.path == "/");
        let holder = holder.map(|other| other.holder.clone());
        let zone =
            || node.cluster_zones.published_aliases().remove(name).filter(|label| !label.contains('/'));
        if let Some(place) = holder.or_else(|| Some(format!("the zone {} of another member", zone()?))) {
            let error = ApiError::new(ErrorCode::Refused, format!("the cluster serves {name} from {place}"));
            return Err(
                error.with_hint(format!("choose another name, or first run `pop zone rm {name}` there"))
            );
        }
    }
    Ok(())
}

/// Fails if a change would drop a pinned image or model. A place without internet could not fetch it again. Cancel safe.
async fn check_pins(node: &NodeState, plan: &Plan) -> Result<()> {
    let Plan { before, after } = plan;
    let mut published = node.cluster_zones.published(Some(&before.name));
    published.retain(|found| before.zones.iter().all(|own| own.zone.label() != found.zone.label()));
    let of_others: Vec<_> =
        published.into_iter().map(|found| HostZone { zone: found.zone, policy: found.policy }).collect();
    if before.zones.iter().chain(&of_others).all(|known| known.policy.kind.is_none()) {
        return Ok(());
    }
    let mut pins = crate::zones::mirrors::pins(node).await?;
    pins.retain(|pin| {
        let [old, new] = [before, after].map(|host| pin_terms(pin, host, &of_others));
        pin.complete && old.is_some() && old != new
    });
    if pins.is_empty() {
        return Ok(());
    }
    let full_name = |pin: &MirroredItem| {
        pin.member.as_ref().map_or_else(|| pin.name.clone(), |member| format!("{} at {member}", pin.name))
    };
    let names: Vec<_> = pins.iter().map(full_name).collect();
    let message = format!("this change would drop the pinned {}", names.join(", "));
    Err(ApiError::new(ErrorCode::Refused, message)
        .with_hint("run `pop mirror unpin NAME` first; pinning it again needs the origin"))
}

fn pin_terms<'a>(pin: &MirroredItem, host: &'a Host, of_others: &'a [HostZone]) -> Option<PinTerms<'a>> {
    let HostZone { zone, policy } =
        host.zones.iter().chain(of_others).find(|own| own.zone.label() == pin.mirror)?;
    let repository = pin.repository.to_lowercase();
    Some(PinTerms {
        zone,
        kind: policy.kind,
        is_for_cluster: policy.cluster,
        separates_repositories: separates_repositories(zone, host.protection.all()),
        is_private: policy
            .private_repositories
            .iter()
            .any(|pattern| matches_glob(&pattern.to_lowercase(), &repository)),
    })
}
