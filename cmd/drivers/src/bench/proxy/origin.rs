//! An origin that runs in Node.js. `origin.mjs` has its paths.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use super::{HOST, ProxyBench, connect};
use crate::program::KillOnDrop;

/// A running origin. It is killed on drop.
pub(super) struct ScriptOrigin {
    _process: KillOnDrop,
    /// The address of the server itself, which is also the body of its pages.
    pub(super) address: SocketAddr,
    pub(super) relays: Vec<SocketAddr>,
}

impl ScriptOrigin {
    pub(super) fn start(bench: &ProxyBench) -> Result<Self> {
        Self::start_with_relays(bench, 0, Duration::ZERO)
    }

    /// Starts an origin with TCP relays, which delay each direction by `delay`.
    pub(super) fn start_with_relays(bench: &ProxyBench, relays: u32, delay: Duration) -> Result<Self> {
        let script = bench.content.path("origin.mjs");
        std::fs::write(&script, include_str!("origin.mjs"))?;
        let mut command = Command::new("node");
        command.arg(&script).arg(relays.to_string()).arg(delay.as_millis().to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = KillOnDrop(command.spawn().context("node")?);
        let mut line = String::new();
        BufReader::new(process.0.stdout.take().context("no output")?).read_line(&mut line)?;
        let addresses = line.split_whitespace().map(str::parse).collect::<Result<Vec<SocketAddr>, _>>()?;
        let (address, relays) = addresses.split_first().context("the origin ended without an address")?;
        Ok(Self { _process: process, address: *address, relays: relays.to_vec() })
    }

    /// Sends an event to all open event streams.
    pub(super) fn publish(&self) -> Result<()> {
        connect(self.address)?.fetch(HOST, "/publish").map(drop)
    }

    /// Makes the origin answer all further requests with 503.
    pub(super) fn make_unavailable(&self) -> Result<()> {
        connect(self.address)?.fetch(HOST, "/fail").map(drop)
    }
}
