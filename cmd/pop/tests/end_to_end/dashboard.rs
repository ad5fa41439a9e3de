//! The dashboard of real nodes: its links, its numbers, and a session in a browser.

mod console;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use pop_testkit::http::HttpResponse;
use pop_testkit::{HttpServer, Node, Reply, http, random_bytes, wait_for};
use serde_json::Value;

use crate::MIB;
use crate::daemon::TIMEOUT;

const SELLER: [&str; 4] = ["--price", "0.01 FIL/GiB", "--chain-listen", "127.0.0.1:0"];

/// A login to a dashboard.
pub(crate) struct Login {
    address: String,
    secret: String,
}

impl Login {
    pub(crate) fn new(link: &Value) -> Self {
        let (address, code) =
            link.as_str().unwrap().strip_prefix("http://").unwrap().split_once("/#code=").unwrap();
        let mut login = Self { address: address.to_owned(), secret: code.to_owned() };
        login.secret = String::from_utf8(login.send("POST /login").expect_ok()).unwrap();
        login
    }

    pub(crate) fn send(&self, line: &str) -> HttpResponse {
        self.send_body(line, b"")
    }

    pub(crate) fn send_body(&self, line: &str, body: &[u8]) -> HttpResponse {
        let Self { address, secret } = self;
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let headers =
            format!("Host: {address}\r\nOrigin: http://{address}\r\nAuthorization: Bearer {secret}");
        let head = format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        HttpResponse::parse(&bytes, false).unwrap()
    }

    /// Returns the exact number that follows a text on a page.
    pub(crate) fn number_after(&self, page: &str, text: &str) -> Option<String> {
        let html = self.send(&format!("GET /view?page={page}&period=Month")).text();
        Some(html.split_once(text)?.1.split_once("<data value=\"")?.1.split_once('"')?.0.to_owned())
    }
}

#[test]
fn numbers_equal_those_of_the_commands() {
    let seller = Node::start(&SELLER).unwrap();
    let buyer = Node::join(&seller, &["--max-price", "0.02 FIL/GiB"]).unwrap();
    seller.fund(&buyer, "10 FIL").unwrap();
    buyer.wait_for_peer(&seller).unwrap();
    let root = seller.publish_bytes("film.bin", &random_bytes(2 * MIB, 71)).unwrap();
    buyer.call(&["get", &root, "--keep-only"]).unwrap();
    let login = Login::new(&seller.call(&["dashboard"]).unwrap()["url"]);
    for (page, label, command, pointer) in [
        ("overview", ">Sent<", "history --since 30d", "/total/sent"),
        ("overview", ">Earned<", "history --since 30d", "/total/earned_atto"),
        ("overview", ">Used now<", "store", "/used"),
        ("overview", ">All time: ", "overview", "/earned_atto"),
        ("content", ">film.bin<", "list", "/0/size"),
        ("money", ">Earned<", "pay earnings", "/totals/0/total_atto"),
        ("money", ">film.bin<", "list", "/0/revenue_atto"),
    ] {
        // The counters may change between the two reads.
        let equal = wait_for(&format!("{label} on {page} to equal {command}"), TIMEOUT, || {
            let result = seller.call(&command.split(' ').collect::<Vec<_>>())?;
            let expected = result.pointer(pointer).unwrap().to_string().replace('"', "");
            Ok(login.number_after(page, label).filter(|shown| *shown == expected && shown != "0"))
        });
        equal.unwrap();
    }
}

#[test]
fn the_command_creates_read_only_logins_and_ends_all() {
    let node = Node::start(&["--dashboard-listen", "127.0.0.1:0"]).unwrap();
    let remove = format!("POST /remove?root={}", node.publish_bytes("a.txt", b"a").unwrap());
    let viewer = Login::new(&node.call(&["dashboard", "--read-only"]).unwrap()["url"]);
    let owner = Login::new(&node.call(&["dashboard"]).unwrap()["url"]);
    assert_eq!(viewer.send(&remove).text(), "this login is read-only");
    owner.send(&remove).expect_ok();
    assert_eq!(node.call(&["list"]).unwrap(), serde_json::json!([]));
    assert_eq!(node.call(&["dashboard", "--logout"]).unwrap()["ended"], 2);
    assert_eq!(owner.send("GET /view").text(), "not logged in");
}

