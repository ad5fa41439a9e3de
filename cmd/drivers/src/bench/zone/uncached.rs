//! Requests that a zone with `--app` passes to its origin: directly, and through the member that holds the zone.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_testkit::{Node, path_to_str, wait_for};
use tempfile::TempDir;

use super::h2load::{self, H2Load};
use super::proxies::{self, TemporaryServer};
use super::{HOST, ZoneBench};
use crate::bench::gateway::connection::Connection;
use crate::bench::gateway::sample::{Counted, Sample, compare, compare_cpu, compare_cpu_of, measure_in_turn};
use crate::bench::gateway::servers::{Nginx, PopServer, ServerAddress};
use crate::bench::proxy::add_zone;
use crate::table::{MeasurementRow, RowLimit, to_mib};

/// The number of connections.
const CONNECTIONS: u32 = 4;
/// The number of requests on each connection that takes about a second on two cores.
const REQUESTS_PER_SECOND: u64 = 3000;
/// The number of URLs of the application.
const URLS: u64 = 1000;
/// The size of a large download or upload in bytes.
const LARGE_SIZE: u64 = 200_000_000;
/// Timeout until a member serves the zone of another.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Directives with which nginx does the work of a node: it names the client, and streams responses without files.
const NGINX_APP: &str = "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Forwarded-Proto $scheme;
    client_max_body_size 0; client_body_buffer_size 64k;
    proxy_max_temp_file_size 0; proxy_buffer_size 64k; proxy_buffers 8 64k;
    proxy_ssl_protocols TLSv1.3; proxy_ssl_conf_command Ciphersuites TLS_AES_128_GCM_SHA256;";
/// The directive for large uploads. With small ones, it makes two hops of nginx close connections and fail requests.
const NGINX_STREAM_UPLOADS: &str = "proxy_request_buffering off;";

/// An application that answers with 1 KB of JSON. It is an nginx, which leaves most of the CPU time to the proxies.
pub(super) struct JsonOrigin {
    nginx: TemporaryServer<Nginx>,
    body: String,
}

/// Two members and two nginx servers in front of one origin. Both pairs encrypt the traffic between their hops.
struct TwoHops {
    /// The first hop of pop and that of nginx, each with the processes of both hops.
    addresses: [ServerAddress; 2],
    _member: TemporaryServer<PopServer>,
    _holder: Node,
    _nginx: [TemporaryServer<Nginx>; 2],
    _folder: TempDir,
}

impl JsonOrigin {
    pub(super) fn start(bench: &ZoneBench) -> Result<Self> {
        let body = serde_json::json!({ "text": "word ".repeat(200) }).to_string();
        let locations = format!(
            "location = /status {{ stub_status; }}
            location / {{
                default_type application/json; add_header Cache-Control 'private, no-store'; return 200 '{body}';
            }}"
        );
        Ok(Self { nginx: proxies::start_nginx(bench, "", &locations)?, body })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.nginx.server.address.plain
    }

    /// Returns `GET`s of random URLs for one connection.
    pub(super) fn load(&self, count: u64) -> Result<H2Load> {
        let path = |_| format!("/api/items/{}", rand::random_range(0..URLS));
        Ok(H2Load::new((0..count).map(path).collect(), count * u64::try_from(self.body.len())?))
    }

    /// Returns the number of requests so far, including the one for this number.
    fn requests(&self) -> Result<u64> {
        let page = Connection::connect_plain(&self.nginx.server.address)?.fetch(HOST, "/status")?;
        let page = String::from_utf8(page)?;
        let count = page.lines().nth(2).and_then(|line| line.split_whitespace().nth(2));
        Ok(count.with_context(|| format!("invalid status page {page:?}"))?.parse()?)
    }

    /// Sends requests with a method through each server, and checks that they reach this origin.
    fn measure<const N: usize>(
        &self,
        bench: &ZoneBench,
        method: &str,
        servers: [&ServerAddress; N],
    ) -> Result<[Vec<Sample>; N]> {
        let file = bench.content.path("request.json");
        fs::write(&file, &self.body)?;
        let post =
            vec![format!("--data={}", path_to_str(&file)?), "-Hcontent-type: application/json".to_owned()];
        let count = bench.seconds.max(1) * REQUESTS_PER_SECOND;
        let arguments = if method == "POST" { post } else { Vec::new() };
        let load = |_| Ok(H2Load { arguments: arguments.clone(), ..self.load(count)? });
        let loads: Vec<H2Load> = (0..CONNECTIONS).map(load).collect::<Result<_>>()?;
        let total = count * u64::try_from(loads.len())?;
        for server in servers {
            h2load::run(server, &loads)?;
        }
        measure_in_turn(bench.rounds, servers, |server| {
            let before = self.requests()?;
            let sample = h2load::run(server, &loads)?;
            let arrived = self.requests()? - before - 1;
            ensure!(arrived >= total, "only {arrived} of {total} requests reached the origin");
            Ok(sample)
        })
    }
}

