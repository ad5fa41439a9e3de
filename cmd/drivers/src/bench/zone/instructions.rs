//! The instructions of a hit on a rarely requested URL. Callgrind counts them, so a busy machine hardly changes them.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;

use super::ZoneBench;
use super::scale::{Target, request_all};
use crate::bench::gateway::servers::SMALL_SIZE;
use crate::program;
use crate::table::{MeasurementRow, RowLimit, to_f64};

const URLS: u64 = 30_000;
/// The number of hits in a round: enough that connections and timers add little. It divides [`URLS`].
const HITS: u64 = 5000;
/// The start of the paths of all URLs.
const FOLDER: &str = "/fast/4096/counted-";
/// Parts of the names of the functions that copy memory or do cryptography.
const EXCLUDED: [&str; 7] = ["memcpy", "memmove", "aws_lc_", "ring_core_", "blake3", "sha2::", "sha256_"];

/// The sums of a profile.
#[derive(Debug, Default, PartialEq, Eq)]
struct InstructionCount {
    total: u64,
    /// The part of the total in the functions of [`EXCLUDED`].
    excluded: u64,
}

impl InstructionCount {
    /// Parses a profile in callgrind's format, with uncompressed names.
    fn parse(profile: &str) -> Result<Self> {
        let mut count = Self::default();
        let mut is_excluded = false;
        let mut lines = profile.lines();
        while let Some(line) = lines.next() {
            if let Some(function) = line.strip_prefix("fn=") {
                is_excluded = EXCLUDED.iter().any(|part| function.contains(part));
            } else if line.starts_with("calls=") {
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

/// Counts the instructions of all threads for hits over HTTP/1.1. No URL comes again before all others have come.
pub(super) fn measure(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let mut node = bench.start_node("instructions", &["--mdns", "off", "--upnp", "off"])?;
    let target = Target::new(node.gateway()?);
    request_all(bench, &target, FOLDER, 0..URLS, SMALL_SIZE.get())?;
    restart_in_callgrind(&mut node)?;
    let pid = node.pid().context("the daemon does not run")?.to_string();
    let control = |option: &str| program::run(Command::new("callgrind_control").arg(option).arg(&pid));
    let request = |round: u32| -> Result<()> {
        let first = u64::from(round) * HITS % URLS;
        let misses = request_all(bench, &target, FOLDER, first..first + HITS, SMALL_SIZE.get())?;
        ensure!(misses == 0, "{misses} requests were not hits");
        Ok(())
    };
    control("--instr=on")?;
    request(0)?;
    let mut totals = Vec::new();
    let mut remainders = Vec::new();
    for round in 1..=bench.rounds {
        control("--zero")?;
        request(round)?;
        let output = control("--dump")?;
        let profile = fs::read_to_string(node.file(&format!("callgrind.{round}")))
            .with_context(|| format!("no profile; output of callgrind_control:\n{output}"))?;
        let count = InstructionCount::parse(&profile)?;
        eprintln!("  round {round} of {}: {}", bench.rounds, count.total / HITS);
        totals.push(to_f64(count.total / HITS));
        remainders.push(to_f64((count.total - count.excluded) / HITS));
    }
    // A killed valgrind leaves its pipes behind.
    node.stop()?;
    let name = format!("instructions of a hit of 4 KiB among {URLS} URLs");
    let limit = RowLimit::AtMost(32_000.0);
    Ok(vec![
        MeasurementRow::new(format!("{name}, without copies and cryptography"), limit, "", remainders),
        MeasurementRow::new(format!("{name}, in total"), RowLimit::None, "", totals),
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
        assert_eq!(InstructionCount::parse(profile).unwrap(), InstructionCount { total: 19, excluded: 4 });
    }
}
