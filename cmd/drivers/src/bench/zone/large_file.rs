//! Several clients that request the same large file, which is not cached, while another one seeks in it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use pop_testkit::{Node, path_to_str, random_bytes, wait_for};

use super::origin::Origin;
use super::{HOST, SLICED_HOST, ZoneBench};
use crate::table::{MeasurementRow, RowLimit, to_f64};

const SIZE: u64 = 160 << 20;
const CLIENTS: usize = 8;
const NODES: usize = 3;
/// The time from the start of the downloads to the seek.
const SEEK_DELAY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(120);

/// The names, units and limits of the values that [`run_round`] returns.
const FIGURES: [(&str, &str, RowLimit); 4] = [
    ("copies from the origin", "", RowLimit::AtMost(1.05)),
    ("latest first byte", "s", RowLimit::AtMost(0.2)),
    ("slowest download", "s", RowLimit::None),
    ("100 bytes near the end", "s", RowLimit::AtMost(0.2)),
];

/// Measures a cluster of three nodes, and one instance of each other cache.
pub(super) fn measure(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let nodes = start_cluster(bench)?;
    let caches = [
        ("3 nodes", HOST, nodes.iter().map(Node::gateway).collect::<Result<_>>()?),
        ("nginx", HOST, vec![bench.nginx.address.plain]),
        ("nginx with slices", SLICED_HOST, vec![bench.nginx.address.plain]),
        ("Varnish", HOST, vec![bench.varnish.address.plain]),
    ];
    let mut rows = Vec::new();
    for (cache, host, servers) in caches {
        let round = |_| run_round(&bench.origin, host, &servers);
        let rounds = (0..bench.rounds).map(round).collect::<Result<Vec<_>>>()?;
        for (index, (figure, unit, limit)) in FIGURES.into_iter().enumerate() {
            let limit = if servers.len() == NODES { limit } else { RowLimit::None };
            let name = format!("{CLIENTS} clients, 160 MiB, {cache}: {figure}");
            rows.push(MeasurementRow::new(
                name,
                limit,
                unit,
                rounds.iter().map(|round| round[index]).collect(),
            ));
        }
    }
    Ok(rows)
}

fn start_cluster(bench: &ZoneBench) -> Result<Vec<Node>> {
    let seed = bench.content.path("seed");
    std::fs::write(&seed, random_bytes(32, 1))?;
    let mut nodes: Vec<Node> = Vec::new();
    for ordinal in (0..NODES).map(|ordinal| ordinal.to_string()) {
        let mut flags = vec!["--identity-seed-file", path_to_str(&seed)?, "--identity-ordinal", &ordinal];
        flags.extend(["--shared-cache", "on", "--gateway-listen", "127.0.0.1:0"]);
        let node = Node::start_in(&bench.binary, &bench.content.path(&format!("member{ordinal}")), &flags)?;
        super::add_zone(&node, &bench.origin)?;
        for other in &nodes {
            node.call(&["connect", &other.address()?])?;
        }
        nodes.push(node);
    }
    for node in &nodes {
        let has_all = || Ok(node.call(&["cluster"])?["members"].get(NODES - 1).cloned());
        wait_for("members", TIMEOUT, has_all)?;
    }
    Ok(nodes)
}

/// Requests a new file, and returns the values of [`FIGURES`].
fn run_round(origin: &Origin, host: &str, servers: &[SocketAddr]) -> Result<[f64; 4]> {
    let (path, before) = (format!("/slow/{SIZE}/{}", rand::random::<u64>()), origin.sent());
    let get = |client: usize, range| download(origin, servers[client % servers.len()], host, &path, range);
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || get(client, 0..SIZE))).collect();
        std::thread::sleep(SEEK_DELAY);
        let seek = get(CLIENTS, SIZE - 1000..SIZE - 900)?.1;
        let (mut first_byte, mut end) = (0.0_f64, 0.0_f64);
        for client in clients {
            let times = client.join().map_err(|_| anyhow!("a client panicked"))??;
            (first_byte, end) = (first_byte.max(times.0), end.max(times.1));
        }
        Ok([to_f64(origin.sent() - before) / to_f64(SIZE), first_byte, end, seek])
    })
}

/// Requests a range and compares it with the origin's bytes. Returns the seconds until its first and its last byte.
fn download(
    origin: &Origin,
    server: SocketAddr,
    host: &str,
    path: &str,
    range: Range<u64>,
) -> Result<(f64, f64)> {
    let header = match range.start {
        0 => String::new(),
        start => format!("Range: bytes={start}-{}\r\n", range.end - 1),
    };
    let started = Instant::now();
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{header}\r\n").as_bytes())?;
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(reader.read_line(&mut head)? > 0, "incomplete response: {head}");
    }
    ensure!(head.starts_with("HTTP/1.1 20") && !reader.fill_buf()?.is_empty(), "{head}");
    let first_byte = started.elapsed().as_secs_f64();
    let (mut offset, mut expected, mut received) = (range.start, Vec::new(), Vec::new());
    while offset < range.end {
        expected.clear();
        offset = origin.append(path, offset, range.end, &mut expected)?;
        if received.len() != expected.len() {
            received = vec![0; expected.len()];
        }
        reader.read_exact(&mut received)?;
        ensure!(received == expected, "wrong bytes before offset {offset}: {head}");
    }
    Ok((first_byte, started.elapsed().as_secs_f64()))
}
