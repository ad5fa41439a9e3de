//! The check of a command that writes a short form of hosts, such as `zones`. It names no protection, so it may end none.

use pop_rpc::{AccessEntry, HostChange};
use pop_web_rules::{AccessRules, Protection, Source};

use super::error::{HostError, HostErrorKind, removal_command};
use super::{Host, neighbours, origins};
use crate::Config;

/// Fails if a visitor can read more with the `next` settings. `recorded` returns the entries of a host that are not in the settings,
/// and whether records give it a route.
///
/// # Errors
/// A host that keeps a route loses a restriction, or a new zone leads around one.
pub fn check_short_forms(
    earlier: &Config,
    next: &Config,
    recorded: impl Fn(&str) -> (Vec<AccessEntry>, bool),
) -> Result<(), HostError> {
    let host = |config: &Config, name: &str| {
        let mut host = Host::from_config(config, name);
        host.protection.add(Source::Shared, recorded(name).0);
        host
    };
    let protection_of = |name: &str| -> Option<Protection> { Some(host(next, name).protection) };
    let changes: &[HostChange] = &[];
    for name in earlier.host_names().union(&next.host_names()) {
        if earlier.host_settings(name) == next.host_settings(name) {
            continue;
        }
        let [before, after] = [earlier, next].map(|config| host(config, name));
        let openings = AccessRules::of(&before.protection).openings(&AccessRules::of(&after.protection));
        if let Some(opening) =
            openings.first().filter(|_| after.has_routes() || after.is_for_previews() || recorded(name).1)
        {
            let path = &opening.entry.path;
            let flag = opening.condition.flag();
            let message = format!("{name}{path} would lose its {flag}, which the command does not name");
            let removal = removal_command(name, path, opening.condition);
            return Err(HostError::new(HostErrorKind::Widens, message)
                .with_hint(format!("if that is intended, first run {removal}")));
        }
        origins::check_within(&before, &after, changes)
            .and_then(|()| neighbours::check_routes(next, &before, &after, &protection_of))
            .map_err(|error| {
                error.with_hint("use `pop zone add` with --login, or with --public if that is intended")
            })?;
    }
    Ok(())
}
