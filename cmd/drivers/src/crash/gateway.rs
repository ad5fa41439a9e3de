//! `cargo drivers crash gateway`: kills nodes during uploads, and while the gateway fetches content for a client.
//!
//! An interrupted upload must leave no data behind, and earlier content must not be lost. If a node is killed during a
//! fetch, the client must be able to detect that its response is incomplete, and must get everything after the restart.

mod compared_get;
mod fetch;
mod upload;

use std::time::Duration;

use anyhow::{Result, bail};
use pop_units::ByteCount;
use serde_json::json;

use super::random_delay;
use crate::binary;
use crate::flags::Flags;

/// Maximum number of attempts to kill a node before its operation ends.
const MAX_ATTEMPTS: u32 = 8;

/// The result of killing a node once during an upload or a fetch.
#[derive(Debug)]
struct GatewayKill {
    /// The killed node and the interrupted operation.
    name: &'static str,
    /// Time from the start of the operation to the kill.
    delay: Duration,
    details: String,
}

/// Runs all rounds of the crash test for gateways. Fails at the first violated check.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--rounds", "--only", "--size", "--pop", "--dir"], &["--json"])?;
    let rounds = flags.parse_count("--rounds", "10")?;
    let size: ByteCount = flags.parse_value("--size", "256MiB")?;
    let only = flags.selected_names(["upload", "fetch"])?;
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let mut results = Vec::new();
    if only.contains(&"upload") {
        results.extend(upload::run(&binary, folder.path(), size, rounds)?);
    }
    if only.contains(&"fetch") {
        results.extend(fetch::run(&binary, folder.path(), size, rounds)?);
    }
    print(&results, flags.has_switch("--json"));
    Ok(true)
}

/// Calls `attempt` until it returns a result, which means that the kill has interrupted the operation.
fn repeat_until_interrupted(mut attempt: impl FnMut() -> Result<Option<GatewayKill>>) -> Result<GatewayKill> {
    for _ in 0..MAX_ATTEMPTS {
        if let Some(round) = attempt()? {
            eprintln!("{} after {:.3} s: {}", round.name, round.delay.as_secs_f64(), round.details);
            return Ok(round);
        }
    }
    bail!("the operation ended before the kill {MAX_ATTEMPTS} times; use a larger --size")
}

/// Prints the results as a Markdown table or as JSON.
fn print(rounds: &[GatewayKill], as_json: bool) {
    if as_json {
        let rounds = rounds.iter().map(|round| {
            json!({ "killed": round.name, "delay_s": round.delay.as_secs_f64(), "details": round.details })
        });
        println!("{}", json!({ "rounds": rounds.collect::<Vec<_>>() }));
        return;
    }
    println!("| killed | after | |\n|---|---|---|");
    for GatewayKill { name, delay, details } in rounds {
        println!("| {name} | {:.3} s | {details} |", delay.as_secs_f64());
    }
    println!(
        "{} kills: no interrupted upload left content, and no incomplete response looked complete",
        rounds.len()
    );
}
