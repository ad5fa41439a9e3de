//! Pages beside thousands of open event streams.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::http;

use super::origin::ScriptOrigin;
use super::{Attempts, HOST, ProxyBench, TIMEOUT, add_zone, connect};
use crate::program::raise_descriptor_limit;
use crate::raw_http;
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// The number of client addresses. The clients of one address connect at the same time.
const ADDRESSES: u8 = 100;
/// The number of streams of each address, far below the limits for one client.
const STREAMS_PER_ADDRESS: u32 = 50;
const PAGES: u32 = 200;
/// The time in which all streams must open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// Measures with room for a connection for each stream.
pub(super) fn measure(bench: &ProxyBench) -> Result<Vec<MeasurementRow>> {
    // Each stream has two descriptors in the node, which inherits the limit.
    raise_descriptor_limit()?;

    let origin = ScriptOrigin::start(bench)?;
    let node = bench.start_node("event-streams", &["--gateway-connections", "8192"])?;
    add_zone(&node, HOST, &[origin.address], &[])?;
    let gateway = node.gateway()?;
    connect(gateway)?.fetch(HOST, "/page/first")?;
    let idle = node.resident_memory()?;

    let mut opened = Attempts::default();
    let streams = open_streams(gateway, &mut opened);
    let open = opened.total - opened.failed;
    ensure!(open > 0, "no event stream was opened");
    let each = to_f64(node.resident_memory()?.saturating_sub(idle)) / to_f64(open * 1024);

    let mut pages = Attempts::default();
    let deadline = Instant::now() + TIMEOUT;
    for number in (0..PAGES).take_while(|_| Instant::now() < deadline) {
        pages.record(connect(gateway).and_then(|mut client| client.fetch(HOST, &format!("/page/{number}"))));
    }

    origin.publish()?;
    let mut events = Attempts::default();
    let deadline = Instant::now() + TIMEOUT;
    for stream in &streams {
        events.record(read_until(stream, b"data: published\n\n", deadline));
    }
    Ok(vec![
        opened.to_row("event streams that do not open"),
        pages.to_row(&format!("failed pages beside {open} open event streams")),
        events.to_row("open streams that miss an event"),
        MeasurementRow::new("memory of each open stream", RowLimit::None, "KiB", vec![each]),
    ])
}

/// Returns the streams that have got their response.
fn open_streams(gateway: SocketAddr, attempts: &mut Attempts) -> Vec<TcpStream> {
    let deadline = Instant::now() + OPEN_TIMEOUT;
    let mut streams = Vec::new();
    for client in 1..=ADDRESSES {
        let request = |number: u32| -> Result<TcpStream> {
            ensure!(Instant::now() < deadline, "the streams took too long to open");
            let mut stream = raw_http::connect(gateway, Ipv4Addr::new(127, 0, 1, client))?;
            let head = format!(
                "GET /events/{client}-{number} HTTP/1.1\r\nHost: {HOST}\r\nAccept: text/event-stream\r\n\r\n"
            );
            stream.write_all(head.as_bytes())?;
            Ok(stream)
        };
        let requested: Vec<_> = (0..STREAMS_PER_ADDRESS).map(request).collect();
        for stream in requested {
            streams.extend(attempts.record(stream.and_then(|stream| await_response(stream, deadline))));
        }
    }
    streams
}

/// Returns the stream when its response has begun with the status 200.
pub(crate) fn await_response(stream: TcpStream, deadline: Instant) -> Result<TcpStream> {
    let head = read_until(&stream, b"\r\n\r\n", deadline)?;
    ensure!(http::parse_status(&head) == Some(200), "{}", String::from_utf8_lossy(&head));
    Ok(stream)
}

/// Reads until `expected` has arrived, and returns all that was read. After the deadline, it takes only what has arrived.
fn read_until(mut stream: &TcpStream, expected: &[u8], deadline: Instant) -> Result<Vec<u8>> {
    let mut received = Vec::new();
    let mut buffer = [0; 1024];
    while !received.windows(expected.len()).any(|window| window == expected) {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            stream.set_nonblocking(true)?;
        } else {
            stream.set_nonblocking(false)?;
            stream.set_read_timeout(Some(left))?;
        }
        let read = stream.read(&mut buffer).context("cannot read an event stream")?;
        ensure!(read > 0, "an event stream was closed");
        received.extend_from_slice(&buffer[..read]);
    }
    Ok(received)
}
