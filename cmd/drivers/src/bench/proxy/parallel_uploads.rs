//! Parallel uploads on one HTTP/2 connection, to an origin that reads one request at a time.

use std::process::Command;

use anyhow::{Context, Result};

use super::origin::ScriptOrigin;
use super::{HOST, ProxyBench, add_zone};
use crate::program;
use crate::table::{MeasurementRow, RowLimit};

/// The time after which the remaining uploads count as lost.
const SECONDS: u32 = 20;

pub(super) fn measure(bench: &ProxyBench) -> Result<Vec<MeasurementRow>> {
    // On loopback, the buffers of a socket take 1 MB that the origin does not read. Only larger uploads wait in the node.
    Ok(vec![upload(bench, 100, 1)?, upload(bench, 20, 8)?])
}

fn upload(bench: &ProxyBench, uploads: u32, megabytes: u32) -> Result<MeasurementRow> {
    let origin = ScriptOrigin::start(bench)?;
    let node = bench.start_node(&format!("uploads-{megabytes}"), &[])?;
    add_zone(&node, HOST, &[origin.address], &[])?;
    let script = bench.content.path("uploads.mjs");
    std::fs::write(&script, include_str!("uploads.mjs"))?;
    let mut command = Command::new("node");
    command.arg(&script).arg(node.gateway()?.to_string()).arg(HOST);
    command.args([uploads, megabytes * 1_000_000, SECONDS].map(|number| number.to_string()));
    let output = program::run(&mut command)?;
    let intact: u32 = output.trim().parse().with_context(|| format!("invalid count {output:?}"))?;
    let name = format!("intact uploads of {megabytes} MB on one HTTP/2 connection to one worker");
    let row = MeasurementRow::new(name, RowLimit::AtLeast(f64::from(uploads)), "", vec![f64::from(intact)]);
    Ok(row.with_note(&format!("{intact} of {uploads} within {SECONDS} s")))
}
