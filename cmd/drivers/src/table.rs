//! Tables of measurements: the median of all rounds, their range, and the limit for the median.
//!
//! Many rows are ratios to a baseline. Each round measures both in direct succession, because the speed of disks and
//! shared machines varies.

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

/// The minimum or maximum that the median of a table row should have.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RowLimit {
    AtLeast(f64),
    AtMost(f64),
    None,
}

/// A row of a result table: a quantity that was measured once in each round.
#[derive(Debug, Clone)]
pub(crate) struct MeasurementRow {
    name: String,
    pub(crate) limit: RowLimit,
    unit: &'static str,
    values: Vec<f64>,
    note: String,
}

impl MeasurementRow {
    /// Creates a row of absolute values.
    pub(crate) fn new(
        name: impl Into<String>,
        limit: RowLimit,
        unit: &'static str,
        values: Vec<f64>,
    ) -> Self {
        Self { name: name.into(), limit, unit, values, note: String::new() }
    }

    /// Creates a row of ratios `ours / baseline` from measured pairs `(baseline, ours)`.
    pub(crate) fn from_ratios(
        name: impl Into<String>,
        limit: RowLimit,
        pairs: &[(f64, f64)],
        unit: &'static str,
    ) -> Self {
        let ratios = pairs.iter().map(|(baseline, ours)| ours / baseline).collect();
        let median_of = |pick: fn(&(f64, f64)) -> f64| median(&pairs.iter().map(pick).collect::<Vec<_>>());
        let (baseline, ours) = (median_of(|pair| pair.0), median_of(|pair| pair.1));
        let note = format!("{} against {} {unit}", format_value(ours), format_value(baseline));
        Self { name: name.into(), limit, unit: "", values: ratios, note }
    }

    /// Adds a note to the last column.
    pub(crate) fn with_note(mut self, note: &str) -> Self {
        let separator = if self.note.is_empty() { "" } else { "; " };
        self.note = format!("{}{separator}{note}", self.note);
        self
    }

    /// Returns whether the median is within the limit, or `None` if there is no limit.
    pub(crate) fn passes(&self) -> Option<bool> {
        match self.limit {
            RowLimit::AtLeast(least) => Some(median(&self.values) >= least),
            RowLimit::AtMost(most) => Some(median(&self.values) <= most),
            RowLimit::None => None,
        }
    }

    /// Returns the lowest and the highest value.
    fn range(&self) -> (f64, f64) {
        let low = self.values.iter().copied().fold(f64::INFINITY, f64::min);
        let high = self.values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        (low, high)
    }

    /// Returns whether the median is within the limit, as `PASS` or `MISS`, or an empty string if there is no limit.
    fn pass_or_miss(&self) -> &'static str {
        match self.passes() {
            Some(true) => "PASS",
            Some(false) => "MISS",
            None => "",
        }
    }

    /// Formats the limit.
    fn limit_text(&self) -> String {
        match self.limit {
            RowLimit::AtLeast(least) => format!("≥ {}", format_value(least)),
            RowLimit::AtMost(most) => format!("≤ {}", format_value(most)),
            RowLimit::None => String::new(),
        }
    }

    /// Returns the row as JSON.
    fn to_json(&self) -> Value {
        let (low, high) = self.range();
        let (kind, limit) = match self.limit {
            RowLimit::AtLeast(least) => ("at_least", Some(least)),
            RowLimit::AtMost(most) => ("at_most", Some(most)),
            RowLimit::None => ("none", None),
        };
        json!({
            "name": self.name, "unit": self.unit, "median": median(&self.values), "low": low, "high": high,
            "rounds": self.values, "limit_kind": kind, "limit": limit, "passes": self.passes(), "note": self.note,
        })
    }
}

/// Returns rows as JSON.
pub(crate) fn rows_to_json(rows: &[MeasurementRow]) -> Value {
    rows.iter().map(MeasurementRow::to_json).collect()
}

