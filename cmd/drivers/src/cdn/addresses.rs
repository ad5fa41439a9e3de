//! The addresses of servers: one moves, and others appear at which no gateway listens.

use std::time::Instant;

use anyhow::{Result, ensure};
use pop_testkit::wait_for;

use super::network::{CDN_NAME, CdnNetwork, SERVER_TTL, SITE};
use crate::internet;
use crate::machine::TIMEOUT;
use crate::table::{MeasurementRow, RowLimit};

/// Further addresses of the server in Europe. Only the server itself has a route to them.
const NEW_IPV4: &str = "11.200.0.1";
const NEW_IPV6: &str = "2600:1::1";

/// Measures the time until the home is served again after its only server has got another address.
pub(super) fn move_server(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    // The other server would tell the home of the new address.
    network.us.server.node.kill();
    let old = network.eu.server.machine.address();
    let new = network.lab.change_public_address(&network.eu.server.machine)?;
    let replace = |zone: String| zone.replace(&format!(" A {old}\n"), &format!(" A {new}\n"));
    internet::change_zone(&network.authority, &network.lab.folder, replace)?;
    let moved = Instant::now();
    let curl = format!("curl -fsS -m 2 --cacert root.pem -o /dev/null --connect-to ::{new}: https://{SITE}/");
    wait_for("response of the home", TIMEOUT, || Ok(network.us.visitor.run(&curl).ok()))?;
    let name = format!("a server moves, with a TTL of {SERVER_TTL} s: the home is served again");
    let limit = RowLimit::AtMost(f64::from(SERVER_TTL) + 60.0);
    Ok(vec![MeasurementRow::new(name, limit, "s", vec![moved.elapsed().as_secs_f64()])])
}

/// Checks that the name server binds a new address, and names only addresses with a gateway for HTTP and HTTPS.
pub(super) fn follow_listeners(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let plain = network.add_server("plain", "JP")?;
    plain.join(&network.eu.server)?;
    let server = &network.eu.server;
    server.machine.run(&format!("ip address add {NEW_IPV6}/128 dev wan nodad"))?;
    server.machine.run(&format!("ip address add {NEW_IPV4}/32 dev wan"))?;
    let added = Instant::now();
    let ask = |kind: &str| {
        server.machine.run(&format!("dig -r +short +time=1 +tries=1 @{NEW_IPV4} {CDN_NAME} {kind}"))
    };
    wait_for("answer at the new address", TIMEOUT, || {
        Ok(ask("A").ok().filter(|found| found.contains(NEW_IPV4)))
    })?;
    let seconds = added.elapsed().as_secs_f64();
    server.pop("zone add example.org --origin http://127.0.0.1:1 --cluster")?;
    let shown = server.pop("cluster dns")?;
    let records = shown["records"].to_string();
    let listens_on_ipv6 = network.options.has_ipv6;
    ensure!(
        records.contains(NEW_IPV4)
            && records.contains(NEW_IPV6) == listens_on_ipv6
            && !records.contains(&format!("{}\"", plain.machine.address())),
        "the records are {records}"
    );
    ensure!(shown["warnings"].to_string().contains("plain is not in the answers"), "the result is {shown}");
    ensure!(ask("AAAA")?.is_empty() != listens_on_ipv6, "the answers for IPv6 do not match the listeners");
    let name = "a new address of a name server answers, and is in the answers";
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(10.0), "s", vec![seconds])])
}
