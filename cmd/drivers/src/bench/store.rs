//! `cargo drivers bench store`: compares the block store, used as a library, with plain files on the same disk.

mod dags;
mod get;
mod process;
mod put;
mod reopen;
mod space;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use pop_units::ByteCount;

use super::{Measurement, delete, flush_disks, run_measurements};
use crate::flags::Flags;

pub(super) use process::run as run_process;

/// The settings of the block store benchmark.
struct StoreBench {
    rounds: u32,
    /// Total size of the blocks to put.
    size: ByteCount,
    /// Number of blocks in the store for the `open` measurement.
    blocks: u32,
    folder: PathBuf,
}

/// The measurements, by the names that `--only` accepts.
const MEASUREMENTS: [Measurement<StoreBench>; 6] = [
    ("put", put::measure_put),
    ("get", get::measure_get),
    ("commit", space::measure_commits),
    ("disk", space::measure_disk_usage),
    ("memory", reopen::measure_memory),
    ("open", reopen::measure_open),
];

/// Runs the block store benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--repeat", "--size", "--blocks", "--only", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let folder = flags.temporary_folder()?;
    let bench = StoreBench {
        rounds: flags.parse_count("--repeat", "5")?,
        size: flags.parse_value("--size", "1GiB")?,
        blocks: flags.parse_value("--blocks", "100000")?,
        folder: folder.path().to_owned(),
    };
    ensure!(bench.size >= ByteCount::MIB.saturating_mul(32), "--size must be at least 32MiB");
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}
