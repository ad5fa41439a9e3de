//! The checks of all commands that change the settings file.

use std::path::PathBuf;

use pop_node::config::{Config, Zone};
use pop_rpc::{Error, ErrorCode};

use crate::context::Context;

/// Returns the path of the settings file for a change. Fails if the repo does not exist.
pub(crate) fn config_path(context: &Context) -> Result<PathBuf, Error> {
    if !context.repo.is_dir() {
        let message = format!("there is no repo at {}", context.repo.display());
        return Err(Error::new(ErrorCode::NotFound, message).with_hint("create one with `pop init`"));
    }
    pop_node::check_settings_not_lost(&context.repo).map_err(|error| {
        Error::of(ErrorCode::Usage, &error)
            .with_hint("restore the file first; config.last-run in the repo has its last values")
    })?;
    pop_node::record_lost_settings(&context.repo);
    Ok(context.repo.join("config.toml"))
}

/// Fails if a change adds a job that would serve nobody.
pub(crate) fn check_new_jobs_have_clients(before: &Config, next: &Config) -> Result<(), Error> {
    // Only the node knows the logins of the cluster, and a mirror that exists can have one.
    let exists = |zone: &Zone| before.zones.iter().any(|own| own.label() == zone.label());
    let [known, jobs] = [before, next].map(|config| config.jobs_without_clients_given(exists));
    jobs.into_iter().find(|job| !known.contains(job)).map_or(Ok(()), |job| {
        Err(Error::new(ErrorCode::Usage, format!("{job} would have no clients")).with_hint(job.next_step()))
    })
}
