//! A node with a gateway on loopback, and the access log of the gateway.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use pop_testkit::{Node, path_to_str, wait_for};
use serde_json::Value;

/// The token for uploads.
pub(super) const UPLOAD_TOKEN: &str = "token-of-the-clients";
/// Timeout for a log entry, which is written when the response ends, shortly after the client has received it.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// A node with a gateway that serves the test website and writes an access log.
pub(super) struct SiteGateway {
    pub(super) node: Node,
    pub(super) address: SocketAddr,
    access_log: PathBuf,
}

impl SiteGateway {
    /// Starts a node in `folder/name` with additional `flags`.
    pub(super) fn start(binary: &Path, folder: &Path, name: &str, flags: &[&str]) -> Result<Self> {
        let access_log = folder.join(format!("{name}.access"));
        let log_flags = ["--access-log", path_to_str(&access_log)?, "--access-log-format", "json"];
        let tokens = folder.join("tokens");
        std::fs::write(&tokens, UPLOAD_TOKEN)?;
        let gateway = ["--gateway-listen", "127.0.0.1:0", "--upload-token-file", path_to_str(&tokens)?];
        let listen = [&["--chain", "local"][..], &gateway].concat();
        let node = Node::start_in(binary, &folder.join(name), &[&listen[..], &log_flags, flags].concat())?;
        let address = node.gateway()?;
        Ok(Self { node, address, access_log })
    }

    /// Returns the URL of a path on the origin shared by all content.
    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    /// Returns the subdomain origin that the gateway uses only for this CID.
    pub(super) fn subdomain_origin(&self, cid: &str) -> String {
        format!("http://{cid}.ipfs.localhost:{}", self.address.port())
    }

    /// Returns the number of logged requests.
    pub(super) fn count_requests(&self) -> Result<usize> {
        Ok(self.requests_after(0)?.len())
    }

    /// Returns all log entries except the first `count`.
    pub(super) fn requests_after(&self, count: usize) -> Result<Vec<Value>> {
        let log = match std::fs::read_to_string(&self.access_log) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            log => log?,
        };
        let complete = log.rsplit_once('\n').map_or("", |(complete, _)| complete);
        complete.lines().skip(count).map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Waits until `find` returns a value for a log entry after the first `count`, and returns that value.
    pub(super) fn wait_for_request<T>(&self, count: usize, find: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let found = wait_for("such a request in the access log", LOG_TIMEOUT, || {
            Ok(self.requests_after(count)?.iter().find_map(&find))
        });
        found.with_context(|| format!("{:?}", self.requests_after(count).unwrap_or_default()))
    }
}

/// Returns a string field of an access log entry, or an empty string if it is missing.
pub(super) fn field<'a>(request: &'a Value, name: &str) -> &'a str {
    request.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the HTTP status in an access log entry, or 0 if it is missing.
pub(super) fn status(request: &Value) -> u64 {
    request.get("status").and_then(Value::as_u64).unwrap_or_default()
}
