//! `cargo drivers host-search`: runs [the search of the testkit](pop_testkit::host_search) with three real members on loopback.
//!
//! It also runs with earlier releases, for which an unknown command or method counts as a refusal.

mod cluster;
mod entrances;
mod host;
mod settings_file;
mod visits;

use std::time::{Duration, Instant};

use anyhow::Result;
use pop_testkit::host_search::Search;

use self::cluster::Cluster;
use crate::binary;
use crate::flags::Flags;

/// The number of failures of the members after which the search ends.
const MAX_FAILURES: usize = 5;

/// Runs the search, and returns whether it has found no fault.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(
        args,
        &["--pop", "--seed", "--seeds", "--seconds", "--timeout-seconds", "--dir"],
        &["--shrink"],
    )?;
    let pop = binary::find_or_build(flags.value("--pop"))?;
    let first: u64 = flags.parse_value("--seed", "1")?;
    let count = flags.parse_count("--seeds", "100")?;
    let timeout = Duration::from_secs(flags.parse_value("--timeout-seconds", "10")?);
    let limit = Duration::from_secs(flags.parse_value("--seconds", "86400")?);
    let mut search = Search { timeout, shrinks: flags.has_switch("--shrink"), ..Search::default() };
    let mut cluster = Cluster::start(&pop, flags.temporary_folder()?)?;
    let mut failures = Vec::new();
    let started = Instant::now();
    let mut seeds = 0;
    for seed in (first..first.saturating_add(count.into())).take_while(|_| started.elapsed() < limit) {
        seeds += 1;
        let known: Vec<_> = search.findings.keys().cloned().collect();
        if let Err(error) = search.run_seed(&mut cluster, seed) {
            eprintln!("{error:#}");
            failures.push(seed);
            if failures.len() == MAX_FAILURES {
                break;
            }
            cluster = Cluster::start(&pop, flags.temporary_folder()?)?;
        }
        for (kind, finding) in search.findings.iter().filter(|(kind, _)| !known.contains(kind)) {
            eprintln!("seed {seed}: {kind}\n    {}", finding.lines.join("\n    "));
        }
    }
    println!("{search} in {seeds} seeds, which took {:.0} s", started.elapsed().as_secs_f64());
    println!("returning visitors got {} differences", cluster.differences);
    if !failures.is_empty() {
        println!("a member has failed in the seeds {failures:?}");
    }
    Ok(search.findings.is_empty() && failures.is_empty())
}
