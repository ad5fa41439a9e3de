//! Stored content, the admin listener, and errors in the settings.

use std::collections::HashSet;
use std::fs;

use pop_testkit::{Node, http, random_bytes, wait_for};

use super::{get, send};
use crate::daemon::TIMEOUT;
use crate::testdata;

#[test]
fn stored_content_is_served_and_its_uses_are_counted() {
    let pop = Node::start(&["--gateway-listen", "127.0.0.2:0"]).unwrap();
    let root = pop.publish_bytes("film.bin", &random_bytes(3 << 20, 1)).unwrap();
    assert!(get(&pop, &format!("/ipfs/{root}/film.bin")).expect_ok() == random_bytes(3 << 20, 1));
    let list = wait_for("statistics of the root", TIMEOUT, || {
        let list = pop.call(&["list"])?;
        let is_counted = list[0]["served"].as_u64().is_some_and(|served| served >= 3 << 20);
        Ok(is_counted.then_some(list))
    });
    assert_eq!(list.unwrap()[0]["frequency"], 1);
    // Removed content is not served from a cache.
    pop.call(&["rm", &root]).unwrap();
    assert_eq!(get(&pop, &format!("/ipfs/{root}/film.bin")).head.status, 404);
}

#[test]
fn all_clients_get_the_price_of_sold_content() {
    let flags = ["--gateway-listen", "127.0.0.2:0", "--price", "1 FIL/GiB"];
    let pop = Node::start(&flags).unwrap();
    let root = pop.publish_bytes("film.bin", &random_bytes(1 << 20, 2)).unwrap();
    let target = format!("/ipfs/{root}/film.bin");
    crate::members::deploy(&pop, "a.example", "page");
    assert_eq!(crate::access::status(&pop, "a.example/", &[]), 200);
    assert!(crate::alerts::doctor(&pop).contains("content by CID gets 402"));
    let response = get(&pop, &target);
    assert_eq!(response.head.status, 402, "{}", response.text());
    let offer = response.json().unwrap();
    assert_eq!(
        (&offer["root"], &offer["payee"]),
        (&root.into(), &pop.wallet_address().unwrap().into()),
        "{offer}"
    );
    assert_eq!(offer["price_atto_per_gib"], "1000000000000000000", "{offer}");
    assert!(offer["size"].as_u64().unwrap() > 1 << 20, "{offer}");
    assert_eq!(offer["providers"][0], pop.address().unwrap().as_str(), "{offer}");
}

#[test]
fn forwarded_headers_count_only_from_a_named_proxy() {
    let pop = Node::start(&crate::members::GATEWAY).unwrap();
    crate::members::deploy(&pop, "a.example", "page");
    crate::members::deploy(&pop, "a.localhost", "page");
    pop.call(&["access", "add", "a.example", "/*", "--allow", "192.0.2.0/24"]).unwrap();
    let status = |url| crate::access::status(&pop, url, &["x-forwarded-for: 192.0.2.1"]);
    let step = "config add gateway_proxies 127.0.0.1";
    assert!(!crate::alerts::doctor(&pop).contains(step));
    assert_eq!([status("a.example/"), status("a.localhost/")], [403, 403]);
    assert!(crate::alerts::doctor(&pop).contains(step));
    pop.call(&Vec::from_iter(step.split(' '))).unwrap();
    assert_eq!([status("a.example/"), status("a.localhost/")], [200, 403]);
    assert_eq!(crate::access::status(&pop, "a.localhost/", &[]), 200);
    assert!(!crate::alerts::doctor(&pop).contains(step));
}

#[test]
fn doctor_advises_no_trust_in_a_proxy_that_names_no_client() {
    let pop = Node::start(&crate::members::GATEWAY).unwrap();
    for header in ["x-real-ip: 192.0.2.1", "x-forwarded-for: 192.0.2.2"] {
        crate::access::status(&pop, "a.example/", &[header]);
    }
    let report = crate::alerts::doctor(&pop);
    assert!(
        report.contains("let the proxy set") && !report.contains("config add gateway_proxies"),
        "{report}"
    );
    pop.call(&["config", "add", "gateway_proxies", "127.0.0.1"]).unwrap();
    let checked = pop.command(&["doctor"]).output().unwrap();
    assert!(
        !checked.status.success() && String::from_utf8_lossy(&checked.stdout).contains("let the proxy set")
    );
}

