//! `cargo drivers bench zone`: compares a zone with nginx's `proxy_cache` and with Varnish, in front of the same origin,
//! and measures a site and its deploys.

mod applications;
mod browser_mix;
mod h2load;
mod hits;
mod instructions;
mod large_file;
mod lossy_link;
pub(super) mod origin;
mod proxies;
mod scale;
mod statistics;
mod uncached;
mod varnish;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;
use tempfile::TempDir;

use self::browser_mix::MixKind;
use self::origin::Origin;
use self::varnish::Varnish;
use super::gateway::sample::{Counted, compare, compare_cpu, measure_in_turn};
use super::gateway::servers::{BenchContent, Nginx, PopServer, SMALL_SIZE, ServerAddress};
use super::gateway::slow_readers;
use super::gateway::wrk::WrkLoad;
use super::{Measurement, run_measurements};
use crate::flags::Flags;
use crate::table::{MeasurementRow, RowLimit, to_mib};
use crate::{binary, program};

/// The name of the zone.
const HOST: &str = "zone.test";
/// The name for which nginx caches slices of 1 MiB.
const SLICED_HOST: &str = "sliced.test";
/// The name for which nginx has a cache that is too small.
const SMALL_HOST: &str = "small.test";
/// The number of small objects in a cache, and of the files of a site.
const OBJECTS: u32 = 1000;

/// The caches that are compared, and the settings of all measurements.
struct ZoneBench {
    rounds: u32,
    /// The duration of each run of `wrk`.
    seconds: u64,
    binary: PathBuf,
    origin: Arc<Origin>,
    content: BenchContent,
    pop: PopServer,
    nginx: Nginx,
    varnish: Varnish,
}

const MEASUREMENTS: [Measurement<ZoneBench>; 36] = [
    ("hits", |bench| hits::measure_zone(bench, SMALL_SIZE, false)),
    ("hits-tls", |bench| hits::measure_zone(bench, SMALL_SIZE, true)),
    ("hits-1mib", |bench| hits::measure_zone(bench, ByteCount::MIB, false)),
    ("hits-1mib-tls", |bench| hits::measure_zone(bench, ByteCount::MIB, true)),
    ("new-tls", hits::measure_handshakes),
    ("hits-http2", hits::measure_http2),
    ("hits-60mib", hits::measure_large),
    ("many-urls", |bench| hits::measure_many_urls(bench, 30_000, 0.95)),
    ("cold", hits::measure_cold),
    ("million-urls", |bench| hits::measure_many_urls(bench, 1_000_000, 0.9)),
    ("crawler", scale::measure_crawler),
    ("changes", scale::measure_changes),
    ("traces", scale::measure_traces),
    ("ten-million", scale::measure_ten_million),
    ("statistics", statistics::measure),
    ("site", hits::measure_site),
    ("site-rules", hits::measure_site_rules),
    ("first-deploy", measure_first_deploy),
    ("misses", measure_misses),
    ("large", large_file::measure),
    ("memory", measure_memory),
    ("deploy", measure_deploy),
    ("rules", hits::measure_rules),
    ("failover", applications::measure_failover),
    ("websockets", applications::measure_websockets),
    ("upload", applications::measure_upload),
    ("mix", |bench| browser_mix::measure(bench, MixKind::Plain)),
    ("mix-304", |bench| browser_mix::measure(bench, MixKind::NotModified)),
    ("mix-compress", |bench| browser_mix::measure(bench, MixKind::Compressed)),
    ("app", uncached::measure_json),
    ("app-holder", uncached::measure_json_through_holder),
    ("app-holder-large", uncached::measure_large_through_holder),
    ("cid", hits::measure_cid),
    ("instructions", instructions::measure_hit),
    ("app-instructions", instructions::measure_call),
    ("lossy-link", lossy_link::measure),
];

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags =
        Flags::parse(args, &["--repeat", "--seconds", "--only", "--address", "--pop", "--dir"], &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    program::check_installed(&[("nginx", "nginx-light"), ("varnishd", "varnish"), ("wrk", "wrk")])?;
    let uses_tls = only.iter().any(|name| name.ends_with("tls") || name.ends_with("http2"));
    if uses_tls {
        program::check_installed(&[("hitch", "hitch"), ("h2load", "nghttp2-client")])?;
    }
    only.iter().try_for_each(|name| check_programs(name))?;
    let (binary, folder) = (binary::find_or_build(flags.value("--pop"))?, flags.temporary_folder()?);
    let origin = Origin::start()?;
    let mut content = BenchContent::create(folder.path(), ByteCount::MIB, OBJECTS, uses_tls)?;
    content.ip = flags.parse_value("--address", "127.0.0.1")?;
    let pop = PopServer::start(&binary, &mut content)?;
    add_zone(&pop.node, &origin)?;
    let bench = ZoneBench {
        rounds: flags.parse_count("--repeat", "5")?,
        seconds: flags.parse_value("--seconds", "3")?,
        nginx: start_nginx(&content, &origin)?,
        varnish: Varnish::start(&content, origin.address)?,
        binary,
        origin,
        content,
        pop,
    };
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}

