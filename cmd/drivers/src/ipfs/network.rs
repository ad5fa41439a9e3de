//! A DHT of Kubo servers, and the clients that join it through one of them.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::{Node, wait_for};
use serde_json::json;
use tempfile::TempDir;

use super::namespace;
use crate::kubo::Kubo;

/// Timeout for everything that nodes do by themselves.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two commands that ask for a state.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The servers, with the programs and the folder for further nodes.
pub(super) struct KuboNetwork {
    pub(super) servers: Vec<Kubo>,
    /// The address of the first server, which is all that other nodes are told.
    pub(super) entry: Option<String>,
    kubo: PathBuf,
    pub(super) pop: PathBuf,
    hosts: Cell<u8>,
    folder: TempDir,
}

impl KuboNetwork {
    pub(super) fn start(kubo: PathBuf, pop: PathBuf, folder: TempDir, servers: u8) -> Result<Self> {
        let mut network = Self { servers: Vec::new(), entry: None, kubo, pop, hosts: Cell::new(0), folder };
        for _ in 0..servers {
            let server = network.start_kubo("dhtserver")?;
            if network.entry.is_none() {
                let addresses = server.call(&["id", "--format", "<addrs>"])?;
                network.entry = Some(addresses.lines().next().context("Kubo has no address")?.to_owned());
            }
            network.servers.push(server);
        }
        for server in &network.servers {
            wait_for_table(server)?;
        }
        Ok(network)
    }

    /// Starts a Kubo that is in no routing table, so that only records lead to it.
    pub(super) fn kubo_client(&self) -> Result<Kubo> {
        let client = self.start_kubo("dhtclient")?;
        wait_for_table(&client)?;
        Ok(client)
    }

    /// Starts a node, or starts a stopped one with other flags.
    pub(super) fn pop(&self, name: &str, flags: &[&str]) -> Result<Node> {
        Node::start_in(&self.pop, &self.path(name), &[&["--mdns", "off", "--upnp", "off"], flags].concat())
    }

    /// Returns an address that no node has yet.
    pub(super) fn add_host(&self) -> Result<String> {
        self.hosts.set(self.hosts.get().checked_add(1).context("too many servers")?);
        namespace::add_host(self.hosts.get())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn start_kubo(&self, routing: &str) -> Result<Kubo> {
        let address = self.add_host()?;
        Kubo::start_with(&self.kubo, &self.path(&format!("kubo-{}", self.hosts.get())), |config| {
            config["Addresses"]["Swarm"] = json!([address]);
            // All connections to an address seem to come from that address, of which Kubo would accept only eight.
            config["Swarm"]["ResourceMgr"]["Enabled"] = json!(false);
            config["Routing"]["Type"] = json!(routing);
            config["Bootstrap"] = json!(self.entry.as_slice());
        })
    }
}

/// Waits until the routing table of a Kubo has a server.
fn wait_for_table(kubo: &Kubo) -> Result<()> {
    wait_for("server in the routing table of Kubo", TIMEOUT, || {
        if kubo.call(&["stats", "dht", "wan"])?.contains("12D3") {
            return Ok(Some(()));
        }
        std::thread::sleep(POLL_PAUSE);
        Ok(None)
    })
}
