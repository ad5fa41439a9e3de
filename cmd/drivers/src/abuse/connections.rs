//! Attacks with thousands of connections, with clients that stop reading, and with HTTP/1.0 clients.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::http::HttpResponse;
use pop_testkit::wait_for;
use pop_units::ByteCount;
use rustix::process::{Resource, getrlimit};

use super::target::{RESPONSE_TIMEOUT, TargetGateway};
use super::{AttackCheck, Targets};
use crate::raw_http::{connect, is_would_block};

/// Number of concurrent requests.
const REQUESTS: u32 = 10_000;
/// Timeout for all of them together.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of clients that stop reading.
const STALLED_CLIENTS: u32 = 200;
/// Time until a stalled client must be disconnected: 30 seconds without progress, which the gateway checks at
/// intervals.
const STALL_TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than the interval at which the gateway checks the progress of connections.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(4);
/// Number of clients that use HTTP/1.0.
const HTTP10_CLIENTS: u32 = 20;

/// Sends ten thousand requests from one address, far above the limits per address.
pub(super) fn flood_from_one_address(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let source = |_| Ipv4Addr::new(127, 0, 0, 40);
    let name = "10,000 concurrent requests from one address";
    Ok(vec![send_concurrently(&targets.gateway, name, source, REQUESTS / 50)?])
}

/// Sends ten thousand requests from twenty addresses, within the limits per address.
pub(super) fn request_from_many_addresses(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let source = |number| Ipv4Addr::new(127, 0, 1, u8::try_from(number % 20).unwrap_or(0) + 1);
    let name = "10,000 concurrent requests from 20 addresses";
    Ok(vec![send_concurrently(&targets.gateway, name, source, REQUESTS)?])
}

/// Fails if the limit on open files is too low for the attacks.
fn check_descriptor_limit() -> Result<()> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    ensure!(
        limit > u64::from(REQUESTS + 2000),
        "the limit of {limit} file descriptors is too low: run `ulimit -n 20000`"
    );
    Ok(())
}

/// The number of requests of an attack by result: complete, rejected, incomplete and so on.
#[derive(Debug, Default)]
struct ResultCounts {
    complete: u32,
    /// Refused with status 429 and a `Retry-After` header.
    refused: u32,
    /// Closed or reset without a response.
    closed: u32,
    /// Any other status, body or connection end.
    unexpected: Vec<String>,
}

/// A connection with the response bytes received so far.
struct PendingRequest {
    stream: TcpStream,
    received: Vec<u8>,
}

