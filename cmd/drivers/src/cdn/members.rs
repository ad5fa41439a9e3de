//! Further members: two in each place, thirty in all, and those that are refused.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;

use super::network::{CdnNetwork, SITE, origin_requests, start_origin};
use crate::machine::{Machine, MachineNode, TIMEOUT};
use crate::table::{MeasurementRow, RowLimit};

const URLS: u16 = 1000;
/// The size of a public file in `photos-origin.mjs`.
const FILE_SIZE: u32 = 64 << 10;
/// The most bytes that may reach a place for each byte of the files. Headers of HTTP, TLS, TCP and IP add about 6%.
const MAX_CROSSINGS: f64 = 1.15;
const MEMBERS: usize = 30;
/// How long the members are left alone before their idle traffic is counted.
const SETTLE_TIME: Duration = Duration::from_secs(20);
/// How long it is counted: a whole period of the rarest ping.
const IDLE_TIME: Duration = Duration::from_secs(120);

/// Requests the same URLs at two servers in each place at once, and counts what reaches the origin and each place.
pub(super) fn count_crossings(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let added =
        [network.add_server("eu2", network.eu.country)?, network.add_server("us2", network.us.country)?];
    let mut places = Vec::new();
    for (place, second) in network.places().into_iter().zip(&added) {
        second.machine.link(&place.server.machine)?;
        second.machine.link(&place.visitor)?;
        second.join(&network.eu.server)?;
        places.push((&place.visitor, [&place.server, second]));
    }
    places.iter().flat_map(|(_, servers)| servers).try_for_each(|server| server.wait_for_members(5))?;
    let received =
        |servers: &[&MachineNode; 2]| servers.iter().map(|server| server.machine.traffic("rx")).sum();
    let before = places.iter().map(|(_, servers)| received(servers)).collect::<Result<Vec<f64>>>()?;
    std::thread::scope(|scope| {
        let pairs =
            places.iter().flat_map(|(visitor, servers)| servers.map(|server| (*visitor, &server.machine)));
        let clients: Vec<_> =
            pairs.map(|(visitor, server)| scope.spawn(|| request_all(visitor, server))).collect();
        clients.into_iter().try_for_each(|client| client.join().ok().context("a client has panicked")?)
    })?;
    let (name, requests) =
        ("1,000 URLs at four servers: requests at the origin", origin_requests(&network.home.machine)?);
    let mut rows = vec![MeasurementRow::new(name, RowLimit::AtMost(URLS.into()), "", vec![requests])];
    for ((_, servers), before) in places.iter().zip(before) {
        let crossings = (received(servers)? - before) / f64::from(u32::from(URLS) * FILE_SIZE);
        let name = format!("bytes that cross to {} ÷ bytes of the URLs", servers[0].machine.name);
        rows.push(MeasurementRow::new(name, RowLimit::AtMost(MAX_CROSSINGS), "", vec![crossings]));
    }
    Ok(rows)
}

/// Checks that a ticket works once, that no server dials the private origin, and that a removed member gets nothing.
pub(super) fn check_refusals(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let (second, third) = (network.add_server("second", "JP")?, network.add_server("third", "JP")?);
    let ticket = second.join(&network.eu.server)?;
    let refusal = third.pop(&format!("cluster join {ticket}")).err().context("a ticket has worked twice")?;
    ensure!(format!("{refusal:#}").contains("used already"), "{refusal:#}");

    network.eu.server.pop("cluster remove us")?;
    wait_for(
        "removal",
        TIMEOUT,
        || Ok((network.us.server.pop("cluster")?["removed"] == true).then_some(())),
    )?;
    let status = network.us.get("/public/removed", "%{http_code}")?;
    let requests = origin_requests(&network.home.machine)?;
    let name = "requests of a removed member at the origin";
    let removed = MeasurementRow::new(name, RowLimit::AtMost(0.0), "", vec![requests]);

    // The server has an application of its own at the address that the home calls its origin.
    let _local = start_origin(&network.eu.server.machine)?;
    network.home.node.kill();
    let offline = network.eu.get("/public/offline", "%{http_code}")?;
    let requests = origin_requests(&network.eu.server.machine)?;
    let name = "requests of a server to the private address of the origin";
    let private = MeasurementRow::new(name, RowLimit::AtMost(0.0), "", vec![requests]);
    Ok(vec![
        removed.with_note(&format!("it answers {status}; a used ticket is refused")),
        private.with_note(&format!("it answers {offline} while the home is off")),
    ])
}

/// Measures idle traffic and purges in a cluster whose members are all 100 ms from each other.
pub(super) fn thirty_members(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let mut added = Vec::new();
    for (number, country) in (3..MEMBERS).zip(["DE", "US", "JP", "BR", "AU"].into_iter().cycle()) {
        let server = network.add_server(&format!("server{number}"), country)?;
        server.join(&network.eu.server)?;
        added.push(server);
    }
    let groups = [
        ("a server", added.iter().collect()),
        ("a name server", vec![&network.eu.server, &network.us.server]),
        ("the home", vec![&network.home]),
    ];
    let members = || groups.iter().flat_map(|(_, members)| members);
    members().try_for_each(|member| member.wait_for_members(MEMBERS))?;
    std::thread::sleep(SETTLE_TIME);
    let sample = |member: &&MachineNode| {
        anyhow::Ok((Instant::now(), member.machine.traffic("rx")? + member.machine.traffic("tx")?))
    };
    let mut before = members().map(sample).collect::<Result<Vec<_>>>()?.into_iter();
    std::thread::sleep(IDLE_TIME);
    let mut rows = Vec::new();
    for (name, members) in &groups {
        let rates = members.iter().zip(&mut before).map(|(member, (begun, first))| {
            let (ended, last) = sample(member)?;
            Ok((last - first) / 1024.0 / (ended - begun).as_secs_f64())
        });
        let name = format!("30 members: idle traffic of {name}, sent and received");
        rows.push(MeasurementRow::new(name, RowLimit::AtMost(5.0), "KiB/s", rates.collect::<Result<_>>()?));
    }
    let purge = |round| {
        let begun = Instant::now();
        let purge = network.home.pop(&format!("zone purge {SITE} /public/{round}"))?;
        ensure!(
            purge["confirmed"].as_array().map(Vec::len) == Some(MEMBERS - 1),
            "the purge reports {purge}"
        );
        Ok(begun.elapsed().as_secs_f64())
    };
    let seconds = (0..network.options.rounds).map(purge).collect::<Result<_>>()?;
    rows.push(MeasurementRow::new(
        "30 members: a purge is confirmed by all",
        RowLimit::AtMost(1.0),
        "s",
        seconds,
    ));
    Ok(rows)
}

/// Requests all URLs from a server, and checks their statuses and sizes.
fn request_all(visitor: &Machine, server: &Machine) -> Result<()> {
    let options = "-sS --parallel --parallel-max 16 -o /dev/null -w %{http_code},%{size_download}\\n";
    let url = format!("http://{}/public/[1-{URLS}]", server.address());
    let output = visitor.run(&format!("curl {options} -H Host:{SITE} {url}"))?;
    let expected = format!("200,{FILE_SIZE}");
    let complete = output.lines().filter(|line| *line == expected).count();
    let other = output.lines().find(|line| *line != expected).unwrap_or_default();
    ensure!(complete == usize::from(URLS), "{} has served {complete} URLs; another got {other}", server.name);
    Ok(())
}
