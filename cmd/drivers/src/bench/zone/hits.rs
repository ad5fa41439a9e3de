//! Requests for stored objects of a zone, for the files of a site, and for files by their CID.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use pop_testkit::path_to_str;
use pop_units::ByteCount;

use super::scale::{Target, request_all};
use super::{HOST, OBJECTS, ZoneBench};
use crate::bench::gateway::connection::{Connection, check_content};
use crate::bench::gateway::sample::{Counted, Sample, compare, compare_cpu, measure_in_turn};
use crate::bench::gateway::servers::{self, BenchContent, Nginx, PopServer, SMALL_SIZE, ServerAddress};
use crate::bench::gateway::wrk::{WrkLoad, WrkTarget};
use crate::table::{MeasurementRow, RowLimit, to_f64};
use crate::{files, program};

/// The number of objects of 1 MiB: more than fit into the caches of a CPU.
const LARGE_OBJECTS: u32 = 200;

/// The number of URLs that are read from the disk. A run requests none of them twice.
const COLD_URLS: u64 = 150_000;

/// The start of the paths of the URLs that are many.
const MANY: &str = "/fast/4096/many-";

/// The objects that one server is asked for.
struct Objects<'a> {
    server: &'a ServerAddress,
    host: &'a str,
    /// The start of their paths.
    folder: &'a str,
    uses_tls: bool,
    load: WrkLoad,
}

impl<'a> Objects<'a> {
    fn new(
        bench: &ZoneBench,
        server: &'a ServerAddress,
        host: &'a str,
        folder: &'a str,
        size: ByteCount,
        uses_tls: bool,
    ) -> Self {
        let load = WrkLoad::of_files(&bench.content.path("wrk"), host, folder, count(size), size);
        Self { server, host, folder, uses_tls, load }
    }

    /// Requests each object twice, as the first time fills a cache, and compares it with what `expected` returns for its
    /// number and path.
    fn prepare(&self, expected: impl Fn(u32, &str) -> Result<Vec<u8>>) -> Result<()> {
        let connect = if self.uses_tls { Connection::connect_tls } else { Connection::connect_plain };
        let (mut connection, count) = (connect(self.server)?, count(self.load.body_size));
        for number in (0..count).chain(0..count) {
            let path = format!("{}{number:04}.bin", self.folder);
            let body = connection.fetch(self.host, &path)?;
            ensure!(body == expected(number, &path)?, "{path}: the bytes differ");
        }
        self.load.warm_up(&WrkTarget::new(self.server, self.uses_tls))
    }

    fn measure(&self, bench: &ZoneBench) -> Result<Sample> {
        self.load.run(&WrkTarget::new(self.server, self.uses_tls), bench.seconds)
    }
}

/// Returns the number of objects of a size.
fn count(size: ByteCount) -> u32 {
    if size == SMALL_SIZE { OBJECTS } else { LARGE_OBJECTS }
}

/// Compares the hits of a zone with those of nginx and Varnish.
pub(super) fn measure_zone(
    bench: &ZoneBench,
    size: ByteCount,
    uses_tls: bool,
) -> Result<Vec<MeasurementRow>> {
    let folder = format!("/fast/{}/", size.get());
    let servers = [&bench.pop.address, &bench.nginx.address, &bench.varnish.address];
    let caches = servers.map(|server| Objects::new(bench, server, HOST, &folder, size, uses_tls));
    for (objects, name) in caches.iter().zip(["pop", "nginx", "Varnish"]) {
        objects.prepare(|_, path| bench.origin.body(path, size.get())).context(name)?;
    }
    crate::bench::flush_disks();
    let before = bench.origin.sent();
    let [pop, nginx, varnish] = measure_in_turn(bench.rounds, caches, |objects| objects.measure(bench))?;
    ensure!(bench.origin.sent() == before, "some requests were not hits");
    let (tls, other) = if uses_tls { (", TLS 1.3", "Varnish behind hitch") } else { ("", "Varnish") };
    let (name, limit) = (format!("hits of {size}{tls}"), RowLimit::AtLeast);
    let [least_cpu, least] = match (size == SMALL_SIZE, uses_tls) {
        (true, false) => [1.4, 0.95],
        (false, false) => [0.9, 0.9],
        (_, true) => [1.1, 0.95],
    };
    Ok(vec![
        compare(format!("{name} ÷ nginx"), limit(least), Counted::Requests, &pop, &nginx),
        compare_cpu(format!("{name}: CPU time of nginx ÷ pop"), limit(least_cpu), &pop, &nginx),
        compare(format!("{name} ÷ {other}"), limit(1.0), Counted::Requests, &pop, &varnish),
    ])
}

