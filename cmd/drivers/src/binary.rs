//! Finds or builds the `pop` program that the drivers run.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cargo_metadata::MetadataCommand;

/// Returns the absolute path of the given program, or builds `pop` as it is released and returns its path.
pub(crate) fn find_or_build(path: Option<&str>) -> Result<PathBuf> {
    if let Some(path) = path {
        let path = std::path::absolute(path)?;
        ensure!(path.is_file(), "{} is not a file", path.display());
        return Ok(path);
    }
    let status = Command::new("cargo").args(["build", "--profile", "dist", "--package", "pop"]).status()?;
    ensure!(status.success(), "cargo build: {status}");
    let metadata = MetadataCommand::new().no_deps().exec().context("cargo metadata")?;
    Ok(metadata.target_directory.join("dist/pop").into())
}
