//! Hosts of a [`NetLab`] that run any program, and the nodes on them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::json::string_field;
use pop_testkit::{Host, Nat, NetLab, Node, wait_for};
use serde_json::Value;

use crate::program::{self, TerminateOnDrop};

/// Timeout for everything that servers do by themselves. It is far above all limits, so that a miss has a value.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
/// The delay between a machine and the middle of the internet. A round trip between two machines takes 100 ms.
const DELAY: Duration = Duration::from_millis(25);
/// The queue of a limited line, in each direction.
const LINE: &str = "tbf rate 20mbit burst 32k latency 50ms";

/// The emulated internet, with the folders of all its machines.
pub(crate) struct MachineLab {
    pub(crate) wire: NetLab,
    /// The folder in which all programs run.
    pub(crate) folder: PathBuf,
    /// Whether new machines without a NAT get IPv6 too.
    pub(crate) has_ipv6: bool,
    logs: PathBuf,
}

/// A machine with its own network namespace.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) host: Host,
    pub(crate) namespace: String,
    pub(crate) has_ipv6: bool,
    /// The namespace with the public address: that of the router, if there is one.
    public_namespace: String,
    folder: PathBuf,
    logs: PathBuf,
}

/// A node on a machine.
pub(crate) struct MachineNode {
    pub(crate) node: Node,
    pub(crate) machine: Machine,
    /// The flags of `pop start`.
    pub(crate) flags: String,
}

impl MachineLab {
    /// Creates an internet without machines, and both folders.
    pub(crate) fn new(folder: &Path, logs: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        fs::create_dir_all(logs)?;
        let wire = NetLab::new()?.context("cannot create network namespaces")?;
        Ok(Self { wire, folder: folder.to_owned(), has_ipv6: false, logs: logs.to_owned() })
    }

    /// Adds a machine that is 100 ms from all others.
    pub(crate) fn add(&mut self, name: &str, nat: Nat) -> Result<Machine> {
        self.add_with_delay(name, nat, DELAY)
    }

    /// Adds a machine with this delay to the middle of the internet.
    pub(crate) fn add_with_delay(&mut self, name: &str, nat: Nat, delay: Duration) -> Result<Machine> {
        let before = own_namespaces()?;
        let host = self.wire.host(nat, delay)?;
        let has_ipv6 = self.has_ipv6 && nat == Nat::None;
        if has_ipv6 {
            host.enable_ipv6()?;
        }
        let mut added: Vec<String> = own_namespaces()?.difference(&before).cloned().collect();
        // Their names end with a counter, and a router is created first.
        added.sort_by_key(String::len);
        let machine = Machine {
            name: name.to_owned(),
            host,
            has_ipv6,
            namespace: added.last().context("no new namespace")?.clone(),
            public_namespace: added.first().context("no new namespace")?.clone(),
            folder: self.folder.clone(),
            logs: self.logs.clone(),
        };
        // The default queue drops packets whenever the thread that forwards them has to wait for a core.
        machine.router().run("ip link set wan txqueuelen 20000")?;
        Ok(machine)
    }

    /// Gives a server or the router of a home another public address, and returns that. As with a real provider, a home is not told.
    pub(crate) fn change_public_address(&mut self, home: &Machine) -> Result<Ipv4Addr> {
        let (spare, router) = (self.add("spare", Nat::None)?, home.router());
        router.run("ip link delete wan")?;
        spare.run(&format!("ip link set wan netns {}", router.namespace))?;
        router.run(&format!("ip address add {}/32 dev wan", spare.address()))?;
        router.run("ip link set wan up")?;
        router.run("ip route add default dev wan").map(|_| spare.address())
    }
}

