//! `cargo drivers bench gateway`: compares the gateway of a real node with nginx, serving the same files.
//!
//! Both servers have one worker per processor and read from the page cache, and the same client measures them in turn.

pub(super) mod connection;
mod download;
mod latency;
mod miss;
pub(super) mod sample;
pub(super) mod servers;
pub(super) mod slow_readers;
pub(super) mod wrk;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_units::ByteCount;

use self::servers::{BenchContent, Nginx, PopServer};
use crate::flags::Flags;
use crate::table::{self, MeasurementRow};
use crate::{binary, program};

/// The pop node and the nginx server that are compared, and the settings of all measurements.
struct GatewayBench {
    binary: PathBuf,
    rounds: u32,
    /// The duration of each run of `wrk`.
    wrk_duration: Duration,
    /// Number of slow readers for the memory measurement.
    readers: u32,
    content: BenchContent,
    nginx: Nginx,
    pop: PopServer,
}

type Measurement = fn(&mut GatewayBench) -> Result<Vec<MeasurementRow>>;

/// The measurements, by the names that `--only` accepts.
const MEASUREMENTS: [(&str, Measurement); 8] = [
    ("plain", download::measure_plain),
    ("tls", download::measure_tls),
    ("small", wrk::measure_small_files),
    ("ranges", wrk::measure_ranges),
    ("first", latency::measure_first_byte),
    ("miss", miss::measure_misses),
    ("car", download::measure_car),
    ("memory", slow_readers::measure_memory),
];

/// Runs the gateway benchmark. Returns whether all measurements succeeded.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--size", "--files", "--repeat", "--seconds", "--readers", "--only", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    // For these two, the speed of the client in this process matters.
    if cfg!(debug_assertions) && (only.contains(&"tls") || only.contains(&"first")) {
        return super::run_release_build(&[&["gateway"], args].concat());
    }
    let size: ByteCount = flags.parse_value("--size", "1GiB")?;
    ensure!(size >= ByteCount::MIB.saturating_mul(16), "--size must be at least 16MiB");
    let rounds = flags.parse_count("--repeat", "5")?;

    program::check_installed(&[("nginx", "nginx-light"), ("wrk", "wrk")])?;
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let workers = std::thread::available_parallelism().context("number of processors")?;
    eprintln!("creating content ...");
    let files = flags.parse_value("--files", "1000")?;
    let mut content = BenchContent::create(folder.path(), size, files, only.contains(&"tls"))?;
    let pop = PopServer::start(&binary, &mut content)?;
    let nginx = Nginx::start(&content, workers)?;
    eprintln!("{}, {workers} workers each, files of {size} and 4 KiB", nginx.version);
    let mut bench = GatewayBench {
        binary,
        rounds,
        wrk_duration: Duration::from_secs(flags.parse_value("--seconds", "5")?),
        readers: flags.parse_value("--readers", "1000")?,
        content,
        nginx,
        pop,
    };
    // This also loads the files into the page cache.
    connection::check_content(&bench.nginx.address, &bench.content).context("nginx")?;
    connection::check_content(&bench.pop.address, &bench.content).context("pop")?;
    let (mut rows, mut all_succeeded) = (Vec::new(), true);
    for (name, measure) in MEASUREMENTS.into_iter().filter(|(name, _)| only.contains(name)) {
        eprintln!("{name} ...");
        match measure(&mut bench) {
            Ok(measured) => rows.extend(measured),
            // The other measurements take minutes, so their results are still printed.
            Err(error) => {
                eprintln!("{name}: {error:#}\nlog of the node:\n{}", bench.pop.node.log_tail());
                all_succeeded = false;
            }
        }
    }
    table::print_rows(&rows, flags.has_switch("--json"));
    Ok(all_succeeded)
}