/// Compares hits that each have a full TLS handshake, one after the other.
pub(super) fn measure_handshakes(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (path, requests) = (format!("/fast/{}/0000.bin", SMALL_SIZE.get()), bench.seconds.max(1) * 700);
    let servers = [&bench.pop.address, &bench.nginx.address];
    let fetch = |server| Connection::connect_tls(server)?.fetch(HOST, &path).map(drop);
    servers.into_iter().try_for_each(fetch)?;
    compare_hits(bench, "hits on new TLS connections", [1.4, 1.0], servers, |server| {
        Sample::measure(&server.pids, || {
            (0..requests).try_for_each(|_| fetch(server)).map(|()| to_f64(requests))
        })
    })
}

/// Compares hits of 16 objects of 60 MiB.
pub(super) fn measure_large(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let size = ByteCount::MIB.saturating_mul(60);
    let (folder, servers) = (format!("/fast/{}/", size.get()), [&bench.pop.address, &bench.nginx.address]);
    for server in servers.repeat(2) {
        request_all(bench, &Target::new(server.plain), &folder, 0..16, size.get())?;
    }
    let load = WrkLoad::of_files(&bench.content.path("wrk"), HOST, &folder, 16, size);
    let run = |server: &&ServerAddress| load.run(&WrkTarget::new(server, false), bench.seconds * 2);
    compare_hits(bench, "hits of 60 MiB", [0.8, 0.9], servers, run)
}

/// Compares hits over HTTP/2, with ten streams on each of 16 connections.
pub(super) fn measure_http2(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (folder, list) = (format!("/fast/{}/", SMALL_SIZE.get()), bench.content.path("urls"));
    let servers = [&bench.pop.address, &bench.nginx.address];
    let run = |server: &&ServerAddress| {
        let url = |number| format!("https://{}{folder}{number:04}.bin\n", server.tls);
        std::fs::write(&list, (0..OBJECTS).map(url).collect::<String>())?;
        let (requests, mut command) = (bench.seconds.max(1) * 40_000, Command::new("h2load"));
        command
            .args(["-c16", "-m10", &format!("-n{requests}"), &format!("-H:authority: {HOST}"), "-i"])
            .arg(&list);
        Sample::measure(&server.pids, || {
            let output = program::run(command.arg("--tls13-ciphers=TLS_AES_128_GCM_SHA256"))?;
            let expected = [
                "protocol: h2".to_owned(),
                format!("{requests} 2xx"),
                format!("({}) data", requests * SMALL_SIZE.get()),
            ];
            ensure!(expected.iter().all(|text| output.contains(text)), "output of h2load:\n{output}");
            Ok(to_f64(requests))
        })
    };
    for server in servers {
        let objects = Objects::new(bench, server, HOST, &folder, SMALL_SIZE, true);
        objects.prepare(|_, path| bench.origin.body(path, SMALL_SIZE.get()))?;
        run(&server)?;
    }
    compare_hits(bench, "hits of 4 KiB over HTTP/2", [2.0, 1.1], servers, run)
}

/// Compares hits of URLs that are each requested less than once a second.
pub(super) fn measure_many_urls(
    bench: &ZoneBench,
    count: u64,
    least_cpu: f64,
) -> Result<Vec<MeasurementRow>> {
    let (servers, _) = fill(bench, count)?;
    let load = numbered_load(bench, &format!("n = math.random(0, {count} - 1)"));
    let name = format!("hits of 4 KiB, any of {count} URLs");
    compare_hits(bench, &name, [least_cpu, 0.9], servers, |server| {
        run_and_settle(&load, server, bench.seconds)
    })
}

/// Compares hits whose files are not in the page cache.
pub(super) fn measure_cold(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (servers, misses) = fill(bench, COLD_URLS)?;
    // The step is a prime, so the order is scattered, and no URL comes twice.
    let load = numbered_load(bench, &format!("n = (n + 7919) % {COLD_URLS}"));
    let folders = [bench.pop.node.repo().join("blocks"), bench.content.path("nginx/cache")];
    let run = |(server, folder): &(&ServerAddress, &std::path::Path)| {
        for name in files::list_files(folder)? {
            let file = std::fs::File::open(folder.join(name))?;
            if let Some(size) = std::num::NonZeroU64::new(file.metadata()?.len()) {
                // Pages that are already on the disk leave the page cache.
                pop_os::start_write_back(&file, 0, size);
            }
        }
        run_and_settle(&load, server, 1)
    };
    let caches = [(servers[0], &*folders[0]), (servers[1], &*folders[1])];
    let mut rows = compare_hits(bench, "hits of 4 KiB, not in the page cache", [0.7, 0.0], caches, run)?;
    let hits = 100.0 * to_f64(COLD_URLS - misses) / to_f64(COLD_URLS);
    rows.push(MeasurementRow::new("still hits, of 150,000 URLs", RowLimit::AtLeast(100.0), "%", vec![hits]));
    Ok(rows)
}

