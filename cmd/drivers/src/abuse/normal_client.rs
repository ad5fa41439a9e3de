//! A client that uses the gateway normally during the attacks, and records latencies and errors.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::http::ResponseHead;

use super::target::TargetGateway;
use crate::raw_http::connect;

/// The interval between requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Number of requests per connection.
const REQUESTS_PER_CONNECTION: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(20);
/// The client address, which no attack uses.
const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

/// Latencies and errors of a series of requests.
#[derive(Debug, Default, Clone)]
pub(super) struct ClientStats {
    /// The duration of each request, including failed ones.
    pub(super) latencies: Vec<Duration>,
    pub(super) errors: Vec<String>,
}

/// A client that sends normal requests during the attacks. Its own thread and the thread that reads its statistics
/// share it.
#[derive(Debug, Default)]
pub(super) struct NormalClient {
    stats: Mutex<ClientStats>,
    is_stopped: AtomicBool,
}

impl NormalClient {
    /// Sends requests until [`NormalClient::stop`] is called.
    pub(super) fn run(&self, gateway: &TargetGateway) {
        let mut connection = None;
        let request = gateway.get_request(&gateway.small_path(), "");
        for number in 0u32.. {
            if self.is_stopped.load(Ordering::Relaxed) {
                return;
            }
            if number.is_multiple_of(REQUESTS_PER_CONNECTION) {
                connection = None;
            }
            let started = Instant::now();
            let result = send_request(&mut connection, gateway, &request);
            let latency = started.elapsed();
            if let Ok(mut stats) = self.stats.lock() {
                stats.latencies.push(latency);
                stats.errors.extend(result.err().map(|error| format!("{error:#}")));
            }
            std::thread::sleep(REQUEST_INTERVAL.saturating_sub(latency));
        }
    }

    /// Ends the loop of [`NormalClient::run`].
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the statistics since the last call.
    pub(super) fn take_stats(&self) -> ClientStats {
        self.stats.lock().map(|mut stats| std::mem::take(&mut *stats)).unwrap_or_default()
    }
}

/// Requests the gateway's `small_file` and checks the response. Reuses an open connection, and keeps it on success.
fn send_request(connection: &mut Option<TcpStream>, gateway: &TargetGateway, request: &[u8]) -> Result<()> {
    let mut stream = match connection.take() {
        Some(stream) => stream,
        None => {
            let stream = connect(gateway.address, SOURCE)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream
        }
    };
    stream.write_all(request).context("cannot send the request")?;
    let (mut received, mut buffer) = (Vec::new(), [0; 32 << 10]);
    loop {
        let read = stream.read(&mut buffer).context("no response")?;
        ensure!(read > 0, "the connection was closed during the response");
        received.extend(&buffer[..read]);
        let Some((head, length)) = ResponseHead::parse(&received) else { continue };
        ensure!(head.status == 200, "status {}", head.status);
        let body = &received[length..];
        if body.len() >= gateway.small_file.len() {
            ensure!(body == gateway.small_file, "the body differs from the file");
            *connection = Some(stream);
            return Ok(());
        }
    }
}
