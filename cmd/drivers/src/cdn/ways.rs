//! The ways from a server to the home: through the other server, or none.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::wait_for;

use super::network::{CDN_NAME, CdnNetwork};
use crate::machine::{Machine, TIMEOUT};
use crate::table::{MeasurementRow, RowLimit};

/// The time after the cut from which no request may fail.
const GRACE: Duration = Duration::from_secs(10);
/// How long requests are counted after that.
const COUNTED: Duration = Duration::from_secs(30);
/// The ports of visitors and resolvers, which stay open when those for members are closed.
const PUBLIC_PORTS: &str = "{ 53 , 80 , 443 }";

/// Drops all packets between the server in America and the home. Then closes that server to all members.
pub(super) fn cut_link(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let us = &network.us.server.machine;
    us.run("nft add table inet cut")?;
    us.run("nft add chain inet cut in { type filter hook input priority 0 ; }")?;
    us.run(&format!("nft add rule inet cut in ip saddr {} drop", network.home.machine.address()))?;
    let cut = Instant::now();
    let mut counts = [0.0, 0.0];
    while cut.elapsed() < GRACE + COUNTED {
        let is_counted = cut.elapsed() >= GRACE;
        // A request that hangs from before must not hide the first ones that count.
        let seconds = if is_counted { 30 } else { 1 };
        for (request, expected) in [("/", "200"), ("/login -d user=anna", "303")] {
            let request = format!("{request} -m {seconds}");
            let is_served = network.us.get(&request, "%{http_code}").is_ok_and(|status| status == expected);
            counts[usize::from(is_served)] += f64::from(is_counted);
        }
    }
    let [failed, served] = counts;
    ensure!(answer(network, us)? == [us.address()], "a server with a detour has left the answers");

    let eu = &network.eu.server.machine;
    for source in [format!("ip saddr {}", eu.address()), format!("ip6 saddr {}", eu.host.ipv6_address())] {
        us.run(&format!(
            "nft add rule inet cut in {source} th dport != {PUBLIC_PORTS} th sport != {PUBLIC_PORTS} drop"
        ))?;
    }
    let closed = Instant::now();
    for server in [eu, us] {
        wait_for("answer without us", TIMEOUT, || {
            Ok((answer(network, server)? == [eu.address()]).then_some(()))
        })?;
    }
    let left = closed.elapsed().as_secs_f64();
    us.run("nft delete table inet cut")?;
    network.wait_for_https()?;
    let name = "the link between one server and the home is cut: failed requests after 10 s";
    Ok(vec![
        MeasurementRow::new(name, RowLimit::AtMost(0.0), "", vec![failed])
            .with_note(&format!("{served} served")),
        MeasurementRow::new(
            "a server without a way is out of all answers",
            RowLimit::AtMost(15.0),
            "s",
            vec![left],
        ),
    ])
}

/// Drops TCP between the server in Europe and the home, after a reconnection that can leave the records on QUIC.
pub(super) fn drop_tcp(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    network.home.node.kill();
    network.home.start_daemon()?;
    network.wait_for_https()?;
    let (eu, home) = (&network.eu.server.machine, network.home.machine.address());
    wait_for("connection over TCP", TIMEOUT, || {
        Ok((!eu.run(&format!("ss -Htn state established dst {home}"))?.is_empty()).then_some(()))
    })?;
    std::thread::sleep(GRACE);
    network.wait_for_https()?;
    eu.run("nft add table inet cut")?;
    eu.run("nft add chain inet cut in { type filter hook input priority 0 ; }")?;
    eu.run(&format!("nft add rule inet cut in ip saddr {home} meta l4proto tcp drop"))?;
    let dropped = Instant::now();
    let is_served = || network.eu.get("/ -m 4", "%{http_code}").is_ok_and(|status| status == "200");
    wait_for("response of the home", TIMEOUT, || Ok(is_served().then_some(())))?;
    let name = "TCP to the home is dropped while QUIC works: served again";
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(20.0), "s", vec![dropped.elapsed().as_secs_f64()])])
}

/// Returns the addresses to which a name server sends the visitor in America.
fn answer(network: &CdnNetwork<'_>, server: &Machine) -> Result<Vec<std::net::Ipv4Addr>> {
    network.us.visitor.resolve(server, CDN_NAME)
}
