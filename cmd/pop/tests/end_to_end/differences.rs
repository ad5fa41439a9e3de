//! Returning visitors get the differences of scripts, and never anything of a file that is withdrawn or not for them.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use pop_testkit::{HttpServer, Node, Reply, ReturningVisitor, random_bytes, wait_for};

use crate::daemon::TIMEOUT;

const HOST: &str = "app.localhost";
const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];

/// Returns a script of which each version changes one line.
fn script(version: u8) -> Vec<u8> {
    let noise = random_bytes(100_000, 1);
    let line = |(number, bytes): (usize, &[u8])| {
        let changed = if number == 700 * usize::from(version) { version } else { 0 };
        format!("call({changed}, {bytes:?});\n")
    };
    noise.chunks(16).enumerate().map(line).collect::<String>().into_bytes()
}

fn url(version: u8) -> String {
    format!("/assets/index-Bx3a9_k{version}.js")
}

/// Deploys a version of the script, and returns the result.
fn deploy(node: &Node, version: u8, flags: &[&str]) -> serde_json::Value {
    let _ = fs::remove_dir_all(node.file("site/assets"));
    fs::create_dir_all(node.file("site/assets")).unwrap();
    fs::write(node.file("site/index.html"), "page").unwrap();
    fs::write(node.file("site/_headers"), "/assets/*\n  Cache-Control: public, max-age=3600\n").unwrap();
    fs::write(node.file(&format!("site{}", url(version))), script(version)).unwrap();
    node.call(&[&["site", "deploy", HOST, "site"], flags].concat()).unwrap()
}

/// Returns a node at version 2 of a site, and a visitor that has this version.
fn start_site() -> (Node, ReturningVisitor) {
    let node = Node::start(&GATEWAY).unwrap();
    let mut visitor = ReturningVisitor::new(&node.gateway().unwrap(), HOST);
    deploy(&node, 1, &[]);
    deploy(&node, 2, &[]);
    visitor.load(&url(2)).unwrap();
    assert_eq!(visitor.dictionaries.len(), 1);
    (node, visitor)
}

/// Returns a zone whose origin has all versions, the number of requests to that origin, and a visitor that has version 2.
fn start_zone(
    flags: &[&str],
    caching: &'static str,
) -> (Node, HttpServer, Arc<AtomicUsize>, ReturningVisitor) {
    let node = Node::start(&GATEWAY).unwrap();
    let count = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&count);
    let origin = HttpServer::start(move |request| {
        counted.fetch_add(1, Ordering::Relaxed);
        let Some(version) = (1..9).find(|version| request.path().starts_with(&url(*version))) else {
            return Reply::status(404);
        };
        let headers =
            format!("Content-Type: text/javascript\r\nCache-Control: {caching}\r\nETag: \"{version}\"\r\n");
        Reply { headers, ..Reply::ok(script(version)) }
    });
    let origin = origin.unwrap();
    node.call(&[&["zone", "add", HOST, "--origin", &origin.url()], flags].concat()).unwrap();
    let mut visitor = ReturningVisitor::new(&node.gateway().unwrap(), HOST);
    visitor.load(&url(2)).unwrap();
    (node, origin, count, visitor)
}

/// Loads a version with a copy of a visitor, checks its bytes, and returns whether it was a difference.
fn gets_difference(visitor: &ReturningVisitor, version: u8) -> bool {
    let loaded = visitor.clone().load(&url(version)).unwrap();
    assert!(loaded.head.status == 200 && loaded.data == script(version), "{}", loaded.head.text);
    loaded.is_difference()
}

/// A request waits only a second for a job, and a zone stores a body after it has sent it.
fn wait_for_difference(visitor: &ReturningVisitor, version: u8) {
    wait_for("a difference", TIMEOUT, || Ok(gets_difference(visitor, version).then_some(()))).unwrap();
}

#[test]
fn a_site_sends_differences_of_files_with_a_lifetime() {
    let (node, mut visitor) = start_site();
    let update = deploy(&node, 3, &[])["update"].clone();
    wait_for_difference(&visitor, 3);
    let whole = ReturningVisitor::new(&node.gateway().unwrap(), HOST).load(&url(3)).unwrap();
    let difference = visitor.load(&url(3)).unwrap();
    assert!(difference.sent * 100 < whole.sent, "{}", difference.sent);
    // The result does not wait for a busy machine.
    assert!(
        update.is_null() || (update["size"] == difference.sent && update["whole_size"] == whole.sent),
        "{update}"
    );
    assert_eq!(difference.head.header("cache-control"), Some("private, max-age=3600"));
    assert_eq!(difference.head.header("vary"), Some("Accept-Encoding, Available-Dictionary"));
    let tag = difference.head.header("etag").unwrap();
    assert_eq!(tag.strip_prefix("W/"), whole.head.header("etag"));
    for (header, status) in [
        (format!("If-None-Match: {tag}"), 304),
        ("Range: bytes=0-9".to_owned(), 206),
        ("Sec-Fetch-Site: cross-site".to_owned(), 200),
    ] {
        let mut other = ReturningVisitor::clone(&visitor);
        other.headers = format!("{header}\r\n");
        let loaded = other.load(&url(3)).unwrap();
        assert_eq!((loaded.head.status, loaded.is_difference()), (status, false), "{header}");
    }
    node.call(&["site", "rollback", HOST]).unwrap();
    wait_for_difference(&visitor, 2);
    let saved = || {
        Ok((node.call(&["websites"])?["total"]["difference_saved"].as_u64() > Some(100_000)).then_some(()))
    };
    wait_for("the saved bytes", TIMEOUT, saved).unwrap();
}