#[test]
fn commit_returns_a_working_url_for_a_website() {
    let pop = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    let site = pop.file("site");
    fs::create_dir(&site).unwrap();
    fs::write(site.join("index.html"), "<p>hello").unwrap();
    pop.call(&["put", "site"]).unwrap();
    let committed = pop.call(&["commit", "--cache-rf", "0"]).unwrap();
    let host = committed["website"].as_str().and_then(|url| url.strip_prefix("http://")?.strip_suffix('/'));
    let (name, port) = host.unwrap_or_else(|| panic!("{committed}")).rsplit_once(':').unwrap();
    assert!(name.ends_with(".ipfs.localhost"), "{committed}");
    // Not every resolver knows subdomains of localhost, so the request names it in a header.
    let forwarded = format!("X-Forwarded-Host: {name}:{port}\r\n");
    assert_eq!(send(&pop, "/", &forwarded).read_response().unwrap().expect_ok(), b"<p>hello");
    let ping = pop.call(&["ping"]).unwrap();
    assert_eq!(ping["gateway"], format!("http://localhost:{port}"), "{ping}");
}

#[test]
fn public_gateway_says_why_it_serves_no_pages() {
    let pop = Node::start(&["--gateway-listen", "0.0.0.0:0"]).unwrap();
    let ping = pop.call(&["ping"]).unwrap();
    assert!(
        ping["gateway_note"].as_str().is_some_and(|note| note.contains("--gateway-serve full")),
        "{ping}"
    );
    let page = send(&pop, "/", "Accept: text/html\r\n").read_response().unwrap().expect_ok();
    assert!(String::from_utf8(page).unwrap().contains("--gateway-serve full"));
    let index = pop.file("index.html");
    fs::write(&index, "<p>hello").unwrap();
    pop.call(&["put", "index.html"]).unwrap();
    let committed = pop.call(&["commit", "--cache-rf", "0"]).unwrap();
    assert_eq!(
        (committed.get("website"), &committed["warnings"][0]),
        (None, &ping["gateway_note"]),
        "{committed}"
    );
}

/// Returns a field of the daemon's log, which contains the addresses of all listeners.
pub(super) fn logged(pop: &Node, field: &str) -> String {
    let log = pop.log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut found = lines.filter_map(|line| Some(line[field].as_str()?.to_owned()));
    found.next_back().unwrap_or_else(|| panic!("no {field} in {log}"))
}

/// Returns the value of a metric in the text format of Prometheus.
fn metric(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.parse().ok()
}

#[test]
fn admin_listener_serves_health_and_metrics() {
    let pop = Node::start(&["--gateway-listen", "127.0.0.2:0", "--admin-listen", "127.0.0.3:0"]).unwrap();
    let root = pop.publish_bytes("film.bin", &random_bytes(1 << 20, 3)).unwrap();
    get(&pop, &format!("/ipfs/{root}/film.bin")).expect_ok();
    let admin = logged(&pop, "admin");
    assert_eq!(http::get(&admin, "/readyz").unwrap().expect_ok(), b"ready\n");
    assert_eq!(http::get(&admin, "/livez").unwrap().expect_ok(), b"alive\n");
    let metrics = wait_for("metrics of the root", TIMEOUT, || {
        let metrics = http::get(&admin, "/metrics")?.text();
        Ok((metric(&metrics, "pop_store_pinned_roots") == Some(1.0)).then_some(metrics))
    })
    .unwrap();
    assert!(metric(&metrics, "pop_store_used_bytes") > Some(1_048_576.0), "{metrics}");
    assert_eq!(metric(&metrics, "pop_unpaid_bytes"), Some(0.0), "{metrics}");
    assert!(metrics.contains("gateway"), "{metrics}");
    // The gateway serves none of this, and neither of them serves the control API.
    for path in ["/metrics", "/readyz", "/api", "/rpc"] {
        assert!(get(&pop, path).head.status >= 400, "{path}");
    }
    assert!(http::get(&admin, &format!("/ipfs/{root}/film.bin")).unwrap().head.status == 404);
}

