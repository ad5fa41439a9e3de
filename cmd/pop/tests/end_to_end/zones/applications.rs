//! What an application gets besides its own pages: redirects, maintenance, an error page, and a purge after an upgrade.

use std::sync::atomic::{AtomicUsize, Ordering};

use pop_testkit::http::HttpResponse;
use pop_testkit::{HttpServer, Node, Reply, http, wait_for};

use crate::daemon::TIMEOUT;
use crate::members::{deploy, join};

const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];
const BROWSER: &str = "Accept: text/html\r\n";

fn get(node: &Node, host: &str, path: &str, lines: &str) -> HttpResponse {
    http::send_to_host(node.gateway().unwrap(), host, path, lines).unwrap().read_response().unwrap()
}

/// Starts an origin whose cacheable responses are their own numbers.
fn counting_origin() -> HttpServer {
    let count = AtomicUsize::new(0);
    let answer = move |_: &_| Reply {
        headers: "Cache-Control: public, max-age=3600\r\n".to_owned(),
        ..Reply::ok(count.fetch_add(1, Ordering::Relaxed).to_string().into_bytes())
    };
    HttpServer::start(answer).unwrap()
}

#[test]
fn redirects_come_before_the_cache_and_one_without_effect_is_refused() {
    let origin = counting_origin();
    let node = Node::start(&GATEWAY).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--app"]).unwrap();
    assert_eq!(get(&node, "a.test", "/", "").head.status, 200);
    let add = |rule: &str| node.call(&["zone", "add", "a.test", "--redirect", rule]);
    for rule in ["/ /admin/ 302", "/old/* /:splat", "/docs https://docs.test/ 308"] {
        add(rule).unwrap();
    }
    for (path, status, location) in [
        ("/", 302, Some("/admin/")),
        ("/old/a/b?c=d", 301, Some("/a/b?c=d")),
        ("/docs", 308, Some("https://docs.test/")),
        ("/admin/", 200, None),
    ] {
        let head = get(&node, "a.test", path, "").head;
        assert_eq!((head.status, head.header("location")), (status, location), "{path}");
    }
    let leaves_host = get(&node, "a.test", "/old//other.test", "").head;
    assert!(!leaves_host.header("location").is_some_and(|location| location.starts_with("//")));
    for rule in ["/a", "/a /b 200", "/old/x /y", "https://b.test/* /a", "/a /b\n/c /d"] {
        assert_eq!(add(rule).unwrap_err().code, Some(2), "{rule}");
    }
    node.call(&["zone", "add", "a.test", "--alias", "*.c.test", "--redirect", "http://old.c.test/* /new/"])
        .unwrap();
    assert_eq!(["old.c.test", "x.c.test"].map(|host| get(&node, host, "/a", "").head.status), [301, 200]);
    node.call(&["zone", "add", "a.test", "--unset", "redirect"]).unwrap();
    assert_eq!(get(&node, "a.test", "/", "").head.status, 200);
}

#[test]
fn browsers_get_the_own_page_in_maintenance_and_while_the_home_is_off() {
    let origin = counting_origin();
    let server = Node::start(&GATEWAY).unwrap();
    let mut home = join(&server, "home", &[]);
    home.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--app", "--cluster"]).unwrap();
    let stored = get(&server, "a.test", "/", "").text();
    let wait_for_page = |path: &str, text: &str| {
        let page =
            || Ok(Some(get(&server, "a.test", path, BROWSER)).filter(|page| page.text().contains(text)));
        wait_for(text, TIMEOUT, page).unwrap().head
    };
    home.call(&["zone", "add", "a.test", "--maintenance"]).unwrap();
    assert_eq!(wait_for_page("/", "maintenance").header("retry-after"), Some("300"));

    deploy(&server, "down.test", "back soon");
    home.call(&["zone", "add", "a.test", "--error-page", "down.test"]).unwrap();
    let head = wait_for_page("/", "back soon");
    assert_eq!((head.status, head.header("cache-control")), (503, Some("no-store")));
    assert!(get(&server, "a.test", "/", "").text().contains("maintenance"));
    server.call(&["access", "add", "down.test", "/*", "--login"]).unwrap();
    assert!(!get(&server, "a.test", "/", BROWSER).text().contains("back soon"));
    server.call(&["access", "rm", "down.test", "/*", "--login"]).unwrap();
    server.call(&["host", "rename", "down.test", "off.test"]).unwrap();

    home.call(&["zone", "add", "a.test", "--unset", "maintenance"]).unwrap();
    let is_back = || Ok((get(&server, "a.test", "/", "").text() == stored).then_some(()));
    wait_for("the stored page", TIMEOUT, is_back).unwrap();
    home.stop().unwrap();
    assert!((502..=504).contains(&wait_for_page("/other", "back soon").status));
}

#[test]
fn maintenance_at_one_holder_applies_at_all_members() {
    let origin = counting_origin();
    let first = Node::start(&GATEWAY).unwrap();
    let second = join(&first, "second", &GATEWAY);
    for node in [&first, &second] {
        node.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--app", "--cluster"]).unwrap();
    }
    for holder in [&first, &second] {
        for (flag, status) in [("--maintenance", 503), ("--unset=maintenance", 200)] {
            holder.call(&["zone", "add", "a.test", flag]).unwrap();
            let statuses = || [&first, &second].map(|node| get(node, "a.test", "/", "").head.status);
            wait_for(flag, TIMEOUT, || Ok((statuses() == [status; 2]).then_some(()))).unwrap();
        }
    }
}

#[test]
fn a_repeated_serve_purges_once_the_application_answers() {
    let origin = counting_origin();
    let url = origin.url();
    let node = Node::start(&GATEWAY).unwrap();
    let serve = |options: &[&str]| node.call(&[&["serve", "a.localhost", &url], options].concat());
    let page = || get(&node, "a.localhost", "/app.js", "").text();
    serve(&[]).unwrap();
    let old = page();
    assert_eq!(page(), old);
    serve(&[]).unwrap();
    let new = page();
    assert_ne!(new, old);
    assert!(serve(&["--maintenance"]).unwrap_err().json.to_string().contains("is in maintenance"));
    drop(origin);
    let error = serve(&["--unset=maintenance", "--redirect", "/ /admin/ 302"]).unwrap_err();
    assert!(error.json.to_string().contains("does not answer"), "{error}");
    assert_eq!(page(), new);
}
