//! The time to the first byte of a small file.

use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::GatewayBench;
use super::connection::Connection;
use super::servers::ServerAddress;
use crate::table::{self, MeasurementRow, RowLimit};

/// Number of requests per round: enough for the 99th percentile.
const REQUESTS: u32 = 2000;

/// Sends all requests of a round and returns their latencies.
type LatencyRound = fn(&ServerAddress, &str) -> Result<Vec<Duration>>;

/// Measures the time to the first byte of a response, on one connection and with a new connection for each request.
pub(super) fn measure_first_byte(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let path = bench.content.small_path(0);
    let (nginx, pop) = (&bench.nginx.address, &bench.pop.address);
    let mut rows = Vec::new();
    let kinds: [(&str, LatencyRound); 2] =
        [("one connection", measure_one_connection), ("new connections", measure_new_connections)];
    for (name, run_round) in kinds {
        let (mut nginx_medians, mut pop_medians) = (Vec::new(), Vec::new());
        let measure_p99 = |server: &ServerAddress, medians: &mut Vec<f64>| {
            let latencies = run_round(server, &path)?;
            medians.push(table::percentile_ms(&latencies, 50) * 1e3);
            anyhow::Ok(table::percentile_ms(&latencies, 99) * 1e3)
        };
        // The first round of each server is not counted, because processors may still be in a sleep state.
        measure_p99(nginx, &mut Vec::new())?;
        measure_p99(pop, &mut Vec::new())?;
        let pairs = table::measure_pairs(
            bench.rounds,
            || measure_p99(nginx, &mut nginx_medians),
            || measure_p99(pop, &mut pop_medians),
        )?;
        let (pop_median, nginx_median) = (table::median(&pop_medians), table::median(&nginx_medians));
        let note = format!("median: {pop_median:.0} against {nginx_median:.0} µs");
        let name = format!("time to the first byte, 4 KiB, {name}, p99 ÷ nginx");
        rows.push(MeasurementRow::from_ratios(name, RowLimit::AtMost(2.0), &pairs, "µs").with_note(&note));
    }
    Ok(rows)
}

/// Sends all requests on one connection and returns their latencies.
fn measure_one_connection(server: &ServerAddress, path: &str) -> Result<Vec<Duration>> {
    let mut connection = Connection::connect_plain(server)?;
    (0..REQUESTS).map(|_| measure_request(&mut connection, path, Instant::now())).collect()
}

/// Sends each request on a new connection and returns the latencies, including the time to connect.
fn measure_new_connections(server: &ServerAddress, path: &str) -> Result<Vec<Duration>> {
    let request = |_| {
        let started = Instant::now();
        measure_request(&mut Connection::connect_plain(server)?, path, started)
    };
    (0..REQUESTS).map(request).collect()
}

/// Sends a request and reads the response. Returns the time from `started` to the first byte.
fn measure_request(connection: &mut Connection, path: &str, started: Instant) -> Result<Duration> {
    let mut buffer = [0; 8192];
    connection.send_request(path, "")?;
    let read = connection.read(&mut buffer)?;
    let latency = started.elapsed();
    ensure!(read > 0, "{path}: no response");
    connection.read_response(path, buffer[..read].to_vec(), &mut [0; 8192])?;
    Ok(latency)
}