#[test]
fn load_balancer_has_time_to_notice_that_a_node_stops() {
    let listen = ["--gateway-listen", "127.0.0.2:0", "--admin-listen", "127.0.0.3:0"];
    let mut pop = Node::start(&[&listen[..], &["--shutdown-delay", "1h"]].concat()).unwrap();
    let root = pop.publish_bytes("film.bin", b"content").unwrap();
    let (admin, gateway) = (logged(&pop, "admin"), pop.gateway().unwrap());
    assert_eq!(http::get(&admin, "/startupz").unwrap().expect_ok(), b"started\n");
    let stopping = pop.call(&["off", "--drain", "5m", "--no-wait"]).unwrap();
    assert_eq!(stopping, serde_json::json!({"stopped": false, "drain": "65m"}));
    wait_for("failing readiness", TIMEOUT, || {
        Ok((http::get(&admin, "/readyz")?.head.status == 503).then_some(()))
    })
    .unwrap();
    let target = format!("/ipfs/{root}/film.bin");
    assert_eq!(http::get(gateway, &target).unwrap().expect_ok(), b"content");
    pop.kill();
}

/// Alerts and dashboards depend on these names. `POP_BLESS=1` updates the golden file.
#[test]
fn names_of_metrics_are_stable_and_match_the_alerts_and_the_dashboard() {
    let folder = tempfile::tempdir().unwrap();
    let backing_store = folder.path().to_str().unwrap();
    let listen = ["--gateway-listen", "127.0.0.2:0", "--admin-listen", "127.0.0.3:0"];
    let certificate = tempfile::NamedTempFile::new().unwrap();
    let https = super::certificates::certificate_flags(certificate.path(), 2200);
    let pop = Node::start(&[&listen[..], &https, &["--backing-store", backing_store]].concat()).unwrap();
    let metrics = http::get(logged(&pop, "admin"), "/metrics").unwrap().text();
    let mut described: Vec<&str> = metrics.lines().filter(|line| line.starts_with("# ")).collect();
    described.dedup();
    let golden = testdata("metrics.txt");
    if std::env::var_os("POP_BLESS").is_some() {
        fs::write(&golden, described.join("\n") + "\n").unwrap();
    }
    let expected = fs::read_to_string(&golden).unwrap_or_default();
    assert_eq!(described, expected.lines().collect::<Vec<_>>(), "update it with POP_BLESS=1");
    let samples: HashSet<&str> = metrics.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
    for file in ["alerts.yml", "dashboard.json"] {
        let text = fs::read_to_string(testdata(&format!("../infra/monitoring/{file}"))).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        // These have series only for a problem or a website, which the tests of websites have.
        let elsewhere = ["pop_problem", "pop_website_requests_total", "pop_website_hits_total"];
        for name in words.filter(|word| word.starts_with("pop_") && !elsewhere.contains(word)) {
            assert!(samples.contains(name), "{file} uses {name}, which is not in /metrics");
        }
    }
}

#[test]
fn contradicting_settings_are_refused_with_their_names() {
    let pop = Node::new(&[]).unwrap();
    let result = pop.call(&["start", "--domains", "pop.example"]).unwrap_err().assert_code(2);
    assert_eq!(result, "domains requires gateway_listen");
    let result = pop.call(&["start", "--gateway-listen", "127.0.0.2:0", "--gateway-deny-file", "none"]);
    assert!(result.unwrap_err().assert_code(2).contains("gateway_deny_file"));
    let list = pop.file("list");
    fs::write(&list, "no CID\n").unwrap();
    let deny = ["--gateway-deny-file", list.to_str().unwrap()];
    let result = pop.call(&[&["start", "--gateway-listen", "127.0.0.2:0"], &deny[..]].concat());
    assert!(result.unwrap_err().assert_code(2).contains("line 1 of the list"));
}
