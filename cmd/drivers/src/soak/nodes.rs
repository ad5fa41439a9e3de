//! The nodes of a soak test, and when each of them is down.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::{Node, http, path_to_str, random_bytes, wait_for};

use super::cgroup::MemoryCgroup;

/// The number of members of the cluster, which are the first nodes. The very first has the ledger.
pub(super) const MEMBERS: usize = 3;
/// The number of nodes. Members give each other content for free, so they trade with one more node.
pub(super) const NODES: usize = MEMBERS + 1;
/// The price of all nodes.
pub(super) const PRICE: &str = "0.01 FIL/GiB";
/// The capacity of each node, which is full within the first minute.
const CAPACITY: &str = "96MiB";
/// Timeout for a node to be ready.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The time in which a node and those that it has just connected to exchange what they have missed.
const CATCH_UP: Duration = Duration::from_secs(3);

/// What the workers know of a node.
pub(super) struct NodeAccess {
    /// Runs commands for its repo. Another [`Node`] owns the daemon.
    pub(super) commands: Node,
    pub(super) gateway: SocketAddr,
    address: String,
    admin: SocketAddr,
    /// The number of begun and of ended outages, so it is odd while the node is down.
    changes: AtomicU64,
    /// The same without graceful restarts.
    kill_changes: AtomicU64,
}

/// All nodes.
pub(super) struct SoakNodes(pub(super) Vec<NodeAccess>);

/// The state of all nodes at the start of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Uptimes {
    changes: [u64; NODES],
    kill_changes: [u64; NODES],
}

impl SoakNodes {
    /// Starts and connects the nodes, and returns them with their daemons. `zone` is the members' setting `zones`.
    /// `cgroups` is empty, or has one for each node.
    pub(super) fn start(
        binary: &Path,
        folder: &Path,
        zone: &str,
        cgroups: &[MemoryCgroup],
    ) -> Result<(Self, Vec<Node>)> {
        let seed = folder.join("seed");
        std::fs::write(&seed, random_bytes(32, 1))?;
        let (mut nodes, mut daemons) = (Self(Vec::new()), Vec::<Node>::new());
        for number in 0..NODES {
            let admin = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
            let (ordinal, admin_text) = (number.to_string(), admin.to_string());
            let mut flags = vec!["--price", PRICE, "--capacity", CAPACITY, "--admin-listen", &admin_text];
            flags.extend(["--gateway-listen", "127.0.0.1:0", "--gateway-fetch", "free"]);
            let joined = daemons.first().map(Node::flags_to_join).transpose()?;
            match &joined {
                Some(joined) => flags.extend(joined.iter().map(String::as_str)),
                None => flags.extend(["--chain", "local", "--chain-listen", "127.0.0.1:0"]),
            }
            if number < MEMBERS {
                flags.extend(["--identity-seed-file", path_to_str(&seed)?, "--identity-ordinal", &ordinal]);
                flags.extend(["--shared-cache", "on", "--zones", zone]);
            }
            let folder = folder.join(format!("node{number}"));
            let daemon = match cgroups.get(number) {
                Some(cgroup) => cgroup.start_node(binary, &folder, &flags)?,
                None => Node::start_in(binary, &folder, &flags)?,
            };
            daemons.first().map(|first| first.fund(&daemon, "100 FIL")).transpose()?;
            nodes.0.push(NodeAccess {
                commands: Node::create(binary, &folder, &[])?,
                gateway: daemon.gateway()?,
                address: daemon.address()?,
                admin,
                changes: AtomicU64::new(0),
                kill_changes: AtomicU64::new(0),
            });
            daemons.push(daemon);
        }
        (0..NODES).try_for_each(|number| nodes.connect(number))?;
        std::thread::sleep(CATCH_UP);
        Ok((nodes, daemons))
    }

    /// Connects a node to all others, as the DNS name of a cluster would, and waits until it is ready.
    fn connect(&self, number: usize) -> Result<()> {
        let node = &self.0[number];
        for other in self.0.iter().filter(|other| other.address != node.address) {
            node.commands.call(&["connect", &other.address])?;
            node.commands.wait_for_peer(&other.commands)?;
        }
        wait_for("readiness", TIMEOUT, || {
            Ok((http::get(node.admin, "/readyz")?.head.status == 200).then_some(()))
        })
    }

    /// Kills the daemon of a node.
    pub(super) fn kill(&self, number: usize, daemon: &mut Node) {
        self.0[number].changes.fetch_add(1, Ordering::SeqCst);
        self.0[number].kill_changes.fetch_add(1, Ordering::SeqCst);
        daemon.kill();
    }

    /// Starts a killed daemon, and waits until its node is a full part of the network again.
    pub(super) fn start_again(&self, number: usize, daemon: &mut Node) -> Result<()> {
        daemon.start_daemon()?;
        self.rejoin(number)?;
        self.0[number].kill_changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Runs `pop restart`. The node counts as down, but not as killed, until [`SoakNodes::rejoin`] returns.
    pub(super) fn restart(&self, number: usize) -> Result<()> {
        self.0[number].changes.fetch_add(1, Ordering::SeqCst);
        self.0[number].commands.call(&["restart"]).map(drop).with_context(|| format!("node {number}"))
    }

    /// Waits until a node that was down is a full part of the network again.
    pub(super) fn rejoin(&self, number: usize) -> Result<()> {
        self.connect(number)?;
        std::thread::sleep(CATCH_UP);
        self.0[number].changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    pub(super) fn uptimes(&self) -> Uptimes {
        Uptimes {
            changes: std::array::from_fn(|number| self.0[number].changes.load(Ordering::SeqCst)),
            kill_changes: std::array::from_fn(|number| self.0[number].kill_changes.load(Ordering::SeqCst)),
        }
    }

    /// Returns whether a node was down, after a kill or for a restart, at some time after `since` was taken.
    pub(super) fn was_down(&self, number: usize, since: Uptimes) -> bool {
        since.changes[number] % 2 == 1 || self.uptimes().changes[number] != since.changes[number]
    }

    /// Returns whether a node was down after a kill at some time after `since` was taken.
    pub(super) fn was_killed(&self, number: usize, since: Uptimes) -> bool {
        since.kill_changes[number] % 2 == 1
            || self.uptimes().kill_changes[number] != since.kill_changes[number]
    }

    /// Checks that a node has evicted content, and returns its last message about that.
    pub(super) fn check_evictions(node: &Node) -> Result<String> {
        let events = node.call(&["events"])?;
        let mut evictions =
            events.as_array().into_iter().flatten().filter(|event| event["kind"] == "eviction");
        let last = evictions.next().and_then(|event| event["message"].as_str());
        ensure!(last.is_some(), "node 0 has evicted nothing");
        Ok(format!("the last on node 0: {}", last.unwrap_or_default()))
    }
}
