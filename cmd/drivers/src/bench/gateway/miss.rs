//! The time of a request for a small file that only a neighbour has.

use std::time::Instant;

use anyhow::{Result, ensure};
use pop_testkit::json::u64_field;
use pop_testkit::{Node, random_bytes};

use super::GatewayBench;
use super::connection::{Connection, connect_tcp};
use super::sample::Sample;
use super::servers::{HOST, SMALL_SIZE};
use crate::table::{self, MeasurementRow, RowLimit};

/// Number of requests per round.
const REQUESTS: u32 = 200;

/// Requests new roots from a second node, each as soon as the previous one has arrived.
pub(super) fn measure_misses(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let neighbour = &bench.pop.node;
    let mut uploads = Connection::connect_plain(&bench.pop.address)?;
    let mut upload = |number: u32| {
        let bytes = random_bytes(SMALL_SIZE.as_usize(), u64::from(number) * 2);
        Ok((format!("/ipfs/{}", uploads.upload(&bytes)?), bytes))
    };
    let files = (0..bench.rounds * REQUESTS).map(&mut upload).collect::<Result<Vec<_>>>()?;
    let address = neighbour.address()?;
    let flags = ["--gateway-listen", "127.0.0.1:0", "--gateway-fetch", "free", "--bootstrap", &address];
    let node = Node::start_in(&bench.binary, &bench.content.path("fetching"), &flags)?;
    node.wait_for_peer(neighbour)?;
    crate::bench::flush_disks();
    let pids: Vec<u32> = node.pid().into_iter().chain(neighbour.pid()).collect();
    let mut connection = Connection::Plain(connect_tcp(node.gateway()?)?);
    let stored = u64_field(&node.call(&["store"])?, "refs")?;
    ensure!(stored == 0, "the node has {stored} roots before the first request");
    let mut times = Vec::new();
    let all = Sample::measure(&pids, || {
        for (path, bytes) in &files {
            let started = Instant::now();
            let body = connection.fetch(HOST, path)?;
            times.push(started.elapsed());
            ensure!(body == *bytes, "{path}: the bytes differ");
        }
        Ok(f64::from(bench.rounds * REQUESTS))
    })?;
    let size = usize::try_from(REQUESTS)?;
    let row = |name: &str, limit, percent| {
        let values = times.chunks(size).map(|round| table::percentile_ms(round, percent)).collect();
        MeasurementRow::new(format!("miss of 4 KiB from a neighbour, {name}"), limit, "ms", values)
    };
    let note = format!("CPU time of both nodes {:.2} ms/request", all.cpu_seconds / all.amount * 1e3);
    Ok(vec![row("median", RowLimit::AtMost(3.0), 50).with_note(&note), row("p99", RowLimit::None, 99)])
}