/// Requests URLs of 4 KiB from pop and nginx, and then from pop again. Returns both servers, and the misses of that last time.
fn fill(bench: &ZoneBench, count: u64) -> Result<([&ServerAddress; 2], u64)> {
    let servers = [&bench.pop.address, &bench.nginx.address];
    let request = |server: &ServerAddress| {
        request_all(bench, &Target::new(server.plain), MANY, 0..count, SMALL_SIZE.get())
    };
    servers.into_iter().try_for_each(|server| request(server).map(drop))?;
    Ok((servers, request(servers[0])?))
}

/// Returns requests for the URLs of [`fill`], whose number `n` a Lua statement sets.
fn numbered_load(bench: &ZoneBench, choose: &str) -> WrkLoad {
    let request = format!(
        "{choose} return string.format('GET {MANY}%04d.bin HTTP/1.1\\r\\nHost: {HOST}\\r\\n\\r\\n', n)"
    );
    WrkLoad::new(&bench.content.path("wrk"), "n = math.random(0, 99999)".to_owned(), request, SMALL_SIZE)
}

/// Runs a load. The CPU time includes the work that the server has put off for a second.
pub(super) fn run_and_settle(load: &WrkLoad, server: &ServerAddress, seconds: u64) -> Result<Sample> {
    let mut duration = 0.0;
    let sample = Sample::measure(&server.pids, || {
        let sample = load.run(&WrkTarget::new(server, false), seconds)?;
        std::thread::sleep(std::time::Duration::from_millis(1500));
        duration = sample.seconds;
        Ok(sample.amount)
    })?;
    Ok(Sample { seconds: duration, ..sample })
}

/// Returns the rows for the rate and the CPU time of pop and nginx, whose caches are filled.
fn compare_hits<T>(
    bench: &ZoneBench,
    name: &str,
    [least_cpu, least]: [f64; 2],
    servers: [T; 2],
    run: impl FnMut(&T) -> Result<Sample>,
) -> Result<Vec<MeasurementRow>> {
    crate::bench::flush_disks();
    let (before, limit) = (bench.origin.sent(), RowLimit::AtLeast);
    let [pop, nginx] = measure_in_turn(bench.rounds, servers, run)?;
    ensure!(bench.origin.sent() == before, "some requests were not hits");
    Ok(vec![
        compare(format!("{name} ÷ nginx"), limit(least), Counted::Requests, &pop, &nginx),
        compare_cpu(format!("{name}: CPU time of nginx ÷ pop"), limit(least_cpu), &pop, &nginx),
    ])
}

/// Compares a zone in which the last of 20 rules applies with one without rules. All requests have cookies.
pub(super) fn measure_rules(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (node, origin) = (&bench.pop.node, format!("http://{}", bench.origin.address));
    let (hosts, folder) = (["rules.test", "plain.test"], format!("/fast/{}/", SMALL_SIZE.get()));
    for host in hosts {
        node.call(&["zone", "add", host, "--origin", &origin])?;
    }
    for path in (1..20).map(|number| format!("/folder{number}/*")).chain(["/*".to_owned()]) {
        let options = ["--ttl", "1h", "--ignore-cookies", "--bypass-cookie", "login_*"];
        node.call(&[&["zone", "rule", "add", hosts[0], &path][..], &options].concat())?;
    }
    let mut zones =
        hosts.map(|host| Objects::new(bench, &bench.pop.address, host, &folder, SMALL_SIZE, false));
    for objects in &mut zones {
        objects.load.setup = objects.load.setup.replace("{ Host", "{ Cookie = '_ga=1; theme=dark', Host");
        objects.prepare(|_, path| bench.origin.body(path, SMALL_SIZE.get()))?;
    }
    crate::bench::flush_disks();
    let before = bench.origin.sent();
    let [rules, plain] = measure_in_turn(bench.rounds, zones, |objects| objects.measure(bench))?;
    ensure!(bench.origin.sent() == before, "some requests were not hits");
    let name = "hits of 4 KiB with 20 rules ÷ without rules";
    Ok(vec![compare(name, RowLimit::AtLeast(0.95), Counted::Requests, &rules, &plain)])
}

