//! The gateway that is attacked, and single requests to it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;

use super::AttackCheck;
use crate::files;
use crate::raw_http::{RawResponse, ReadUntil, ResponseEnd, connect, exchange};

const SMALL_FILE: ByteCount = ByteCount::new(16 << 10);
/// Timeout for a response from a server under load.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The client address of requests that are not part of an attack.
pub(super) const OWNER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 1);
/// The client address of single requests.
const SINGLE_REQUESTS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 30);

/// A row for [`TargetGateway::check_statuses`].
pub(super) type StatusTest = (&'static str, Vec<u8>, &'static [u16]);

/// A node with a gateway on loopback that serves a large and a small file.
pub(super) struct TargetGateway {
    pub(super) node: Node,
    pub(super) address: SocketAddr,
    pub(super) root: String,
    /// Size of the large file.
    pub(super) large_size: ByteCount,
    /// Content of the small file.
    pub(super) small_file: Vec<u8>,
}

impl TargetGateway {
    /// Starts the node in `folder/name` with additional `flags`, and publishes the files.
    pub(super) fn start(
        binary: &Path,
        folder: &Path,
        name: &str,
        large_size: ByteCount,
        flags: &[&str],
    ) -> Result<Self> {
        let content = folder.join(format!("{name}-content"));
        std::fs::create_dir_all(&content)?;
        let (large, small) = (content.join("large.bin"), content.join("small.bin"));
        files::write_random(&large, large_size)?;
        files::write_random(&small, SMALL_FILE)?;
        // By default, loopback addresses are trusted as proxies, to which the limits per address do not apply.
        let listen =
            ["--chain", "local", "--gateway-listen", "127.0.0.1:0", "--gateway-proxies", "192.0.2.0/24"];
        let node = Node::start_in(binary, &folder.join(name), &[&listen, flags].concat())?;
        node.call(&["put", path_to_str(&large)?, path_to_str(&small)?])?;
        let root = string_field(&node.call(&["commit", "--cache-rf", "0"])?, "root")?;
        std::fs::remove_file(&large)?;
        let address = node.gateway()?;
        Ok(Self { node, address, root, large_size, small_file: std::fs::read(&small)? })
    }

    /// Returns the URL path of the large file.
    pub(super) fn large_path(&self) -> String {
        format!("/ipfs/{}/large.bin", self.root)
    }

    /// Returns the URL path of the small file.
    pub(super) fn small_path(&self) -> String {
        format!("/ipfs/{}/small.bin", self.root)
    }

    /// Returns a GET request with additional `headers`, each of which ends with CRLF.
    pub(super) fn get_request(&self, path: &str, headers: &str) -> Vec<u8> {
        format!("GET {path} HTTP/1.1\r\nHost: {}\r\n{headers}\r\n", self.address).into_bytes()
    }

    /// Checks that a new client gets the small file, and that the control API responds.
    pub(super) fn check_availability(&self) -> Result<()> {
        let request = self.get_request(&self.small_path(), "Connection: close\r\n");
        let response = self.send(OWNER, std::iter::once(request))?;
        ensure!(response.status() == 200, "a new client received {}", response.first_head());
        ensure!(response.body() == self.small_file, "a new client received other bytes");
        self.node.call(&["ping"])?;
        Ok(())
    }

    /// Sends a request in parts from the address `source` and reads one response.
    pub(super) fn send(&self, source: Ipv4Addr, parts: impl Iterator<Item = Vec<u8>>) -> Result<RawResponse> {
        exchange(connect(self.address, source)?, parts, ReadUntil::Complete, RESPONSE_TIMEOUT)
    }

    /// Sends one request, and checks that the response has one of the `expected` statuses and contains no data of the
    /// control API or the file system. Status 0 means that the connection may be closed without a response.
    pub(super) fn check_status(
        &self,
        name: impl Into<String>,
        request: Vec<u8>,
        expected: &[u16],
    ) -> Result<AttackCheck> {
        let response = self.send(SINGLE_REQUESTS, std::iter::once(request))?;
        let status = response.status();
        let text = String::from_utf8_lossy(response.body());
        let is_leak = ["jsonrpc", "peer_id", "root:x:"].iter().any(|secret| text.contains(secret));
        let passed = expected.contains(&status) && !is_leak && response.end != ResponseEnd::TimedOut;
        let actual = if passed {
            status.to_string()
        } else {
            format!("{status} {:?} {:?}", response.end, response.first_head())
        };
        Ok(AttackCheck { name: name.into(), expected: format_statuses(expected), actual, passed })
    }

    /// Checks each request of a table with [`Self::check_status`]. A row has a name, a request and the expected statuses.
    pub(super) fn check_statuses<'a, N: Into<String>>(
        &self,
        rows: impl IntoIterator<Item = (N, Vec<u8>, &'a [u16])>,
    ) -> Result<Vec<AttackCheck>> {
        rows.into_iter().map(|(name, request, expected)| self.check_status(name, request, expected)).collect()
    }
}

/// Formats the expected HTTP statuses for the name of a check.
pub(super) fn format_statuses(expected: &[u16]) -> String {
    let texts = expected.iter().map(|status| match status {
        0 => "closed".to_owned(),
        status => status.to_string(),
    });
    texts.collect::<Vec<_>>().join(" or ")
}
