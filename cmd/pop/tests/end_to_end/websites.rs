//! The numbers, the health and the logs of nodes that serve websites.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{HttpServer, Node, Reply, wait_for};
use serde_json::{Value, json};

use crate::daemon::TIMEOUT;
use crate::dashboard::Login;
use crate::members::{deploy, join, wait_for_members};

const SITE: &str = "site.example";
const ZONE: &str = "zone.example";

/// What the clients of one node have seen: requests, hits, bytes, and the bytes of hits.
type Seen = [u64; 4];

fn get(node: &Node, host: &str, path: &str) -> HttpResponse {
    // The first request with a cookie for a public file would cause a second one to the origin.
    let has_cookie = path.starts_with("/cart/");
    get_with(node, host, path, if has_cookie { "cookie: a=b\r\n" } else { "" })
}

pub(crate) fn get_with(node: &Node, host: &str, path: &str, headers: &str) -> HttpResponse {
    let (mut stream, mut bytes) = (TcpStream::connect(node.gateway().unwrap()).unwrap(), Vec::new());
    write!(stream, "GET {path} HTTP/1.1\r\nhost: {host}\r\n{headers}connection: close\r\n\r\n").unwrap();
    stream.read_to_end(&mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap()
}

fn visit(node: &Node, host: &str, paths: &[&str]) -> Seen {
    sum(paths.iter().map(|path| {
        let response = get(node, host, path);
        let (is_hit, size) =
            (u64::from(response.head.text.contains("pop; hit")), u64::try_from(response.body.len()).unwrap());
        [1, is_hit, size, size * is_hit]
    }))
}

fn sum(all: impl IntoIterator<Item = Seen>) -> Seen {
    all.into_iter().fold([0; 4], |sum, seen| std::array::from_fn(|at| sum[at] + seen[at]))
}

fn counts(counts: &Value) -> Seen {
    ["requests", "hits", "served", "saved"].map(|name| counts[name].as_u64().unwrap())
}

fn assert_cache(found: &Value, [requests, hits, _, saved]: Seen) {
    assert_eq!(
        ["requests", "hits", "saved"].map(|name| found[name].as_u64().unwrap()),
        [requests, hits, saved],
        "{found}"
    );
}

fn call(node: &Node, line: &str) -> Value {
    node.call(&line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|error| error.json)
}

/// Waits until the sums of the series with these beginnings have their values.
fn wait_for_metrics(admin: &str, expected: &[(&str, u64)]) {
    let has = |text: &str, (start, value): &(&str, u64)| {
        let values = text
            .lines()
            .filter(|line| line.starts_with(start))
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap());
        format!("{:.0}", values.sum::<f64>().abs()) == value.to_string()
    };
    let read = || {
        Ok(Some(http::get(admin, "/metrics")?.text())
            .filter(|text| expected.iter().all(|series| has(text, series))))
    };
    wait_for(&format!("{expected:?}"), TIMEOUT, read).unwrap();
}

fn admin_address(node: &Node) -> String {
    let ready = || Ok(node.log().lines().find(|line| line.contains("\"admin\":")).map(str::to_owned));
    let ready: Value =
        serde_json::from_str(&wait_for("the addresses in the log", TIMEOUT, ready).unwrap()).unwrap();
    ready["admin"].as_str().unwrap().to_owned()
}

/// Starts an origin behind another cache, and returns it with the number of its requests.
fn start_origin() -> (HttpServer, Arc<AtomicU64>) {
    let asked = Arc::<AtomicU64>::default();
    let count = Arc::clone(&asked);
    let origin = HttpServer::start(move |request| {
        count.fetch_add(1, Ordering::SeqCst);
        let (status, lifetime) = match request.path() {
            "/broken" => (500, ""),
            "/cart/a" | "/app.css" => (200, ""),
            _ => (200, "cache-control: max-age=3600\r\n"),
        };
        Reply {
            headers: format!("{lifetime}cache-status: other; hit\r\n"),
            body: request.path().repeat(100).into(),
            ..Reply::status(status)
        }
    });
    (origin.unwrap(), asked)
}

