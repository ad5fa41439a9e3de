//! `cargo drivers bench`: speed and memory, compared with other programs or with plain disk and CPU
//! operations.

mod access;
mod attempts;
mod cache;
mod cluster;
mod community;
mod deploy;
mod differences;
mod evict;
mod gateway;
mod hash;
mod hosts;
mod ilp;
mod import;
mod ipfs;
mod ledger;
mod money;
mod network;
mod proxy;
mod roots;
mod routes;
mod routing;
mod share;
mod store;
mod trace;
mod transfer;
mod uptime;
mod width;
mod zone;

use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use pop_units::ByteCount;

use crate::table::{self, MeasurementRow};

/// Runs the benchmark that the first argument names. Returns whether all of its checks passed; a missed performance
/// target is not a failed check.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    // These benchmarks measure work in this process, so it must be a release build.
    let needs_release =
        matches!(args.first(), Some(&("hash" | "ilp" | "import" | "ledger" | "money" | "network" | "store")));
    if needs_release && cfg!(debug_assertions) {
        return run_release_build(args);
    }
    match args {
        ["cache", flags @ ..] => cache::run(flags),
        ["cluster", flags @ ..] => cluster::run(flags),
        ["community", flags @ ..] => community::run(flags),
        ["community-tracker"] => community::run_tracker(),
        ["deploy", flags @ ..] => deploy::run(flags),
        ["differences", flags @ ..] => differences::run(flags),
        ["evict", flags @ ..] => evict::run(flags),
        ["gateway", flags @ ..] => gateway::run(flags),
        ["hash", flags @ ..] => hash::run(flags),
        ["hosts", flags @ ..] => hosts::run(flags),
        ["ilp", flags @ ..] => ilp::run(flags),
        ["ilp-process", folder] => ilp::run_process(folder),
        ["import", flags @ ..] => import::run(flags),
        ["ipfs", flags @ ..] => ipfs::run(flags),
        ["ledger", flags @ ..] => ledger::run(flags),
        ["money", flags @ ..] => money::run(flags),
        ["network", flags @ ..] => network::run(flags),
        ["proxy", flags @ ..] => proxy::run(flags),
        ["roots", flags @ ..] => roots::run(flags),
        ["routes", flags @ ..] => routes::run(flags),
        ["access", flags @ ..] => access::run(flags),
        ["routing", flags @ ..] => routing::run(flags),
        ["share", flags @ ..] => share::run(flags),
        ["store", flags @ ..] => store::run(flags),
        ["store-process", args @ ..] => store::run_process(args),
        ["transfer", flags @ ..] => transfer::run(flags),
        ["uptime", flags @ ..] => uptime::run(flags),
        ["width", flags @ ..] => width::run(flags),
        ["zone", flags @ ..] => zone::run(flags),
        ["zone-origin"] => zone::run_origin(),
        _ => {
            bail!(
                "bench needs one of: cache, cluster, community, deploy, differences, evict, gateway, hash, hosts, ilp, import, ipfs, \
                 ledger, money, network, proxy, roots, routes, routing, share, store, transfer, uptime, width, zone"
            )
        }
    }
}

/// Runs a benchmark with a release build of this program.
fn run_release_build(args: &[&str]) -> Result<bool> {
    let cargo = ["run", "--quiet", "--release", "--package", "pop-drivers", "--", "bench"];
    Ok(Command::new("cargo").args(cargo).args(args).status()?.success())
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

/// Deletes a file or directory if it exists, and waits until the disk has finished.
fn delete(path: &Path) -> Result<()> {
    if path.is_dir() {
        std::fs::remove_dir_all(path)?;
    } else if path.exists() {
        std::fs::remove_file(path)?;
    }
    flush_disks();
    Ok(())
}

/// Returns a path in `folder`, and deletes what an earlier round has left there.
fn unused_path(folder: &Path, name: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    delete(&path)?;
    Ok(path)
}

/// Writes `parts` to a new file and syncs it. Returns the seconds that this took.
fn write_synced<'a>(path: &Path, mut parts: impl Iterator<Item = &'a [u8]>) -> Result<f64> {
    let started = Instant::now();
    let mut file = File::create(path)?;
    parts.try_for_each(|part| file.write_all(part))?;
    file.sync_all()?;
    Ok(started.elapsed().as_secs_f64())
}

/// Returns a field of `/proc/self/status` in KiB.
fn memory_kib(field: &str) -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)).with_context(|| field.to_owned())?;
    Ok(value.trim().trim_end_matches("kB").trim().parse()?)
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
