//! Faults: the address of the home changes, a server is killed or stopped, and the places are separated.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;
use serde_json::json;

use super::network::{CDN_NAME, CdnNetwork, CdnPlace, SITE, visit, visited_address};
use crate::machine::TIMEOUT;
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// The pause between two requests of a visitor.
const REQUEST_PAUSE: Duration = Duration::from_millis(100);
/// How long the visitor goes on after a server has stopped.
const AFTER_STOP: Duration = Duration::from_secs(10);
/// The duration of a partition: long enough for connections to time out.
const PARTITION: Duration = Duration::from_secs(45);

/// Measures the time until both servers reach the home again after it has got another public or private address.
pub(super) fn change_address(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let mut rows = Vec::new();
    for kind in ["public", "private"] {
        let mut seconds = Vec::new();
        for round in 0..network.options.rounds {
            if kind == "public" {
                network.lab.change_public_address(&network.home.machine)?;
            } else {
                network.home.machine.host.change_private_address((100 + round).try_into()?)?;
            }
            let changed = Instant::now();
            for place in network.places() {
                // The short timeout keeps a request that hangs from hiding the recovery.
                let is_served = || place.get("/ -m 1", "%{http_code}").is_ok_and(|status| status == "200");
                wait_for("response of the home", TIMEOUT, || Ok(is_served().then_some(())))?;
            }
            seconds.push(changed.elapsed().as_secs_f64());
        }
        let name = format!("the home's {kind} address changes: served again in both places");
        rows.push(MeasurementRow::new(name, RowLimit::AtMost(15.0), "s", seconds));
    }
    Ok(rows)
}

/// Measures the time until a killed server is out of the answers of the other one.
pub(super) fn kill_server(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let mut seconds = Vec::new();
    for _ in 0..network.options.rounds {
        wait_for_answer(network, &network.us)?;
        network.us.server.node.kill();
        seconds.push(wait_for_answer(network, &network.eu)?);
        network.us.server.start_daemon()?;
    }
    network.wait_for_https()?;
    Ok(vec![MeasurementRow::new(
        "a server is killed: out of the DNS answers",
        RowLimit::AtMost(10.0),
        "s",
        seconds,
    )])
}

/// Counts the failed requests of a visitor while its near server stops. Each request resolves the name again.
pub(super) fn stop_server(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let CdnPlace { server, visitor, .. } = &mut network.us;
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let stopping = scope.spawn(|| server.node.stop().inspect(|_| std::thread::sleep(AFTER_STOP)));
        while !stopping.is_finished() {
            results.push(visit(visitor).inspect_err(|error| eprintln!("  {error:#}")).ok());
            std::thread::sleep(REQUEST_PAUSE);
        }
        stopping.join().ok().context("the stop has panicked")?
    })?;
    let count = |address: Option<String>| results.iter().filter(|result| **result == address).count();
    let [far, near] = network.places().map(|place| count(Some(visited_address(&place.server.machine))));
    let failed = vec![to_f64(count(None).try_into()?)];
    let row = MeasurementRow::new("a server is stopped: failed requests", RowLimit::AtMost(0.0), "", failed);
    Ok(vec![row.with_note(&format!("{near} served by it, {far} by the other"))])
}

/// Separates America from the rest. Its cached responses must stay, and a purge must arrive afterwards.
pub(super) fn partition(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let (eu, us) = (&network.eu, &network.us);
    let version =
        |place: &CdnPlace, name: &str| place.get(&format!("/public/{name} -f"), "%header{x-version}");
    let (kept, purged) = (version(us, "kept")?, version(us, "purged")?);
    ensure!(version(eu, "purged")? == purged, "the places have different responses");
    wait_for_answer(network, us)?;
    network.lab.wire.isolate(&[&us.server.machine.host, &us.visitor.host]);
    let separated = Instant::now();
    let silent = wait_for_answer(network, eu)?;
    let purge = network.home.pop(&format!("zone purge {SITE} /public/purged"))?;
    ensure!(
        json!([purge["confirmed"], purge["missing"]]) == json!([["member eu"], ["member us"]]),
        "the purge reports {purge}"
    );
    let renewed = version(eu, "purged")?;
    ensure!(renewed != purged, "the purge has no effect in eu");
    while separated.elapsed() < PARTITION {
        ensure!(version(us, "kept")? == kept && version(us, "purged")? == purged, "us has lost a response");
        let found = us.visitor.resolve(&us.server.machine, CDN_NAME)?;
        ensure!(found == [us.server.machine.address()], "us sends its visitor to {found:?}");
        std::thread::sleep(REQUEST_PAUSE);
    }
    let miss = us.get("/public/new", "%{http_code},%{time_total}")?;
    let miss =
        miss.strip_prefix("502,").with_context(|| format!("status and time of a miss in us: {miss}"))?;
    network.lab.wire.reconnect_all();
    let healed = Instant::now();
    wait_for("purge in us", TIMEOUT, || Ok(version(us, "purged").ok().filter(|found| *found == renewed)))?;
    let arrived = healed.elapsed().as_secs_f64();
    ensure!(version(us, "kept")? == kept, "us has lost a response that was not purged");
    let row =
        |name, limit, seconds| MeasurementRow::new(format!("partition: {name}"), limit, "s", vec![seconds]);
    Ok(vec![
        row("the silent server is out of the DNS answers", RowLimit::AtMost(10.0), silent),
        row("a miss gets 502", RowLimit::None, miss.parse()?),
        row("a purge arrives after it heals", RowLimit::None, arrived).with_note("cached responses stayed"),
    ])
}

/// Returns the seconds until the name server in Europe sends the visitor in America only to the server of `expected`.
fn wait_for_answer(network: &CdnNetwork<'_>, expected: &CdnPlace) -> Result<f64> {
    let (begun, expected) = (Instant::now(), &expected.server.machine);
    let query = format!("{CDN_NAME} +subnet={}/24", network.us.visitor.address());
    wait_for(&format!("answer with {}", expected.name), TIMEOUT, || {
        let found = network.eu.visitor.resolve(&network.eu.server.machine, &query)?;
        Ok((found == [expected.address()]).then(|| begun.elapsed().as_secs_f64()))
    })
}
