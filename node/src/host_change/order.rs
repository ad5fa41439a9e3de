//! An accepted change of a host, and the order in which it is stored: first the records that close, then the settings, and last
//! the records that open.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_cluster::hosts::{Hosts, OpenedMark, strictest};
use pop_config::host::Host;
use pop_trade::record_error;
use pop_web_rules::{Protection, Source};

/// A host before and after an accepted change.
pub(crate) struct Plan {
    pub(crate) before: Host,
    pub(crate) after: Host,
}

/// A failure to save the settings of a host.
pub(crate) struct SaveError {
    pub(super) error: ApiError,
    /// Whether the file is as it was before.
    pub(super) is_undone: bool,
}

impl Plan {
    /// Returns whether the entries in the settings change.
    pub(super) fn changes_settings(&self) -> bool {
        self.before.protection.of(&Source::Settings) != self.after.protection.of(&Source::Settings)
    }

    pub(super) fn concerns_members(&self) -> bool {
        [&self.before, &self.after].into_iter().any(|host| {
            host.is_shared() || host.protection.entries.iter().any(|known| known.source != Source::Settings)
        })
    }

    /// Returns the names of the whole hosts that get a route at all members.
    pub(super) fn claimed_names(&self) -> Vec<String> {
        let published = |host: &Host| -> Vec<String> {
            let zones = host.zones.iter().filter(|own| own.policy.cluster && own.zone.path() == "/");
            let aliases =
                zones.flat_map(|own| own.policy.aliases.iter().map(String::as_str).chain([own.zone.name()]));
            aliases.chain(host.has_site.then_some(host.name.as_str())).map(str::to_owned).collect()
        };
        let known = published(&self.before);
        published(&self.after).into_iter().filter(|name| !known.contains(name)).collect()
    }
}

/// Stores the entries of a host around the future that saves its `settings`. That future must also declare them, so that the
/// members get a new entry of the settings before they lose the one that it replaces.
pub(crate) async fn store_around(
    hosts: &Hosts,
    plan: &Plan,
    mark: OpenedMark,
    settings: impl Future<Output = Result<(), SaveError>>,
) -> Result<()> {
    let name = &plan.after.name;
    let before = &plan.before.protection;
    let between = between(before, &plan.after.protection);
    hosts.store(name, before, &between, OpenedMark::IfEnded).await.map_err(record_error)?;
    if let Err(SaveError { error, is_undone }) = settings.await {
        // Entries that were lost cannot come back, so the new ones stay.
        if is_undone && !before.is_unreadable {
            hosts.store(name, &between, before, OpenedMark::IfEnded).await.map_err(record_error)?;
        }
        return Err(error);
    }
    hosts.store(name, &between, &plan.after.protection, mark).await.map_err(record_error)
}

/// Returns the protection for the time in which the settings change. It has their old entries.
fn between(before: &Protection, after: &Protection) -> Protection {
    let mut between = Protection::new(Source::Settings, before.of(&Source::Settings));
    between.is_unreadable = after.is_unreadable;
    let sources: BTreeSet<_> =
        before.entries.iter().chain(&after.entries).map(|known| &known.source).collect();
    for source in sources.into_iter().filter(|source| **source != Source::Settings) {
        between.add(source.clone(), strictest(&before.of(source), &after.of(source)));
    }
    between
}

#[cfg(test)]
mod tests {
    use pop_rpc::AccessEntry;

    use super::*;

    #[test]
    fn entries_that_move_out_of_the_settings_close_before_the_reload_and_open_after_it() {
        let login = AccessEntry::login_below("/");
        let public = AccessEntry { path: "/hook".to_owned(), public: true, ..AccessEntry::default() };
        let entries = [login.clone(), public];
        let before = Protection::new(Source::Settings, entries.clone());
        let between = between(&before, &Protection::new(Source::Shared, entries.clone()));
        assert_eq!(between.of(&Source::Settings), entries);
        assert_eq!(between.of(&Source::Shared), [login]);
    }
}