/// Runs an origin that the benchmark can kill: prints its address, and serves until stdin is closed.
pub(super) fn run_origin() -> Result<bool> {
    println!("{}", Origin::start()?.address);
    std::io::read_to_string(std::io::stdin())?;
    Ok(true)
}

impl ZoneBench {
    /// Creates a folder for the files that only one measurement needs.
    fn temporary_folder(&self) -> Result<TempDir> {
        Ok(tempfile::tempdir_in(self.content.path(""))?)
    }

    /// Starts another node with the zone.
    fn start_node(&self, name: &str, flags: &[&str]) -> Result<Node> {
        let listen = self.content.new_server_address()?.plain.to_string();
        let limits = ["--gateway-requests", "8192", "--gateway-requests-per-address", "8192"];
        let flags = [&["--gateway-listen", &listen], &limits[..], flags].concat();
        let node = Node::start_in(&self.binary, &self.content.path(name), &flags)?;
        add_zone(&node, &self.origin).map(|()| node)
    }
}

/// Checks the programs that only some measurements need.
fn check_programs(measurement: &str) -> Result<()> {
    let h2load = ("h2load", "nghttp2-client");
    let caddy = ("caddy", "caddy");
    match measurement {
        "mix" | "mix-304" | "mix-compress" | "app-holder" | "app-holder-large" => {
            program::check_installed(&[h2load])
        }
        "app" => program::check_installed(&[h2load, caddy]),
        "instructions" => program::check_installed(&[("valgrind", "valgrind")]),
        "app-instructions" => program::check_installed(&[h2load, ("valgrind", "valgrind")]),
        "lossy-link" => {
            ensure!(rustix::process::geteuid().is_root(), "lossy-link needs root; select others with --only");
            program::check_installed(&[caddy, ("curl", "curl"), ("ip", "iproute2"), ("nft", "nftables")])
        }
        _ => Ok(()),
    }
}

fn add_zone(node: &Node, origin: &Origin) -> Result<()> {
    Ok(node.call(&["zone", "add", HOST, "--origin", &format!("http://{}", origin.address)]).map(drop)?)
}