impl TwoHops {
    fn start(bench: &ZoneBench, origin: SocketAddr, nginx_directives: &str) -> Result<Self> {
        let folder = bench.temporary_folder()?;
        let member = proxies::start_pop(bench)?;
        let holder = Node::start_in(&bench.binary, folder.path(), &["--mdns", "off", "--upnp", "off"])?;
        let ticket = string_field(&member.server.node.call(&["cluster", "invite"])?, "ticket")?;
        holder.call(&["cluster", "join", &ticket, "--name", "holder"])?;
        add_zone(&holder, HOST, &[origin], &["--app", "--cluster"])?;
        let mut pop = member.server.address.clone();
        pop.pids.extend(holder.pid());
        wait_for("response through the holder", JOIN_TIMEOUT, || {
            Ok(Connection::connect_tls(&pop)?.fetch(HOST, "/private/1/ready").ok())
        })?;
        let second = proxies::start_nginx_proxy(bench, "http", origin, nginx_directives)?;
        let first = proxies::start_nginx_proxy(bench, "https", second.server.address.tls, nginx_directives)?;
        let mut nginx = first.server.address.clone();
        nginx.pids.extend(&second.server.address.pids);
        Ok(Self {
            addresses: [pop, nginx],
            _member: member,
            _holder: holder,
            _nginx: [first, second],
            _folder: folder,
        })
    }
}

/// Compares calls of an API with nginx and Caddy.
pub(super) fn measure_json(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let origin = JsonOrigin::start(bench)?;
    let pop = proxies::start_pop(bench)?;
    add_zone(&pop.server.node, HOST, &[origin.address()], &["--app"])?;
    let nginx = proxies::start_nginx_proxy(bench, "http", origin.address(), NGINX_APP)?;
    let caddy = proxies::start_caddy(bench, origin.address())?;
    let servers = [&pop.server.address, &nginx.server.address, &caddy.server.address];
    let mut rows = Vec::new();
    for (method, least) in [("GET", 1.0), ("POST", 1.1)] {
        let [pop, nginx, caddy] = origin.measure(bench, method, servers)?;
        let name = format!("--app, {method} of JSON");
        rows.extend([
            compare_cpu(format!("{name}: CPU time of nginx ÷ pop"), RowLimit::AtLeast(least), &pop, &nginx),
            compare(format!("{name} ÷ Caddy"), RowLimit::AtLeast(1.5), Counted::Requests, &pop, &caddy),
        ]);
    }
    Ok(rows)
}

/// Compares calls of an API through a holder with two hops of nginx.
pub(super) fn measure_json_through_holder(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let origin = JsonOrigin::start(bench)?;
    let hops = TwoHops::start(bench, origin.address(), NGINX_APP)?;
    let measure = |method: &str| {
        let [pop, nginx] = origin.measure(bench, method, hops.addresses.each_ref())?;
        let name = format!("--app, {method} through a holder: CPU time of two hops of nginx ÷ pop");
        Ok(compare_cpu(name, RowLimit::AtLeast(0.8), &pop, &nginx))
    };
    ["GET", "POST"].into_iter().map(measure).collect()
}

/// Compares a large download and a large upload through a holder with two hops of nginx.
pub(super) fn measure_large_through_holder(bench: &ZoneBench) -> Result<Vec<MeasurementRow>> {
    let hops = TwoHops::start(bench, bench.origin.address, &format!("{NGINX_APP} {NGINX_STREAM_UPLOADS}"))?;
    let transferred = || bench.origin.sent() + bench.origin.received();
    let measure = |direction: &str, least: f64, load: H2Load| -> Result<MeasurementRow> {
        let loads = [load];
        for server in &hops.addresses {
            h2load::run(server, &loads)?;
        }
        let [pop, nginx] = measure_in_turn(bench.rounds, hops.addresses.each_ref(), |server| {
            let before = transferred();
            let sample = h2load::run(server, &loads)?;
            let bytes = transferred() - before;
            ensure!(bytes >= LARGE_SIZE, "the origin transferred only {bytes} of {LARGE_SIZE} bytes");
            Ok(Sample { amount: to_mib(LARGE_SIZE), ..sample })
        })?;
        let name = format!("--app, 200 MB {direction} through a holder: CPU time of two hops of nginx ÷ pop");
        Ok(compare_cpu_of(name, RowLimit::AtLeast(least), Counted::Mebibytes, &pop, &nginx))
    };
    let file = bench.content.path("request.bin");
    File::create(&file)?.set_len(LARGE_SIZE)?;
    let download = H2Load::new(vec![format!("/private/{LARGE_SIZE}/download")], LARGE_SIZE);
    let mut upload = H2Load::new(vec!["/private/1/upload".to_owned()], 1);
    upload.arguments.push(format!("--data={}", path_to_str(&file)?));
    Ok(vec![measure("down", 0.75, download)?, measure("up", 0.8, upload)?])
}
