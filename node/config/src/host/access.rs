//! The step that changes the entries of a host for one path.

use std::collections::BTreeSet;

use pop_rpc::{AccessEdit, AccessEntry, ErrorCode, HIDDEN_PASSWORD, HostChange};
use pop_web_rules::{AccessRules, Condition, Protection, Source};

use super::error::{HostError, HostErrorKind, quoted};
use super::{Host, added_entries, effect};

/// The pattern of all paths.
const ALL_PATHS: &str = "/*";

/// Changes the entries of a path in each source that this node can write. `changes` are the steps beside this one.
pub(super) fn change(
    host: &mut Host,
    edit: AccessEdit,
    entry: &AccessEntry,
    changes: &[HostChange],
) -> Result<(), HostError> {
    let before = host.protection.clone();
    if before.is_unreadable {
        check_replaces_unreadable(host, edit, entry)?;
        host.protection.is_unreadable = false;
    }
    let known = host.protection.clone();
    // What it removes may be among the unreadable entries.
    let is_done =
        before.is_unreadable && edit == AccessEdit::Remove && holders(&known, edit, entry).is_empty();
    if !is_done {
        let sources = choose_sources(host, edit, entry)?;
        host.protection.edit(edit, &sources, entry)?;
        if edit != AccessEdit::Remove && !entry.public {
            replace_copied_password(host, &known, &sources, entry);
        }
    }
    let is_named = |condition| effect::is_named(condition, edit, entry);
    effect::check_openings(&host.name, &known, &host.protection, is_named)?;
    let has_secret = |other: &AccessEntry| {
        other.path == entry.path && !other.public && (other.password.is_some() || other.signed)
    };
    let is_swapped = added_entries(changes).any(has_secret) && host.protection.all().any(has_secret);
    // Previews follow a further network, another password, and signed URLs in its place. They keep all else, so that a launch
    // publishes no draft.
    let goes_on = |condition: Condition| {
        if edit == AccessEdit::Remove {
            is_swapped && matches!(condition, Condition::Password | Condition::Signed)
        } else {
            !entry.public && condition.is_in(entry)
        }
    };
    let [old, new] = [&before, &host.protection].map(|site| site.for_preview(&host.all_previews));
    for own in host.previews.values_mut() {
        old.keep_for_preview(&new, own, goes_on);
    }
    Ok(())
}

/// Gives a new password to the entries that have a copy of the old one: public paths from the upgrade, and previews. Only
/// a copy has the same salt.
fn replace_copied_password(host: &mut Host, before: &Protection, sources: &[Source], new: &AccessEntry) {
    let replaced =
        before.entries.iter().filter(|known| known.entry.path == new.path && sources.contains(&known.source));
    let old: Vec<&str> = replaced.filter_map(|known| known.entry.password.as_deref()).collect();
    let is_copy = |hash: &str| new.password.is_some() && hash != HIDDEN_PASSWORD && old.contains(&hash);
    let of_host = host.protection.entries.iter_mut().filter(|known| sources.contains(&known.source));
    for entry in of_host.map(|known| &mut known.entry).chain(host.previews.values_mut().flatten()) {
        if entry.password.as_deref().is_some_and(is_copy) {
            entry.password.clone_from(&new.password);
        }
    }
}

/// Moves the entries of the settings to the records, apart from those that only this node can hold. They all stay if a
/// public path of one source would open the other.
pub(super) fn share_settings(host: &mut Host) {
    if host.shared_refusal.is_some() {
        return;
    }
    let stays = |entry: &AccessEntry| {
        entry.forward_auth.is_some() || entry.password.as_deref() == Some(HIDDEN_PASSWORD)
    };
    let rules = AccessRules::of(&host.protection);
    let lifts_staying = |entry: &AccessEntry| {
        entry.public
            && rules
                .liftable_at(&entry.path)
                .iter()
                .any(|rule| rule.source == Source::Settings && stays(&rule.entry))
    };
    let shared = host.protection.of(&Source::Shared);
    let mut moved = host.protection.of(&Source::Settings);
    moved.retain(|entry| !stays(entry) && !shared.contains(entry));
    let mut next = host.protection.clone();
    next.entries.retain(|known| {
        known.source != Source::Settings || stays(&known.entry) || lifts_staying(&known.entry)
    });
    next.add(Source::Shared, moved);
    if rules.openings(&AccessRules::of(&next)).is_empty() {
        host.protection = next;
    }
}

/// Fails unless a step says who can read all paths of a host whose entries are unknown.
fn check_replaces_unreadable(host: &Host, edit: AccessEdit, entry: &AccessEntry) -> Result<(), HostError> {
    let removes_all = edit == AccessEdit::Remove && !entry.has_conditions();
    if entry.path == ALL_PATHS && (entry.makes_private() || removes_all) {
        return Ok(());
    }
    let message = format!("the entries of {} are lost or unreadable, so it admits nobody", host.name);
    let name = quoted(&host.name);
    Err(HostError::new(HostErrorKind::Widens, message).with_hint(format!(
        "first close all paths, as with `pop access add {name} '/*' --login`, or open them with `pop access rm {name} '/*'`"
    )))
}

