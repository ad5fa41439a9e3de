//! What visitors see: HTTPS at their near server, and the application in a browser.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;

use super::network::{CdnNetwork, SITE};
use crate::files;
use crate::internet::ACME_PORT;
use crate::machine::TIMEOUT;
use crate::program::TerminateOnDrop;
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// How long a second order for a name is awaited.
const ORDER_WAIT: Duration = Duration::from_secs(20);
/// The time for all checks of one visitor on a busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(900);

/// Measures the time from the first command to HTTPS at both servers, and counts the orders.
pub(super) fn time_to_https(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    for place in network.places() {
        let address = place.server.machine.address();
        let line = format!("curl -fsS -m 5 --cacert root.pem --resolve {SITE}:443:{address} https://{SITE}/");
        wait_for(&format!("HTTPS at {address}"), TIMEOUT, || Ok(place.visitor.run(&line).ok()))?;
    }
    let served = network.begun.elapsed().as_secs_f64();
    wait_for_near_servers(network)?;
    let resolved = network.begun.elapsed().as_secs_f64();
    std::thread::sleep(ORDER_WAIT);
    for place in network.places() {
        let name = &place.server.machine.name;
        place.visitor.run(&format!("curl -fsS --cacert root.pem https://{name}.example.org/.pop/ready"))?;
    }
    let orders = network.authority.log(&ACME_PORT.to_string())?.matches("Added order").count();
    let row = |name, seconds| MeasurementRow::new(name, RowLimit::AtMost(60.0), "s", vec![seconds]);
    Ok(vec![
        row("from the commands to HTTPS at both servers", served),
        row("from the commands until each visitor reaches its near server by name", resolved),
        MeasurementRow::new(
            "orders for three names",
            RowLimit::AtMost(3.0),
            "",
            vec![to_f64(orders.try_into()?)],
        ),
    ])
}

/// Runs the checks of `photos.mjs` in Chromium in each place.
pub(super) fn use_application(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    files::write_random(&network.lab.folder.join("upload.bin"), network.options.upload)?;
    wait_for_near_servers(network)?;
    let mut rows = Vec::new();
    for place in network.places() {
        let (visitor, server) = (&place.visitor, &place.server.machine);
        let [near, own] =
            [server, visitor].map(|machine| format!("{},{}", machine.address(), machine.host.ipv6_address()));
        let line = format!("node ../photos.mjs https://{SITE} {near} {own}");
        let mut script = TerminateOnDrop(visitor.spawn(&line, "chromium")?);
        let status = wait_for("end of the checks", SCRIPT_TIMEOUT, || Ok(script.0.try_wait()?))?;
        let log = visitor.log("chromium")?;
        eprintln!("{}", log.trim_end());
        ensure!(status.success(), "the checks in {} ended with {status}", server.name);
        let speed = log.lines().find_map(|line| line.strip_suffix(" MiB/s")?.rsplit(' ').next());
        let speed = vec![speed.context("no speed of the upload")?.parse()?];
        let name = format!("upload of {} from Chromium in {}", network.options.upload, server.name);
        let row = MeasurementRow::new(name, RowLimit::None, "MiB/s", speed);
        rows.push(row.with_note("login, WebSocket and private responses passed"));
    }
    Ok(rows)
}

/// Waits until the name leads only to the near server. A resolver keeps an answer from before that server was ready.
pub(super) fn wait_for_near_servers(network: &CdnNetwork<'_>) -> Result<()> {
    network.wait_for_https()?;
    for place in network.places() {
        let (name, near) = (&place.server.machine.name, place.server.machine.address());
        // The resolver of the other place passes on the subnet of the visitor.
        for resolver in network.places().map(|place| &place.visitor) {
            wait_for(&format!("answer of {} with the server in {name}", resolver.name), TIMEOUT, || {
                Ok((place.visitor.resolve(resolver, SITE)? == [near]).then_some(()))
            })?;
        }
    }
    Ok(())
}
