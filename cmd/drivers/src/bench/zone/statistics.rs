//! The statistics of a thousand zones under a crawler: their memory, and the pages of the dashboard after two years.

use std::io::Write;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;
use pop_testkit::http::HttpResponse;

use super::ZoneBench;
use crate::bench::gateway::connection::{Connection, connect_tcp};
use crate::table::{MeasurementRow, RowLimit, median, to_mib};

const HOSTS: u32 = 1000;
/// The number of requests for each host, which fills all its lists.
const PATHS: u32 = 48;
/// The kinds of rows, each with its step in seconds and the number that is kept.
const ROWS: [(&str, u64, u64); 3] = [("minute", 60, 180), ("hour", 3600, 72), ("day", 86_400, 731)];
const PAGES: [&str; 9] = [
    "page=live",
    "page=money",
    "form=site",
    "period=Hour",
    "period=Year",
    "site=7.test",
    "site=7.test&period=Year",
    "page=content&period=Year",
    "page=network&period=Year",
];

/// The origin is down, so that each request enters all lists, and nothing else needs memory.
pub(super) fn measure(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let origin = bench.content.new_server_address()?.plain;
    let zones: Vec<_> = (0..HOSTS).map(|host| format!("{host}.test=http://{origin}")).collect();
    let flags = ["--gateway-listen", "127.0.0.1:0", "--zones", &zones.join(",")];
    let mut node = Node::start_in(&bench.binary, &bench.content.path("statistics"), &flags)?;
    crawl(&node, 0, PATHS)?;
    ensure!(node.stop()?.success(), "the node did not stop cleanly: {}", node.log_tail());
    copy_rows_into_the_past(&node)?;
    node.start_daemon()?;
    crawl(&node, 1, 1)?;
    let idle = node.resident_memory()?;
    crawl(&node, 2, PATHS)?;
    let crawled = node.peak_memory()?;
    let link =
        node.call(&["dashboard", "--admin"])?["url"].as_str().context("no link")?.replace("http://", "");
    let (address, code) = link.split_once("/#code=").context("invalid link")?;
    let token = call_dashboard(address, "POST /login", code)?;
    let time = |page: &str| {
        let started = Instant::now();
        let html = call_dashboard(address, &format!("GET /view?{page}"), &token)?;
        ensure!(!html.contains("Not available"), "{page}: {html}");
        Ok(started.elapsed().as_secs_f64() * 1000.0)
    };
    let times = PAGES
        .iter()
        .map(|page| (0..bench.rounds).map(|_| time(page)).collect())
        .collect::<Result<Vec<Vec<_>>>>()?;
    // The stop merges the paths with the stored ones, which needs the most memory.
    let (mut peak, _stop) = (node.peak_memory()?, node.spawn(&["off"])?);
    while let Ok(current) = node.peak_memory() {
        peak = current;
    }
    let (page, slowest) = PAGES
        .iter()
        .zip(times)
        .max_by(|one, other| median(&one.1).total_cmp(&median(&other.1)))
        .context("no page")?;
    let memory = |name, peak: u64| {
        MeasurementRow::new(name, RowLimit::AtMost(32.0), "MiB", vec![to_mib(peak.saturating_sub(idle))])
    };
    Ok(vec![
        memory("1,000 zones and a crawler: peak memory above idle", crawled),
        memory("the same with pages of the dashboard and a stop", peak),
        MeasurementRow::new(
            "1,000 zones after two years: the slowest page",
            RowLimit::AtMost(100.0),
            "ms",
            slowest,
        )
        .with_note(page),
    ])
}

fn crawl(node: &Node, run: u32, paths: u32) -> Result<()> {
    let mut connection = Connection::Plain(connect_tcp(node.gateway()?)?);
    (0..paths).flat_map(|path| (0..HOSTS).map(move |host| (path, host))).try_for_each(|(path, host)| {
        let request = format!("GET /{run}-{path}-{host:0200}/a HTTP/1.1\r\nHost: {host}.test\r\n\r\n");
        connection.exchange(request.as_bytes(), 502).map(drop)
    })
}

/// Replaces the rows of counts by as many copies of the largest one as the node keeps.
fn copy_rows_into_the_past(node: &Node) -> Result<()> {
    let (folder, now) = (node.repo().join("request-stats"), std::time::UNIX_EPOCH.elapsed()?.as_secs());
    let mut row = Vec::new();
    for name in crate::files::list_files(&folder)?
        .into_iter()
        .filter(|name| !name.to_string_lossy().starts_with("paths"))
    {
        row = std::cmp::max_by_key(row, std::fs::read(folder.join(&name))?, Vec::len);
        std::fs::remove_file(folder.join(name))?;
    }
    for (name, step, count) in ROWS {
        let path =
            |number| folder.join(format!("{name}-{number}-{}", (now / step + 1 + number - count) * step));
        (0..count).try_for_each(|number| std::fs::write(path(number), &row))?;
    }
    Ok(())
}

fn call_dashboard(address: &str, line: &str, secret: &str) -> Result<String> {
    let mut stream = connect_tcp(address.parse()?)?;
    let headers = format!("Host: {address}\r\nOrigin: http://{address}\r\nAuthorization: Bearer {secret}");
    stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;
    Ok(HttpResponse::parse(std::io::read_to_string(stream)?.as_bytes(), false).context("no response")?.text())
}
