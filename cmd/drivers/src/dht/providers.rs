//! Providers and readers as the public network has them. Except for the bad records, each is a stock Kubo.

use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Nat, path_to_str};
use serde_json::json;

use super::network::{DhtNetwork, TLS_NAME, entry_points, seconds};
use super::swarm;
use crate::files;
use crate::machine::Machine;
use crate::program::KillOnDrop;
use crate::table::{MeasurementRow, RowLimit};

/// Runs `pop get ipfs://TARGET` on a machine without a repo.
fn get(network: &DhtNetwork, machine: &Machine, target: &str) -> Result<String> {
    let (entry, pop) = (entry_points().join(","), network.pop.display());
    let output = machine
        .command(&format!("timeout 120 {pop} get ipfs://{target}"))
        .env("POP_IPFS_BOOTSTRAP", entry)
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the row for a download to the path that `get` receives, after a comparison with the original folder.
fn time_copy(
    name: &str,
    original: &Path,
    get: impl FnOnce(&str) -> Result<String>,
) -> Result<MeasurementRow> {
    let copy = original.with_extension("copy");
    let time = seconds(|| get(path_to_str(&copy)?)).context(name.to_owned())?;
    files::check_equal_folders(original, &copy, &[])?;
    std::fs::remove_dir_all(copy)?;
    Ok(MeasurementRow::new(name, RowLimit::None, "s", vec![time]))
}

/// Returns the row for a `get` that succeeds or fails with a text.
fn time_outcome(name: &str, text: &str, get: impl FnOnce() -> Result<String>) -> Result<MeasurementRow> {
    let time = seconds(|| {
        let output = get().unwrap_or_else(|error| format!("{error:#}"));
        ensure!(output.contains(text), "{name}: {output}");
        Ok(())
    })?;
    Ok(MeasurementRow::new(name, RowLimit::None, "s", vec![time]))
}

pub(super) fn bad_records(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let home = network.machine(Nat::Cone)?;
    let cases = [
        ("`get ipfs://CID` without a repo, behind a NAT", network.new_block(), "4 KiB"),
        ("a provider among 100 silent ones", swarm::POPULAR, "4 KiB"),
        ("a provider whose record has an old address", swarm::MOVED, "4 KiB"),
        ("the error for only silent providers", swarm::LOST, "found 25 providers"),
        ("the error for content that no peer has", u16::MAX, "no IPFS peer is known to have it"),
    ];
    let run = |number| get(network, &home, &format!("{} --timeout 30s", swarm::block(number).cid()));
    cases.into_iter().map(|(name, number, text)| time_outcome(name, text, || run(number))).collect()
}

/// Each provider is behind an nginx that answers only for its name.
pub(super) fn transports(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let (home, mut rows) = (network.machine(Nat::Cone)?, Vec::new());
    for address in ["/dnsaddr/NAME", "/dns4/NAME/tcp/443/wss", "/dns4/NAME/tcp/443/tls/http"] {
        let kubo = network.kubo(Nat::None, |config| {
            config["Addresses"]["Swarm"] = json!(["/ip4/127.0.0.1/tcp/4002/ws"]);
            config["Addresses"]["Announce"] = json!([address.replace("NAME", TLS_NAME)]);
        })?;
        let (folder, machine) = (network.lab.folder.display(), &kubo.machine);
        let settings = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}} http {{
                access_log off; ssl_certificate cert.pem; ssl_certificate_key key.pem;
                proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
                server {{ listen 3000; listen 443 ssl; return 421; }}
                server {{ listen 3000; listen 443 ssl; server_name {TLS_NAME};
                    location / {{ proxy_pass http://127.0.0.1:4002; }} location /ipfs/ {{ proxy_pass http://127.0.0.1:8080; }}
            }} }}"
        );
        std::fs::write(network.lab.folder.join("nginx.conf"), settings)?;
        let _nginx = machine.serve(&format!("nginx -e stderr -p {folder} -c nginx.conf"), 443)?;
        let text = format!(
            "--txt-record=_dnsaddr.{TLS_NAME},dnsaddr=/dns4/{TLS_NAME}/tcp/3000/ws/p2p/{}",
            kubo.id()?
        );
        let host = format!("--local=/example.org/ --host-record={TLS_NAME},{}", machine.address());
        let _dns = machine.serve(&format!("dnsmasq -d -C /dev/null --no-resolv {host} {text}"), 53)?;
        home.use_resolver(machine)?;
        let original = network.write_folder(&format!("transport-{}", rows.len()), 2, 1_500_000)?;
        let root = kubo.add(&original)?;
        rows.push(time_copy(&format!("from {address}"), &original, |copy| {
            get(network, &home, &format!("{root} -o {copy}"))
        })?);
    }
    Ok(rows)
}

