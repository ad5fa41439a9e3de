//! Varnish in front of the origin. It has no TLS, so hitch is in front of it, connected as its manual recommends.

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::{path_to_str, wait_for};

use crate::bench::gateway::servers::{BenchContent, ServerAddress};
use crate::program::TerminateOnDrop;

/// Timeout for the start of a server.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running Varnish, and hitch if the content is served with TLS. They are stopped on drop.
pub(super) struct Varnish {
    pub(super) address: ServerAddress,
    processes: Vec<TerminateOnDrop>,
}

impl Varnish {
    /// Starts the servers, and waits until they accept connections.
    pub(super) fn start(content: &BenchContent, origin: SocketAddr) -> Result<Self> {
        let mut varnish = Self { address: content.new_server_address()?, processes: Vec::new() };
        let (plain, tls, socket) = (varnish.address.plain, varnish.address.tls, content.path("varnish.sock"));
        let socket = path_to_str(&socket)?;
        let mut command = Command::new("varnishd");
        command.args(["-F", "-j", "none", "-T", "none", "-s", "malloc,2g", "-a", &plain.to_string()]);
        command.args(["-a", &format!("{socket},PROXY,mode=666"), "-b", &origin.to_string()]);
        varnish.spawn(command.arg("-n").arg(content.path("varnish")), plain).context("varnishd")?;
        if content.uses_tls {
            let (read, pem) = (|name| std::fs::read(content.path(name)), content.path("hitch.pem"));
            std::fs::write(&pem, [read("key.pem")?, read("cert.pem")?].concat())?;
            let mut command = Command::new("hitch");
            command.arg(format!("--frontend=[{}]:{}", tls.ip(), tls.port()));
            command.args([&format!("--backend={socket}"), "--write-proxy-v2=on", "--ocsp-dir="]);
            command.arg(format!("--workers={}", std::thread::available_parallelism()?));
            // hitch refuses to run its workers as root.
            if rustix::process::geteuid().is_root() {
                command.arg("--user=nobody");
            }
            varnish.spawn(command.arg(pem), tls).context("hitch")?;
        }
        Ok(varnish)
    }

    fn spawn(&mut self, command: &mut Command, listen: SocketAddr) -> Result<()> {
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        self.address.pids.push(process.id());
        self.processes.push(TerminateOnDrop(process));
        wait_for("connection", START_TIMEOUT, || Ok(TcpStream::connect(listen).ok())).map(drop)
    }
}
