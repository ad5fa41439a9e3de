//! `cargo drivers crash`: kills processes at random moments, and checks that nothing is lost or damaged.

mod gateway;
mod kill_tests;
mod transfer;

use std::time::Duration;

use anyhow::Result;

/// Runs the crash test selected by `args`, which kills nodes during operations. Returns whether all checks passed.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    match args {
        ["gateway", flags @ ..] => gateway::run(flags),
        ["wallet", flags @ ..] => kill_tests::run_wallet(flags),
        [test @ ("store" | "power" | "full"), flags @ ..] => kill_tests::run(test, flags),
        flags => transfer::run(flags),
    }
}

/// Returns a random delay for a kill during an operation of the given duration, not close to its start or end.
fn random_delay(operation: Duration) -> Duration {
    operation.mul_f64(rand::random_range(0.05..0.9))
}
