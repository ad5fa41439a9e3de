//! Visitors beside more idle or slow clients than the gateway has connections.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::http::ResponseHead;

use super::visitors::{SIZE, Traffic, Visitor, connect, fill, is_idle, object_path};
use super::{HOST, UptimeBench};
use crate::raw_http::is_would_block;
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// The default of `gateway_connections`.
const LIMIT: u32 = 4096;
/// The number of addresses of the clients.
const ADDRESSES: u32 = 250;
/// The number of stored objects that the visitors request.
const STORED: u32 = 100;
/// The size of an upload and of a download in bytes: more than the buffers of a socket take.
const LARGE: u64 = 8 << 20;
/// The receive buffer of a slow download in bytes. With the default, thousands of them exhaust the kernel's memory for TCP.
const RECEIVE_BUFFER: usize = 4096;
/// The shortest time of a round.
const ROUND: Duration = Duration::from_secs(1);
/// The time in which all clients must connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);

/// What the clients do with their connections.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientKind {
    Idle,
    Silent,
    SlowHead,
    SlowUpload,
    SlowDownload,
}

const KINDS: [(ClientKind, &str); 5] = [
    (ClientKind::Idle, "are idle after a request"),
    (ClientKind::Silent, "send nothing"),
    (ClientKind::SlowHead, "send a head slowly"),
    (ClientKind::SlowUpload, "upload slowly"),
    (ClientKind::SlowDownload, "download slowly"),
];

/// An idle or slow client with an open connection.
struct SlowClient {
    kind: ClientKind,
    stream: TcpStream,
    received: Vec<u8>,
}

/// Measures each kind of client with a node of its own.
pub(super) fn measure(bench: &UptimeBench) -> Result<Vec<MeasurementRow>> {
    let large = bench.origin.body(&large_path(), LARGE)?;
    let small = bench.origin.body(&object_path(0), SIZE)?;
    let mut rows = Vec::new();
    for (number, (kind, activity)) in KINDS.into_iter().enumerate() {
        let name = format!("{} clients that {activity}", bench.clients);
        eprintln!("  {name}");
        let node = bench.start_zone(&bench.binary, &format!("idle-clients{number}"), &[])?;
        let gateway = node.gateway()?;
        ensure!(fill(gateway, &bench.origin, STORED).failed == 0, "requests fail without other clients");
        Visitor::new(gateway, 1).get(&large_path(), &large, false)?;

        let expected = if kind == ClientKind::SlowDownload { &large } else { &small };
        let traffic = Traffic::default();
        let work = || occupy(bench, gateway, kind, expected, &traffic);
        let held = traffic.during(gateway, &bench.origin, STORED, work).with_context(|| name.clone())?;
        // Requests have lower limits than connections, but a node that holds almost none was not under this load.
        ensure!(
            held > u64::from(bench.clients.min(LIMIT) / 8),
            "{name}: only {held} connections stayed open"
        );
        rows.extend(traffic.to_rows(&name, RowLimit::None));
        rows.push(MeasurementRow::new(
            format!("{name}: most that see no close"),
            RowLimit::None,
            "",
            vec![to_f64(held)],
        ));
    }
    Ok(rows)
}

/// Runs the rounds of the clients. Returns the highest number of connections that were open at the end of a round.
fn occupy(
    bench: &UptimeBench,
    gateway: SocketAddr,
    kind: ClientKind,
    expected: &[u8],
    traffic: &Traffic,
) -> Result<u64> {
    let wanted = usize::try_from(bench.clients)?;
    let mut clients = Vec::new();
    let mut opened: u32 = 0;
    let mut most = 0;
    for _ in 0..bench.rounds {
        let started = Instant::now();
        while clients.len() < wanted {
            ensure!(started.elapsed() < CONNECT_TIMEOUT, "only {} clients could connect", clients.len());
            let source = Ipv4Addr::new(127, 0, 1, u8::try_from(opened % ADDRESSES + 1)?);
            clients.push(SlowClient::open(gateway, source, kind)?);
            opened += 1;
        }
        traffic.wait_for_requests()?;
        std::thread::sleep(ROUND.saturating_sub(started.elapsed()));
        let mut open = Vec::new();
        for mut client in clients {
            if client.advance(expected)? {
                open.push(client);
            }
        }
        clients = open;
        most = clients.len().max(most);
    }
    Ok(u64::try_from(most)?)
}

fn large_path() -> String {
    format!("/fast/{LARGE}/large")
}

impl SlowClient {
    fn open(gateway: SocketAddr, source: Ipv4Addr, kind: ClientKind) -> Result<Self> {
        let mut stream =
            connect(gateway, source, (kind == ClientKind::SlowDownload).then_some(RECEIVE_BUFFER))?;
        let path = object_path(0);
        let start = match kind {
            ClientKind::Idle => format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"),
            ClientKind::Silent => String::new(),
            ClientKind::SlowHead => format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\nX-Slow: "),
            ClientKind::SlowUpload => {
                format!("POST /fast/1/upload HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {LARGE}\r\n\r\nx")
            }
            ClientKind::SlowDownload => format!("GET {} HTTP/1.1\r\nHost: {HOST}\r\n\r\n", large_path()),
        };
        // The node may have refused the connection already, which the end of the round finds.
        let _ = stream.write_all(start.as_bytes());
        stream.set_nonblocking(true)?;
        Ok(Self { kind, stream, received: Vec::new() })
    }

    /// Makes the progress of one round. Returns false if the node has refused or closed the connection.
    fn advance(&mut self, expected: &[u8]) -> Result<bool> {
        match self.kind {
            ClientKind::Idle => Ok(self.read(expected)? && is_idle(&self.stream)),
            ClientKind::Silent => Ok(is_idle(&self.stream)),
            ClientKind::SlowHead | ClientKind::SlowUpload => {
                Ok(is_idle(&self.stream) && self.stream.write_all(b"x").is_ok())
            }
            ClientKind::SlowDownload => self.read(expected),
        }
    }

    /// Reads up to 1 KiB of the response. Returns false after a refusal or a close, and fails if a byte is wrong.
    fn read(&mut self, expected: &[u8]) -> Result<bool> {
        let mut buffer = [0; 1024];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Ok(false),
            Ok(read) => self.received.extend_from_slice(&buffer[..read]),
            Err(error) => return Ok(is_would_block(&error)),
        }
        let Some((head, length)) = ResponseHead::parse(&self.received) else { return Ok(true) };
        ensure!(
            head.status != 200 || expected.starts_with(&self.received[length..]),
            "a client got wrong content"
        );
        Ok(head.status == 200)
    }
}