/// Prints rows as a Markdown table, as in `docs/internals/benchmarks.md`, or as JSON.
pub(crate) fn print_rows(rows: &[MeasurementRow], as_json: bool) {
    if as_json {
        println!("{}", rows_to_json(rows));
        return;
    }
    println!("| measurement | median (range) | limit | | values |\n|---|---|---|---|---|");
    for row in rows {
        let (low, high) = row.range();
        let space = if row.unit.is_empty() { "" } else { " " };
        println!(
            "| {} | **{}**{space}{} ({}–{}) | {} | {} | {} |",
            row.name,
            format_value(median(&row.values)),
            row.unit,
            format_value(low),
            format_value(high),
            row.limit_text(),
            row.pass_or_miss(),
            row.note
        );
    }
}

/// Measures `baseline` and `ours` alternately, once in each round, and returns the pairs `(baseline, ours)`.
pub(crate) fn measure_pairs(
    rounds: u32,
    mut baseline: impl FnMut() -> Result<f64>,
    mut ours: impl FnMut() -> Result<f64>,
) -> Result<Vec<(f64, f64)>> {
    let measure = |round| {
        let pair = (baseline()?, ours()?);
        eprintln!("  round {round} of {rounds}: {} against {}", format_value(pair.1), format_value(pair.0));
        Ok(pair)
    };
    (1..=rounds).map(measure).collect()
}

/// Returns the median, or 0 if there are no values.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}

/// Returns a percentile of the times in milliseconds: the longest time for 100, and zero if there are none.
pub(crate) fn percentile_ms(times: &[Duration], percent: usize) -> f64 {
    let mut times = times.to_vec();
    times.sort_unstable();
    times.get(times.len() * percent / 100).or(times.last()).map_or(0.0, |time| time.as_secs_f64() * 1e3)
}

/// Converts a count to a floating-point number.
pub(crate) fn to_f64(count: u64) -> f64 {
    let high = u32::try_from(count >> 32).unwrap_or(u32::MAX);
    let low = u32::try_from(count & u64::from(u32::MAX)).unwrap_or(u32::MAX);
    f64::from(high) * 4_294_967_296.0 + f64::from(low)
}

/// Converts bytes to MiB.
pub(crate) fn to_mib(bytes: u64) -> f64 {
    to_f64(bytes) / to_f64(1 << 20)
}

/// Formats a value with about four significant digits.
fn format_value(value: f64) -> String {
    match value.abs() {
        size if size >= 1000.0 => format!("{value:.0}"),
        size if size >= 100.0 => format!("{value:.1}"),
        size if size >= 10.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_to_the_median_ratio() {
        let pairs = [(100.0, 90.0), (50.0, 10.0), (200.0, 190.0)];
        let row = MeasurementRow::from_ratios("put", RowLimit::AtLeast(0.9), &pairs, "MiB/s");
        assert_eq!(row.passes(), Some(true));
        assert_eq!(row.pass_or_miss(), "PASS");
        assert!((row.range().0 - 0.2).abs() < 1e-9);
        assert_eq!(MeasurementRow::new("x", RowLimit::AtMost(1.0), "", vec![2.0]).pass_or_miss(), "MISS");
        assert_eq!(MeasurementRow::new("x", RowLimit::None, "", vec![2.0]).passes(), None);
    }

    #[test]
    fn percentiles_are_those_of_the_sorted_values() {
        let values: Vec<Duration> = (1..=100).rev().map(Duration::from_millis).collect();
        for (percent, expected) in [(50, 51.0), (95, 96.0), (100, 100.0)] {
            assert!((percentile_ms(&values, percent) - expected).abs() < 0.01);
        }
        assert!(percentile_ms(&[], 50).abs() < 0.01);
    }

    #[test]
    fn large_counts_are_converted_exactly() {
        assert!((to_f64((5 << 40) + 7) - 5_497_558_138_887.0).abs() < 0.5);
    }
}
