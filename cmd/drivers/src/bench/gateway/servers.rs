//! The two servers with the same content: nginx, which serves files, and a node that has stored them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str, wait_for};
use pop_units::ByteCount;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;

use crate::files;
use crate::program::TerminateOnDrop;

/// The host name in the TLS certificate.
pub(crate) const TLS_NAME: &str = "localhost";
/// The `Host` header of all requests. With a host name, the gateway would redirect to a subdomain.
pub(crate) const HOST: &str = "127.0.0.1";
/// The token for uploads.
pub(super) const UPLOAD_TOKEN: &str = "token-of-the-benchmark";
/// Size of a small file.
pub(crate) const SMALL_SIZE: ByteCount = ByteCount::new(4096);
/// Timeout for the start of a server.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The files that pop and nginx both serve, and their URL paths.
pub(crate) struct BenchContent {
    pub(super) folder: PathBuf,
    /// Size of the large file.
    pub(super) size: ByteCount,
    /// Number of small files.
    pub(super) files: u32,
    pub(crate) uses_tls: bool,
    /// The address of this machine on which the servers listen, and from which the clients come.
    pub(crate) ip: IpAddr,
    /// The CID of the large file.
    pub(super) large_cid: String,
    /// The URL path of the large file.
    pub(super) large_path: String,
    /// The URL path of the directory with the small files, with a slash at the end.
    pub(crate) small_folder_path: String,
}

/// The addresses, the processes and the TLS client configuration of a server.
#[derive(Clone)]
pub(crate) struct ServerAddress {
    pub(crate) plain: SocketAddr,
    pub(crate) tls: SocketAddr,
    /// The processes whose CPU time counts, with that of their descendants.
    pub(crate) pids: Vec<u32>,
    /// Trusts the certificate of both servers.
    pub(super) tls_config: Arc<ClientConfig>,
}

impl BenchContent {
    /// Creates the files and a certificate. [`PopServer::start`] sets the URL paths.
    pub(crate) fn create(folder: &Path, size: ByteCount, files: u32, uses_tls: bool) -> Result<Self> {
        ensure!((1..=9999).contains(&files), "--files must be from 1 to 9999");
        let content = Self {
            folder: folder.to_owned(),
            size,
            files,
            uses_tls,
            ip: Ipv4Addr::LOCALHOST.into(),
            large_cid: String::new(),
            large_path: String::new(),
            small_folder_path: "/small/".to_owned(),
        };
        std::fs::create_dir_all(content.path("content/small"))?;
        files::write_random(&content.large_file(), size)?;
        for number in 0..files {
            files::write_random(&content.small_file(number), SMALL_SIZE)?;
        }
        let key = rcgen::KeyPair::generate()?;
        let certificate = rcgen::CertificateParams::new(vec![TLS_NAME.to_owned()])?.self_signed(&key)?;
        std::fs::write(content.path("cert.pem"), certificate.pem())?;
        std::fs::write(content.path("cert.der"), certificate.der())?;
        std::fs::write(content.path("key.pem"), key.serialize_pem())?;
        Ok(content)
    }

    /// Returns a path in the folder of the benchmark.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Returns the path of the large file.
    pub(crate) fn large_file(&self) -> PathBuf {
        self.path("content/large.bin")
    }

    /// Returns the path of a small file.
    pub(crate) fn small_file(&self, number: u32) -> PathBuf {
        self.path(&format!("content/small/{number:04}.bin"))
    }

    /// Returns the URL path of a small file.
    pub(super) fn small_path(&self, number: u32) -> String {
        format!("{}{number:04}.bin", self.small_folder_path)
    }

    /// Chooses two unused ports for a server.
    pub(crate) fn new_server_address(&self) -> Result<ServerAddress> {
        let mut roots = RootCertStore::empty();
        roots.add(std::fs::read(self.path("cert.der"))?.into())?;
        // Both servers must use the same cipher.
        let mut provider = CryptoProvider::clone(&aws_lc_rs::default_provider());
        provider.cipher_suites = vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256];
        let mut tls_config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        tls_config.resumption = rustls::client::Resumption::disabled();
        let (plain, tls) = (TcpListener::bind((self.ip, 0))?, TcpListener::bind((self.ip, 0))?);
        Ok(ServerAddress {
            plain: plain.local_addr()?,
            tls: tls.local_addr()?,
            pids: Vec::new(),
            tls_config: Arc::new(tls_config),
        })
    }
}

/// A node with a gateway.
pub(crate) struct PopServer {
    pub(crate) node: Node,
    pub(crate) address: ServerAddress,
}

