//! Restarts and an update under load.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::minisign::SigningKey;
use pop_testkit::release::Release;
use pop_testkit::{HttpServer, Node, Reply};

use super::visitors::{SIZE, TIMEOUT, Traffic, Visitor, connect, fill};
use super::{HOST, UptimeBench};
use crate::bench::attempts::Attempts;
use crate::bench::proxy::event_streams::await_response;
use crate::program::quote;
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// The version that the release claims to be.
const VERSION: &str = "999.0.0";
/// One of this many URLs is requested to see whether it is stored.
const SAMPLE_STEP: usize = 100;

pub(super) fn measure(bench: &UptimeBench) -> Result<Vec<MeasurementRow>> {
    // The update replaces the binary, so the node runs a copy.
    let installed = bench.folder.join("pop");
    std::fs::copy(&bench.binary, &installed)?;
    let node = bench.start_zone(&installed, "restarts", &[])?;
    let gateway = node.gateway()?;
    let _releases = offer_update(bench, &node)?;
    let filled = fill(gateway, &bench.origin, bench.stored);
    ensure!(filled.failed == 0, "{} requests failed while the cache was filled", filled.failed);
    let missing = count_missing(bench, gateway);
    ensure!(missing == 0, "{missing} URLs of the sample are not stored before the restarts");

    let traffic = Traffic::default();
    let mut commands = Attempts::default();
    let mut streams = Attempts::default();
    traffic.during(gateway, &bench.origin, bench.stored, || {
        for round in 0..=bench.restarts {
            let open: Vec<TcpStream> = (0..bench.streams)
                .map_while(|number| streams.record(open_stream(gateway, round, number)))
                .collect();
            ensure!(round > 0 || !open.is_empty(), "no event stream was opened");
            commands.record(if round < bench.restarts { restart(&node) } else { update(&node) });
            traffic.wait_for_requests()?;
        }
        Ok(())
    })?;

    let name = format!("{} restarts and an update with {} stored URLs", bench.restarts, bench.stored);
    let mut rows = traffic.to_rows(&name, RowLimit::AtMost(2.0));
    let lost = to_f64(count_missing(bench, gateway));
    rows.extend([
        commands.to_row("restarts and updates that fail"),
        streams.to_row("event streams that do not open between them"),
        MeasurementRow::new(
            "URLs of the sample that are not stored after them",
            RowLimit::AtMost(0.0),
            "",
            vec![lost],
        ),
    ]);
    Ok(rows)
}

/// Serves a signed release, and configures the node for it. Its program is a script that runs the measured binary.
fn offer_update(bench: &UptimeBench, node: &Node) -> Result<HttpServer> {
    let version =
        format!(r#"if [ "$*" = '--json version' ]; then echo '{{"version": "{VERSION}"}}'; exit; fi"#);
    let script = format!("#!/bin/sh\n{version}\nexec {} \"$@\"\n", quote(&bench.binary)?);
    let key = SigningKey::new(1);
    let target = string_field(&node.call(&["version"])?, "target")?;
    let files = Release::new(VERSION, &script).files(&key, &target)?;
    let server = HttpServer::start(move |request| match files.get(request.path()) {
        Some(file) => Reply::ok(file.clone()),
        None => Reply::status(404),
    })?;
    node.call(&["config", "set", "update_key", &key.public()])?;
    node.call(&["config", "set", "update_url", &format!("{}/manifest.json", server.url())])?;
    Ok(server)
}

fn restart(node: &Node) -> Result<()> {
    node.call(&["restart"])?;
    Ok(())
}

fn update(node: &Node) -> Result<()> {
    let result = node.call(&["update"])?;
    ensure!(result["updated"] == true && result["restarted"] == true, "the node was not updated: {result}");
    Ok(())
}

fn open_stream(gateway: SocketAddr, round: u32, number: u32) -> Result<TcpStream> {
    let mut stream = connect(gateway, Ipv4Addr::new(127, 0, 3, u8::try_from(number % 250 + 1)?), None)?;
    let head =
        format!("GET /events/{round}-{number} HTTP/1.1\r\nHost: {HOST}\r\nAccept: text/event-stream\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    await_response(stream, Instant::now() + TIMEOUT).context("event stream")
}

/// Requests a sample of the URLs, and returns how many of them fail or need the origin.
fn count_missing(bench: &UptimeBench, gateway: SocketAddr) -> u64 {
    let mut visitor = Visitor::new(gateway, 1);
    let mut requests = Attempts::default();
    let before = bench.origin.sent();
    for number in (0..bench.stored).step_by(SAMPLE_STEP) {
        requests.record(visitor.get_object(&bench.origin, number.into(), true));
    }
    requests.failed + (bench.origin.sent() - before) / SIZE
}
