//! An origin server with generated content, which counts the bytes that it sends.
//!
//! `/SPEED/SIZE/ANYTHING` has `SIZE` bytes. `SPEED` is `fast`, `slow` for a distant server, or `changing` for another
//! body each time. No two paths have equal blocks. The body of a request is discarded, and a WebSocket returns the bytes that it gets.
//! `text` and `image` are like `fast` with a content type, and only `text` can be compressed. `private` forbids caching.
//! `/events/ANYTHING` is an event stream that never ends.

use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::http::ResponseHead;
use pop_testkit::random_bytes;

use crate::table::to_f64;

/// The time until a slow response begins.
const DELAY: Duration = Duration::from_millis(50);
/// The bytes per second of a slow response: 160 MiB take 8.5 s.
const RATE: f64 = 19.7e6;
/// The size of the pieces of a body. Each begins with a number of its own.
const PIECE: u64 = 64 << 10;

/// The server, which runs until the process ends.
pub(crate) struct Origin {
    pub(crate) address: SocketAddr,
    sent: AtomicU64,
    received: AtomicU64,
    filler: Vec<u8>,
    text: Vec<u8>,
    hasher: RandomState,
}

impl Origin {
    pub(crate) fn start() -> Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, filler) = (listener.local_addr()?, random_bytes(usize::try_from(PIECE)?, 1));
        let origin = Arc::new(Self {
            address,
            sent: AtomicU64::new(0),
            received: AtomicU64::new(0),
            text: script_text(&filler).into_bytes(),
            filler,
            hasher: RandomState::new(),
        });
        let shared = Arc::clone(&origin);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let origin = Arc::clone(&shared);
                // Caches close connections whenever they like.
                std::thread::spawn(move || drop(origin.serve(&stream)));
            }
        });
        Ok(origin)
    }

    /// Returns the number of body bytes sent so far.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes in the complete request bodies so far.
    pub(super) fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Returns all bytes of `path`.
    pub(crate) fn body(&self, path: &str, size: u64) -> Result<Vec<u8>> {
        let (mut body, mut offset) = (Vec::new(), 0);
        while offset < size {
            offset = self.append(path, offset, size, &mut body)?;
        }
        Ok(body)
    }

    /// Appends the bytes of `path` from `start` to `end`, or to the end of the piece. Returns the next offset.
    pub(super) fn append(&self, path: &str, start: u64, end: u64, to: &mut Vec<u8>) -> Result<u64> {
        let (number, before) = (start / PIECE, to.len());
        let (skipped, length) = (usize::try_from(start % PIECE)?, (end - number * PIECE).min(PIECE));
        let stamp = self.hasher.hash_one((path, number)).to_be_bytes();
        let filler = if path.starts_with("/text/") { &self.text } else { &self.filler };
        to.extend_from_slice(&filler[..usize::try_from(length)?]);
        to[before..].iter_mut().zip(stamp).for_each(|(byte, stamp)| *byte = stamp);
        to.drain(before..before + skipped);
        Ok(number * PIECE + length)
    }

    /// Answers the requests of one connection.
    fn serve(&self, mut stream: &TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        loop {
            let mut text = String::new();
            while !text.ends_with("\r\n\r\n") {
                if reader.read_line(&mut text)? == 0 {
                    return Ok(());
                }
            }
            let request = ResponseHead { status: 0, text };
            if request.header("upgrade").is_some() {
                stream.write_all(
                    b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
                )?;
                return Ok(std::io::copy(&mut reader, &mut stream).map(drop)?);
            }
            if let Some(length) = request.content_length() {
                let received = std::io::copy(&mut reader.by_ref().take(length), &mut std::io::sink())?;
                ensure!(received == length, "incomplete body");
                self.received.fetch_add(received, Ordering::Relaxed);
            }
            self.respond(&request, stream)?;
        }
    }

    fn respond(&self, request: &ResponseHead, mut stream: &TcpStream) -> Result<()> {
        let path = request.text.split(' ').nth(1).context("no path")?;
        if path.starts_with("/events/") {
            return send_events(stream);
        }
        let ["", speed, size, _] = path.splitn(4, '/').collect::<Vec<_>>()[..] else { bail!("unknown path") };
        let size: u64 = size.parse()?;
        let range = request.header("range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let (start, end) = match range {
            Some(("", length)) => (size.saturating_sub(length.parse()?), size),
            Some((first, "")) => (first.parse()?, size),
            Some((first, last)) => (first.parse()?, size.min(last.parse::<u64>()? + 1)),
            None => (0, size),
        };
        let status = match range {
            Some(_) => format!("206 Partial Content\r\ncontent-range: bytes {start}-{}/{size}", end - 1),
            None => "200 OK".to_owned(),
        };
        let (lifetime, version, path) = match speed {
            "changing" => ("no-cache", rand::random(), &*rand::random::<u64>().to_string()),
            "private" => ("private, no-store", 1, path),
            _ => ("public, max-age=36000", 1_u64, path),
        };
        let content_type = match speed {
            "text" => "content-type: text/javascript\r\n",
            "image" => "content-type: image/jpeg\r\n",
            _ => "",
        };
        let headers =
            format!("{content_type}cache-control: {lifetime}\r\netag: \"{version}\"\r\naccept-ranges: bytes");
        let mut bytes =
            format!("HTTP/1.1 {status}\r\n{headers}\r\ncontent-length: {}\r\n\r\n", end - start).into_bytes();
        let (begin, mut offset) = (Instant::now() + DELAY, start);
        while offset < end {
            if speed == "slow" {
                let due = begin + Duration::from_secs_f64(to_f64(offset - start) / RATE);
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            let next = self.append(path, offset, end, &mut bytes)?;
            self.sent.fetch_add(next - offset, Ordering::Relaxed);
            stream.write_all(&bytes)?;
            offset = next;
            bytes.clear();
        }
        Ok(())
    }
}

/// Turns an even number of random bytes into text that is at least as long, and as varied as real scripts.
pub(super) fn script_text(noise: &[u8]) -> String {
    let word = |pair: &[u8]| {
        format!("{:x}{}", u32::from(pair[0]).pow(3), b" .(=;,\n)".map(char::from)[usize::from(pair[1] % 8)])
    };
    noise.chunks(2).map(word).collect()
}

/// Sends an event each second, until the client has closed the connection.
fn send_events(mut stream: &TcpStream) -> Result<()> {
    let headers = "content-type: text/event-stream\r\ncache-control: no-cache\r\nconnection: close";
    stream.write_all(format!("HTTP/1.1 200 OK\r\n{headers}\r\n\r\n").as_bytes())?;
    loop {
        stream.write_all(b"data: tick\n\n")?;
        std::thread::sleep(Duration::from_secs(1));
    }
}
