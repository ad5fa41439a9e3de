//! `cargo drivers disk-faults`: builds and runs the search in the folder `disk_faults`.
//!
//! The search is written in Go, because intercepting system calls would need unsafe code.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use pop_testkit::fixtures;

use crate::binary;

/// Runs the search, which parses `args` itself. Returns whether it has found no fault.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let search = folder.path().join("disk-faults");
    let mut build = Command::new("go");
    build.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/disk_faults")).env("CGO_ENABLED", "0");
    build.args(["build", "-buildvcs=false", "-o"]).arg(&search);
    let status = build.status().context("cannot run go; install Go 1.25 or newer")?;
    ensure!(status.success(), "go build: {status}");

    let mut command = Command::new(search);
    command.arg("--authority").arg(fixtures::path("authority.pem"));
    if !args.contains(&"--pop") {
        command.arg("--pop").arg(binary::find_or_build(None)?);
    }
    Ok(command.args(args).status()?.success())
}