/// Sends concurrent requests for the small file. At least `min_complete` must succeed; the others may be refused.
fn send_concurrently(
    gateway: &TargetGateway,
    name: &str,
    source: impl Fn(u32) -> Ipv4Addr,
    min_complete: u32,
) -> Result<AttackCheck> {
    check_descriptor_limit()?;
    let request = gateway.get_request(&gateway.small_path(), "Connection: close\r\n");
    let mut counts = ResultCounts::default();
    let mut pending = Vec::new();
    let started = Instant::now();
    for number in 0..REQUESTS {
        let stream = connect(gateway.address, source(number))?;
        stream.set_nonblocking(true)?;
        pending.push(PendingRequest { stream, received: Vec::new() });
    }
    for connection in &mut pending {
        // If the gateway has closed the connection, the read below detects it.
        let _ = connection.stream.write_all(&request);
    }
    while !pending.is_empty() && started.elapsed() < REQUESTS_TIMEOUT {
        let before = pending.len();
        pending.retain_mut(|connection| {
            // What has arrived is kept even if the call ends with an error.
            let end = connection.stream.read_to_end(&mut connection.received);
            if end.as_ref().is_err_and(is_would_block) {
                return true;
            }
            counts.add_result(&connection.received, end.is_err(), gateway);
            false
        });
        if pending.len() == before {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
    let ResultCounts { complete, refused, closed, unexpected } = &counts;
    let actual = format!(
        "{complete} complete, {refused} × 429, {closed} closed, {} still open, {} unexpected {:?}, in {:.1} s",
        pending.len(),
        unexpected.len(),
        unexpected.first(),
        started.elapsed().as_secs_f64()
    );
    let passed = unexpected.is_empty() && pending.is_empty() && *complete >= min_complete;
    Ok(AttackCheck::new(
        name,
        format!("at least {min_complete} complete, others 429 or closed"),
        actual,
        passed,
    ))
}

impl ResultCounts {
    /// Adds the result of a connection that has ended.
    fn add_result(&mut self, received: &[u8], was_reset: bool, gateway: &TargetGateway) {
        let response = HttpResponse::parse(received, was_reset);
        match &response {
            Some(response) if response.head.status == 200 && response.body == gateway.small_file => {
                self.complete += 1;
            }
            Some(response)
                if response.head.status == 429 && response.head.header("retry-after").is_some() =>
            {
                self.refused += 1;
            }
            None if received.is_empty() => self.closed += 1,
            _ => {
                let status = response.map(|response| response.head.status);
                self.unexpected.push(format!("{status:?}, {} bytes, reset: {was_reset}", received.len()));
            }
        }
    }
}

/// Requests the large file from many clients that never read the response.
pub(super) fn request_without_reading(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let before = count_sockets(gateway)?;
    let request = gateway.get_request(&gateway.large_path(), "");
    let mut clients = Vec::new();
    for _ in 0..STALLED_CLIENTS {
        let mut stream = connect(gateway.address, Ipv4Addr::new(127, 0, 0, 41))?;
        stream.write_all(&request)?;
        clients.push(stream);
    }
    // The normal client opens and closes connections, so the count may differ by two.
    let expected = before + usize::try_from(STALLED_CLIENTS)? - 2;
    wait_for("connections of the stalled clients", RESPONSE_TIMEOUT, || {
        Ok((count_sockets(gateway)? >= expected).then_some(()))
    })?;
    let started = Instant::now();
    let disconnected = wait_for("disconnection of the stalled clients", STALL_TIMEOUT, || {
        Ok((count_sockets(gateway)? <= before + 2).then_some(()))
    });
    let duration = started.elapsed();
    // The last ones are disconnected by the next check.
    std::thread::sleep(PROGRESS_INTERVAL);
    let left = count_sockets(gateway)?.saturating_sub(before);
    let disconnection = AttackCheck::new(
        format!("{STALLED_CLIENTS} clients that stop reading"),
        format!("disconnected within {} s", STALL_TIMEOUT.as_secs()),
        format!("{left} open after {:.0} s", duration.as_secs_f64()),
        disconnected.is_ok(),
    );
    let mut incomplete = 0;
    for mut client in clients {
        client.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let is_incomplete = match std::io::copy(&mut client, &mut std::io::sink()) {
            Ok(read) => read < gateway.large_size.get(),
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        };
        incomplete += u32::from(is_incomplete);
    }
    let actual = format!("{incomplete} of {STALLED_CLIENTS}");
    let name = "their responses are incomplete";
    Ok(vec![disconnection, AttackCheck::new(name, "all", actual, incomplete == STALLED_CLIENTS)])
}

/// Returns the number of open sockets of a node.
fn count_sockets(gateway: &TargetGateway) -> Result<usize> {
    let folder = format!("/proc/{}/fd", gateway.node.pid().context("the daemon does not run")?);
    let descriptors = std::fs::read_dir(&folder).context(folder)?.flatten();
    let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    Ok(targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count())
}

/// Stops a node while HTTP/1.0 clients read from it. In HTTP/1.0, a response without a length ends when the connection
/// is closed, so a client can detect an incomplete response only by a reset.
pub(super) fn stop_node_during_http10(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let size = ByteCount::MIB.saturating_mul(32);
    let gateway = TargetGateway::start(&targets.binary, &targets.folder, "stopping-node", size, &[])?;
    let path = gateway.large_path();
    let mut clients = Vec::new();
    for number in 0..HTTP10_CLIENTS {
        let query = if number % 2 == 0 { "?format=car" } else { "" };
        let mut stream = connect(gateway.address, Ipv4Addr::new(127, 0, 0, 42))?;
        rustix::net::sockopt::set_socket_recv_buffer_size(&stream, 16 << 10)?;
        stream.write_all(format!("GET {path}{query} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut status = [0; 15];
        stream.read_exact(&mut status)?;
        ensure!(status.ends_with(b" 200 OK"), "{}", String::from_utf8_lossy(&status));
        clients.push((query, stream));
    }
    // The clients do not read while the node waits for them, because their responses would then be complete.
    let stopped = gateway.node.call(&["off", "--drain", "1s"]);
    let actual = stopped.as_ref().map_or_else(ToString::to_string, |_| "stopped".to_owned());
    let stop = AttackCheck::new("stop with open connections", "stopped", actual, stopped.is_ok());
    let (mut resets, mut others) = (0, Vec::new());
    for (query, mut client) in clients {
        client.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        match std::io::copy(&mut client, &mut std::io::sink()) {
            Err(error) if error.kind() == ErrorKind::ConnectionReset => resets += 1,
            other => others.push(format!("{query} {other:?}")),
        }
    }
    let actual = format!("{resets} of {HTTP10_CLIENTS}, others: {others:?}");
    Ok(vec![stop, AttackCheck::new("connections that were reset", "all", actual, resets == HTTP10_CLIENTS)])
}
