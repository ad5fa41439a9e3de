//! The network namespace of the driver, in which public addresses lead to loopback, and its counters.

use std::collections::HashSet;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::program;

/// The switch with which the driver runs inside of its namespace.
pub(super) const INSIDE: &str = "--inside";

/// Runs the driver again with these flags in a new network namespace. Returns whether it has succeeded.
pub(super) fn run_inside(flags: &[&str]) -> Result<bool> {
    program::check_installed(&[("unshare", "util-linux"), ("ip", "iproute2")])?;
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.arg("--net").arg(std::env::current_exe()?).args(["ipfs", INSIDE]).args(flags);
    Ok(command.status().context("unshare")?.success())
}

/// Starts loopback. Fails unless the namespace is new, because [`add_host`] must not affect a real network.
pub(super) fn set_up() -> Result<()> {
    let running = program::run(Command::new("ip").args(["link", "show", "up"]))?;
    ensure!(running.trim().is_empty(), "{INSIDE} needs a new network namespace; run the driver without it");
    program::run(Command::new("ip").args(["link", "set", "lo", "up"])).map(drop)
}

/// Adds the address of a host and returns it as a multiaddr. Kubo uses only public addresses for the DHT, and only three of
/// a /16.
pub(super) fn add_host(number: u8) -> Result<String> {
    program::run(Command::new("ip").args(["address", "add", &format!("11.{number}.0.1/32"), "dev", "lo"]))?;
    Ok(format!("/ip4/11.{number}.0.1/tcp/4001"))
}

/// Returns the number of packets that all programs in the namespace have sent.
pub(super) fn packets() -> Result<u64> {
    let table = std::fs::read_to_string("/proc/self/net/dev")?;
    let row = table.lines().find_map(|line| line.trim().strip_prefix("lo:")).context("no loopback device")?;
    Ok(row.split_whitespace().nth(1).context("no counter of packets")?.parse()?)
}

/// Waits until a second has passed without packets, and returns their number.
pub(super) fn wait_for_silence() -> Result<u64> {
    pop_testkit::wait_for("silence", Duration::from_secs(60), || {
        let before = packets()?;
        std::thread::sleep(Duration::from_secs(1));
        Ok((packets()? == before).then_some(before))
    })
}

/// Returns the number of TCP connections that a process has or is opening, to `port` or to any.
pub(crate) fn connections(pid: u32, port: Option<u16>) -> Result<usize> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"))?;
    let links = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    let sockets: HashSet<String> = links.map(|link| link.to_string_lossy().into_owned()).collect();
    let table = std::fs::read_to_string(format!("/proc/{pid}/net/tcp"))?;
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    // The states ESTABLISHED and SYN_SENT. A row can be listed twice while the table changes.
    let open = rows.filter(|row| matches!(row.get(3), Some(&("01" | "02"))));
    let end = port.map(|port| format!(":{port:04X}")).unwrap_or_default();
    let open = open.filter(|row| row[2].ends_with(&end));
    let open: HashSet<String> = open.filter_map(|row| Some(format!("socket:[{}]", row.get(9)?))).collect();
    Ok(open.intersection(&sockets).count())
}