#[test]
fn a_site_uses_no_file_that_is_withdrawn_or_has_other_readers() {
    let old = url(2);
    let withdrawals: [&[&str]; 7] = [
        &["site", "rm", HOST, "--file", &old[1..]],
        &["site", "rm", HOST, "2"],
        &["site", "deploy", HOST, "site", "--no-fallback"],
        &["access", "add", HOST, &old, "--allow", "192.0.2.1"],
        &["config", "set", "differences", "off"],
        &["deny"],
        &["site", "deploy", HOST, "site"],
    ];
    for withdrawal in withdrawals {
        let (node, visitor) = start_site();
        deploy(&node, 3, &[]);
        wait_for_difference(&visitor, 3);
        if withdrawal == ["deny"] {
            node.call(&[
                "deny",
                &pop_dag::Block::of(pop_dag::Codec::Raw, script(2).into()).cid().to_string(),
            ])
            .unwrap();
        } else {
            fs::write(node.file("site/_redirects"), format!("{old} /index.html 410\n")).unwrap();
            node.call(withdrawal).unwrap();
        }
        assert!(!gets_difference(&visitor, 3), "{withdrawal:?}");
    }
}

#[test]
fn a_site_adds_no_lifetime_and_a_deploy_names_the_rule_that_gives_one() {
    let node = Node::start(&GATEWAY).unwrap();
    let mut visitor = ReturningVisitor::new(&node.gateway().unwrap(), HOST);
    let path = |name: u8| format!("/_astro/page.Bx3a9_k{name}.js");
    let deploy = |name: u8, version: u8, headers: &str| {
        let _ = fs::remove_dir_all(node.file("site"));
        fs::create_dir_all(node.file("site/_astro")).unwrap();
        fs::write(node.file(&format!("site{}", path(name))), script(version)).unwrap();
        fs::write(node.file("site/index.html"), "page").unwrap();
        fs::write(node.file("site/_headers"), headers).unwrap();
        let warnings = node.call(&["site", "deploy", HOST, "site"]).unwrap()["warnings"].to_string();
        warnings.contains("`/_astro/page.*.js`")
    };
    for (name, version, is_advised) in [(1, 1, false), (1, 2, false), (2, 3, true)] {
        assert_eq!(deploy(name, version, ""), is_advised, "{version}");
        let loaded = visitor.load(&path(name)).unwrap();
        let expected = [Some("public, max-age=0, must-revalidate"), Some("Accept-Encoding"), None];
        assert_eq!(
            ["cache-control", "vary", "use-as-dictionary"].map(|name| loaded.head.header(name)),
            expected
        );
        assert!(loaded.data == script(version));
    }
    assert!(!deploy(3, 3, "/_astro/*\n  Cache-Control: no-cache\n"));
    let advised = "/_astro/page.*.js\n  Cache-Control: max-age=31536000, immutable\n";
    assert!(!deploy(4, 4, advised));
    visitor.load(&path(4)).unwrap();
    deploy(5, 5, advised);
    wait_for("a difference", TIMEOUT, || Ok(visitor.clone().load(&path(5))?.is_difference().then_some(())))
        .unwrap();
}

#[test]
fn a_deploy_names_no_rule_that_would_cover_a_file_with_a_fixed_name() {
    let node = Node::start(&GATEWAY).unwrap();
    for (old, new, is_advised) in [
        ("main.Bx3a9_k1.js", "main.Bx3a9_k2.js main.css", true),
        ("main.Bx3a9_k1.js", "main.Bx3a9_k2.js main.config.js", false),
        ("main.Bx3a9_k1.js", "main.Bx3a9_k2.js main.d/a.js", false),
        ("lesson-chapter1.js", "lesson-chapter1.js lesson-chapter2.js", false),
    ] {
        let [_, warnings] = [old, new].map(|names| {
            let _ = fs::remove_dir_all(node.file("site"));
            for name in names.split(' ').chain(["index.html"]) {
                let file = node.file("site").join(name);
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, name.repeat(2000)).unwrap();
            }
            node.call(&["site", "deploy", HOST, "site"]).unwrap()["warnings"].to_string()
        });
        assert_eq!(warnings.contains("renamed files"), is_advised, "{new}: {warnings}");
    }
}