impl Machine {
    /// Returns the public address.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.host.address
    }

    /// Returns the router of a home, or else the machine itself.
    pub(crate) fn router(&self) -> Self {
        Self { namespace: self.public_namespace.clone(), ..self.clone() }
    }

    /// Connects two machines of one place without a delay. A partition does not separate them.
    pub(crate) fn link(&self, other: &Self) -> Result<()> {
        let peer = format!("peer name {} netns {}", self.name, other.namespace);
        self.run(&format!("ip link add name {} type veth {peer}", other.name))?;
        for (from, to) in [(self, other), (other, self)] {
            from.run(&format!("ip link set dev {} up", to.name))?;
            from.run(&format!("ip route add {} dev {} src {}", to.address(), to.name, from.address()))?;
            if from.has_ipv6 && to.has_ipv6 {
                // Unlike ARP, neighbour discovery finds only the addresses of the interface itself.
                from.run(&format!("ip address add {}/128 dev {} nodad", from.host.ipv6_address(), to.name))?;
                from.run(&format!("ip route add {} dev {}", to.host.ipv6_address(), to.name))?;
            }
        }
        Ok(())
    }

    /// Limits its line to 20 Mbit/s in both directions. What arrives passes a device of its own, which can have a queue.
    pub(crate) fn limit_line(&self) -> Result<()> {
        let router = self.router();
        router.run(&format!("tc qdisc replace dev wan root {LINE}"))?;
        router.run("ip link add name inbound type ifb")?;
        router.run("ip link set dev inbound up txqueuelen 20000")?;
        router.run(&format!("tc qdisc replace dev inbound root {LINE}"))?;
        router.run("tc qdisc add dev wan ingress")?;
        router
            .run("tc filter add dev wan ingress u32 match u32 0 0 action mirred egress redirect dev inbound")
            .map(drop)
    }

    /// Sets the resolver of all programs that start later. The lab removes the file.
    pub(crate) fn use_resolver(&self, resolver: &Self) -> Result<()> {
        let settings = Path::new("/etc/netns").join(&self.namespace);
        fs::create_dir_all(&settings)?;
        Ok(fs::write(settings.join("resolv.conf"), format!("nameserver {}\n", resolver.address()))?)
    }

    /// Returns the command for a line whose arguments contain no spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace]).args(line.split_whitespace());
        // Settings such as a proxy would lead out of the lab.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", &self.folder).env("POP_SYSTEM_REPO", "").current_dir(&self.folder);
        command
    }

    /// Runs a line whose arguments contain no spaces, and returns its output.
    pub(crate) fn run(&self, line: &str) -> Result<String> {
        program::run(&mut self.command(line)).with_context(|| format!("{}$ {line}", self.name))
    }

    /// Starts a server, and waits until it listens on a TCP port.
    pub(crate) fn serve(&self, line: &str, port: u16) -> Result<TerminateOnDrop> {
        let mut server = TerminateOnDrop(self.spawn(line, &port.to_string())?);
        wait_for("server", TIMEOUT, || {
            anyhow::ensure!(server.0.try_wait()?.is_none(), "{line}: {}", self.log(&port.to_string())?);
            Ok(self.is_listening(port)?.then_some(()))
        })?;
        Ok(server)
    }

    /// Starts a program that writes to the log with this name.
    pub(crate) fn spawn(&self, line: &str, log: &str) -> Result<Child> {
        let log = File::create(self.log_path(log))?;
        Ok(self.command(line).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    pub(crate) fn is_listening(&self, port: u16) -> Result<bool> {
        Ok(!self.run(&format!("ss -Hltn sport = :{port}"))?.is_empty())
    }

    /// Returns the log with this name. That of a server is named after its port.
    pub(crate) fn log(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.log_path(name))?)
    }

    /// Returns the bytes that have crossed the internet in a direction, `rx` or `tx`, with their IP headers.
    pub(crate) fn traffic(&self, direction: &str) -> Result<f64> {
        let path = format!("/sys/class/net/wan/statistics/{direction}_bytes");
        Ok(self.router().run(&format!("cat {path}"))?.trim().parse()?)
    }

    /// Returns the addresses that a name server or resolver has for a query, which can include options of dig.
    pub(crate) fn resolve(&self, server: &Self, query: &str) -> Result<Vec<Ipv4Addr>> {
        let answer = self.run(&format!("dig -r +short @{} {query}", server.address()))?;
        Ok(answer.lines().filter_map(|line| line.parse().ok()).collect())
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{}-{name}.log", self.name))
    }
}

impl MachineNode {
    /// Starts a node with the default settings, except for `flags`.
    pub(crate) fn start(pop: &Path, machine: Machine, flags: &str) -> Result<Self> {
        let node = Node::create(pop, &machine.folder.join(&machine.name), &[])?;
        File::create(machine.log_path("pop"))?;
        std::os::unix::fs::symlink(machine.log_path("pop"), node.file("log"))?;
        let mut started = Self { node, machine, flags: flags.to_owned() };
        started.start_daemon()?;
        Ok(started)
    }

    /// Starts the daemon, also after a stop.
    pub(crate) fn start_daemon(&mut self) -> Result<()> {
        let log = File::options().append(true).open(self.node.file("log"))?;
        let mut command = self.command(&format!("start {}", self.flags));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.node.start_daemon_with(|_| Ok(command.spawn()?))
    }

    /// Runs a command of `pop` on the machine, and returns its result.
    pub(crate) fn pop(&self, line: &str) -> Result<Value> {
        let output = program::run(&mut self.command(&format!("--json {line}")));
        Ok(serde_json::from_str(&output.with_context(|| format!("{}$ pop {line}", self.machine.name))?)?)
    }

    /// Joins the cluster of a member, and returns the used ticket.
    pub(crate) fn join(&self, member: &Self) -> Result<String> {
        let ticket = string_field(&member.pop("cluster invite")?, "ticket")?;
        self.pop(&format!("cluster join {ticket} --name {}", self.machine.name))?;
        Ok(ticket)
    }

    /// Waits until this number of members is connected, including this one.
    pub(crate) fn wait_for_members(&self, count: usize) -> Result<()> {
        wait_for(&format!("{count} members at {}", self.machine.name), TIMEOUT, || {
            let status = self.pop("cluster")?;
            let roster = status["roster"].as_array().into_iter().flatten();
            Ok((roster.filter(|member| member["connected"] == true).count() == count).then_some(()))
        })
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.machine.command("");
        command.arg(self.node.command(&[]).get_program()).args(line.split_whitespace());
        command.env("POP_REPO", self.node.repo());
        command
    }
}

/// Returns the namespaces of this process. A [`Host`] does not reveal its own.
fn own_namespaces() -> Result<BTreeSet<String>> {
    let prefix = format!("pop{}-", std::process::id());
    let list = program::run(Command::new("ip").args(["netns", "list"]))?;
    Ok(list.split_whitespace().filter(|name| name.starts_with(&prefix)).map(str::to_owned).collect())
}