/// Returns the sources that a step changes.
fn choose_sources(host: &Host, edit: AccessEdit, entry: &AccessEntry) -> Result<Vec<Source>, HostError> {
    let mut sources = Vec::new();
    let mut refusal = None;
    for source in holders(&host.protection, edit, entry) {
        match check_writable(host, &source, edit, &entry.path) {
            Ok(()) => sources.push(source),
            Err(error) if needs_source(&host.protection, &source, edit, entry) => refusal = Some(error),
            Err(_) => {}
        }
    }
    // Two members with the same entry in their settings must be able to end it one after the other.
    if let Some(error) = refusal.filter(|_| !sources.contains(&Source::Settings)) {
        return Err(error);
    }
    if edit == AccessEdit::Remove {
        if sources.is_empty() {
            // The error then says what the entries of the path lack.
            sources.extend(host.protection.entries.iter().map(|known| known.source.clone()));
        }
    } else if entry.forward_auth.is_some() {
        if let Some(other) = host.member_zones.first().filter(|_| host.zones.is_empty()) {
            return Err(HostError::elsewhere(&format!("the zone {}", host.name), &other.holder));
        }
        sources.retain(|source| *source != Source::Settings);
        sources.push(Source::Settings);
    } else if sources.is_empty() {
        sources.push(source_of_new_path(host, entry)?);
    }
    Ok(sources)
}

/// Returns the sources that have what a step changes: its path, the conditions that it removes, or entries that it lifts.
fn holders(protection: &Protection, edit: AccessEdit, entry: &AccessEntry) -> BTreeSet<Source> {
    let is_changed = |known: &AccessEntry| match edit {
        AccessEdit::Add => !entry.public,
        AccessEdit::Replace => true,
        AccessEdit::Remove => effect::is_removed_from(entry, known),
    };
    let with_path =
        protection.entries.iter().filter(|known| known.entry.path == entry.path && is_changed(&known.entry));
    let mut sources: BTreeSet<_> = with_path.map(|known| known.source.clone()).collect();
    if entry.public && edit != AccessEdit::Remove {
        let rules = AccessRules::of(protection);
        sources.extend(rules.liftable_at(&entry.path).iter().map(|rule| rule.source.clone()));
    }
    sources
}

/// Returns whether a step is without its effect unless a source changes too. An addition that closes needs only one source.
fn needs_source(protection: &Protection, source: &Source, edit: AccessEdit, entry: &AccessEntry) -> bool {
    if edit != AccessEdit::Add {
        return true;
    }
    let is_closed = |rules: AccessRules| {
        rules.covering(&entry.path).iter().any(|rule| rule.source == *source && rule.entry.makes_private())
    };
    entry.public && is_closed(AccessRules::of(protection))
}

fn check_writable(host: &Host, source: &Source, edit: AccessEdit, path: &str) -> Result<(), HostError> {
    if let Some(member) = host.holder_of(source) {
        return Err(HostError::elsewhere(&format!("an entry of {} for {path}", host.name), member));
    }
    if matches!(source, Source::Member(_)) && edit != AccessEdit::Remove {
        let message = format!("an entry of {} for {path} is left from the settings of a member", host.name);
        let hint = "add an entry in its place, and remove it with `pop access rm`";
        return Err(HostError::of(ErrorCode::Refused, message).with_hint(hint));
    }
    let refusal = if *source == Source::Settings { &host.settings_refusal } else { &host.shared_refusal };
    refusal.clone().map_or(Ok(()), |error| Err(error.into()))
}

/// A host without a route may get a site at another member, so its entries are shared.
fn source_of_new_path(host: &Host, entry: &AccessEntry) -> Result<Source, HostError> {
    let awaits_password =
        |known: &AccessEntry| known.path == entry.path && known.password.as_deref() == Some(HIDDEN_PASSWORD);
    // Exported settings have no hash, and often cannot be changed.
    let fills_placeholder = entry.password.is_some() && host.protection.all().any(awaits_password);
    // A protection must not wait for a file that is broken, waits for a restart, or is never written.
    if !host.is_shared() && !host.zones.is_empty() && !fills_placeholder && host.settings_refusal.is_none() {
        return Ok(Source::Settings);
    }
    let Some(refusal) = &host.shared_refusal else { return Ok(Source::Shared) };
    let is_in_settings =
        !host.zones.is_empty() || host.folder.is_some() || !host.protection.of(&Source::Settings).is_empty();
    if is_in_settings { Ok(Source::Settings) } else { Err(refusal.clone().into()) }
}
