//! The instructions and allocations of a hit on a rarely requested URL, and of a call. Callgrind counts them, so a busy machine hardly changes them.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;

use super::scale::{Target, request_all};
use super::uncached::JsonOrigin;
use super::{HOST, ZoneBench, h2load, proxies};
use crate::bench::gateway::servers::SMALL_SIZE;
use crate::bench::proxy::add_zone;
use crate::program;
use crate::table::{MeasurementRow, RowLimit, to_f64};

const URLS: u64 = 30_000;
/// The number of requests in a round: enough that connections and timers add little. It divides [`URLS`].
const REQUESTS: u64 = 5000;
/// The start of the paths of all URLs.
const FOLDER: &str = "/fast/4096/counted-";
/// Parts of the names of the functions that copy memory or do cryptography.
const EXCLUDED: [&str; 7] = ["memcpy", "memmove", "aws_lc_", "ring_core_", "blake3", "sha2::", "sha256_"];

/// The starts of the names of the functions by which pop asks its allocator for memory.
const ALLOCATING: [&str; 3] = ["mi_malloc", "mi_zalloc", "mi_realloc"];

/// The sums of a profile.
#[derive(Debug, Default, PartialEq, Eq)]
struct InstructionCount {
    total: u64,
    /// The part of the total in the functions of [`EXCLUDED`].
    excluded: u64,
    allocations: u64,
}

impl InstructionCount {
    /// Parses a profile in callgrind's format, with uncompressed names.
    fn parse(profile: &str) -> Result<Self> {
        let mut count = Self::default();
        let mut is_excluded = false;
        let mut is_in_allocator = false;
        let mut is_allocating = false;
        let mut lines = profile.lines();
        while let Some(line) = lines.next() {
            if let Some(function) = line.strip_prefix("fn=") {
                is_excluded = EXCLUDED.iter().any(|part| function.contains(part));
                is_in_allocator = function.trim_start_matches('_').starts_with("mi_");
            } else if let Some(called) = line.strip_prefix("cfn=") {
                is_allocating = !is_in_allocator && ALLOCATING.iter().any(|start| called.starts_with(start));
            } else if let Some(calls) = line.strip_prefix("calls=") {
                let calls: u64 = calls.split_whitespace().next().unwrap_or_default().parse()?;
                count.allocations += if is_allocating { calls } else { 0 };
                // The next line repeats the cost of the called function.
                lines.next();
            } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
                let cost: u64 = line.split_whitespace().nth(1).unwrap_or("0").parse()?;
                count.total += cost;
                count.excluded += if is_excluded { cost } else { 0 };
            }
        }
        let totals = format!("totals: {}", count.total);
        ensure!(profile.lines().any(|line| line == totals), "the profile lacks the line {totals:?}");
        ensure!(count.excluded > 0, "the profile has no memcpy; install the Debian package libc6-dbg");
        Ok(count)
    }
}

/// Counts hits over HTTP/1.1. No URL comes again before all others have come.
pub(super) fn measure_hit(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let mut node = bench.start_node("instructions", &["--mdns", "off", "--upnp", "off"])?;
    let target = Target::new(node.gateway()?);
    request_all(bench, &target, FOLDER, 0..URLS, SMALL_SIZE.get())?;
    let request = |round: u32| {
        let first = u64::from(round) * REQUESTS % URLS;
        let misses = request_all(bench, &target, FOLDER, first..first + REQUESTS, SMALL_SIZE.get())?;
        ensure!(misses == 0, "{misses} requests were not hits");
        Ok(())
    };
    let name = format!("a hit of 4 KiB among {URLS} URLs");
    count_rounds(bench, &mut node, &name, [RowLimit::AtMost(32_000.0), RowLimit::None], request)
}

