//! The speed at which other programs transfer the same file: nginx to curl, Kubo, and iroh's `sendme`.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::{path_to_str, wait_for};

use super::{TransferBench, TransferRound, TransferValue, speed};
use crate::bench::gateway::servers::{Nginx, TLS_NAME};
use crate::bench::{delete, touch_page_cache};
use crate::files;
use crate::kubo::Kubo;
use crate::program::{self, KillOnDrop};

/// Timeout for `sendme` to hash the file and print its ticket.
const TICKET_TIMEOUT: Duration = Duration::from_secs(120);

/// Downloads the file from nginx with TLS twice: to a new file that is then synced, and over that file, which is in the page
/// cache, without a sync. curl verifies no content.
pub(super) fn measure_nginx(bench: &TransferBench, nginx: &Nginx, round: &mut TransferRound) -> Result<()> {
    let (original, copy) = (bench.content.large_file(), bench.content.path("copy"));
    touch_page_cache(&bench.content.path(""), bench.size)?;
    let started = Instant::now();
    run_curl(bench, nginx, File::create_new(&copy)?)?;
    File::open(&copy)?.sync_all()?;
    round.insert(TransferValue::NginxSynced, speed(bench.size, started.elapsed().as_secs_f64()));
    files::check_equal(&original, &copy)?;
    let started = Instant::now();
    run_curl(bench, nginx, File::options().write(true).open(&copy)?)?;
    round.insert(TransferValue::Nginx, speed(bench.size, started.elapsed().as_secs_f64()));
    files::check_equal(&original, &copy)?;
    delete(&copy)
}

/// Downloads the large file to `output`.
fn run_curl(bench: &TransferBench, nginx: &Nginx, output: File) -> Result<()> {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--fail",
        "--ipv4",
        "--noproxy",
        "*",
        "--tls13-ciphers",
        "TLS_AES_128_GCM_SHA256",
    ]);
    curl.arg("--cacert").arg(bench.content.path("cert.pem"));
    curl.arg(format!("https://{TLS_NAME}:{}/large.bin", nginx.address.tls.port()));
    let status = curl.stdout(output).status()?;
    ensure!(status.success(), "curl ended with {status}");
    Ok(())
}

/// Adds the file to a Kubo node, and retrieves it to a file with another one.
pub(super) fn measure_kubo(
    bench: &TransferBench,
    ipfs: &Path,
    folder: &Path,
    round: &mut TransferRound,
) -> Result<()> {
    let (provider, client) =
        (Kubo::start(ipfs, &folder.join("provider"))?, Kubo::start(ipfs, &folder.join("client"))?);
    client.call(&["swarm", "connect", &provider.address()?])?;
    let (file, copy) = (bench.content.large_file(), folder.join("copy"));
    touch_page_cache(folder, bench.size)?;
    let started = Instant::now();
    let cid = provider.add(&file)?;
    round.insert(TransferValue::KuboAdd, speed(bench.size, started.elapsed().as_secs_f64()));
    touch_page_cache(folder, bench.size.saturating_mul(2))?;
    let started = Instant::now();
    client.call(&["get", "--progress=false", "--output", path_to_str(&copy)?, &cid])?;
    round.insert(TransferValue::KuboGet, speed(bench.size, started.elapsed().as_secs_f64()));
    files::check_equal(&file, &copy).map(drop)
}

/// Transfers the file with `sendme`, without relays. The time for hashing it at the sender does not count.
pub(super) fn measure_sendme(
    bench: &TransferBench,
    sendme: &Path,
    folder: &Path,
    round: &mut TransferRound,
) -> Result<()> {
    let (sendme, file, log) = (std::path::absolute(sendme)?, bench.content.large_file(), folder.join("log"));
    let command = |action: &str| {
        let mut command = Command::new(&sendme);
        command
            .current_dir(folder)
            .args([action, "--relay", "disabled", "--no-progress"])
            .stdin(Stdio::null());
        command
    };
    let mut send = command("send");
    send.args(["--ticket-type", "addresses"]).arg(&file).stdout(File::create(&log)?).stderr(Stdio::null());
    let _sender = KillOnDrop(send.spawn()?);
    let ticket = wait_for("ticket of sendme", TICKET_TIMEOUT, || {
        let log = std::fs::read_to_string(&log)?;
        let mut lines = log.split_inclusive('\n');
        Ok(lines.find_map(|line| Some(line.strip_prefix("sendme receive ")?.strip_suffix('\n')?.to_owned())))
    })?;
    touch_page_cache(folder, bench.size.saturating_mul(2))?;
    let started = Instant::now();
    program::run(command("receive").arg(ticket.trim()))?;
    round.insert(TransferValue::Sendme, speed(bench.size, started.elapsed().as_secs_f64()));
    files::check_equal(&file, &folder.join("large.bin")).map(drop)
}
