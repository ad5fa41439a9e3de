//! Requests with a browser's headers over HTTP/2 and TLS, sent by `h2load`.

use std::ops::RangeInclusive;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::NamedTempFile;

use super::HOST;
use super::scale::in_threads;
use crate::bench::gateway::sample::Sample;
use crate::bench::gateway::servers::ServerAddress;
use crate::program;
use crate::table::to_f64;

/// The headers that Chromium sends for a resource of a page with analytics.
const BROWSER_HEADERS: [&str; 12] = [
    "user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/131.0.0.0",
    "accept: */*",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-language: en-US,en;q=0.9",
    "cookie: _ga=GA1.1.1234567890.1700000000; _gid=GA1.1.987654321.1700000000; theme=dark",
    "referer: https://zone.test/articles/index.html",
    "sec-ch-ua: \"Chromium\";v=\"131\", \"Not_A Brand\";v=\"24\"",
    "sec-ch-ua-mobile: ?0",
    "sec-ch-ua-platform: \"Linux\"",
    "sec-fetch-dest: empty",
    "sec-fetch-mode: cors",
    "sec-fetch-site: same-origin",
];

/// The requests of one connection with ten streams, and the responses that it must get.
pub(super) struct H2Load {
    /// The path of each request.
    pub(super) paths: Vec<String>,
    /// Further arguments of `h2load`.
    pub(super) arguments: Vec<String>,
    /// The class of all statuses, like `2xx`.
    pub(super) status: &'static str,
    /// The total size of the response bodies.
    pub(super) bytes: RangeInclusive<u64>,
}

impl H2Load {
    /// Returns GET requests that must succeed, with this total size of their responses.
    pub(super) fn new(paths: Vec<String>, bytes: u64) -> Self {
        Self { paths, arguments: Vec::new(), status: "2xx", bytes: bytes..=bytes }
    }

    /// Sends the requests, and returns their number.
    fn send(&self, server: &ServerAddress) -> Result<u64> {
        let list = NamedTempFile::new()?;
        let prefix = format!("https://{}", server.tls);
        let urls: Vec<String> = self.paths.iter().map(|path| format!("{prefix}{path}\n")).collect();
        std::fs::write(list.path(), urls.concat())?;
        let mut command = Command::new("h2load");
        command.args(["-c1", "-m10", "--tls13-ciphers=TLS_AES_128_GCM_SHA256", "-i"]).arg(list.path());
        command.arg(format!("-n{}", urls.len())).arg(format!("-H:authority: {HOST}"));
        command.args(BROWSER_HEADERS.map(|header| format!("-H{header}"))).args(&self.arguments);
        let output = program::run(&mut command)?;
        self.check(&output).with_context(|| format!("output of h2load:\n{output}"))?;
        Ok(u64::try_from(urls.len())?)
    }

    fn check(&self, output: &str) -> Result<()> {
        let count = self.paths.len();
        let statuses = format!(" {count} {}", self.status);
        for expected in ["protocol: h2".to_owned(), format!(" {count} succeeded"), statuses] {
            ensure!(output.contains(&expected), "expected {expected:?}");
        }
        let (before, _) = output.split_once(") data").context("no size of the bodies")?;
        let bytes: u64 = before.rsplit('(').next().unwrap_or_default().parse()?;
        ensure!(self.bytes.contains(&bytes), "the bodies have {bytes} bytes instead of {:?}", self.bytes);
        Ok(())
    }
}

/// Runs all loads at once, and counts their requests.
///
/// Each has its own process, because all connections of one `h2load` request the same URLs in the same order.
pub(super) fn run(server: &ServerAddress, loads: &[H2Load]) -> Result<Sample> {
    Sample::measure(&server.pids, || {
        let counts =
            in_threads(u64::try_from(loads.len())?, |index| loads[usize::try_from(index)?].send(server))?;
        Ok(to_f64(counts.iter().sum()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_statuses_and_sizes_fail_a_run() {
        let output = "Application protocol: h2\nrequests: 2 total, 2 started, 2 done, 2 succeeded, 0 failed\n\
                      status codes: 2 2xx, 0 3xx\ntraffic: 99B (99) total, 9B (9) headers, 14B (14) data\n";
        let load = H2Load::new(vec![String::new(); 2], 14);
        load.check(output).unwrap();
        for (right, wrong) in [("h2", "http/1.1"), ("2 succ", "1 succ"), ("2 2xx", "1 2xx"), ("(14)", "(13)")]
        {
            assert!(load.check(&output.replace(right, wrong)).is_err(), "{wrong}");
        }
    }
}
