//! `cargo drivers bench routing`: the time from a query to the first offer, among nodes in one process.
//!
//! The measurement is a test of `pop-trade`, because it needs the search without a retrieval.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

use crate::cargo_test::{TestSelection, run_tests};
use crate::flags::Flags;
use crate::table::{self, MeasurementRow, RowLimit};

/// The start of the lines with results.
const PREFIX: &str = "first offer: ";

/// Returns the limit for the 99th percentile in milliseconds.
const fn latency_limit(nodes: u32) -> RowLimit {
    match nodes {
        8 => RowLimit::AtMost(25.0),
        32 => RowLimit::AtMost(60.0),
        _ => RowLimit::None,
    }
}

/// Runs the routing benchmark.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--repeat"], &["--json"])?;
    let repeat = flags.parse_count("--repeat", "5")?;
    let mut command = TestSelection::FIRST_OFFER.command(&["--release"]);
    command.arg("--ignored").env("POP_ROUTING_ROUNDS", repeat.to_string());
    let mut lines = Vec::new();
    run_tests(command, |line| lines.push(line.to_owned()))?;
    let rows = parse_rows(&lines.join("\n"))?;
    ensure!(!rows.is_empty(), "the benchmark printed no results");
    table::print_rows(&rows, flags.has_switch("--json"));
    Ok(true)
}

/// Parses the output of the benchmark program: the number of nodes, then the median and the 99th percentile of a round
/// in microseconds.
fn parse_rows(output: &str) -> Result<Vec<MeasurementRow>> {
    let mut rounds: BTreeMap<u32, (Vec<f64>, Vec<f64>)> = BTreeMap::new();
    for line in output.lines().filter_map(|line| line.strip_prefix(PREFIX)) {
        let numbers: Vec<u32> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let [nodes, p50, p99] = numbers[..] else { anyhow::bail!("invalid result: {line}") };
        let (medians, highest) = rounds.entry(nodes).or_default();
        medians.push(f64::from(p50) / 1000.0);
        highest.push(f64::from(p99) / 1000.0);
    }
    let rows = rounds.into_iter().flat_map(|(nodes, (medians, highest))| {
        [
            MeasurementRow::new(
                format!("query to first offer, {nodes} nodes, median"),
                RowLimit::None,
                "ms",
                medians,
            ),
            MeasurementRow::new(
                format!("the same, 99th percentile of {nodes} nodes"),
                latency_limit(nodes),
                "ms",
                highest,
            ),
        ]
    });
    Ok(rows.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_all_rounds_are_grouped_by_the_number_of_nodes() {
        let output =
            "running 1 test\nfirst offer: 8 900 3000\nfirst offer: 32 1 2\nfirst offer: 8 800 5000\n";
        let rows = parse_rows(output).unwrap();
        assert_eq!(rows.len(), 4);
        let p99 = &table::rows_to_json(&rows)[1];
        assert_eq!((p99["rounds"][1].as_f64(), p99["limit"].as_f64()), (Some(5.0), Some(25.0)));
        assert!(super::parse_rows("first offer: 8").is_err());
    }
}
