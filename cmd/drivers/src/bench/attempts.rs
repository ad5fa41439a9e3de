//! Counts requests and their failures.

use anyhow::Result;

use crate::table::{MeasurementRow, RowLimit, to_f64};

/// The number of requests, and of those that failed.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) total: u64,
    pub(super) failed: u64,
}

impl Attempts {
    /// Counts a request, and prints the beginning of the first error. Its headers tell which limit has refused it.
    pub(super) fn record<T>(&mut self, result: Result<T>) -> Option<T> {
        self.total += 1;
        if let Err(error) = &result {
            if self.failed == 0 {
                let text = format!("{error:#}");
                eprintln!("  {}", Vec::from_iter(text.lines().take(12)).join(" | "));
            }
            self.failed += 1;
        }
        result.ok()
    }

    /// Returns a row with the number of failures, which must be zero.
    pub(super) fn to_row(&self, name: &str) -> MeasurementRow {
        MeasurementRow::new(name, RowLimit::AtMost(0.0), "", vec![to_f64(self.failed)])
            .with_note(&format!("{} of {} failed", self.failed, self.total))
    }
}
