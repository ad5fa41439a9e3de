//! Requests for stored objects of a zone, and for the files of a site.

use anyhow::{Context, Result, ensure};
use pop_testkit::path_to_str;
use pop_units::ByteCount;

use super::{HOST, OBJECTS, ZoneBench};
use crate::bench::gateway::connection::Connection;
use crate::bench::gateway::sample::{Counted, Sample, compare, measure_in_turn};
use crate::bench::gateway::servers::{self, SMALL_SIZE, ServerAddress};
use crate::bench::gateway::wrk::{WrkLoad, WrkTarget};
use crate::table::{MeasurementRow, RowLimit};

/// The number of objects of 1 MiB: more than fit into the caches of a CPU.
const LARGE_OBJECTS: u32 = 200;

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
    let row = |name: &str, least, other| {
        compare(
            format!("hits of {size}{tls} ÷ {name}"),
            RowLimit::AtLeast(least),
            Counted::Requests,
            &pop,
            other,
        )
    };
    Ok(vec![row("nginx", 1.1, &nginx), row(other, 1.0, &varnish)])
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
    Ok(vec![row("the gateway by CID", &by_cid), row("nginx with files", &nginx)])
}

/// Compares a site with 2,000 forced redirects and one without rules: for hits, and for requests that no prepared response answers.
pub(super) fn measure_site_rules(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let (hosts, directory) = (["redirects.test", "no-redirects.test"], bench.content.path("content"));
    let deploy = |host| bench.pop.node.call(&["site", "deploy", host, path_to_str(&directory)?]);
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