#[test]
fn the_body_of_a_zone_is_purged_and_cached_again() {
    let reply =
        Reply { headers: "cache-control: max-age=3600\r\n".to_owned(), ..Reply::ok(b"body".to_vec()) };
    let origin = HttpServer::start(move |_| reply.clone()).unwrap();
    let zones = format!("z={};path=/z/", origin.url());
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", "--zones", &zones]).unwrap();
    let is_hit = || http::get(node.gateway().unwrap(), "/z/x?1").unwrap().head.text.contains("pop; hit");
    let (root, login) =
        (node.publish_bytes("a.txt", b"a").unwrap(), Login::new(&node.call(&["dashboard"]).unwrap()["url"]));
    assert!(!is_hit());
    let find =
        || Ok(Some(login.send("GET /view?page=content").text()).filter(|page| page.contains("purge-path")));
    let page = wait_for("the body", TIMEOUT, find).unwrap();
    assert!(page.contains("“z /z/x”") && page.contains(&format!("or run “pop get {root}”")), "{page}");
    assert_eq!(page.matches("remove?root=").count(), 1);
    login.send("POST /purge-path?zone=z&path=/z/x").expect_ok();
    assert_eq!([is_hit(), is_hit()], [false, true]);
}

#[test]
fn other_addresses_than_loopback_need_the_name_of_a_proxy() {
    let node = Node::new(&[]).unwrap();
    let check = |hosts: &str| {
        let mut check = node.command(&["config", "check"]);
        check.env("POP_DASHBOARD_LISTEN", "0.0.0.0:41507").env("POP_DASHBOARD_HOSTS", hosts).output().unwrap()
    };
    assert!(String::from_utf8_lossy(&check("").stderr).contains("also set dashboard_hosts"));
    assert!(check("pop.example").status.success());
}

#[test]
fn the_demo_keeps_trading_until_it_is_interrupted() {
    let folder = Node::new(&[]).unwrap();
    let mut command = folder.command(&["--json", "--quiet", "demo", "--size", "1MiB", "--dashboard"]);
    let mut demo = command.stdout(Stdio::piped()).spawn().unwrap();
    let (mut stdout, mut line) = (BufReader::new(demo.stdout.take().unwrap()), String::new());
    stdout.read_line(&mut line).unwrap();
    let traded = std::panic::catch_unwind(|| {
        let login = Login::new(&serde_json::from_str::<Value>(&line).unwrap()["dashboard"]);
        wait_for("a sale", TIMEOUT, || Ok(login.number_after("money", ">podcast.mp3<"))).unwrap();
        for site in ["demo.localhost", "shop.localhost"] {
            let hits =
                || Ok(login.number_after(&format!("&site={site}"), ">Saved<").filter(|saved| saved != "0"));
            wait_for("visitors", TIMEOUT, hits).unwrap();
        }
        // The other checks depend on the machine.
        let page = login.send("GET /view").text();
        assert!(!page.contains("only on this machine") && page.contains("per 2 s"), "{page}");
    });
    let pid = rustix::process::Pid::from_child(&demo);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    stdout.read_to_string(&mut line).unwrap();
    assert!(demo.wait().unwrap().success() && traded.is_ok(), "{line}");
}

#[test]
#[ignore = "needs Chromium, Node.js, and playwright-core and axe-core in POP_BROWSER_MODULES"]
fn an_operator_uses_the_dashboard_in_a_browser() {
    // The transfer lasts for minutes, so the script sees it also on a slow machine, and then cancels it.
    let slow = ["--up-limit", "256KiB/s", "--gateway-listen", "127.0.0.1:0"];
    let mut seller = Node::start(&[SELLER, slow].concat()).unwrap();
    let buyer = Node::join(&seller, &["--max-price", "0.02 FIL/GiB"]).unwrap();
    seller.fund(&buyer, "10 FIL").unwrap();
    buyer.wait_for_peer(&seller).unwrap();
    std::fs::write(seller.file("film.bin"), random_bytes(32 * MIB, 72)).unwrap();
    let mut script = Command::new("node");
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/end_to_end/dashboard/browser.mjs"));
    script.arg(env!("CARGO_BIN_EXE_pop")).args([seller.repo(), buyer.repo()]).current_dir(seller.file(""));
    let mut script = script.stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(script.stdout.take().unwrap()).lines().map(Result::unwrap) {
        println!("{line}");
        if line == "stopped" {
            seller.wait().unwrap();
            seller.start_daemon().unwrap();
        }
    }
    assert!(script.wait().unwrap().success(), "{}", seller.log_tail());
}