impl PopServer {
    /// Starts a node and publishes the files. Sets the URL paths of `content`.
    pub(crate) fn start(binary: &Path, content: &mut BenchContent) -> Result<Self> {
        let address = content.new_server_address()?;
        let (plain, tls) = (address.plain.to_string(), address.tls.to_string());
        let (cert, key) = (content.path("cert.pem"), content.path("key.pem"));
        let tls_flags = [
            "--tls-listen",
            &tls,
            "--tls-cert-file",
            path_to_str(&cert)?,
            "--tls-key-file",
            path_to_str(&key)?,
        ];
        let tokens = content.path("tokens");
        std::fs::write(&tokens, UPLOAD_TOKEN)?;
        let mut flags = vec!["--chain", "local", "--gateway-listen", &plain];
        flags.extend(["--upload-token-file", path_to_str(&tokens)?]);
        // All slow readers use the same client address.
        flags.extend(["--gateway-requests-per-address", "8192", "--gateway-requests", "8192"]);
        // At an address that is not loopback, the default serves no files by CID.
        flags.extend(["--gateway-serve", "full"]);
        if content.uses_tls {
            flags.extend(tls_flags);
        }
        let node = Node::start_in(binary, &content.path("node"), &flags)?;
        let (large, small) = (content.large_file(), content.path("content/small"));
        let put = node.call(&["put", path_to_str(&large)?, path_to_str(&small)?])?;
        let root = string_field(&node.call(&["commit", "--cache-rf", "0"])?, "root")?;
        let entries = put.get("entries").and_then(Value::as_array).with_context(|| put.to_string())?;
        let large =
            entries.iter().find(|entry| entry.get("key").and_then(Value::as_str) == Some("large.bin"));
        content.large_cid = string_field(large.with_context(|| put.to_string())?, "cid")?;
        content.large_path = format!("/ipfs/{root}/large.bin");
        content.small_folder_path = format!("/ipfs/{root}/small/");
        std::fs::create_dir_all(content.path("web/ipfs"))?;
        std::os::unix::fs::symlink(content.path("content"), content.path(&format!("web/ipfs/{root}")))?;
        Ok(Self { address: ServerAddress { pids: Vec::from_iter(node.pid()), ..address }, node })
    }

    /// Kills the node and starts it again.
    pub(super) fn restart(&mut self) -> Result<()> {
        self.node.kill();
        self.node.start_daemon()?;
        self.address.pids = Vec::from_iter(self.node.pid());
        Ok(())
    }
}

/// A running nginx that serves the files. It is stopped on drop.
pub(crate) struct Nginx {
    _process: TerminateOnDrop,
    pub(crate) address: ServerAddress,
    pub(super) version: String,
}

impl Nginx {
    /// Starts nginx and waits until it accepts connections.
    pub(crate) fn start(content: &BenchContent, workers: NonZeroUsize) -> Result<Self> {
        Self::start_with(content, workers, |_| String::new())
    }

    /// Starts nginx with further directives in its `http` block, which `extra` returns for its addresses.
    pub(crate) fn start_with(
        content: &BenchContent,
        workers: NonZeroUsize,
        extra: impl Fn(&ServerAddress) -> String,
    ) -> Result<Self> {
        let address = content.new_server_address()?;
        let (folder, config, log) =
            (content.path("nginx"), content.path("nginx.conf"), content.path("nginx.log"));
        std::fs::create_dir_all(&folder)?;
        std::fs::write(&config, nginx_config(content, &address, workers, &extra(&address))?)?;
        let log_file = std::fs::File::create(&log)?;
        let mut command = Command::new("nginx");
        command.arg("-p").arg(&folder).arg("-c").arg(&config);
        command.stdin(Stdio::null()).stdout(log_file.try_clone()?).stderr(log_file);
        let process = TerminateOnDrop(command.spawn().context("nginx")?);
        let address = ServerAddress { pids: vec![process.0.id()], ..address };
        let version = Command::new("nginx").arg("-v").output()?.stderr;
        let version =
            String::from_utf8_lossy(&version).trim().rsplit(' ').next().unwrap_or_default().to_owned();
        let nginx = Self { _process: process, address, version };
        wait_for("nginx", START_TIMEOUT, || Ok(TcpStream::connect(nginx.address.plain).ok()))
            .with_context(|| std::fs::read_to_string(log).unwrap_or_default())?;
        Ok(nginx)
    }
}

/// Returns a typical configuration for static files. `tcp_nopush` is enabled only for small files: it makes them 25 %
/// faster, but delays the end of range responses by 40 ms.
fn nginx_config(
    content: &BenchContent,
    address: &ServerAddress,
    workers: NonZeroUsize,
    extra: &str,
) -> Result<String> {
    let folder = path_to_str(&content.folder)?;
    let (plain, tls, small) = (address.plain, address.tls, &content.small_folder_path);
    // When started as root, nginx would run its workers as another user, who cannot read the folder.
    let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {folder}/nginx/{name};"))
        .join(" ");
    Ok(format!(
        "{user} daemon off; worker_processes {workers}; pid {folder}/nginx/pid; error_log stderr warn;
        worker_rlimit_nofile 8192;
        events {{ worker_connections 4096; }}
        http {{
            {temporary}
            access_log off; sendfile on; tcp_nodelay on; open_file_cache max=2000;
            keepalive_timeout 75s; keepalive_requests 100000000; default_type application/octet-stream;
            ssl_certificate {folder}/cert.pem; ssl_certificate_key {folder}/key.pem; ssl_protocols TLSv1.3;
            server {{
                listen {plain}; listen {tls} ssl; root {folder}/web;
                location {small} {{ tcp_nopush on; }}
            }}
            {extra}
        }}\n"
    ))
}
