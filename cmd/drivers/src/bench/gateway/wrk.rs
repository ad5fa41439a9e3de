//! Measures many concurrent requests with `wrk`: for small files, and for ranges of the large file.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use pop_units::ByteCount;

use super::GatewayBench;
use super::sample::{Counted, Sample, compare, measure_in_turn};
use super::servers::{BenchContent, HOST, SMALL_SIZE, ServerAddress};
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// Number of persistent connections.
const CONNECTIONS: u32 = 64;
/// Upper bound for the size of a response head in bytes.
const MAX_HEAD: u64 = 2048;

/// The end of all scripts: prints the results in one line.
const PRINT_RESULT: &str = "
done = function(summary, latency, requests)
  local errors = summary.errors
  io.write(string.format('RESULT %d %d %d %d %d\\n', summary.requests, summary.duration, summary.bytes,
    errors.status, errors.connect + errors.read + errors.write + errors.timeout))
end
";

/// A configuration of OpenSSL with which `wrk` offers only one cipher, so that all servers use the same.
const OPENSSL_CONFIG: &str = "openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = tls
[tls]
MinProtocol = TLSv1.3
Ciphersuites = TLS_AES_128_GCM_SHA256
";

/// The requests that `wrk` sends, and the responses that it must get.
pub(crate) struct WrkLoad {
    /// The path of the script, and without its extension that of other files.
    pub(crate) script: PathBuf,
    /// Lua statements that run before the measurement.
    pub(crate) setup: String,
    /// Lua statements that return a request.
    pub(crate) request: String,
    pub(crate) status: u16,
    pub(crate) body_size: ByteCount,
    /// Whether responses may be 404, because content is evicted. They do not count as requests.
    pub(crate) allows_missing: bool,
}

/// The server that `wrk` measures.
pub(crate) struct WrkTarget {
    pub(crate) url: String,
    /// The processes whose CPU time counts.
    pub(crate) pids: Vec<u32>,
}

impl WrkTarget {
    pub(crate) fn new(server: &ServerAddress, uses_tls: bool) -> Self {
        let (scheme, address) = if uses_tls { ("https", server.tls) } else { ("http", server.plain) };
        Self { url: format!("{scheme}://{address}/"), pids: server.pids.clone() }
    }
}

impl WrkLoad {
    /// Returns a load whose responses have the status 200.
    pub(crate) fn new(script: &Path, setup: String, request: String, body_size: ByteCount) -> Self {
        Self { script: script.to_owned(), setup, request, status: 200, body_size, allows_missing: false }
    }

    /// Returns random requests for `count` files, whose paths are `folder`, four digits and `.bin`.
    pub(crate) fn of_files(script: &Path, host: &str, folder: &str, count: u32, size: ByteCount) -> Self {
        let request =
            format!("wrk.format('GET', string.format('{folder}%04d.bin', n), {{ Host = '{host}' }})");
        let setup = format!("all = {{}} for n = 0, {count} - 1 do all[n] = {request} end");
        Self::new(script, setup, format!("return all[math.random(0, {count} - 1)]"), size)
    }

    /// Returns requests for random ranges of `range` bytes of the large file.
    pub(crate) fn of_ranges(content: &BenchContent, range: u64) -> Self {
        let (path, size) = (&content.large_path, content.size);
        let request = format!(
            "local start = math.random(0, {} - {range})
            local range = 'bytes=' .. start .. '-' .. (start + {range} - 1)
            return wrk.format('GET', '{path}', {{ ['Range'] = range }})",
            size.get()
        );
        let load = Self::new(&content.path("wrk"), String::new(), request, ByteCount::new(range));
        Self { status: 206, ..load }
    }

    /// Fills the caches of a server for a second, and checks the status and the length of each response. That would slow
    /// down a measurement, which checks only that there is no error and that the sum of all bytes is right.
    pub(crate) fn warm_up(&self, server: &WrkTarget) -> Result<()> {
        let (status, size, allows_missing) = (self.status, self.body_size.get(), self.allows_missing);
        let check = format!(
            "response = function(status, headers, body)
              if status == 404 and {allows_missing} then return end
              if status ~= {status} or #body ~= {size} then print('status', status, 'length', #body) os.exit(1) end
            end"
        );
        self.run_script(server, 1, &check).map(drop)
    }

    /// Sends requests for some seconds.
    pub(crate) fn run(&self, server: &WrkTarget, seconds: u64) -> Result<Sample> {
        self.run_script(server, seconds.max(1), "")
    }

