//! The settings that have another value for now, because their files or addresses could not be used at the start.

use pop_config::internal::{copy_value, origin_of};
use pop_config::{Config, Origin, SettingsChange};

/// A file, folder, group or address without which the node runs.
#[derive(Clone, Debug)]
pub(crate) struct Substitute {
    /// The settings that name it. The first one stands for all.
    pub(crate) keys: &'static [&'static str],
    pub(crate) cause: String,
    /// What the node does instead.
    pub(crate) effect: &'static str,
}

/// The substitutes of a node, with the values that they replace.
#[derive(Clone, Debug, Default)]
pub(crate) struct Substitutes {
    pub(crate) list: Vec<Substitute>,
    pub(crate) stated: Config,
}

impl Substitute {
    pub(crate) fn key(&self) -> &'static str {
        self.keys.first().copied().unwrap_or_default()
    }
}

impl Substitutes {
    /// Returns the settings with the operator's values in place of the substitutes.
    pub(crate) fn restore(&self, mut config: Config) -> Config {
        for key in self.list.iter().flat_map(|substitute| substitute.keys) {
            copy_value(&mut config, &self.stated, key);
        }
        config
    }

    /// Forgets the substitutes whose settings are as in the file after a reload. Returns whether there were any.
    pub(crate) fn on_reloaded(&mut self, change: &SettingsChange) -> bool {
        let is_waiting = |key: &&str| change.needs_restart.contains(key);
        // A reload does not compare flags.
        let is_compared =
            |key: &&str| change.applied.contains(key) || origin_of(&self.stated, key) == Origin::File;
        let before = self.list.len();
        self.list
            .retain(|Substitute { keys, .. }| keys.iter().any(is_waiting) || !keys.iter().any(is_compared));
        self.list.len() < before
    }
}
