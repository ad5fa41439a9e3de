//! Clients that compare every byte and never retry.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::wait_for;
use rustix::io::Errno;
use rustix::net::RecvFlags;

use super::HOST;
use crate::bench::attempts::Attempts;
use crate::bench::gateway::connection::Connection;
use crate::bench::zone::origin::Origin;
use crate::raw_http;
use crate::table::{MeasurementRow, RowLimit};

/// The size of each object in bytes.
pub(super) const SIZE: u64 = 256;
/// The time of silence after which a request fails.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The number of visitors with new connections, and of those with kept ones.
const VISITORS: u8 = 4;
/// The pause of a visitor between two requests, which leaves the cores to the node.
const PAUSE: Duration = Duration::from_millis(5);
/// The number of clients that fill a cache.
const FILLERS: u8 = 32;
/// The number of their requests on one connection. A node that lacks memory refuses only new connections.
const REQUESTS_PER_CONNECTION: u32 = 100;
/// The number of failures after which they give up.
const MAX_FAILURES: u64 = 1000;

/// A client with its own address.
pub(super) struct Visitor {
    gateway: SocketAddr,
    source: Ipv4Addr,
    kept: Option<TcpStream>,
}

/// The requests of visitors that run beside a measurement.
#[derive(Default)]
pub(super) struct Traffic {
    with_new: Mutex<Attempts>,
    with_kept: Mutex<Attempts>,
    longest: Mutex<Duration>,
    has_ended: AtomicBool,
}

impl Visitor {
    pub(super) fn new(gateway: SocketAddr, number: u8) -> Self {
        Self { gateway, source: Ipv4Addr::new(127, 0, 2, number), kept: None }
    }

    /// Requests a path of the zone once. The connection is closed afterwards unless `keeps_alive` is set.
    pub(super) fn get(&mut self, path: &str, expected: &[u8], keeps_alive: bool) -> Result<()> {
        let stream = match self.kept.take().filter(is_idle) {
            Some(stream) => stream,
            None => connect(self.gateway, self.source, None)?,
        };
        let close = if keeps_alive { "" } else { "Connection: close\r\n" };
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{close}\r\n");
        let mut connection = Connection::Plain(stream);
        let (head, body) = connection.exchange_with_head(request.as_bytes(), 200)?;
        ensure!(body == expected, "{path}: wrong content");
        let is_closing = head.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
        if let Connection::Plain(stream) = connection
            && keeps_alive
            && !is_closing
        {
            self.kept = Some(stream);
        }
        Ok(())
    }

    /// Requests the object of the origin with this number.
    pub(super) fn get_object(&mut self, origin: &Origin, number: u64, keeps_alive: bool) -> Result<()> {
        let path = object_path(number);
        self.get(&path, &origin.body(&path, SIZE)?, keeps_alive)
    }
}

impl Traffic {
    /// Runs `work` while visitors request the first `stored` objects, and new ones.
    pub(super) fn during<T>(
        &self,
        gateway: SocketAddr,
        origin: &Origin,
        stored: u32,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        std::thread::scope(|scope| {
            for number in 1..=2 * VISITORS {
                scope.spawn(move || {
                    self.visit(Visitor::new(gateway, number), origin, stored, number > VISITORS)
                });
            }
            let result = self.wait_for_requests().and_then(|()| work());
            self.has_ended.store(true, Ordering::SeqCst);
            result
        })
    }

    fn visit(&self, mut visitor: Visitor, origin: &Origin, stored: u32, keeps_alive: bool) {
        let attempts = if keeps_alive { &self.with_kept } else { &self.with_new };
        while !self.has_ended.load(Ordering::SeqCst) {
            let is_miss = rand::random_ratio(1, 4);
            let number: u64 = if is_miss { rand::random() } else { rand::random_range(0..u64::from(stored)) };
            let started = Instant::now();
            let result = visitor.get_object(origin, number, keeps_alive);
            let waited = started.elapsed();
            lock(attempts).record(result);
            let mut longest = lock(&self.longest);
            *longest = waited.max(*longest);
            drop(longest);
            std::thread::sleep(PAUSE);
        }
    }

    /// Waits until both kinds of visitors have ended further requests, which shows that the load runs.
    pub(super) fn wait_for_requests(&self) -> Result<()> {
        for attempts in [&self.with_new, &self.with_kept] {
            let wanted = lock(attempts).total + 2 * u64::from(VISITORS);
            wait_for("requests of the visitors", TIMEOUT * 6, || {
                Ok((lock(attempts).total >= wanted).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Returns the failures and the longest wait, in rows whose names begin with `name`.
    pub(super) fn to_rows(&self, name: &str, wait_limit: RowLimit) -> Vec<MeasurementRow> {
        let longest = lock(&self.longest).as_secs_f64();
        vec![
            lock(&self.with_new).to_row(&format!("{name}: failed requests on new connections")),
            lock(&self.with_kept).to_row(&format!("{name}: failed requests on kept connections")),
            MeasurementRow::new(format!("{name}: longest wait"), wait_limit, "s", vec![longest]),
        ]
    }
}

/// Requests each of the first `count` objects once, as fast as possible.
pub(super) fn fill(gateway: SocketAddr, origin: &Origin, count: u32) -> Attempts {
    let next = AtomicU32::new(0);
    let attempts = Mutex::new(Attempts::default());
    let request_all = |mut visitor: Visitor| {
        for sent in 1..=count {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count || lock(&attempts).failed >= MAX_FAILURES {
                break;
            }
            let keeps_alive = !sent.is_multiple_of(REQUESTS_PER_CONNECTION);
            let result = visitor.get_object(origin, number.into(), keeps_alive);
            lock(&attempts).record(result);
        }
    };
    std::thread::scope(|scope| {
        let request_all = &request_all;
        for number in 1..=FILLERS {
            scope.spawn(move || request_all(Visitor::new(gateway, number)));
        }
    });
    attempts.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the path of an object at the origin.
pub(super) fn object_path(number: u64) -> String {
    format!("/fast/{SIZE}/{number}")
}

/// Opens a connection whose reads and writes end after [`TIMEOUT`]. `buffer` is the size of its receive buffer.
pub(super) fn connect(gateway: SocketAddr, source: Ipv4Addr, buffer: Option<usize>) -> Result<TcpStream> {
    let stream = raw_http::connect_with_buffer(gateway, source, buffer)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Returns whether the server has neither closed a connection nor sent anything. Every pool of connections checks that
/// before it sends a request.
pub(super) fn is_idle(stream: &TcpStream) -> bool {
    let mut byte = [0_u8; 1];
    matches!(
        rustix::net::recv(stream, &mut byte[..], RecvFlags::PEEK | RecvFlags::DONTWAIT),
        Err(Errno::AGAIN)
    )
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_bytes_fail_and_a_connection_is_kept_only_on_request() {
        let origin = Origin::start().unwrap();
        let mut visitor = Visitor { gateway: origin.address, source: Ipv4Addr::LOCALHOST, kept: None };
        for keeps_alive in [true, false] {
            visitor.get_object(&origin, 1, keeps_alive).unwrap();
            assert_eq!(visitor.kept.as_ref().is_some_and(is_idle), keeps_alive);
        }
        let other = origin.body(&object_path(2), SIZE).unwrap();
        assert!(visitor.get(&object_path(1), &other, true).is_err());
    }
}
