//! How this crate and `ilp-routing` round amounts differently.

use std::collections::BTreeMap;

use pop_ilp::{Amount, LiquidityCurve};

/// The number of amounts with each relation.
#[derive(Default)]
pub(crate) struct Rounding {
    counts: BTreeMap<(&'static str, &'static str), u64>,
}

impl Rounding {
    /// Compares the amounts that have to be sent so that `destination` arrives.
    pub(crate) fn add_reverse(&mut self, curve: &LiquidityCurve, destination: Amount, npm: Amount) {
        let ours = curve.source_amount(destination).unwrap();
        let relation = if ours == npm { "the same" } else { "not enough in npm" };
        assert!(ours == npm || curve.destination_amount(npm) < destination, "{ours} {npm}");
        self.count("amount to send", relation);
    }

    /// Compares the amounts that two curves promise with the amount that arrives.
    pub(crate) fn add(&mut self, operation: &'static str, ours: Amount, npm: Amount, arrives: Amount) {
        let relation = match (ours.cmp(&npm), ours > arrives, npm > arrives) {
            (std::cmp::Ordering::Equal, ..) => "the same",
            (_, false, true) => "too much only in npm",
            (_, true, false) => "too much only here",
            (_, true, true) => "too much in both",
            (std::cmp::Ordering::Less, false, false) => "less here",
            (std::cmp::Ordering::Greater, false, false) => "less in npm",
        };
        self.count(operation, relation);
    }

    /// Prints the numbers.
    pub(crate) fn print(&self) {
        for ((operation, relation), count) in &self.counts {
            println!("{operation}: {count} x {relation}");
        }
    }

    fn count(&mut self, operation: &'static str, relation: &'static str) {
        *self.counts.entry((operation, relation)).or_default() += 1;
    }
}