#[test]
fn commands_metrics_and_pages_agree_with_the_clients_and_the_origin() {
    let flags =
        |place| ["--gateway-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--location", place];
    let (first, (origin, asked)) = (Node::start(&flags("DE")).unwrap(), start_origin());
    let mut nodes = [join(&first, "de", &flags("DE")), join(&first, "us", &flags("US")), first];
    nodes.iter().for_each(|node| wait_for_members(node, 3));
    deploy(&nodes[2], SITE, "a page");
    nodes[2].call(&["zone", "add", ZONE, "--origin", &origin.url(), "--cluster"]).unwrap();
    let urls = ["/0", "/1", "/2", "/3", "/4", "/5", "/0", "/0", "/0", "/cart/a"];
    let seen = nodes.each_ref().map(|node| {
        let file = format!("/ipfs/{}/a.txt?format=raw", node.publish_bytes("a.txt", b"by CID").unwrap());
        assert_eq!(get(node, SITE, "/.pop/ready").head.status, 200);
        [
            visit(node, SITE, &["/", "/", "/", "/", "/missing"]),
            visit(node, ZONE, &urls),
            visit(node, "127.0.0.1", &[&file, "/nothing"]),
        ]
    });
    assert_eq!(seen.map(|[site, _, cids]| [site[1], cids[1]]), [[5, 1]; 3]);
    for (node, [site, zone, cids]) in nodes.iter().zip(seen) {
        let all = sum([site, zone, cids]);
        wait_for_metrics(
            &admin_address(node),
            &[
                ("pop_gateway_requests_total{", all[0]),
                ("pop_gateway_cache_total{result=\"hit", all[1]),
                ("pop_gateway_sent_bytes_total ", all[2]),
                ("pop_website_requests_total{", site[0] + zone[0]),
                ("pop_website_hits_total{", site[1] + zone[1]),
                ("pop_website_saved_bytes_total{", site[3] + zone[3]),
                ("pop_zone_hits_total{", zone[1]),
            ],
        );
        for (line, pointer, expected) in [
            ("stats", "/gateway", all),
            ("stats", "/zones", zone),
            ("history", "/total/gateway", all),
            ("history", "/total/zones", zone),
            ("zone list", "/0", zone),
            ("site list", "/0/counts", site),
            ("websites", "/total", sum([site, zone])),
        ] {
            assert_cache(call(node, line).pointer(pointer).unwrap(), expected);
        }
        assert_eq!(
            format!("{:.4}", call(node, "overview")["hit_ratio"].as_f64().unwrap()),
            format!("0.{:04}", all[1] * 10_000 / all[0])
        );
    }
    // Six URLs come from the origin once, and the cart each time. Three requests are for nothing.
    let cluster = call(&nodes[0], "cluster");
    assert_eq!(
        (asked.load(Ordering::SeqCst), &cluster["total"]["from_outside"], &cluster["total"]["requests"]),
        (9, &json!(9), &json!(51))
    );
    assert_eq!(cluster["hit_ratio"], json!(f64::from(39 * 10_000 / 51) / 10_000.0));

    nodes[0].stop().unwrap();
    nodes[0].start_daemon().unwrap();
    nodes.iter().for_each(|node| wait_for_members(node, 3));
    assert_sums(&nodes[0], seen);
}

/// Compares the statistics that outlast a restart with what the clients of the three members have seen.
fn assert_sums(node: &Node, seen: [[Seen; 3]; 3]) {
    assert_cache(&call(node, "history")["total"]["gateway"], sum(seen[0]));
    assert_eq!(counts(&call(node, &format!("websites {ZONE} --since 365d"))["total"]), seen[0][1]);
    let (zone, site) = (
        call(node, &format!("websites {ZONE} --cluster")),
        call(node, &format!("websites {SITE} --cluster")),
    );
    let (served, fetched) = (sum(seen.map(|seen| seen[1]))[2], 6 * 200 + 3 * 700);
    assert_eq!(counts(&zone["total"]), [30, 21, served, served - fetched], "{zone}");
    assert_eq!((&zone["total"]["origin_requests"], &zone["total"]["fetched"]), (&json!(9), &json!(fetched)));
    assert_eq!(zone["top"]["requests"][0], json!({ "path": "/0", "count": 12 }));
    let misses = zone["top"]["misses"].as_array().unwrap().iter().map(|path| path["count"].as_u64().unwrap());
    assert_eq!(misses.sum::<u64>(), 9);
    let cookie =
        zone["top"]["causes"].as_array().unwrap().iter().find(|cause| cause["cause"] == "cookie").unwrap();
    assert!(cookie["advice"].as_str().unwrap().starts_with("33 % of the misses have a cookie"), "{zone}");
    assert_eq!(cookie["command"], Value::Null, "one visitor shows nothing about the others");
    assert_eq!(counts(&site["total"]), sum(seen.map(|seen| seen[0])));
    assert_eq!(
        (&site["total"]["status_4xx"], &site["top"]["errors"]),
        (&json!(3), &json!([{ "path": "404 /missing", "count": 3 }]))
    );
    assert_eq!(counts(&call(node, &format!("websites {SITE} --place us"))["total"]), seen[1][0]);
    let login = Login::new(&call(node, "dashboard")["url"]);
    for (page, label, expected) in [
        ("overview", "<dt>Requests<", 45),
        ("overview&scope=node", "<dt>Saved<", seen[0][0][3] + seen[0][1][3]),
        ("overview&site=zone.example", "<dt>Served<", served),
        ("overview&site=zone.example", "<dt>Asked<", 9),
        ("overview&site=site.example&scope=in-DE", "<dt>4xx<", 2),
        ("content", ">site.example<", 15),
        ("network", "id=\"place-US\"", 15),
    ] {
        assert_eq!(login.number_after(page, label), Some(expected.to_string()), "{label} on {page}");
    }
}