/// The simulated servers test no addresses and relay nothing, so each Kubo is told its reachability and its relay.
pub(super) fn behind_nats(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let server = network.kubo(Nat::None, |config| {
        config["Internal"]["Libp2pForceReachability"] = json!("public");
        config["Routing"]["Type"] = json!("dhtserver");
    })?;
    let relay = format!("/ip4/{}/tcp/4001/p2p/{}", server.machine.address(), server.id()?);
    let laptop = network.kubo(Nat::Cone, |config| {
        config["Internal"]["Libp2pForceReachability"] = json!("private");
        config["Swarm"]["RelayClient"]["StaticRelays"] = json!([relay]);
    })?;
    laptop.wait_for(&["id"], "p2p-circuit", 1)?;
    laptop.wait_for(&["id"], "dcutr", 1)?;
    let (original, mut rows) = (network.write_folder("laptop", 2, 1_500_000)?, Vec::new());
    let (root, named) =
        (laptop.add(&original)?, format!("--standalone --peer {relay}/p2p-circuit/p2p/{}", laptop.id()?));
    for (name, nat, flags) in
        [("a server", Nat::None, ""), ("a home", Nat::Cone, ""), ("a home, with --peer", Nat::Cone, &named)]
    {
        let machine = network.machine(nat)?;
        let fetch = |copy: &str| get(network, &machine, &format!("{root} {flags} -o {copy}"));
        rows.push(time_copy(&format!("from Kubo behind a relay to {name}"), &original, fetch)?);
    }
    let mobile = network.machine(Nat::Symmetric)?;
    let fetch = || get(network, &mobile, &format!("{root} --timeout 25s"));
    rows.push(time_outcome("the error behind a symmetric NAT", "hole punching has failed", fetch)?);
    let home = network.pop(Nat::Cone, &format!("share --ipfs-bootstrap {relay}"))?;
    let original = network.write_folder("home", 2, 1_500_000)?;
    let path = string_field(&home.pop("add home --cache-rf 0")?, "root")? + "/home";
    network.wait_for_keys(&home.machine, 1)?;
    let fetch = |copy: &str| laptop.node.call(&["--timeout=60s", "get", &path, "-o", copy]);
    rows.push(time_copy("from pop behind a NAT to Kubo behind another", &original, fetch)?);
    Ok(rows)
}

/// One Kubo has a folder with only the first block of one file. Another one announces that file, but not its chunks.
pub(super) fn half_a_folder(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let mut start = || network.kubo(Nat::None, |config| config["Provide"]["Strategy"] = json!("roots"));
    let (half, other) = (start()?, start()?);
    let (original, home) = (network.write_folder("parts", 2, 2_500_000)?, network.machine(Nat::Cone)?);
    let (root, file) = (half.add(&original)?, other.add(&original.join("1"))?);
    half.node.call(&["pin", "rm", &root])?;
    for chunk in half.node.call(&["refs", &file])?.lines() {
        half.node.call(&["block", "rm", chunk])?;
    }
    Ok(vec![time_copy("a folder of which each Kubo has half", &original, |copy| {
        get(network, &home, &format!("{root} -o {copy}"))
    })?])
}

/// Kubo reads a file with pauses, like a video player. No record leads to its chunks.
pub(super) fn slow_reader(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let (pop, kubo) = (network.pop(Nat::None, "share")?, network.kubo(Nat::Cone, |_| ())?);
    let original = std::fs::read(network.write_folder("video", 1, 128 << 20)?.join("0"))?;
    let root = string_field(&pop.pop("add video/0 --cache-rf 0")?, "root")?;
    network.wait_for_keys(&pop.machine, 2)?;
    let mut cat = KillOnDrop(
        kubo.node
            .command(&["--timeout=300s", "cat", "--progress=false", &format!("{root}/0")])
            .stdout(Stdio::piped())
            .spawn()?,
    );
    let (mut body, mut times) = (cat.0.stdout.take().context("no output")?, Vec::new());
    for (expected, pause) in original.chunks(32 << 20).zip([0, 35, 130, 3]) {
        std::thread::sleep(Duration::from_secs(pause));
        let mut part = vec![0; expected.len()];
        times.push(seconds(|| {
            body.read_exact(&mut part).with_context(|| format!("after a pause of {pause} s"))
        })?);
        ensure!(part == expected, "wrong content");
    }
    Ok(vec![MeasurementRow::new("Kubo reads 32 MiB after pauses of up to 130 s", RowLimit::None, "s", times)])
}