/// Counts calls of an application over HTTP/2.
pub(super) fn measure_call(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let origin = JsonOrigin::start(bench)?;
    let mut pop = proxies::start_pop(bench)?;
    add_zone(&pop.server.node, HOST, &[origin.address()], &["--app"])?;
    let mut address = pop.server.address.clone();
    address.pids.clear();
    let loads = [origin.load(REQUESTS)?];
    let limits = [RowLimit::AtMost(75_000.0), RowLimit::AtMost(25.0)];
    count_rounds(bench, &mut pop.server.node, "a GET of JSON", limits, |_| {
        h2load::run(&address, &loads).map(drop)
    })
}

/// Returns the instructions and the allocations of all threads for one request. `request` sends [`REQUESTS`] for a round.
fn count_rounds(
    bench: &ZoneBench,
    node: &mut Node,
    name: &str,
    [instruction_limit, allocation_limit]: [RowLimit; 2],
    request: impl Fn(u32) -> Result<()>,
) -> Result<Vec<MeasurementRow>> {
    restart_in_callgrind(node)?;
    let pid = node.pid().context("the daemon does not run")?.to_string();
    let control = |option: &str| program::run(Command::new("callgrind_control").arg(option).arg(&pid));
    control("--instr=on")?;
    request(0)?;
    let mut counts = Vec::new();
    for round in 1..=bench.rounds {
        control("--zero")?;
        request(round)?;
        let output = control("--dump")?;
        let profile = fs::read_to_string(node.file(&format!("callgrind.{round}")))
            .with_context(|| format!("no profile; output of callgrind_control:\n{output}"))?;
        let count = InstructionCount::parse(&profile)?;
        eprintln!("  round {round} of {}: {}", bench.rounds, count.total / REQUESTS);
        counts.push(count);
    }
    // A killed valgrind leaves its pipes behind.
    node.stop()?;
    let row = |name: String, limit: RowLimit, value: fn(&InstructionCount) -> u64| {
        let values = counts.iter().map(|count| to_f64(value(count)) / to_f64(REQUESTS));
        MeasurementRow::new(name, limit, "", values.collect())
    };
    Ok(vec![
        row(format!("instructions of {name}, without copies and cryptography"), instruction_limit, |count| {
            count.total - count.excluded
        }),
        row(format!("instructions of {name}, in total"), RowLimit::None, |count| count.total),
        row(format!("allocations of {name}"), allocation_limit, |count| count.allocations),
    ])
}

/// Restarts the daemon in callgrind, which does not count yet. The profiles go to the folder of the node.
fn restart_in_callgrind(node: &mut Node) -> Result<()> {
    ensure!(node.stop()?.success(), "the node did not stop cleanly: {}", node.log_tail());
    let log = File::options().append(true).open(node.file("log"))?;
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--instr-atstart=no", "--compress-strings=no"]);
    valgrind.arg("--callgrind-out-file=callgrind").current_dir(node.file(""));
    valgrind.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    node.start_daemon_with(|command| {
        valgrind.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        // The names of the pipes by which `callgrind_control` finds the process contain these values.
        for name in ["LOGNAME", "USER", "HOST", "HOSTNAME"] {
            valgrind.envs(std::env::var_os(name).map(|value| (name, value)));
        }
        Ok(valgrind.arg(command.get_program()).args(command.get_args()).spawn()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn called_functions_count_once() {
        let profile = "fn=handle\n3 10\ncfn=memcpy\ncalls=1 7\n* 4\n+1 5\nfn=memcpy\n7 4\ntotals: 19\n";
        let expected = InstructionCount { total: 19, excluded: 4, allocations: 0 };
        assert_eq!(InstructionCount::parse(profile).unwrap(), expected);
    }

    #[test]
    fn calls_inside_the_allocator_are_no_allocations() {
        let profile = "fn=handle\ncfn=mi_malloc_aligned\ncalls=3 1\n* 2\ncfn=mi_free\ncalls=3 1\n* 2\n\
                       fn=mi_malloc_aligned\ncfn=mi_malloc\ncalls=3 1\n* 2\nfn=memcpy\n7 4\ntotals: 4\n";
        assert_eq!(InstructionCount::parse(profile).unwrap().allocations, 3);
    }
}
