//! Very many URLs through a node with little memory.

use anyhow::{Result, ensure};

use super::UptimeBench;
use super::visitors::{SIZE, fill};
use crate::table::{MeasurementRow, RowLimit, to_f64, to_mib};

/// The node's `max_memory` in MiB.
const LIMIT_MIB: u32 = 128;

pub(super) fn measure(bench: &UptimeBench) -> Result<Vec<MeasurementRow>> {
    let node = bench.start_zone(&bench.binary, "memory", &["--max-memory", &format!("{LIMIT_MIB}MiB")])?;
    let before = bench.origin.sent();
    let requests = fill(node.gateway()?, &bench.origin, bench.urls);
    let served = requests.total - requests.failed;
    let fetched = (bench.origin.sent() - before) / SIZE;
    ensure!(served > 0 && fetched >= served, "{served} URLs were served, and {fetched} came from the origin");

    let name = format!("max_memory {LIMIT_MIB} MiB");
    let peak = to_mib(node.peak_memory()?);
    let note = format!("{:.0} MiB at the end, after {served} URLs", to_mib(node.resident_memory()?));
    Ok(vec![
        MeasurementRow::new(
            format!("{name}: distinct URLs served"),
            RowLimit::AtLeast(bench.urls.into()),
            "",
            vec![to_f64(served)],
        ),
        requests.to_row(&format!("{name}: refused or failed requests")),
        MeasurementRow::new(
            format!("{name}: peak resident memory"),
            RowLimit::AtMost(LIMIT_MIB.into()),
            "MiB",
            vec![peak],
        )
        .with_note(&note),
    ])
}
