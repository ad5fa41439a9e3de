//! `POST`s that reach a distant Node.js server at the moment at which it closes an idle connection.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::origin::ScriptOrigin;
use super::{Attempts, ProxyBench, connect};
use crate::table::MeasurementRow;

/// The delay of each direction between the node and the origin.
const DELAY: Duration = Duration::from_millis(25);
/// The shortest pause between a response and the next `POST`. Node.js announces 5 s, and closes after 6 s. A request
/// on a reused connection crosses that close if its pause is within two delays of 6 s.
const SHORTEST_PAUSE: Duration = Duration::from_millis(5900);
/// The difference between the pauses of two zones.
const PAUSE_STEP: Duration = Duration::from_millis(2);
/// The number of zones, so that the longest pause is 6 s. Each has its own relay, and so its own connection.
const ZONES: u32 = 51;
/// The number of pauses in each zone.
const PAUSES: u32 = 3;
/// The time between the starts of two zones, so that their requests do not delay each other.
const START_STEP: Duration = Duration::from_millis(20);

pub(super) fn measure(bench: &ProxyBench) -> Result<Vec<MeasurementRow>> {
    let origin = ScriptOrigin::start_with_relays(bench, ZONES, DELAY)?;
    let zones: Vec<String> = origin
        .relays
        .iter()
        .enumerate()
        .map(|(zone, relay)| format!("idle{zone}.test=http://{relay}"))
        .collect();
    let node = bench.start_node("idle-timeout", &["--zones", &zones.join(",")])?;
    let gateway = node.gateway()?;
    let mut attempts = Attempts::default();
    std::thread::scope(|scope| -> Result<()> {
        let clients: Vec<_> = (0..ZONES).map(|zone| scope.spawn(move || run_client(gateway, zone))).collect();
        for client in clients {
            for result in client.join().map_err(|_| anyhow!("a client panicked"))?? {
                attempts.record(result);
            }
        }
        Ok(())
    })?;
    Ok(vec![attempts.to_row("failed POSTs to Node.js, 5.9 to 6 s after the previous response")])
}

/// Returns the results of the requests that follow a pause. Fails if the request before the first pause fails.
fn run_client(gateway: SocketAddr, zone: u32) -> Result<Vec<Result<()>>> {
    let request = format!("POST /form HTTP/1.1\r\nHost: idle{zone}.test\r\nContent-Length: 3\r\n\r\na=1");
    let post = || -> Result<()> { connect(gateway)?.exchange(request.as_bytes(), 200).map(drop) };
    std::thread::sleep(START_STEP * zone);
    post()?;
    let mut results = Vec::new();
    for _ in 0..PAUSES {
        std::thread::sleep(SHORTEST_PAUSE + PAUSE_STEP * zone);
        results.push(post());
    }
    Ok(results)
}