fn start_nginx(content: &BenchContent, origin: &Origin) -> Result<Nginx> {
    let (folder, origin) = (content.path("nginx/cache"), origin.address);
    let servers = |address: &ServerAddress| {
        let (listen, tls) = (address.plain, address.tls);
        format!(
            "upstream origin {{ server {origin}; keepalive 128; keepalive_requests 100000000; }}
            proxy_cache_path {0} levels=1:2 keys_zone=all:256m inactive=1d use_temp_path=off;
            proxy_cache_path {0}-small levels=1:2 keys_zone=small:16m max_size={1} use_temp_path=off;
            proxy_cache all; proxy_cache_lock on; proxy_http_version 1.1; proxy_set_header Connection '';
            server {{
                listen {listen}; listen {tls} ssl http2; server_name {HOST};
                location / {{ proxy_pass http://origin; }}
                location /fast/4096/ {{ proxy_pass http://origin; tcp_nopush on; }}
            }}
            server {{
                listen {listen}; server_name {SMALL_HOST};
                location / {{ proxy_cache small; proxy_pass http://origin; tcp_nopush on; }}
            }}
            server {{ listen {listen}; server_name {SLICED_HOST}; location / {{
                slice 1m; proxy_cache_key $uri$slice_range; proxy_pass http://origin;
                proxy_set_header Range $slice_range; proxy_set_header Connection '';
            }} }}",
            folder.display(),
            scale::SMALL_CAPACITY.get()
        )
    };
    Nginx::start_with(content, std::thread::available_parallelism()?, servers)
}

/// Measures requests for objects that were never requested.
fn measure_misses(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let servers = [&bench.pop.address, &bench.nginx.address, &bench.varnish.address];
    let [pop, nginx, varnish] = measure_in_turn(bench.rounds, servers, |server| {
        super::flush_disks();
        let path = format!("'/fast/{}/{}-' .. n", SMALL_SIZE.get(), rand::random::<u64>());
        let request = format!("n = n + 1 return wrk.format('GET', {path}, {{ Host = '{HOST}' }})");
        let load = WrkLoad::new(&bench.content.path("wrk"), "n = 0".to_owned(), request, SMALL_SIZE);
        hits::run_and_settle(&load, server, bench.seconds)
    })?;
    Ok(vec![
        compare("misses of 4 KiB ÷ nginx", RowLimit::AtLeast(1.0), Counted::Requests, &pop, &nginx),
        compare_cpu(
            "misses of 4 KiB: CPU time of nginx ÷ pop".to_owned(),
            RowLimit::AtLeast(1.0),
            &pop,
            &nginx,
        ),
        compare("misses of 4 KiB ÷ Varnish, in memory", RowLimit::None, Counted::Requests, &pop, &varnish),
    ])
}

/// Measures a new node, because the allocator of the other one could reuse memory.
fn measure_memory(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let node = bench.start_node("memory", &[])?;
    let (idle, before) = (to_mib(node.resident_memory()?), bench.origin.sent());
    let request = format!("GET /fast/{}/slow-clients HTTP/1.1\r\nHost: {HOST}\r\n\r\n", 4_u64 << 30);
    let peak = slow_readers::measure_peak(&node, &request, 1000)?;
    let note = format!("idle {idle:.0} MiB; {:.0} MiB from the origin", to_mib(bench.origin.sent() - before));
    let name = "memory above idle, 1000 clients that read 1 KiB/s of a miss of 4 GiB";
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(128.0), "MiB", vec![peak - idle]).with_note(&note)])
}

fn measure_deploy(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let site = bench.content.path("site");
    let write = |number: u32, version: u32| {
        let folder = site.join((number / 100).to_string());
        std::fs::create_dir_all(&folder)?;
        let lines = (0..100).map(|line| format!("<p>Line {line} of page {number}, version {version}.</p>\n"));
        std::fs::write(folder.join(format!("{number}.html")), lines.collect::<String>())
    };
    let deploy = || -> Result<f64> {
        let started = Instant::now();
        bench.pop.node.call(&["site", "deploy", "site.test", path_to_str(&site)?])?;
        Ok(started.elapsed().as_secs_f64())
    };
    (0..10_000).try_for_each(|number| write(number, 0))?;
    let first = deploy()?;
    super::flush_disks();
    let change = |round| write(round, 1).map_err(Into::into).and_then(|()| deploy());
    let times = (0..bench.rounds).map(change).collect::<Result<_>>()?;
    let row = MeasurementRow::new("deploy of 10,000 pages, one changed", RowLimit::AtMost(2.0), "s", times);
    Ok(vec![row.with_note(&format!("the first deploy took {first:.1} s"))])
}

/// Deploys sites with 2.5 MiB of text that is as varied as real scripts, so that it compresses as slowly.
fn measure_first_deploy(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let deploy = |round: u32| -> Result<f64> {
        let (name, noise) = (format!("first{round}.test"), pop_testkit::random_bytes(1 << 20, round.into()));
        let (text, site) = (origin::script_text(&noise), bench.content.path(&name));
        std::fs::create_dir(&site)?;
        for (number, file) in text.as_bytes().chunks(64 << 10).take(40).enumerate() {
            std::fs::write(site.join(format!("{number}.js")), file)?;
        }
        let started = Instant::now();
        bench.pop.node.call(&["site", "deploy", &name, path_to_str(&site)?])?;
        Ok(started.elapsed().as_secs_f64())
    };
    let times = (0..bench.rounds).map(deploy).collect::<Result<_>>()?;
    Ok(vec![MeasurementRow::new("first deploy of 2.5 MiB of text", RowLimit::AtMost(3.0), "s", times)])
}
