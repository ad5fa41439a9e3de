//! Servers with HTTP/2 and TLS that run for one measurement, so that their caches do not add up on the disk.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::wait_for;
use pop_units::ByteCount;
use tempfile::TempDir;

use super::{HOST, ZoneBench};
use crate::bench::gateway::servers::{BenchContent, Nginx, PopServer, ServerAddress, TLS_NAME};
use crate::program::KillOnDrop;

/// Timeout for the start of Caddy.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running server with its own folder. On drop, the server stops, and then the folder is deleted.
pub(super) struct TemporaryServer<T> {
    pub(super) server: T,
    _folder: TempDir,
}

/// A running Caddy.
pub(super) struct Caddy {
    pub(super) address: ServerAddress,
    _process: KillOnDrop,
}

/// Starts a node without zones.
pub(super) fn start_pop(bench: &ZoneBench) -> Result<TemporaryServer<PopServer>> {
    start_in_folder(bench, |content| PopServer::start(&bench.binary, content))
}

/// Starts nginx with directives for its `http` block, and for the `server` block of the zone's name.
pub(super) fn start_nginx(bench: &ZoneBench, http: &str, server: &str) -> Result<TemporaryServer<Nginx>> {
    let directives = |address: &ServerAddress| {
        let listen = format!("listen {}; listen {} ssl http2;", address.plain, address.tls);
        format!("{http} server {{ {listen} server_name {HOST}; {server} }}")
    };
    let workers = std::thread::available_parallelism()?;
    start_in_folder(bench, |content| Nginx::start_with(content, workers, directives))
}

/// Starts nginx as a proxy that keeps its connections to `origin`. `directives` are for its `http` block.
pub(super) fn start_nginx_proxy(
    bench: &ZoneBench,
    scheme: &str,
    origin: SocketAddr,
    directives: &str,
) -> Result<TemporaryServer<Nginx>> {
    let http = format!(
        "upstream origin {{ server {origin}; keepalive 128; keepalive_requests 100000000; }}
        proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $host; {directives}"
    );
    start_nginx(bench, &http, &format!("location / {{ proxy_pass {scheme}://origin; }}"))
}

/// Starts Caddy with the defaults of `reverse_proxy`. It listens only for TLS.
pub(super) fn start_caddy(bench: &ZoneBench, origin: SocketAddr) -> Result<TemporaryServer<Caddy>> {
    start_in_folder(bench, |content| {
        let mut address = content.new_server_address()?;
        let options = format!("admin off\nauto_https off\ndefault_sni {TLS_NAME}");
        let site = format!("bind {}\ntls cert.pem key.pem\nreverse_proxy {origin}", address.tls.ip());
        let port = address.tls.port();
        fs::write(content.path("Caddyfile"), format!("{{\n{options}\n}}\nhttps://:{port} {{\n{site}\n}}\n"))?;
        let log = content.path("caddy.log");
        let mut command = Command::new("caddy");
        command.arg("run").current_dir(content.path("")).stdin(Stdio::null()).stderr(File::create(&log)?);
        command.env("XDG_CONFIG_HOME", content.path("config")).env("XDG_DATA_HOME", content.path("data"));
        let process = KillOnDrop(command.spawn().context("caddy")?);
        wait_for("connection to Caddy", START_TIMEOUT, || Ok(TcpStream::connect(address.tls).ok()))
            .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        address.pids.push(process.0.id());
        Ok(Caddy { address, _process: process })
    })
}

fn start_in_folder<T>(
    bench: &ZoneBench,
    start: impl FnOnce(&mut BenchContent) -> Result<T>,
) -> Result<TemporaryServer<T>> {
    let folder = bench.temporary_folder()?;
    let mut content = BenchContent::create(folder.path(), ByteCount::MIB, 1, true)?;
    content.ip = bench.content.ip;
    Ok(TemporaryServer { server: start(&mut content)?, _folder: folder })
}
