//! `cargo drivers bench zone`: compares a zone with nginx's `proxy_cache` and with Varnish, in front of the same origin,
//! and measures deploys of a site.

mod large_file;
mod origin;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::{Node, path_to_str, wait_for};
use pop_units::ByteCount;

use self::origin::Origin;
use super::gateway::servers::{BenchContent, Nginx, PopServer};
use super::gateway::{slow_readers, wrk};
use super::{Measurement, run_measurements};
use crate::flags::Flags;
use crate::program::KillOnDrop;
use crate::table::{self, MeasurementRow, RowLimit, to_mib};
use crate::{binary, program};

/// The name of the zone.
const HOST: &str = "zone.test";
/// The name for which nginx caches slices of 1 MiB.
const SLICED_HOST: &str = "sliced.test";
/// The number of cached objects, and of files that are requested by CID.
const OBJECTS: u32 = 1000;
/// Their size in bytes.
const SMALL: u64 = 4096;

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
    varnish: (SocketAddr, KillOnDrop),
}

const MEASUREMENTS: [Measurement<ZoneBench>; 5] = [
    ("hits", measure_hits),
    ("misses", measure_misses),
    ("large", large_file::measure),
    ("memory", measure_memory),
    ("deploy", measure_deploy),
];

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--repeat", "--seconds", "--only", "--pop", "--dir"], &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    program::check_installed(&[("nginx", "nginx-light"), ("varnishd", "varnish"), ("wrk", "wrk")])?;
    let (binary, folder) = (binary::find_or_build(flags.value("--pop"))?, flags.temporary_folder()?);
    let origin = Origin::start()?;
    let mut content = BenchContent::create(folder.path(), ByteCount::MIB, OBJECTS, false)?;
    let pop = PopServer::start(&binary, &mut content)?;
    add_zone(&pop.node, &origin)?;
    let bench = ZoneBench {
        rounds: flags.parse_count("--repeat", "5")?,
        seconds: flags.parse_value("--seconds", "3")?,
        nginx: start_nginx(&content, &origin)?,
        varnish: start_varnish(&content, &origin)?,
        binary,
        origin,
        content,
        pop,
    };
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}

fn add_zone(node: &Node, origin: &Origin) -> Result<()> {
    Ok(node.call(&["zone", "add", HOST, "--origin", &format!("http://{}", origin.address)]).map(drop)?)
}

fn start_nginx(content: &BenchContent, origin: &Origin) -> Result<Nginx> {
    let (folder, origin) = (content.path("nginx/cache"), origin.address);
    let servers = |listen: SocketAddr| {
        format!(
            "upstream origin {{ server {origin}; keepalive 128; keepalive_requests 100000000; }}
            proxy_cache_path {} levels=1:2 keys_zone=all:128m use_temp_path=off;
            proxy_cache all; proxy_cache_lock on; proxy_http_version 1.1; proxy_set_header Connection '';
            server {{ listen {listen}; server_name {HOST}; location / {{ proxy_pass http://origin; }} }}
            server {{ listen {listen}; server_name {SLICED_HOST}; location / {{
                slice 1m; proxy_cache_key $uri$slice_range; proxy_pass http://origin;
                proxy_set_header Range $slice_range; proxy_set_header Connection '';
            }} }}",
            folder.display()
        )
    };
    Nginx::start_with(content, std::thread::available_parallelism()?, servers)
}

fn start_varnish(content: &BenchContent, origin: &Origin) -> Result<(SocketAddr, KillOnDrop)> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = Command::new("varnishd");
    command.args(["-F", "-j", "none", "-T", "none", "-s", "malloc,2g", "-a", &address.to_string()]);
    command.args(["-b", &origin.address.to_string(), "-n"]).arg(content.path("varnish"));
    let process =
        KillOnDrop(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
    wait_for("varnishd", Duration::from_secs(30), || Ok(TcpStream::connect(address).ok()))?;
    Ok((address, process))
}

impl ZoneBench {
    /// Returns the requests per second for small objects. `setup` and `request` are Lua; the second returns a request.
    fn rate(&self, server: SocketAddr, setup: &str, request: &str) -> Result<f64> {
        let script = self.content.path("zone.lua");
        let text = format!("init = function(args) {setup} end\nrequest = function() return {request} end");
        std::fs::write(&script, text + wrk::PRINT_RESULT)?;
        wrk::run_wrk(server, &script, self.seconds, SMALL)
    }

    /// Returns the requests per second for stored objects, whose paths begin with `folder`.
    fn hit_rate(&self, server: SocketAddr, host: &str, folder: &str) -> Result<f64> {
        let request =
            format!("wrk.format('GET', string.format('{folder}%04d.bin', n), {{ Host = '{host}' }})");
        let setup = format!("all = {{}} for n = 0, {OBJECTS} - 1 do all[n] = {request} end");
        self.rate(server, &setup, &format!("all[math.random(0, {OBJECTS} - 1)]"))
    }

    /// Returns the requests per second for objects that were never requested.
    fn miss_rate(&self, server: SocketAddr) -> Result<f64> {
        super::flush_disks();
        let path = format!("'/fast/{SMALL}/{}-' .. n", rand::random::<u64>());
        let request =
            format!("(function() n = n + 1 return wrk.format('GET', {path}, {{ Host = '{HOST}' }}) end)()");
        self.rate(server, "n = 0", &request)
    }
}

fn measure_hits(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (pop, folder) = (bench.pop.address.plain, format!("/fast/{SMALL}/"));
    let others = [
        ("the gateway by CID", pop, "127.0.0.1", &bench.content.small_folder_path, RowLimit::AtLeast(0.9)),
        ("nginx", bench.nginx.address.plain, HOST, &folder, RowLimit::None),
        ("Varnish", bench.varnish.0, HOST, &folder, RowLimit::None),
    ];
    // The first runs fill the caches.
    let zone = || bench.hit_rate(pop, HOST, &folder);
    zone()?;
    let mut rows = Vec::new();
    for (name, server, host, folder, limit) in others {
        let other = || bench.hit_rate(server, host, folder);
        other()?;
        let before = bench.origin.sent();
        let pairs = table::measure_pairs(bench.rounds, other, zone)?;
        ensure!(bench.origin.sent() == before, "some requests were not hits");
        rows.push(MeasurementRow::from_ratios(
            format!("hits of 4 KiB ÷ {name}"),
            limit,
            &pairs,
            "requests/s",
        ));
    }
    Ok(rows)
}

fn measure_misses(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let others = [
        ("nginx", bench.nginx.address.plain, RowLimit::AtLeast(0.5)),
        ("Varnish, in memory", bench.varnish.0, RowLimit::None),
    ];
    let compare = |(name, server, limit)| {
        let zone = || bench.miss_rate(bench.pop.address.plain);
        let pairs = table::measure_pairs(bench.rounds, || bench.miss_rate(server), zone)?;
        Ok(MeasurementRow::from_ratios(format!("misses of 4 KiB ÷ {name}"), limit, &pairs, "requests/s"))
    };
    others.into_iter().map(compare).collect()
}

/// Measures a new node, because the allocator of the other one could reuse memory.
fn measure_memory(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let mut flags = vec!["--gateway-listen", "127.0.0.1:0", "--gateway-requests", "8192"];
    flags.extend(["--gateway-requests-per-address", "8192"]);
    let node = Node::start_in(&bench.binary, &bench.content.path("memory"), &flags)?;
    add_zone(&node, &bench.origin)?;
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
