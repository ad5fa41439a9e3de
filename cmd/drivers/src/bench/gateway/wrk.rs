//! Measures many concurrent requests with `wrk`: for small files, and for ranges of the large file.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::path_to_str;

use super::GatewayBench;
use super::servers::{SMALL_SIZE, ServerAddress};
use crate::table::{self, MeasurementRow, RowLimit, to_f64};

/// Number of persistent connections.
const CONNECTIONS: u32 = 64;
/// Size of a range in bytes.
const RANGE: u64 = 64 << 10;
/// Upper bound for the size of a response head in bytes.
const MAX_HEAD: u64 = 2048;

/// The start of all scripts: seeds the random numbers of each thread.
const INIT: &str = "math.randomseed(tonumber(tostring(wrk.thread):match('0x(%x+)'), 16) or 1)";

/// The end of all scripts: prints the results in one line.
pub(crate) const PRINT_RESULT: &str = "
done = function(summary, latency, requests)
  local errors = summary.errors
  io.write(string.format('RESULT %d %d %d %d\\n', summary.requests, summary.duration, summary.bytes,
    errors.connect + errors.read + errors.write + errors.status + errors.timeout))
end
";

/// Compares the request rate for small files with that of nginx.
pub(super) fn measure_small_files(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let script = bench.content.path("small.lua");
    let (path, files) = (&bench.content.small_folder_path, bench.content.files);
    let text = format!(
        "local requests = {{}}
        init = function(args)
          {INIT}
          for n = 0, {files} - 1 do requests[n] = wrk.format('GET', string.format('{path}%04d.bin', n)) end
        end
        request = function() return requests[math.random(0, {files} - 1)] end
        {PRINT_RESULT}"
    );
    std::fs::write(&script, text)?;
    let pairs = measure(bench, &script, SMALL_SIZE.get())?;
    let name = format!("{files} files of 4 KiB, {CONNECTIONS} connections ÷ nginx");
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.9), &pairs, "requests/s")])
}

/// Compares the request rate for random ranges of the large file with that of nginx.
pub(super) fn measure_ranges(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let script = bench.content.path("ranges.lua");
    let (path, last_start) = (&bench.content.large_path, bench.content.size.get() - RANGE);
    let text = format!(
        "init = function(args) {INIT} end
        request = function()
          local start = math.random(0, {last_start})
          local range = 'bytes=' .. start .. '-' .. (start + {RANGE} - 1)
          return wrk.format('GET', '{path}', {{ ['Range'] = range }})
        end
        {PRINT_RESULT}"
    );
    std::fs::write(&script, text)?;
    let pairs = measure(bench, &script, RANGE)?;
    let size = bench.content.size;
    let name = format!("random 64 KiB ranges of a file of {size}, {CONNECTIONS} connections ÷ nginx");
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.8), &pairs, "requests/s")])
}

/// Returns the requests per second of nginx and of this node, as one pair per round. Each response must have a body of `body_size` bytes.
fn measure(bench: &GatewayBench, script: &Path, body_size: u64) -> Result<Vec<(f64, f64)>> {
    let run = |server: &ServerAddress, seconds: u64| run_wrk(server.plain, script, seconds, body_size);
    let (nginx, pop) = (&bench.nginx.address, &bench.pop.address);
    // The first run is not counted, because it fills the caches.
    run(nginx, 1)?;
    run(pop, 1)?;
    let seconds = bench.wrk_duration.as_secs().max(1);
    table::measure_pairs(bench.rounds, || run(nginx, seconds), || run(pop, seconds))
}

/// Runs `wrk` and returns the number of requests per second.
pub(crate) fn run_wrk(server: SocketAddr, script: &Path, seconds: u64, body_size: u64) -> Result<f64> {
    let output = Command::new("wrk")
        .args(["-t", "1", "-c", &CONNECTIONS.to_string(), "-d", &format!("{seconds}s")])
        .args(["-s", path_to_str(script)?, &format!("http://{server}/")])
        .output()
        .context("wrk")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let details = || format!("output of wrk:\n{text}{}", String::from_utf8_lossy(&output.stderr));
    let result = text.lines().find_map(|line| line.strip_prefix("RESULT ")).with_context(details)?;
    let values: Vec<u64> = result.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [requests, micros, bytes, errors] = values[..] else { bail!(details()) };
    ensure!(errors == 0, "{errors} requests failed; {}", details());
    // At the end, each connection may have received part of another response.
    let max_bytes = (requests + u64::from(CONNECTIONS)) * (body_size + MAX_HEAD);
    let is_complete = (requests * body_size..max_bytes).contains(&bytes);
    ensure!(is_complete, "{bytes} bytes in {requests} responses; {}", details());
    Ok(to_f64(requests) / (to_f64(micros) / 1e6))
}
