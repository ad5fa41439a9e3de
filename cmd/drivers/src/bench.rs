//! `cargo drivers bench`: speed and memory, compared with other programs or with plain disk and CPU
//! operations.

mod cache;
mod cluster;
mod evict;
mod gateway;
mod hash;
mod ilp;
mod import;
mod ledger;
mod money;
mod network;
mod routing;
mod store;
mod trace;
mod transfer;

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use pop_units::ByteCount;

use crate::table::{self, MeasurementRow};

/// Runs the benchmark that the first argument names. Returns whether all of its checks passed; a missed performance
/// target is not a failed check.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    // These benchmarks measure work in this process, so it must be a release build.
    let needs_release = matches!(
        args.first(),
        Some(&("gateway" | "hash" | "ilp" | "import" | "ledger" | "money" | "network" | "store"))
    );
    if needs_release && cfg!(debug_assertions) {
        let cargo = ["run", "--quiet", "--release", "--package", "pop-drivers", "--", "bench"];
        return Ok(Command::new("cargo").args(cargo).args(args).status()?.success());
    }
    match args {
        ["cache", flags @ ..] => cache::run(flags),
        ["cluster", flags @ ..] => cluster::run(flags),
        ["evict", flags @ ..] => evict::run(flags),
        ["gateway", flags @ ..] => gateway::run(flags),
        ["hash", flags @ ..] => hash::run(flags),
        ["ilp", flags @ ..] => ilp::run(flags),
        ["ilp-process", folder] => ilp::run_process(folder),
        ["import", flags @ ..] => import::run(flags),
        ["ledger", flags @ ..] => ledger::run(flags),
        ["money", flags @ ..] => money::run(flags),
        ["network", flags @ ..] => network::run(flags),
        ["routing", flags @ ..] => routing::run(flags),
        ["store", flags @ ..] => store::run(flags),
        ["store-process", args @ ..] => store::run_process(args),
        ["transfer", flags @ ..] => transfer::run(flags),
        _ => {
            bail!(
                "bench needs one of: cache, cluster, evict, gateway, hash, ilp, import, ledger, money, network, \
                 routing, store, transfer"
            )
        }
    }
}

/// A measurement of the benchmark `B`, with the name that `--only` accepts.
type Measurement<B> = (&'static str, fn(&B) -> Result<Vec<MeasurementRow>>);

/// Runs the measurements whose names are in `only`, and prints their results.
fn run_measurements<B>(
    bench: &B,
    measurements: &[Measurement<B>],
    only: &[&str],
    as_json: bool,
) -> Result<bool> {
    let mut rows = Vec::new();
    for (name, measure) in measurements.iter().filter(|(name, _)| only.contains(name)) {
        eprintln!("{name} ...");
        rows.extend(measure(bench)?);
    }
    table::print_rows(&rows, as_json);
    Ok(true)
}

/// Waits until the kernel has written all files to disk, so that pending writes do not slow down the next
/// measurement.
fn flush_disks() {
    rustix::fs::sync();
}

/// Writes and deletes a file, so that the memory for the page cache of the next measurement has been used before. Virtual
/// machines return free memory to their host after seconds, and then take ten times as long to write to it.
fn touch_page_cache(folder: &Path, size: ByteCount) -> Result<()> {
    flush_disks();
    let path = folder.join("touched");
    let mut file = io::BufWriter::with_capacity(ByteCount::MIB.as_usize(), File::create_new(&path)?);
    io::copy(&mut io::repeat(1).take(size.get()), &mut file)?;
    Ok(std::fs::remove_file(path)?)
}