    fn run_script(&self, server: &WrkTarget, seconds: u64, extra: &str) -> Result<Sample> {
        let Self { script, setup, request, .. } = self;
        let (seed, config) = (rand::random::<u32>(), script.with_extension("cnf"));
        let init = format!("init = function(args) math.randomseed({seed}) {setup} end");
        std::fs::write(script, format!("{init}\nrequest = function() {request} end\n{extra}{PRINT_RESULT}"))?;
        std::fs::write(&config, OPENSSL_CONFIG)?;
        let mut command = Command::new("wrk");
        command.args(["-t", "1", "-c", &CONNECTIONS.to_string(), "-d", &format!("{seconds}s")]);
        command.env("OPENSSL_CONF", config).args(["--timeout", "30s", "-s"]).arg(script);
        command.arg(&server.url);
        let mut duration = 0.0;
        let sample = Sample::measure(&server.pids, || {
            let output = command.output().context("wrk")?;
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let (requests, micros) = parse_result(&text, self.body_size.get(), self.allows_missing)
                .with_context(|| format!("output of wrk:\n{text}"))?;
            duration = to_f64(micros) / 1e6;
            Ok(to_f64(requests))
        })?;
        Ok(Sample { seconds: duration, ..sample })
    }
}

/// Returns the number of successful responses and the microseconds from the output of `wrk`, if all responses were complete.
fn parse_result(output: &str, body_size: u64, allows_missing: bool) -> Result<(u64, u64)> {
    let result = output.lines().find_map(|line| line.strip_prefix("RESULT ")).context("no result")?;
    let values: Vec<u64> = result.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [responses, micros, bytes, refused, errors] = values[..] else { bail!("invalid result") };
    let (requests, errors) =
        (responses.saturating_sub(refused), errors + if allows_missing { 0 } else { refused });
    ensure!(errors == 0 && requests > 0, "{errors} errors and {requests} responses");
    // At the end, each connection may have received part of another response.
    let max_bytes = (responses + u64::from(CONNECTIONS)) * (body_size + MAX_HEAD);
    ensure!((requests * body_size..max_bytes).contains(&bytes), "{bytes} bytes in {requests} responses");
    Ok((requests, micros))
}

/// Compares the request rate for small files with that of nginx.
pub(super) fn measure_small_files(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let (folder, files) = (&bench.content.small_folder_path, bench.content.files);
    let load = WrkLoad::of_files(&bench.content.path("wrk"), HOST, folder, files, SMALL_SIZE);
    measure(bench, &format!("{files} files of 4 KiB"), &load)
}

/// Compares the request rate for random ranges of the large file with that of nginx.
pub(super) fn measure_ranges(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let size = bench.content.size;
    measure(
        bench,
        &format!("random 64 KiB ranges of a file of {size}"),
        &WrkLoad::of_ranges(&bench.content, 64 << 10),
    )
}

/// Sends the same load to this node and to nginx.
fn measure(bench: &GatewayBench, name: &str, load: &WrkLoad) -> Result<Vec<MeasurementRow>> {
    let servers = [&bench.pop.address, &bench.nginx.address].map(|server| WrkTarget::new(server, false));
    let seconds = bench.wrk_duration.as_secs();
    servers.iter().try_for_each(|server| load.warm_up(server))?;
    let [pop, nginx] = measure_in_turn(bench.rounds, servers, |server| load.run(server, seconds))?;
    let name = format!("{name}, {CONNECTIONS} connections ÷ nginx");
    Ok(vec![compare(name, RowLimit::AtLeast(1.0), Counted::Requests, &pop, &nginx)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_and_missing_bytes_fail_a_run() {
        for (output, allows_missing, expected) in [
            ("Running\nRESULT 1000 5 4300000 0 0\n", false, Some((1000, 5))),
            ("RESULT 1000 5 4300000 0 1", true, None),
            ("RESULT 1000 5 4300000 1 0", false, None),
            ("RESULT 1000 5 4300000 1 0", true, Some((999, 5))),
            ("RESULT 1000 5 4000000 0 0", false, None),
            ("RESULT 1000 5 9000000 0 0", false, None),
            ("RESULT 0 5 0 0 0", false, None),
            ("status 301 length 0", false, None),
        ] {
            assert_eq!(parse_result(output, 4096, allows_missing).ok(), expected, "{output}");
        }
    }
}
