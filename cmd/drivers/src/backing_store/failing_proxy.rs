//! An HTTP proxy that lets some requests fail.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::Result;

use crate::raw_http::read_request_head;

/// The response to a third of the requests that fail.
const ERROR: &[u8] = b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
/// The maximum number of bytes of a response that is cut short.
const MAX_CUT: u64 = 4 << 20;

/// A proxy on loopback that lets some requests to the bucket's server fail. It serves until the process ends.
pub(super) struct FailingProxy {
    address: SocketAddr,
    counts: Arc<Counts>,
}

/// The number of requests to the proxy, and of those that it let fail.
#[derive(Default)]
struct Counts {
    requests: AtomicU64,
    failed: AtomicU64,
}

/// What the proxy does with a request: forward it, or let it fail in one of several ways.
#[derive(Clone, Copy)]
enum RequestFate {
    Forward,
    /// The response ends after this number of bytes.
    Cut(u64),
    /// The server is overloaded.
    Refuse,
    /// The connection is closed without a response.
    Close,
}

impl FailingProxy {
    /// Starts a proxy for `server` that lets `failure_percent` percent of the requests fail.
    pub(super) fn start(server: SocketAddr, failure_percent: u64) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, counts) = (listener.local_addr()?, Arc::<Counts>::default());
        let shared = Arc::clone(&counts);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let counts = Arc::clone(&shared);
                // The client sees an error as a failed request.
                thread::spawn(move || _ = serve(client, server, failure_percent, &counts));
            }
        });
        Ok(Self { address, counts })
    }

    /// Returns the address at which the proxy accepts connections.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the total number of requests, and the number of those that the proxy let fail.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.counts.requests.load(Ordering::Relaxed), self.counts.failed.load(Ordering::Relaxed))
    }
}

impl RequestFate {
    /// Chooses at random what happens to the next request. It fails with a probability of `failure_percent` percent.
    fn choose(failure_percent: u64) -> Self {
        if rand::random_range(0..100) >= failure_percent {
            return Self::Forward;
        }
        match rand::random_range(0..3) {
            0 => Self::Refuse,
            1 => Self::Close,
            _ => Self::Cut(rand::random_range(0..MAX_CUT)),
        }
    }
}

/// Reads the only request of a connection, and forwards it or lets it fail.
fn serve(mut client: TcpStream, server: SocketAddr, failure_percent: u64, counts: &Counts) -> io::Result<()> {
    let head = read_request_head(&mut client)?;
    counts.requests.fetch_add(1, Ordering::Relaxed);
    let fate = RequestFate::choose(failure_percent);
    if !matches!(fate, RequestFate::Forward) {
        counts.failed.fetch_add(1, Ordering::Relaxed);
    }
    let limit = match fate {
        RequestFate::Forward => u64::MAX,
        RequestFate::Cut(limit) => limit,
        RequestFate::Refuse => return client.write_all(ERROR),
        RequestFate::Close => return Ok(()),
    };
    let mut upstream = TcpStream::connect(server)?;
    // Only one request for each connection, so that each can fail.
    upstream.write_all(&head[..head.len() - 2])?;
    upstream.write_all(b"connection: close\r\n\r\n")?;
    let (mut from_client, mut to_server) = (client.try_clone()?, upstream.try_clone()?);
    let body = thread::spawn(move || _ = io::copy(&mut from_client, &mut to_server));
    let copied = io::copy(&mut (&upstream).take(limit), &mut client).map(drop);
    // Ends the other thread too.
    let _ = client.shutdown(Shutdown::Both);
    let _ = upstream.shutdown(Shutdown::Both);
    let _ = body.join();
    copied
}
