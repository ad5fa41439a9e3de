//! What applications need of a zone: a second origin, many WebSockets, and large uploads.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use pop_testkit::{Node, http};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{HOST, ZoneBench};
use crate::bench::gateway::connection::{Connection, connect_tcp};
use crate::program::KillOnDrop;
use crate::raw_http::read_request_head;
use crate::table::{MeasurementRow, RowLimit, to_f64, to_mib};

/// The number of clients while an origin is killed.
const CLIENTS: usize = 64;
const WEBSOCKETS: u64 = 5000;
const UPLOAD_MIB: u64 = 4096;

/// Counts the requests that fail when the first of two origins is killed.
pub(super) fn measure_failover(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let requests = AtomicU64::new(0);
    let failed =
        (0..bench.rounds).map(|round| kill_origin(bench, round, &requests)).collect::<Result<_>>()?;
    let name = format!("failed GETs of {CLIENTS} clients when the first of two origins is killed");
    let note = format!("{} requests in all rounds", requests.into_inner());
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(0.0), "", failed).with_note(&note)])
}

/// Returns the number of failed requests. The origin sends each response with one write, so none has begun to arrive.
fn kill_origin(bench: &ZoneBench, round: u32, requests: &AtomicU64) -> Result<f64> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["bench", "zone-origin"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let (mut first, mut address) = (KillOnDrop(command.spawn()?), String::new());
    BufReader::new(first.0.stdout.take().context("no output")?).read_line(&mut address)?;
    let (host, second) = (format!("failover{round}.test"), &bench.origin);
    let urls = [format!("http://{}", address.trim()), format!("http://{}", second.address)];
    bench.pop.node.call(&["zone", "add", &host, "--origin", &urls[0], "--origin", &urls[1]])?;
    bench.pop.node.call(&["zone", "rule", "add", &host, "/fast/*", "--bypass"])?;
    let is_over = AtomicBool::new(false);
    // Slow requests are misses that wait for the origin at the kill. Fast ones go past the cache, and reuse connections.
    let run_client = |speed: &str| -> Result<u64> {
        let (mut connection, mut failed) = (Connection::connect_plain(&bench.pop.address)?, 0);
        while !is_over.load(Ordering::Relaxed) {
            let number = requests.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = connection.fetch(&host, &format!("/{speed}/4096/{number}")) {
                eprintln!("  {error:#}");
                (connection, failed) = (Connection::connect_plain(&bench.pop.address)?, failed + 1);
            }
        }
        Ok(failed)
    };
    std::thread::scope(|scope| {
        let (before, half) = (second.sent(), Duration::from_secs(bench.seconds.max(1)) / 2);
        let speeds = ["fast", "slow"].into_iter().cycle().take(CLIENTS);
        let clients: Vec<_> = speeds.map(|speed| scope.spawn(move || run_client(speed))).collect();
        std::thread::sleep(half);
        let at_kill = second.sent();
        drop(first);
        std::thread::sleep(half);
        is_over.store(true, Ordering::Relaxed);
        let results =
            clients.into_iter().map(|client| client.join().map_err(|_| anyhow!("a client panicked"))?);
        let failed = results.sum::<Result<u64>>()?;
        ensure!(at_kill == before, "the second origin was asked while the first one worked");
        Ok(to_f64(failed))
    })
}

/// Measures the memory of WebSockets that have exchanged one message.
pub(super) fn measure_websockets(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    // Each has two descriptors in this process and two in the node, which inherits the limit.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let node = start_node(bench, "websockets")?;
    let (gateway, idle) = (node.gateway()?, node.resident_memory()?);
    let request = format!(
        "GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    let open = |_| -> Result<TcpStream> {
        let mut stream = connect_tcp(gateway)?;
        stream.write_all(request.as_bytes())?;
        expect_status(&mut stream, 101)?;
        echo(&stream).map(|()| stream)
    };
    let streams =
        (0..WEBSOCKETS).map(open).collect::<Result<Vec<_>>>().context("`ulimit -n` must allow 20000")?;
    let each = to_f64(node.resident_memory()?.saturating_sub(idle)) / to_f64(WEBSOCKETS * 1024);
    streams.iter().try_for_each(echo).context("a WebSocket was closed")?;
    let name = format!("memory of each of {WEBSOCKETS} idle WebSockets");
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(64.0), "KiB", vec![each])])
}

/// Measures the peak memory during a large upload.
pub(super) fn measure_upload(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let node = start_node(bench, "upload")?;
    let (mut stream, idle) = (connect_tcp(node.gateway()?)?, to_mib(node.resident_memory()?));
    stream.set_write_timeout(stream.read_timeout()?)?;
    let head = format!(
        "POST /fast/1/upload HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {}\r\n\r\n",
        UPLOAD_MIB << 20
    );
    stream.write_all(head.as_bytes())?;
    let part = vec![1; 1 << 20];
    (0..UPLOAD_MIB).try_for_each(|_| stream.write_all(&part))?;
    expect_status(&mut stream, 200)?;
    let (name, peak) = ("memory above idle during an upload of 4 GiB", to_mib(node.peak_memory()?));
    let row = MeasurementRow::new(name, RowLimit::AtMost(32.0), "MiB", vec![peak - idle]);
    Ok(vec![row.with_note(&format!("idle {idle:.0} MiB"))])
}

/// Starts a new node, because the allocator of a used one could reuse memory.
fn start_node(bench: &ZoneBench, name: &str) -> Result<Node> {
    let flags = ["--gateway-listen", "127.0.0.1:0", "--gateway-connections", "8000"];
    let node = Node::start_in(&bench.binary, &bench.content.path(name), &flags)?;
    super::add_zone(&node, &bench.origin)?;
    Ok(node)
}

fn expect_status(stream: &mut TcpStream, status: u16) -> Result<()> {
    let head = read_request_head(stream)?;
    ensure!(http::parse_status(&head) == Some(status), "{}", String::from_utf8_lossy(&head));
    Ok(())
}

/// Sends a text frame, whose bytes the origin returns.
fn echo(mut stream: &TcpStream) -> Result<()> {
    let (frame, mut received) = (b"\x81\x82\0\0\0\0hi", [0; 8]);
    stream.write_all(frame)?;
    stream.read_exact(&mut received)?;
    ensure!(received == *frame, "the origin's bytes differ: {received:?}");
    Ok(())
}
