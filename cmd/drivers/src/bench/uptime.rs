//! `cargo drivers bench uptime`: what visitors get during restarts, with little memory and beside idle clients, and how
//! soon the operator hears of an outage.

mod alerts;
mod idle_clients;
mod memory;
mod restarts;
mod visitors;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use pop_testkit::Node;

use super::proxy::add_zone;
use super::zone::origin::Origin;
use super::{Measurement, run_measurements};
use crate::flags::Flags;
use crate::{binary, program};

/// The name of the zone.
const HOST: &str = "uptime.test";

/// The flags that take a value.
const FLAGS: [&str; 11] = [
    "--only",
    "--restarts",
    "--stored",
    "--streams",
    "--urls",
    "--clients",
    "--rounds",
    "--healthy-seconds",
    "--outage-seconds",
    "--pop",
    "--dir",
];

const MEASUREMENTS: [Measurement<UptimeBench>; 4] = [
    ("restarts", restarts::measure),
    ("memory", memory::measure),
    ("idle-clients", idle_clients::measure),
    ("alerts", alerts::measure),
];

/// The settings of all measurements. Each starts its own nodes.
struct UptimeBench {
    binary: PathBuf,
    folder: PathBuf,
    origin: Arc<Origin>,
    restarts: u32,
    /// The number of URLs that are stored during the restarts.
    stored: u32,
    /// The number of event streams that are open at each restart.
    streams: u32,
    /// The number of URLs that pass through the node with little memory.
    urls: u32,
    /// The number of idle or slow clients.
    clients: u32,
    /// How often the idle or slow clients that were closed connect again.
    rounds: u32,
    /// The time with load before an outage.
    healthy: Duration,
    /// The time after which an outage counts as never reported.
    outage: Duration,
}

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &FLAGS, &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    if only.contains(&"idle-clients") {
        program::raise_descriptor_limit()?;
    }
    let folder = flags.temporary_folder()?;
    let bench = UptimeBench {
        restarts: flags.parse_count("--restarts", "20")?,
        stored: flags.parse_count("--stored", "100000")?,
        streams: flags.parse_count("--streams", "100")?,
        urls: flags.parse_count("--urls", "1000000")?,
        clients: flags.parse_count("--clients", "10000")?,
        rounds: flags.parse_count("--rounds", "5")?,
        healthy: Duration::from_secs(flags.parse_count("--healthy-seconds", "30")?.into()),
        outage: Duration::from_secs(flags.parse_count("--outage-seconds", "90")?.into()),
        binary: binary::find_or_build(flags.value("--pop"))?,
        folder: std::path::absolute(folder.path())?,
        origin: Origin::start()?,
    };
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}

impl UptimeBench {
    /// Starts a node with a gateway, and with the default settings except for `flags`.
    fn start_gateway(&self, binary: &Path, name: &str, flags: &[&str]) -> Result<Node> {
        // The default trusts all of loopback as proxies, and the clients here stand for strangers.
        let mut all = vec!["--gateway-listen", "127.0.0.1:0", "--gateway-proxies", "::1/128"];
        all.extend_from_slice(flags);
        Node::start_in(binary, &self.folder.join(name), &all)
    }

    /// Starts a node with the zone in front of the shared origin.
    fn start_zone(&self, binary: &Path, name: &str, flags: &[&str]) -> Result<Node> {
        let node = self.start_gateway(binary, name, flags)?;
        add_zone(&node, HOST, &[self.origin.address], &[])?;
        Ok(node)
    }
}
