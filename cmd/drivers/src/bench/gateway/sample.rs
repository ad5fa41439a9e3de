//! The speed of a server, together with the CPU time that it needs for it.
//!
//! The client shares the cores with the server, so a difference in CPU time shows only partly in the speed.

use std::collections::HashMap;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::table::{self, MeasurementRow, RowLimit, to_f64};

/// The unit of the times in `/proc/PID/stat`, which is the same on all common architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// What the amount of a [`Sample`] counts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Counted {
    Requests,
    Mebibytes,
}

/// The work of a server in one round.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) amount: f64,
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: f64,
}

impl Sample {
    /// Runs `work`, which returns its amount. The CPU time is that of the processes `pids` and their descendants.
    pub(crate) fn measure(pids: &[u32], work: impl FnOnce() -> Result<f64>) -> Result<Self> {
        let (before, started) = (cpu_seconds(pids)?, Instant::now());
        let amount = work()?;
        let seconds = started.elapsed().as_secs_f64();
        Ok(Self { amount, seconds, cpu_seconds: cpu_seconds(pids)? - before })
    }

    /// Returns the amount per second.
    pub(crate) fn rate(&self) -> f64 {
        self.amount / self.seconds
    }
}

/// Measures each of `subjects` once in each round, and returns their samples. Each round begins with another subject.
pub(crate) fn measure_in_turn<T, const N: usize>(
    rounds: u32,
    subjects: [T; N],
    mut measure: impl FnMut(&T) -> Result<Sample>,
) -> Result<[Vec<Sample>; N]> {
    let mut samples = [const { Vec::new() }; N];
    for round in 0..usize::try_from(rounds)? {
        for index in (round..round + N).map(|turn| turn % N) {
            samples[index].push(measure(&subjects[index])?);
        }
        let rates: Vec<_> = samples.iter().map(|all| format!("{:.0}", all[round].rate())).collect();
        eprintln!("  round {} of {rounds}: {}", round + 1, rates.join(" against "));
    }
    Ok(samples)
}

/// Returns a row with the ratio of the speeds, and the CPU times of both servers as its note.
pub(crate) fn compare(
    name: impl Into<String>,
    limit: RowLimit,
    counted: Counted,
    ours: &[Sample],
    baseline: &[Sample],
) -> MeasurementRow {
    let (unit, cpu_unit, scale) = match counted {
        Counted::Requests => ("requests/s", "µs/request", 1e6),
        Counted::Mebibytes => ("MiB/s", "ms/GiB", 1024e3),
    };
    let cpu = |samples: &[Sample]| {
        table::median(&samples.iter().map(|one| one.cpu_seconds / one.amount * scale).collect::<Vec<_>>())
    };
    let pairs: Vec<_> = baseline.iter().zip(ours).map(|(other, ours)| (other.rate(), ours.rate())).collect();
    let note = format!("CPU time {:.1} against {:.1} {cpu_unit}", cpu(ours), cpu(baseline));
    MeasurementRow::from_ratios(name, limit, &pairs, unit).with_note(&note)
}

/// Returns a row with the ratio of the requests for each second of CPU time.
pub(crate) fn compare_cpu(
    name: String,
    limit: RowLimit,
    ours: &[Sample],
    baseline: &[Sample],
) -> MeasurementRow {
    compare_cpu_of(name, limit, Counted::Requests, ours, baseline)
}

/// Returns a row with the ratio of the amounts for each second of CPU time.
pub(crate) fn compare_cpu_of(
    name: String,
    limit: RowLimit,
    counted: Counted,
    ours: &[Sample],
    baseline: &[Sample],
) -> MeasurementRow {
    let unit = match counted {
        Counted::Requests => "requests/CPU second",
        Counted::Mebibytes => "MiB/CPU second",
    };
    let rate = |sample: &Sample| sample.amount / sample.cpu_seconds;
    let pairs: Vec<_> = baseline.iter().zip(ours).map(|(other, ours)| (rate(other), rate(ours))).collect();
    MeasurementRow::from_ratios(name, limit, &pairs, unit)
}

/// Returns the CPU time that the processes `pids` and their descendants have used, in user space and in the kernel.
pub(crate) fn cpu_seconds(pids: &[u32]) -> Result<f64> {
    let read = |entry: std::fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((pid, parse_stat(&std::fs::read_to_string(entry.path().join("stat")).ok()?)?))
    };
    let processes: HashMap<_, _> = std::fs::read_dir("/proc")?.flatten().filter_map(read).collect();
    let belongs = |pid: u32| {
        let ancestors = std::iter::successors(Some(pid), |pid| Some(processes.get(pid)?.0));
        ancestors.take(processes.len()).any(|ancestor| pids.contains(&ancestor))
    };
    let ticks = processes.iter().filter(|(pid, _)| belongs(**pid)).map(|(_, (_, ticks))| ticks).sum();
    Ok(to_f64(ticks) / TICKS_PER_SECOND)
}

/// Returns the CPU time of the child processes that have ended, and for which this process has waited.
pub(crate) fn children_cpu_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/self/stat")?;
    let ticks = parse_children_ticks(&text).context("invalid /proc/self/stat")?;
    Ok(to_f64(ticks) / TICKS_PER_SECOND)
}

fn parse_children_ticks(text: &str) -> Option<u64> {
    let fields = stat_fields(text)?;
    fields.get(13..15)?.iter().map(|ticks| ticks.parse::<u64>().ok()).sum()
}

/// Returns the fields of `/proc/PID/stat` after the name, which can contain spaces and brackets.
fn stat_fields(text: &str) -> Option<Vec<&str>> {
    Some(text.rsplit_once(") ")?.1.split(' ').collect())
}

/// Returns the parent and the CPU time in ticks from the text of `/proc/PID/stat`.
fn parse_stat(text: &str) -> Option<(u32, u64)> {
    let fields = stat_fields(text)?;
    let ticks = |index: usize| fields.get(index)?.parse::<u64>().ok();
    Some((fields.get(1)?.parse().ok()?, ticks(11)? + ticks(12)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_the_sum_of_user_and_system_time() {
        let text = "7 (a) b (c) S 3 7 7 0 -1 4194304 90 0 0 0 120 35 1000 2000 20 0 1 0 5";
        assert_eq!(parse_stat(text), Some((3, 155)));
        assert_eq!(parse_children_ticks(text), Some(3000));
        assert_eq!(parse_stat("7 (a) S 3"), None);
    }

    #[test]
    fn each_round_begins_with_another_subject() {
        let mut order = Vec::new();
        let samples = measure_in_turn(2, [1, 2, 3], |subject| {
            order.push(*subject);
            Ok(Sample { amount: f64::from(*subject), seconds: 1.0, cpu_seconds: 0.0 })
        });
        assert_eq!(order, [1, 2, 3, 2, 3, 1]);
        let amounts = samples.unwrap().map(|all| all.iter().map(Sample::rate).collect::<Vec<_>>());
        assert_eq!(amounts, [[1.0, 1.0], [2.0, 2.0], [3.0, 3.0]]);
    }
}
