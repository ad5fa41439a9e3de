//! The files without whose content a node would start, but refuse the clients that need it.

use pop_config::{Config, ConfigCheckError};

/// Fails if the settings name such a file that is of no use. Blocks the thread.
pub(super) fn check_useful_files(config: &Config) -> Result<(), ConfigCheckError> {
    find_useless_file(config).map_or(Ok(()), |(key, why)| Err(ConfigCheckError::Wrong { key, why }))
}

/// Returns the setting of such a file, and its fault. Blocks the thread.
pub(super) fn find_useless_file(config: &Config) -> Option<(&'static str, String)> {
    if let Some(path) = &config.geo_file
        && let Err(why) = pop_os::text::metadata(path)
            .map_err(|error| format!("{}: {error}", path.display()))
            .and_then(|_| pop_web_rules::geo::check_geo_file(path))
    {
        return Some(("geo_file", why));
    }
    let path =
        config.upload_token_file.as_deref().filter(|path| pop_gateway::has_only_invalid_tokens(path))?;
    Some(("upload_token_file", format!("{} has no valid line, so it admits nobody", path.display())))
}
