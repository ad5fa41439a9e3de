//! An S3 server on loopback.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::{http, path_to_str, wait_for};
use serde_json::json;

use crate::program::KillOnDrop;

pub(crate) const BUCKET: &str = "pop";
pub(crate) const ACCESS_KEY: &str = "access-key";
pub(crate) const SECRET_KEY: &str = "secret-key";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running SeaweedFS server with one private bucket. If a client creates the bucket `public`, reading it needs no
/// credentials.
pub(crate) struct SeaweedServer {
    address: SocketAddr,
    _process: KillOnDrop,
}

impl SeaweedServer {
    /// Starts the program `weed` with its data in `folder`.
    pub(crate) fn start(weed: &str, folder: &Path) -> Result<Self> {
        let data = folder.join("weed");
        std::fs::create_dir(&data)?;
        let users = json!({"identities": [{
            "name": "pop",
            "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
            "actions": ["Admin", "Read", "Write", "List"],
        }, {"name": "anonymous", "actions": ["Read:public"]}]});
        let config = folder.join("s3.json");
        std::fs::write(&config, users.to_string())?;
        let [master, master_grpc, volume, volume_grpc, filer, filer_grpc, s3, s3_grpc] = free_ports()?;
        let log = File::create(folder.join("weed.log"))?;
        let mut command = Command::new(weed);
        command.args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-filer", "-s3"]);
        command.args(["-master.volumeSizeLimitMB=1024", "-volume.max=1000"]);
        command
            .args([format!("-dir={}", path_to_str(&data)?), format!("-s3.config={}", path_to_str(&config)?)]);
        let ports = [
            ("master.port", master),
            ("master.port.grpc", master_grpc),
            ("volume.port", volume),
            ("volume.port.grpc", volume_grpc),
            ("filer.port", filer),
            ("filer.port.grpc", filer_grpc),
            ("s3.port", s3),
            ("s3.port.grpc", s3_grpc),
        ];
        command.args(ports.map(|(name, port)| format!("-{name}={port}")));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process =
            command.spawn().context("SeaweedFS is missing; install its program `weed`, or set --weed")?;
        let process = KillOnDrop(process);
        let [filer, address] = [filer, s3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        // A folder of the filer is a bucket.
        wait_for("S3 server", START_TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(200));
            let is_ready = create_bucket(filer).unwrap_or(false) && TcpStream::connect(address).is_ok();
            Ok(is_ready.then_some(()))
        })?;
        Ok(Self { address, _process: process })
    }

    /// Returns the address of the S3 API.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Creates the bucket for the test. Returns false if the server is not ready.
fn create_bucket(filer: SocketAddr) -> Result<bool> {
    let mut stream = TcpStream::connect(filer)?;
    let head = format!("POST /buckets/{BUCKET}/ HTTP/1.1\r\nhost: {filer}\r\nconnection: close\r\n");
    stream.write_all(format!("{head}content-length: 0\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    // It exists already if an earlier attempt came before the S3 API was ready.
    Ok(matches!(http::parse_status(&response), Some(201 | 409)))
}

/// Returns ports that were free a moment ago, because the server cannot choose them itself.
pub(crate) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let listeners: Vec<_> = (0..N).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}
