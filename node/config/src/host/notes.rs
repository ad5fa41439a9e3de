//! What an accepted change leaves closed or unserved.

use pop_rpc::{AccessEdit, AccessEntry, HostChange};
use pop_web_rules::{AUTH_AT_HOLDER, AccessRule, AccessRules, Condition};

use super::error::quoted;
use super::{Host, added_entries, effect};

/// The number of previews that a note names.
const MAX_PREVIEWS: usize = 3;

/// Returns what the owner should know about a change that [`apply`](super::apply) has accepted.
pub fn notes(before: &Host, after: &Host, changes: &[HostChange]) -> Vec<String> {
    let name = &after.name;
    let mut notes = Vec::new();
    if !after.has_routes() && !after.is_for_previews() && !after.protection.is_empty() {
        let removal = format!("`pop host rm {}`", quoted(name));
        notes.push(format!(
            "{name} has no route; its entries and users apply to the next one, until {removal}"
        ));
    }
    let is_for_preview = before.protection == after.protection && before.previews != after.previews;
    notes.extend(zone_without_own_secret(before, after).filter(|_| is_for_preview));
    if is_for_preview || before.name != after.name {
        return notes;
    }
    notes.extend(kept_by_previews(before, after));
    notes.extend(added_entries(changes).filter_map(|entry| other_secrets_of_previews(after, entry)));
    let rules = AccessRules::of(&after.protection);
    notes.extend(earlier_exemptions(before, &rules));
    for entry in added_entries(changes).filter(|entry| entry.public) {
        let is_named = |rule: &AccessRule| rule.entry.path == entry.path && entry.makes_private();
        let closing = rules
            .covering(&entry.path)
            .into_iter()
            .filter(|rule| rule.entry.makes_private() && !is_named(rule));
        notes.extend(closing.map(|rule| still_applies(after, rule, &entry.path)));
    }
    for entry in added_entries(changes) {
        let covering = rules.covering(&entry.path).into_iter();
        let locking = covering.filter(|rule| rule.first_locked_out(&entry.allow).is_some());
        notes.extend(locking.map(|rule| still_applies(after, rule, &entry.path)));
    }
    for change in changes {
        let HostChange::Access { edit: AccessEdit::Remove, entry } = change else { continue };
        let is_left = |known: &AccessEntry| known.path == entry.path && effect::is_removed_from(entry, known);
        let is_foreign =
            |rule: &AccessRule| after.shared_refusal.is_some() || after.holder_of(&rule.source).is_some();
        let left = rules.all().iter().filter(|rule| is_foreign(rule) && is_left(&rule.entry));
        notes.extend(left.map(|rule| still_applies(after, rule, &entry.path)));
    }
    notes
}

/// Returns a note for each public path that a host has had, and that lifts a new condition.
fn earlier_exemptions(before: &Host, rules: &AccessRules) -> Vec<String> {
    let had = |path: &str, test: &dyn Fn(&AccessEntry) -> bool| {
        before.protection.all().any(|old| old.path == path && test(old))
    };
    let is_new = |entry: &AccessEntry| {
        let mut closing = Condition::ALL.into_iter().filter(|condition| *condition != Condition::Deny);
        closing.any(|condition| condition.is_in(entry) && !had(&entry.path, &|old| condition.is_in(old)))
    };
    let mut notes = Vec::new();
    for public in
        rules.all().iter().filter(|rule| rule.entry.public && had(&rule.entry.path, &|old| old.public))
    {
        let path = &public.entry.path;
        if rules.liftable_at(path).iter().any(|wider| wider.source == public.source && is_new(&wider.entry)) {
            let removal = format!("`pop access rm {} '{path}' --public`", quoted(&before.name));
            notes.push(format!(
                "{path} is public, so the new condition does not apply there; {removal} ends that"
            ));
        }
    }
    notes
}

fn kept_by_previews(before: &Host, after: &Host) -> Option<String> {
    let shown =
        |own: &[AccessEntry]| -> Vec<_> { own.iter().map(AccessEntry::with_hidden_password).collect() };
    let has_grown = |preview: &str, own: &[AccessEntry]| {
        before.previews.get(preview).is_none_or(|old| shown(old) != shown(own))
    };
    about_previews(after, "the previews keep this protection as their own", has_grown)
}

/// Returns a note if a preview gets a password of its own, and a zone of its site still needs that of the site.
fn zone_without_own_secret(before: &Host, after: &Host) -> Option<String> {
    let has_password = |entries: &[AccessEntry]| entries.iter().any(|entry| entry.password.is_some());
    let is_new = |name: &String| before.previews.get(name).is_none_or(|own| !has_password(own));
    let (preview, _) = after.previews.iter().find(|(name, own)| has_password(own) && is_new(name))?;
    let rules = AccessRules::of(&after.protection);
    let needs_site =
        |path: &&str| rules.covering(&format!("{path}*")).iter().any(|rule| rule.entry.password.is_some());
    let path = after.zone_paths().map(|(path, _)| path).find(needs_site)?;
    Some(format!(
        "{preview}{path} needs the password of the site; `pop access add {preview} '{path}*' --public --password-file FILE` lets that of the preview open it"
    ))
}

/// Returns a note on the previews that a new password or signature does not reach, because they have their own.
fn other_secrets_of_previews(host: &Host, added: &AccessEntry) -> Option<String> {
    if added.public || !(added.password.is_some() || added.signed) {
        return None;
    }
    let is_other = |own: &AccessEntry| {
        (own.password.is_some() && own.password != added.password) || (own.signed && !added.signed)
    };
    about_previews(host, "an earlier password or signed URLs still open these previews", |_, own| {
        own.iter().any(is_other)
    })
}

fn about_previews(host: &Host, fact: &str, applies: impl Fn(&str, &[AccessEntry]) -> bool) -> Option<String> {
    let previews = host.previews.iter().filter(|(preview, own)| applies(preview, own));
    let names: Vec<&str> = previews.map(|(preview, _)| preview.as_str()).collect();
    let first = names.first()?;
    let shown: Vec<&str> = names.iter().copied().take(MAX_PREVIEWS).collect();
    let rest = if names.len() > shown.len() {
        format!(" and {} more", names.len() - shown.len())
    } else {
        String::new()
    };
    Some(format!("{fact}: {}{rest}; `pop access rm {first} PATH` ends that for one", shown.join(", ")))
}

fn still_applies(host: &Host, rule: &AccessRule, path: &str) -> String {
    let place = host.holder_of(&rule.source).map_or_else(
        || "; `pop access rm` ends that".to_owned(),
        |member| format!(" in the settings of {member}; run the command there too"),
    );
    let options = rule.entry.to_string().replace(AUTH_AT_HOLDER, "at the holder");
    format!("{path} still has {options} from the entry for {}{place}", rule.entry.path)
}
