//! The comparison of a running node's settings with its configuration file.

use std::path::Path;

use super::{Config, ConfigError, Origin};

/// The differences between the settings of a running node and those that its next start would use.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SettingsChange {
    /// The settings of the next start.
    pub next: Config,
    /// The running settings with the changes that can be applied.
    pub running: Config,
    /// The changed settings that can be applied.
    pub applied: Vec<&'static str>,
    /// The changed settings that need a restart.
    pub needs_restart: Vec<&'static str>,
}

impl Config {
    /// Reads the configuration file again. `is_live` tells whether the node can apply the value that a setting has in the new
    /// configuration. Flags keep their values, and so do settings that a program has set and the file does not mention.
    ///
    /// # Errors
    /// The file cannot be read, or has an unknown key or an invalid value.
    pub fn reload(
        &self,
        repo: &Path,
        is_live: impl Fn(&str, &Self) -> bool,
    ) -> Result<SettingsChange, ConfigError> {
        let (mut next, mut running) = (Self::load(repo, &[])?, self.clone());
        let (mut applied, mut needs_restart) = (Vec::new(), Vec::new());
        for (old, new) in self.entries().into_iter().zip(next.entries()) {
            let is_changed = old.value != new.value;
            if old.origin == Origin::Flag || (old.origin == Origin::Default && new.origin == Origin::Default)
            {
                next.copy_setting(self, old.key);
            } else if is_changed && !is_live(old.key, &next) {
                needs_restart.push(old.key);
            } else {
                running.copy_setting(&next, old.key);
                applied.extend(is_changed.then_some(old.key));
            }
        }
        Ok(SettingsChange { next, running, applied, needs_restart })
    }
}
