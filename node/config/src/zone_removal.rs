//! The removal of zones while another setting in `config.toml` cannot be parsed.

use std::collections::HashSet;
use std::path::Path;

use crate::layer::{Layers, find_setting, nearest};
use crate::{Config, Origin, SettingsChange, Zone, ZonePolicy, document};

/// The settings that describe zones.
const KEYS: [&str; 2] = ["zones", "zone_policy"];

/// Loads only the zones of the file, and their policies. Returns `None` if the mistake may concern them, so that a misspelt
/// key never counts as a removal, or if a variable overrides them. Blocks the thread.
pub fn load_zones(repo: &Path) -> Option<Config> {
    let text = document::read(&repo.join("config.toml")).ok()??;
    let mut document = document::parse(&text).ok()?.into_mut();
    let is_misspelt = |key: &str| {
        find_setting(key, "config.toml").is_err() && nearest(key).is_some_and(|meant| KEYS.contains(&meant))
    };
    let is_overridden = |key: &&str| std::env::var_os(format!("POP_{}", key.to_uppercase())).is_some();
    if !document.contains_key("zones")
        || document.iter().any(|(key, _)| is_misspelt(key))
        || KEYS.iter().any(is_overridden)
    {
        return None;
    }
    document.retain(|key, _| KEYS.contains(&key));
    Config::from_layers(&Layers::new(Some(&document.to_string()), &[], &[]).ok()?).ok()
}

/// Returns the change that removes the zones that the file lacks, and nothing else; `None` if there are none. Blocks the thread.
pub fn read_zone_removal(before: &Config, repo: &Path) -> Option<SettingsChange> {
    if KEYS.iter().any(|key| before.origin(key) == Origin::Flag) {
        return None;
    }
    let kept: HashSet<String> = load_zones(repo)?.zones.iter().map(Zone::label).collect();
    let mut running = before.clone();
    running.zones.retain(|zone| kept.contains(&zone.label()));
    for label in before.zones.iter().map(Zone::label).filter(|label| !kept.contains(label)) {
        running.zone_policy.set(&label, ZonePolicy::default()).ok()?;
    }
    let applied: Vec<_> = KEYS.into_iter().filter(|key| !before.has_same_value(&running, key)).collect();
    if applied.is_empty() {
        return None;
    }
    Some(SettingsChange { next: running.clone(), running, applied, needs_restart: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_zone_that_the_list_lacks_is_removed() {
        let repo = tempfile::tempdir().unwrap();
        let write = |text: &str| std::fs::write(repo.path().join("config.toml"), text).unwrap();
        write("zones = ['a.test=http://a', 'b.test=http://b']");
        let before = Config::load(repo.path(), &[]).unwrap();
        for (text, left) in [
            ("capasity = 1\nzones = ['a.test=http://other', 'c.test=http://c']", Some(1)),
            ("capacity = '?'\nzones = []", Some(0)),
            ("capasity = 1\nzones = ['a.test=http://a', 'b.test=http://b', 'c.test=http://c']", None),
            ("zone = ['a.test=http://a']\nzones = ['b.test=http://b']", None),
            ("[gateway]\nzones = ['a.test=http://a']", None),
            ("zones = ['?']", None),
        ] {
            write(text);
            let zones = read_zone_removal(&before, repo.path()).map(|change| change.running.zones);
            assert_eq!(zones.as_deref(), left.map(|count| &before.zones[..count]), "{text}");
        }
    }
}
