//! Speeds compared with other programs: a download from home, and DNS answers.

use std::fs;

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;

use super::network::{CDN_NAME, CdnNetwork, ORIGIN_PORT, SITE};
use crate::files;
use crate::internet;
use crate::machine::TIMEOUT;
use crate::program::TerminateOnDrop;
use crate::table::{MeasurementRow, RowLimit, measure_pairs, to_mib};

/// The port of nginx on the server, and the one to which it passes requests.
const NGINX_PORT: u16 = 8080;
const TUNNEL_PORT: u16 = 8081;
/// The port of the gdnsd beside the node.
const GDNSD_PORT: u16 = 5300;

/// Downloads a file from home over plain HTTP: through a forwarded port, `ssh -R` with nginx, and the cluster.
pub(super) fn download(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    let (home, server, size) = (&network.home.machine, &network.eu.server.machine, network.options.download);
    files::write_random(&network.lab.folder.join("download.bin"), size)?;
    network.wait_for_https()?;
    let _tunnel = start_ssh_tunnel(network)?;
    let addresses = home.run("hostname -I")?;
    let private = addresses.split_whitespace().next().context("the home has no address")?;
    home.router().run(&format!(
        "nft add chain ip home ports {{ type nat hook prerouting priority dstnat ; \
         iifname wan tcp dport {ORIGIN_PORT} dnat to {private} ; }}"
    ))?;
    let speed = |url: String| {
        let line =
            format!("curl -fsS -o /dev/null -w %{{size_download}},%{{time_total}} -H Host:{SITE} {url}");
        let output = network.eu.visitor.run(&line)?;
        let (bytes, seconds) = output.split_once(',').context("no time")?;
        ensure!(bytes.parse() == Ok(size.get()), "{url} has {bytes} bytes");
        Ok(to_mib(size.get()) / seconds.parse::<f64>()?)
    };
    let mut rounds = Vec::new();
    for round in 1..=network.options.rounds {
        let speeds = [
            speed(format!("http://{}:{ORIGIN_PORT}/download", home.address()))?,
            speed(format!("http://{}:{NGINX_PORT}/download", server.address()))?,
            speed(format!("http://{}/download", server.address()))?,
            speed(format!("http://{}/download?public={round}", server.address()))?,
        ];
        eprintln!("  round {round}: directly, ssh, private and cacheable: {speeds:.1?} MiB/s");
        rounds.push(speeds);
    }
    let mut rows = Vec::new();
    for (kind, ours) in [("private", 2), ("cacheable", 3)] {
        for (other, baseline, limit) in [("directly", 0, 0.8), ("`ssh -R` with nginx", 1, 1.0)] {
            let pairs: Vec<_> = rounds.iter().map(|speeds| (speeds[baseline], speeds[ours])).collect();
            let name = format!("{kind} download of {size} from home ÷ {other}");
            rows.push(MeasurementRow::from_ratios(name, RowLimit::AtLeast(limit), &pairs, "MiB/s"));
        }
    }
    Ok(rows)
}

/// Compares the answers per second with those of a gdnsd that has a fixed address for the name.
pub(super) fn dns_answers(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    network.eu.server.node.kill();
    network.eu.server.flags.push_str(" --dns-rate 0");
    network.eu.server.start_daemon()?;
    let (server, visitor, folder) = (&network.eu.server.machine, &network.eu.visitor, &network.lab.folder);
    let address = server.address();
    wait_for("answer", TIMEOUT, || Ok((visitor.resolve(server, CDN_NAME)? == [address]).then_some(())))?;
    let _gdnsd = internet::start_gdnsd(server, folder, GDNSD_PORT, &format!("{CDN_NAME}. 30 A {address}"))?;
    fs::write(folder.join("queries"), format!("{CDN_NAME} A\n").repeat(1000))?;
    let rate = |port: u16| {
        let report = visitor.run(&format!("dnsperf -s {address} -p {port} -d queries -e -c 4 -l 5"))?;
        let field =
            |name| report.lines().find_map(|line| line.trim().strip_prefix(name)).unwrap_or_default().trim();
        let codes = field("Response codes:");
        ensure!(codes.starts_with("NOERROR") && !codes.contains(','), "port {port} answers with {codes}");
        Ok(field("Queries per second:").parse()?)
    };
    let pairs = measure_pairs(network.options.rounds, || rate(GDNSD_PORT), || rate(53))?;
    Ok(vec![MeasurementRow::from_ratios(
        "DNS answers a second ÷ gdnsd",
        RowLimit::AtLeast(0.5),
        &pairs,
        "a second",
    )])
}

/// Starts sshd and nginx on the server in Europe, and `ssh -R` at home, with keys for this run.
fn start_ssh_tunnel(network: &CdnNetwork<'_>) -> Result<[TerminateOnDrop; 3]> {
    let (home, server, folder) = (&network.home.machine, &network.eu.server.machine, &network.lab.folder);
    crate::program::run(home.command("ssh-keygen -q -t ed25519 -f ssh-key -N").arg(""))?;
    let key = folder.join("ssh-key").display().to_string();
    let settings = format!("HostKey {key}\nAuthorizedKeysFile {key}.pub\nStrictModes no\nPidFile none\n");
    fs::write(folder.join("sshd.conf"), settings + "AuthenticationMethods publickey\nForceCommand false\n")?;
    // sshd needs this folder, and its own absolute path.
    fs::create_dir_all("/run/sshd")?;
    let sshd = server.serve("/usr/sbin/sshd -D -e -f sshd.conf", 22)?;
    let options = "-F none -i ssh-key -o UserKnownHostsFile=known-hosts -o StrictHostKeyChecking=accept-new";
    let line = format!("ssh {options} -N -R {TUNNEL_PORT}:127.0.0.1:{ORIGIN_PORT} {}", server.address());
    let ssh = TerminateOnDrop(home.spawn(&line, "ssh")?);
    wait_for("tunnel of ssh", TIMEOUT, || Ok(server.is_listening(TUNNEL_PORT)?.then_some(())))?;
    let settings = format!(
        "daemon off; pid nginx.pid; events {{}} http {{ access_log off; server {{ listen {NGINX_PORT}; location / {{ \
         proxy_pass http://127.0.0.1:{TUNNEL_PORT}; proxy_max_temp_file_size 0; proxy_buffers 16 64k; }} }} }}"
    );
    fs::write(folder.join("nginx.conf"), settings)?;
    Ok([server.serve("nginx -e stderr -p . -c nginx.conf", NGINX_PORT)?, ssh, sshd])
}
