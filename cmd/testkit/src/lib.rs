//! Code shared by tests and drivers: `pop` daemons on loopback, an HTTP client and server, a PostgreSQL server, signed
//! releases, fixtures, the model of a host, and reproducible random bytes.
//!
//! It depends on no other crate of the workspace, so tests of every layer can use it.

mod command;
mod control;
pub mod fixtures;
pub mod host_search;
pub mod http;
mod http_server;
pub mod json;
mod kept_port;
pub mod minisign;
mod netlab;
mod node;
mod postgres;
pub mod release;
mod returning_visitor;
pub mod vectors;

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

pub use anyhow::Result;
use anyhow::{Context, bail};

pub use command::{CommandError, RunningCommand};
pub use http_server::{HttpServer, Reply, Request};
pub use netlab::{Host, Nat, NetLab};
pub use node::Node;
pub use postgres::PostgresServer;
pub use returning_visitor::{Dictionary, Loaded, ReturningVisitor};

/// The interval at which processes and files are polled: short, so that it does not distort time measurements.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The longest pause between two polls that are cheap.
const CHEAP_PAUSE: Duration = Duration::from_millis(25);
/// The longest pause between two polls that are expensive.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Calls `poll` repeatedly until it returns a value, and returns that value. `what` describes the expected event in the
/// error.
///
/// # Errors
/// Fails if `poll` fails or returns no value within `limit`.
pub fn wait_for<T>(what: &str, limit: Duration, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let begun = Instant::now();
    loop {
        let polled = Instant::now();
        if let Some(value) = poll()? {
            return Ok(value);
        }
        if begun.elapsed() > limit {
            bail!("no {what} within {} s", limit.as_secs());
        }
        // A poll that starts a process takes a core, which the other tests need during a long wait.
        let pause = (polled.elapsed() * 10).min(begun.elapsed() / 4);
        let least = (begun.elapsed() / 50).clamp(POLL_INTERVAL, CHEAP_PAUSE);
        std::thread::sleep(pause.clamp(least, MAX_PAUSE));
    }
}

/// Flips a bit of the first stored block of a repo that contains `bytes`. The store may be open.
///
/// # Errors
/// Fails if no segment contains them.
pub fn flip_bit(repo: &Path, bytes: &[u8]) -> Result<()> {
    let first = bytes.first().context("no bytes")?;
    let objects = std::fs::read_dir(repo.join("blocks/objects")).into_iter().flatten();
    for entry in std::fs::read_dir(repo.join("blocks/segs"))?.chain(objects) {
        let path = entry?.path();
        let content = std::fs::read(&path)?;
        if let Some(at) =
            content.windows(bytes.len()).position(|window| window.first() == Some(first) && window == bytes)
        {
            let file = std::fs::File::options().write(true).open(path)?;
            return Ok(file.write_all_at(&[first ^ 1], at.try_into()?)?);
        }
    }
    bail!("no segment contains the bytes")
}

/// Returns a path as a string, for use as a command argument.
///
/// # Errors
/// Fails if the path is not valid UTF-8.
pub fn path_to_str(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))
}

/// Returns `len` pseudo-random bytes, which cannot be compressed or deduplicated. The same seed returns the same bytes.
pub fn random_bytes(len: usize, seed: u64) -> Vec<u8> {
    // xorshift64*
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    bytes.truncate(len);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_for_fails_after_the_limit() {
        assert!(wait_for("answer", Duration::ZERO, || Ok(None::<()>)).is_err());
    }

    #[test]
    fn random_bytes_are_determined_by_the_seed() {
        assert_eq!(random_bytes(1003, 5), random_bytes(1003, 5));
        assert_ne!(random_bytes(64, 5), random_bytes(64, 6));
    }
}