/// Compares a site with the same files by their CID, and from nginx.
pub(super) fn measure_site(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    const SITE: &str = "files.test";
    bench.pop.node.call(&["site", "deploy", SITE, path_to_str(&bench.content.path("content"))?])?;
    let (pop, by_cid) = (&bench.pop.address, (servers::HOST, bench.content.small_folder_path.as_str()));
    let all = [(pop, (SITE, "/small/")), (pop, by_cid), (&bench.nginx.address, by_cid)]
        .map(|(server, (host, folder))| Objects::new(bench, server, host, folder, SMALL_SIZE, false));
    for objects in &all {
        objects.prepare(|number, _| Ok(std::fs::read(bench.content.small_file(number))?))?;
    }
    let [site, by_cid, nginx] = measure_in_turn(bench.rounds, all, |objects| objects.measure(bench))?;
    let row = |name: &str, other| {
        compare(format!("files of 4 KiB of a site ÷ {name}"), RowLimit::None, Counted::Requests, &site, other)
    };
    let name = "files of 4 KiB of a site: CPU time of nginx ÷ pop".to_owned();
    let cpu = compare_cpu(name, RowLimit::AtLeast(0.95), &site, &nginx);
    Ok(vec![row("the gateway by CID", &by_cid), row("nginx with files", &nginx), cpu])
}

/// Compares small files and ranges by their CID with the same files from nginx.
pub(super) fn measure_cid(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let folder = bench.temporary_folder()?;
    let mut content =
        BenchContent::create(folder.path(), ByteCount::MIB.saturating_mul(1024), OBJECTS, false)?;
    content.ip = bench.content.ip;
    let pop = PopServer::start(&bench.binary, &mut content)?;
    let nginx = Nginx::start(&content, std::thread::available_parallelism()?)?;
    // This also loads the files into the page cache.
    check_content(&pop.address, &content).context("pop")?;
    check_content(&nginx.address, &content).context("nginx")?;
    crate::bench::flush_disks();
    let measure = |name: &str, load: &WrkLoad| -> Result<[MeasurementRow; 2]> {
        let targets = [&pop.address, &nginx.address].map(|server| WrkTarget::new(server, false));
        targets.iter().try_for_each(|target| load.warm_up(target))?;
        let [ours, baseline] =
            measure_in_turn(bench.rounds, targets, |target| load.run(target, bench.seconds))?;
        let limit = RowLimit::AtLeast(0.9);
        Ok([
            compare(format!("{name} by CID ÷ nginx"), limit, Counted::Requests, &ours, &baseline),
            compare_cpu(format!("{name} by CID: CPU time of nginx ÷ pop"), limit, &ours, &baseline),
        ])
    };
    let script = content.path("wrk");
    let small = WrkLoad::of_files(&script, servers::HOST, &content.small_folder_path, OBJECTS, SMALL_SIZE);
    let mut rows = Vec::from(measure("files of 4 KiB", &small)?);
    for size in [64, 128] {
        rows.extend(measure(&format!("ranges of {size} KiB"), &WrkLoad::of_ranges(&content, size << 10))?);
    }
    Ok(rows)
}

/// Compares a site with 2,000 forced redirects and one without rules: for hits, and for requests that no prepared response answers.
pub(super) fn measure_site_rules(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (hosts, directory) = (["redirects.test", "no-redirects.test"], bench.content.path("content"));
    let path = path_to_str(&directory)?;
    let deploy = |host| bench.pop.node.call(&["site", "deploy", host, path]);
    let rule = |number| {
        format!("/small/old-{number}{} /new/{number} 301!\n", if number % 20 == 0 { "-*" } else { "" })
    };
    std::fs::write(directory.join("_redirects"), (0..2000).map(rule).collect::<String>())?;
    deploy(hosts[0])?;
    std::fs::remove_file(directory.join("_redirects"))?;
    deploy(hosts[1])?;
    let measure = |(name, header): (&str, &str)| {
        let mut sites =
            hosts.map(|host| Objects::new(bench, &bench.pop.address, host, "/small/", SMALL_SIZE, false));
        for objects in &mut sites {
            objects.load.setup = objects.load.setup.replace("{ Host", &format!("{{ {header}Host"));
            objects.prepare(|number, _| Ok(std::fs::read(bench.content.small_file(number))?))?;
        }
        let [rules, plain] = measure_in_turn(bench.rounds, sites, |objects| objects.measure(bench))?;
        let name = format!("{name} of a site with 2,000 rules ÷ without rules");
        Ok(compare(name, RowLimit::AtLeast(0.9), Counted::Requests, &rules, &plain))
    };
    [("hits", ""), ("reloads", "Pragma = 'no-cache', ")].into_iter().map(measure).collect()
}