#[test]
fn a_single_web_server_is_healthy_with_one_broken_url() {
    let (node, (origin, _)) = (
        Node::start(&["--gateway-listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]).unwrap(),
        start_origin(),
    );
    node.call(&["zone", "add", ZONE, "--origin", &origin.url()]).unwrap();
    let problems = || {
        let all = call(&node, "doctor")["findings"].as_array().unwrap().clone();
        let of_job = |finding: &Value| {
            finding["status"] != "ok" && !["disk", "files"].map(Value::from).contains(&finding["check"])
        };
        all.into_iter()
            .filter(of_job)
            .map(|finding| finding["message"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(problems(), [""; 0]);
    visit(&node, ZONE, &["/broken"; 12]);
    assert_eq!(problems(), [""; 0]);
    let events = call(&node, "events");
    assert!(events.as_array().unwrap().iter().any(|event| event["count"] == 12), "{events}");
    wait_for_metrics(&admin_address(&node), &[("pop_problem{kind=\"origin\"", 0), ("pop_needs_peers ", 0)]);
    visit(&node, ZONE, &["/cart/a"]);
    assert_eq!(problems(), [""; 0]);
    node.call(&["zone", "rule", "add", ZONE, "/cart/*", "--ignore-cookies", "--ttl", "1h"]).unwrap();
    let advice = call(&node, &format!("websites {ZONE}"))["top"]["causes"][1].to_string();
    assert!(advice.contains("The zone has such a rule now") && !advice.contains("command"), "{advice}");
    // The totals keep a zone that is removed.
    node.call(&["zone", "rm", ZONE]).unwrap();
    assert_eq!(call(&node, "stats")["zones"]["requests"], 13);
}

#[test]
fn the_advice_has_a_rule_only_for_static_files_that_are_the_same_with_and_without_cookies() {
    let origin = HttpServer::start(|request| {
        let user = request.head.header("cookie").filter(|_| request.path().ends_with("/account"));
        Reply { body: format!("page of {}", user.unwrap_or("u=0")).into(), ..Reply::status(200) }
    });
    let (node, origin) = (Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap(), origin.unwrap());
    let cookies = ["cookie: u=1\r\n", "cookie: u=2\r\n", ""];
    for (zone, paths, visitors, expected) in [
        ("a.example", &["/account"][..], 3, "the responses for /account differ"),
        ("b.example", &["/shop/list", "/shop/account"], 3, "the responses for /shop/* differ"),
        ("c.example", &["/app.css"], 2, "has not seen that yet"),
        ("d.example", &["/app.css"], 3, "pop zone rule add d.example '/app.css' --ignore-cookies --ttl 1h"),
        ("e.example", &["/app/about", "/app/terms"], 3, "/app/* may depend on a login"),
    ] {
        node.call(&["zone", "add", zone, "--origin", &origin.url()]).unwrap();
        for (path, cookie) in
            paths.iter().flat_map(|path| cookies[..visitors].iter().map(move |own| (path, own)))
        {
            get_with(&node, zone, path, cookie);
        }
        let causes = call(&node, &format!("websites {zone}"))["top"]["causes"].to_string();
        assert!(causes.contains(expected), "{causes}");
        assert_eq!(causes.contains("rule add"), zone == "d.example", "{causes}");
    }
}

#[test]
fn a_killed_member_is_a_finding_an_event_and_a_row_with_its_last_time() {
    let mut node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let mut member = join(&node, "gone", &[]);
    wait_for_members(&node, 2);
    member.kill();
    let is_event = || call(&node, "events").to_string().contains("is not connected (member \\\"gone\\\")");
    wait_for("the event", TIMEOUT, || Ok(is_event().then_some(()))).unwrap();
    node.stop().unwrap();
    node.start_daemon().unwrap();
    assert!(call(&node, "doctor").to_string().contains("the member gone is not connected"));
    assert_eq!(call(&node, "websites --cluster")["missing"], json!(["gone"]));
    let page = Login::new(&call(&node, "dashboard")["url"]).send("GET /view?page=network").text();
    assert!(page.contains("1 of 2 nodes") && page.contains("last seen "), "{page}");
}

#[test]
fn logs_shows_the_log_and_follows_the_requests_that_match() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", "--log-level", "info"]).unwrap();
    deploy(&node, SITE, "a page");
    let lines = call(&node, "logs -n 2")["lines"].clone();
    assert!(
        lines.as_array().unwrap().len() == 2 && node.log().contains(lines[0].as_str().unwrap()),
        "{lines}"
    );
    assert_eq!(call(&node, "logs --requests --status 6xx")["error"]["hint"], "write it like 404 or 5xx");
    let mut command =
        node.command(&["logs", "--requests", "--host", "Site.Example", "--status", "4xx", "--cache", "hit"]);
    let mut follower = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let [mut note, mut line] = [const { String::new() }; 2];
    BufReader::new(follower.stderr.take().unwrap()).read_line(&mut note).unwrap();
    for (host, path) in [(SITE, "/"), ("127.0.0.1", "/nothing"), ("site.example:80", "/missing?a=1")] {
        get(&node, host, path);
    }
    BufReader::new(follower.stdout.take().unwrap()).read_line(&mut line).unwrap();
    follower.kill().and_then(|()| follower.wait()).unwrap();
    assert!(
        line.contains(" 404 hit ") && line.ends_with("127.0.0.1  GET site.example:80/missing?a=1\n"),
        "{note}{line}"
    );
}

#[test]
fn a_cut_upload_is_no_fault_of_the_origin_and_all_members_know_its_holder_and_its_problem() {
    use std::io::Write;
    let flags = ["--gateway-listen", "127.0.0.1:0"];
    let server = Node::start(&flags).unwrap();
    let (uploading, has_ended) = std::sync::mpsc::channel::<()>();
    let origin = HttpServer::start(move |request| {
        // This server does not wait for chunks, so its response could overtake the refusal.
        if request.method() == "POST" {
            let _ = has_ended.recv_timeout(TIMEOUT);
        }
        Reply::ok(b"page".to_vec())
    });
    let origin = origin.unwrap();
    let holder = join(&server, "home", &flags);
    wait_for_members(&server, 2);
    holder.call(&["zone", "add", ZONE, "--origin", &origin.url(), "--cluster"]).unwrap();
    for node in [&server, &holder] {
        let mut stream = std::net::TcpStream::connect(node.gateway().unwrap()).unwrap();
        write!(
            stream,
            "POST / HTTP/1.1\r\nHost: {ZONE}\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\ncut\r\n"
        )
        .unwrap();
        let status = BufReader::new(stream).lines().next().unwrap().unwrap();
        assert_eq!(status, "HTTP/1.1 400 Bad Request");
    }
    drop(uploading);
    get_with(&server, ZONE, "/app.css", "cookie: a=b\r\n");
    get_with(&server, ZONE, "/app.css", "");
    let report = || call(&server, &format!("websites {ZONE} --cluster"));
    assert_eq!(report()["total"]["origin_errors"], 0);
    assert!(report()["top"]["causes"].to_string().contains("On home, which holds the zone"), "{}", report());
    drop(origin);
    visit(&holder, ZONE, &["/broken"]);
    assert_eq!(report()["websites"][0]["problem"], "origin");
}

#[test]
fn a_holder_that_is_back_is_no_problem_without_a_further_request() {
    let (server, (origin, _)) = (Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap(), start_origin());
    let mut holder = join(&server, "home", &[]);
    wait_for_members(&server, 2);
    holder.call(&["zone", "add", ZONE, "--origin", &origin.url(), "--cluster"]).unwrap();
    holder.stop().unwrap();
    let is_reported = || call(&server, "zone list").to_string().contains("is not connected");
    wait_for("the error", TIMEOUT, || {
        Ok((get(&server, ZONE, "/a").head.status == 502 && is_reported()).then_some(()))
    })
    .unwrap();
    holder.start_daemon().unwrap();
    wait_for("its end", TIMEOUT, || Ok((!is_reported()).then_some(()))).unwrap();
    assert_eq!(call(&server, "websites")["websites"][0]["problem"], Value::Null);
}

#[test]
fn an_alias_has_the_statistics_of_its_site_or_zone() {
    let (node, (origin, _)) = (Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap(), start_origin());
    call(&node, &format!("zone add {ZONE} --origin {} --alias a.example", origin.url()));
    std::fs::create_dir(node.file("dist")).unwrap();
    std::fs::write(node.file("dist/index.html"), "site").unwrap();
    call(&node, "site deploy site.example dist");
    call(&node, "site alias site.example b.example");
    for (alias, name) in [("A.example", ZONE), ("b.example", "site.example")] {
        assert_eq!(call(&node, &format!("websites {alias}"))["websites"][0]["name"], name);
    }
}