#[test]
fn the_only_user_of_an_application_gets_differences_of_confirmed_files() {
    let (_node, _origin, _, mut visitor) = start_zone(&["--compress", "--app"], "public, max-age=3600");
    visitor.headers = "Cookie: session=1\r\n".to_owned();
    // Each URL is new to the zone. On a busy machine, a request does not wait long enough.
    let mut number = 0;
    let load = || {
        number += 1;
        let loaded = visitor.clone().load(&format!("{}?{number}", url(3)))?;
        assert!(loaded.data == script(3), "{}", loaded.head.text);
        Ok(loaded.is_difference().then_some(()))
    };
    wait_for("a difference", TIMEOUT, load).unwrap();
}

#[test]
fn a_zone_sends_differences_until_the_old_file_is_purged() {
    let (node, _origin, requests, visitor) = start_zone(&["--compress"], "max-age=3600");
    let mut invented = visitor.clone();
    let before = requests.load(Ordering::Relaxed);
    wait_for_difference(&visitor, 3);
    for number in 0..50 {
        invented.dictionaries[0].data = vec![number];
        invented.dictionaries[0].id = format!("\"{}\"", url(if number % 2 == 0 { 2 } else { 5 }));
        assert!(!gets_difference(&invented, 3));
    }
    node.call(&["zone", "purge", HOST, &url(2)]).unwrap();
    assert!(!gets_difference(&visitor, 3));
    assert_eq!(requests.load(Ordering::Relaxed), before + 1);
    let missed =
        || Ok((node.call(&["websites"])?["total"]["dictionaries_missed"].as_u64() >= Some(51)).then_some(()));
    wait_for("the count", TIMEOUT, missed).unwrap();
}

#[test]
fn a_zone_uses_no_compressed_copy_of_a_denied_file() {
    let (node, _origin, requests, visitor) = start_zone(&["--compress"], "max-age=3600");
    wait_for_difference(&visitor, 3);
    node.call(&["deny", &pop_dag::Block::of(pop_dag::Codec::Raw, script(2).into()).cid().to_string()])
        .unwrap();
    assert!(!gets_difference(&visitor, 3));
    let before = requests.load(Ordering::Relaxed);
    for count in 1..3 {
        assert_eq!(visitor.clone().load(&url(2)).unwrap().head.status, 410);
        assert_eq!(requests.load(Ordering::Relaxed), before + count);
    }
}

#[test]
fn a_zone_offers_only_what_it_compresses_and_stores() {
    for (flags, caching, count) in [
        (&["--compress"][..], "max-age=60", 1),
        (&[], "max-age=60", 0),
        (&["--compress"], "private, max-age=60", 0),
        (&["--compress"], "max-age=60, no-transform", 0),
        (&["--compress"], "public, max-age=60\r\nVary: Origin", 1),
        (&["--compress"], "public, max-age=60\r\nVary: Cookie", 0),
        (&["--compress"], "public, max-age=60\r\nVary: Origin\r\nVary: X-User", 0),
    ] {
        assert_eq!(start_zone(flags, caching).3.dictionaries.len(), count, "{flags:?} {caching}");
    }
}

#[test]
#[ignore = "needs Chromium, Node.js, and playwright-core and axe-core in POP_BROWSER_MODULES"]
fn chromium_decodes_each_difference() {
    let node = Node::start(&GATEWAY).unwrap();
    let mut script = Command::new("node");
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/dashboard/differences.mjs"));
    let output =
        script.arg(env!("CARGO_BIN_EXE_pop")).arg(node.repo()).current_dir(node.file("")).output().unwrap();
    let [steps, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{steps}{error}{}", node.log_tail());
}

#[test]
#[ignore = "takes a minute"]
fn ten_thousand_invented_hashes_cause_no_difference_and_no_request_at_the_origin() {
    let (node, _origin, requests, visitor) = start_zone(&["--compress"], "max-age=3600");
    assert!(!visitor.clone().load(&url(3)).unwrap().data.is_empty());
    let before = requests.load(Ordering::Relaxed);
    let gateway = node.gateway().unwrap();
    for number in 0..10_000 {
        let id = url(if number % 2 == 0 { 2 } else { 5 });
        let hash = format!("{number:A>42}A=");
        let headers = format!(
            "Accept-Encoding: gzip, br, dcb\r\nAvailable-Dictionary: :{hash}:\r\nDictionary-ID: \"{id}\"\r\n"
        );
        let sent = pop_testkit::http::send_to_host(gateway, HOST, &url(3), &headers).unwrap();
        assert_eq!(sent.read_response().unwrap().head.header("content-encoding"), Some("br"));
    }
    assert_eq!(requests.load(Ordering::Relaxed), before);
    let missed = || {
        Ok((node.call(&["websites"])?["total"]["dictionaries_missed"].as_u64() >= Some(10_000)).then_some(()))
    };
    wait_for("the count", TIMEOUT, missed).unwrap();
}
