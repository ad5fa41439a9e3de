//! A download over HTTP/2 on a link with a round trip of 80 ms that loses 1 % of the packets to the visitor.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use pop_testkit::{Nat, wait_for};
use pop_units::ByteCount;

use super::scale::in_threads;
use super::{HOST, ZoneBench};
use crate::files;
use crate::machine::{Machine, MachineLab, MachineNode};
use crate::table::{MeasurementRow, RowLimit};

/// A quarter of the round trip: the delay between each machine and the middle of the link.
const DELAY: Duration = Duration::from_millis(20);
const SIZE: ByteCount = ByteCount::MIB.saturating_mul(5);
/// Timeout until a server sends its first bytes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The command that drops packets on arrival. The sender's kernel would notice a drop on departure.
const DROP_PACKETS: &str = "nft add table ip loss { chain input { type filter hook input priority 0 ; \
    iifname wan numgen random mod 100 == 0 counter drop ; } ; }";

/// The downloads of all rounds from one server.
struct TimedDownloads {
    seconds: Vec<f64>,
    /// The congestion control of the server's sockets.
    algorithm: String,
}

/// Compares a file of a site with Caddy's `file_server`, on machines whose default congestion control is not BBR.
pub(super) fn measure(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let temporary = bench.temporary_folder()?;
    let folder = temporary.path();
    write_files(folder)?;
    let mut lab = MachineLab::new(folder, &folder.join("logs"))?;
    let visitor = lab.add_with_delay("visitor", Nat::None, DELAY)?;
    visitor.run(DROP_PACKETS)?;

    let caddy = lab.add_with_delay("caddy", Nat::None, DELAY)?;
    caddy.run("ip route replace default dev wan congctl cubic")?;
    let _caddy = caddy.serve("caddy run", 443)?;

    let machine = lab.add_with_delay("pop", Nat::None, DELAY)?;
    // A route's algorithm would override that of pop's listening socket, so pop needs the default of the namespace.
    // The host may not allow CUBIC for that. It always allows Reno, which is about as slow at this loss.
    let set_default = |name: &str| machine.run(&format!("sysctl -w net.ipv4.tcp_congestion_control={name}"));
    let allowed = machine.run("sysctl -n net.ipv4.tcp_allowed_congestion_control")?;
    set_default(if allowed.contains("cubic") { "cubic" } else { "reno" })?;
    let flags = "--mdns off --upnp off --gateway-listen 0.0.0.0:80 --tls-listen 0.0.0.0:443 \
        --tls-cert-file cert.pem --tls-key-file key.pem";
    let pop = MachineNode::start(&bench.binary, machine, flags)?;
    pop.pop(&format!("site deploy {HOST} site"))?;

    let ours = download_all(bench.rounds, folder, &visitor, &pop.machine)?;
    let baseline = download_all(bench.rounds, folder, &visitor, &caddy)?;
    ensure!(baseline.algorithm == "cubic", "Caddy used {} instead of cubic", baseline.algorithm);
    ensure!(!visitor.run("nft list table ip loss")?.contains("packets 0 "), "the link lost no packets");
    let pairs: Vec<_> = baseline.seconds.into_iter().zip(ours.seconds).collect();
    let name = "time for 5 MiB at 80 ms and 1 % loss, HTTP/2 ÷ Caddy";
    let row = MeasurementRow::from_ratios(name, RowLimit::AtMost(0.5), &pairs, "s");
    Ok(vec![row.with_note(&format!("{} against {}", ours.algorithm, baseline.algorithm))])
}

/// Writes the site, its certificate, and the settings of Caddy.
fn write_files(folder: &Path) -> Result<()> {
    fs::create_dir(folder.join("site"))?;
    files::write_random(&folder.join("site/file.bin"), SIZE)?;
    let certified = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
    fs::write(folder.join("cert.pem"), certified.cert.pem())?;
    fs::write(folder.join("key.pem"), certified.signing_key.serialize_pem())?;
    let settings = format!("{HOST} {{\ntls cert.pem key.pem\nroot * site\nfile_server\n}}\n");
    Ok(fs::write(folder.join("Caddyfile"), settings)?)
}

/// Runs all rounds at once. The link has no limit of bandwidth, so they do not compete.
fn download_all(rounds: u32, folder: &Path, visitor: &Machine, server: &Machine) -> Result<TimedDownloads> {
    let download = |round: u64| -> Result<f64> {
        let copy = format!("{}-{round}.bin", server.name);
        let output = visitor.run(&format!(
            "curl -sS --cacert cert.pem --connect-to ::{}: -o {copy} \
             -w %{{http_version}},%{{http_code}},%{{time_total}} https://{HOST}/file.bin",
            server.address()
        ))?;
        let seconds = output.strip_prefix("2,200,").with_context(|| format!("output of curl: {output}"))?;
        files::check_equal(&folder.join("site/file.bin"), &folder.join(copy))?;
        Ok(seconds.parse()?)
    };
    std::thread::scope(|scope| {
        let observer = scope.spawn(|| wait_for_algorithm(server));
        let seconds = in_threads(u64::from(rounds), download)?;
        let algorithm = observer.join().map_err(|_| anyhow!("a thread panicked"))??;
        Ok(TimedDownloads { seconds, algorithm })
    })
}

/// Waits until a server sends on a connection, and returns the name of its congestion control.
fn wait_for_algorithm(server: &Machine) -> Result<String> {
    wait_for("connection", CONNECT_TIMEOUT, || {
        let sockets = server.run("ss -Htin state established sport = :443")?;
        let details = sockets.lines().find(|line| line.contains("bytes_sent:"));
        Ok(details.and_then(|line| line.split_whitespace().next()).map(str::to_owned))
    })
}
