//! The protection of a host on its zones, and their budgets.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine};
use pop_testkit::{HttpServer, Node, Reply, random_bytes, wait_for};

use super::{add_user, has_block, open, pop, status, visit};
use crate::daemon::{TIMEOUT, signal};
use crate::members::{GATEWAY, deploy, join, wait_for_members};

const WEB_SOCKET: &str = "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==";

/// Starts an origin whose responses are public and have the size in their query. Also returns the heads of the visitors' requests.
pub(super) fn start_origin() -> (HttpServer, Arc<Mutex<Vec<String>>>) {
    let heads = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&heads);
    let server = HttpServer::start(move |request| {
        seen.lock().unwrap().extend((request.path() != "/").then(|| request.head.text.to_lowercase()));
        let size = request.path().split_once('?').map_or(9, |(_, size)| size.parse().unwrap());
        Reply {
            headers: "cache-control: public, max-age=3600\r\n".to_owned(),
            ..Reply::ok(random_bytes(size, 1))
        }
    });
    (server.unwrap(), heads)
}

fn read_head(stream: &TcpStream) -> String {
    BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect()
}

#[test]
fn a_stranger_gets_nothing_after_the_hits_of_a_user_at_any_member() {
    let (origin, heads) = start_origin();
    let mut home = Node::start(&GATEWAY).unwrap();
    let [eu, us] = ["eu", "us"].map(|name| join(&home, name, &GATEWAY));
    wait_for_members(&eu, 3);
    let add = format!("zone add a.example --origin {} --cluster", origin.url());
    pop(&home, &add);
    assert_eq!(status(&eu, "a.example/a?100", &[]), 200);
    for options in ["--login", "--alias b.example", "--path /api/"] {
        pop(&home, &format!("{add} {options}"));
    }
    let guest = add_user(&eu, "a.example", "guest");
    // The last body has two leaves.
    let sizes = [100, 200_000, 1_100_000];
    let bytes = random_bytes(sizes[2], 1);
    for (node, size) in [&home, &eu, &us]
        .into_iter()
        .flat_map(|node| sizes.repeat(4).into_iter().map(move |size| (node, size)))
    {
        let response = visit(node, &format!("a.example/a?{size}"), &[&guest, "remote_user: root"]);
        assert!(
            response.head.header("cache-control") == Some("private, max-age=3600")
                && response.body == bytes[..size]
        );
    }
    // The confirmations name no user.
    let mut seen = std::mem::take(&mut *heads.lock().unwrap());
    seen.retain(|head| head.contains("remote"));
    let last = seen.pop().unwrap();
    assert!(
        last.contains("remote-user: guest") && !last.contains("root") && !last.contains("pop-token"),
        "{last}"
    );
    for is_home_on in [true, false] {
        for node in [&eu, &us].into_iter().chain(is_home_on.then_some(&home)) {
            for url in [
                "a.example/a?100",
                "A.example./a?200000",
                "b.example/a?100",
                "b.example/api/a",
                "POST a.example/a",
            ] {
                for header in ["range: bytes=0-9", "remote-user: guest", "pop-token: 0", "if-none-match: *"] {
                    assert_eq!(status(node, url, &[header]), 401, "{url} {header}");
                }
            }
            assert!(read_head(&open(node, "a.example/a", &[WEB_SOCKET])).starts_with("HTTP/1.1 401"));
            assert!([100, 200_000].iter().all(|size| !has_block(node, &random_bytes(*size, 1))));
            assert_eq!(status(node, "a.example/a?100", &[&guest]), 200);
        }
        home.kill();
    }
    assert_eq!(*heads.lock().unwrap(), [""; 0]);
    assert_eq!(pop(&eu, "access list")["entries"][0]["refused"], 84);
    pop(&us, "access user rm a.example guest");
    assert_eq!(status(&eu, "a.example/a?100", &[&guest]), 401);
}

#[test]
fn streams_end_with_a_new_restriction_and_with_their_user() {
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let home = Node::start(&[]).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    pop(&home, &format!("zone add a.example --origin {} --cluster --app", origin.local_addr().unwrap()));
    let connect = |login: &str| {
        [
            (WEB_SOCKET, "101 x\r\nconnection: upgrade\r\nupgrade: websocket"),
            ("a: b", "200 x\r\ncontent-type: multipart/x-mixed-replace"),
        ]
        .map(|(header, head)| {
            let client = open(&eu, "a.example/stream", &[login, header]);
            let mut server =
                origin.incoming().flatten().find(|stream| read_head(stream).contains("/stream")).unwrap();
            write!(server, "HTTP/1.1 {head}\r\n\r\n").unwrap();
            assert!(read_head(&client).starts_with(&format!("HTTP/1.1 {}", &head[..3])));
            (client, server)
        })
    };
    let guest = add_user(&home, "a.example", "guest");
    for (login, command) in
        [("a: b", "access add a.example /* --login"), (&guest, "access user rm a.example guest")]
    {
        let streams = connect(login);
        pop(&home, command);
        for (mut client, _server) in streams {
            let end = client.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
            assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "{command}: {end:?}");
        }
    }
}

#[test]
fn all_matching_entries_must_pass_and_the_cookie_is_only_for_this_node() {
    let (origin, heads) = start_origin();
    let mut node = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    let add = format!("zone add a.example --origin {} --path /p/ --login", origin.url());
    pop(&node, &add);
    for entry in ["/p/* --deny 192.0.2.9", "/p/admin* --allow 192.0.2.0/24", "/p/open --public --rate 2/d"] {
        pop(&node, &format!("access add a.example {entry}"));
    }
    let country = ["access", "add", "a.example", "/p/geo", "--deny", "FR"];
    assert!(node.call(&country).unwrap_err().assert_code(6).contains("this node cannot check countries"));
    node.stop().unwrap();
    node.call(&country).unwrap();
    node.start_daemon().unwrap();
    let guest = add_user(&node, "a.example", "guest");
    assert_eq!(status(&node, "POST a.example/.pop/login", &[&guest, "origin: https://b.example"]), 403);
    let login = visit(&node, "POST a.example/.pop/login", &[&guest]);
    let cookie =
        format!("cookie: a=1; {}; b=2", login.head.header("set-cookie").unwrap().split(';').next().unwrap());
    for (path, address, login, expected) in [
        ("admin", "192.0.2.1", &*cookie, 200),
        ("admin", "192.0.2.1", "a: b", 401),
        ("ADMIN", "198.51.100.1", &cookie, 403),
        ("open", "192.0.2.9", &cookie, 403),
        ("open", "2001:db8::1", "a: b", 200),
        ("open", "2001:db8::2", "a: b", 200),
        ("open", "2001:db8::3", "a: b", 429),
        ("open", "192.0.2.1", "a: b", 200),
        ("geo", "192.0.2.1", &cookie, 503),
    ] {
        assert_eq!(
            status(&node, &format!("a.example/p/{path}"), &[login, &format!("x-forwarded-for: {address}")]),
            expected,
            "{path} {address}"
        );
    }
    assert!(heads.lock().unwrap()[0].contains("cookie: a=1; b=2"));
    assert!(
        crate::alerts::doctor(&node).contains("answers 503 for a.example, because it has no usable geo_file")
    );
    let explained = pop(&node, "zone explain a.example/p/open")["access"].to_string();
    assert!(explained.contains("/p/open public, rate 2/d (1 refused)"), "{explained}");
    pop(&node, "zone rm a.example");
    pop(&node, add.trim_end_matches(" --login"));
    assert_eq!([&*guest, "a: b"].map(|login| status(&node, "a.example/p/a", &[login])), [200, 401]);
}

#[test]
fn the_holder_asks_for_forward_auth_each_time() {
    let (origin, heads) = start_origin();
    let auth = HttpServer::start(|request| {
        match (request.head.header("cookie"), request.head.header("x-forwarded-uri")) {
            (Some("session=1"), Some("/a?5")) => Reply {
                headers: "remote-user: guest\r\nset-cookie: session=2\r\n".to_owned(),
                ..Reply::status(202)
            },
            _ => Reply { headers: "location: https://auth.example/\r\n".to_owned(), ..Reply::status(302) },
        }
    })
    .unwrap();
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    pop(&home, &format!("zone add a.example --origin {} --cluster --app", origin.url()));
    pop(&home, &format!("access add a.example /* --forward-auth {}", auth.url()));
    for node in [&home, &eu].repeat(3) {
        assert_eq!(
            visit(node, "a.example/a?5", &["cookie: session=1", "remote-groups: root"])
                .head
                .header("set-cookie"),
            Some("session=2")
        );
        assert_eq!(visit(node, "a.example/a?5", &[]).head.header("location"), Some("https://auth.example/"));
        assert_eq!(status(node, "a.example/b", &["cookie: session=1", "x-forwarded-uri: /a?5"]), 302);
        assert!(read_head(&open(node, "a.example/a?5", &[WEB_SOCKET])).starts_with("HTTP/1.1 302"));
    }
    assert!(!pop(&eu, "access list").to_string().contains(&auth.url()));
    pop(&home, &format!("zone add a.example --path /b/ --origin {} --cluster", auth.url()));
    let refused = || pop(&home, "access list")["entries"][0]["refused"].as_u64().unwrap();
    let before = refused();
    assert!(status(&eu, "a.example/b/", &[]) == 302 && refused() == before + 1);
    drop(auth);
    assert_eq!(status(&eu, "a.example/a?5", &["cookie: session=1"]), 503);
    let heads = heads.lock().unwrap();
    assert!(
        heads.len() == 6
            && heads.iter().all(|head| head.contains("remote-user: guest") && !head.contains("root")),
        "{heads:?}"
    );
}

#[test]
fn an_empty_budget_refuses_only_the_misses_of_pages_without_the_cookie() {
    const BROWSER: &str = "user-agent: Mozilla/5.0\r\nx-forwarded-for: 192.0.2.1";
    let (origin, heads) = start_origin();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start(&crate::members::BEHIND_PROXY).unwrap();
    pop(
        &node,
        &format!("zone add a.example --origin {} --protect 1% --timeout 9s", silent.local_addr().unwrap()),
    );
    let crawlers = [1, 2, 3, 4].map(|number| open(&node, &format!("a.example/{number}"), &[BROWSER]));
    crawlers.iter().for_each(|stream| assert!(read_head(stream).starts_with("HTTP/1.1 504")));
    pop(&node, &format!("zone add a.example --origin {} --unset timeout", origin.url()));
    pop(&node, "zone rule add a.example /api/* --unprotected");
    let challenge = visit(&node, "a.example/a", &[BROWSER]);
    assert!(
        challenge.head.status == 503
            && challenge.text().contains("pop-challenge")
            && heads.lock().unwrap().is_empty()
    );
    let expiry = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
    let mut values = (0..).map(|number| format!("{expiry}.a.{number}"));
    let value = values
        .find(|value| pop_dag::hash::sha256(format!("a.example.{value}").as_bytes())[..2] == [0, 0])
        .unwrap();
    for (url, header) in [
        ("a.example/a", &*format!("cookie: pop-challenge={value}")),
        ("a.example/a", "accept: text/html"),
        ("a.example/image", "sec-fetch-mode: no-cors"),
        ("a.example/download", "sec-fetch-mode: navigate\r\nsec-fetch-dest: empty"),
        ("a.example/news", "accept: application/rss+xml"),
        ("a.example/api/a", "accept: text/html"),
        ("POST a.example/form", "content-length: 0"),
    ] {
        assert_eq!(status(&node, url, &[BROWSER, header]), 200, "{url}");
    }
    assert!(!heads.lock().unwrap().concat().contains("cookie"));
    let total = &pop(&node, "websites a.example")["total"];
    assert_eq!(
        ["budget_refused", "challenges_solved", "status_5xx"].map(|key| total[key].as_u64().unwrap()),
        [1, 1, 4]
    );
}

#[test]
fn a_response_without_public_stays_with_its_user() {
    let origin = HttpServer::start(|request| Reply {
        headers: "cache-control: max-age=3600\r\n".to_owned(),
        ..Reply::ok(request.head.header("remote-user").unwrap_or_default().into())
    })
    .unwrap();
    let home = Node::start(&GATEWAY).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    pop(&home, &format!("zone add a.example --origin {} --cluster --login", origin.url()));
    let users = ["one", "two"].map(|name| (name, add_user(&home, "a.example", name)));
    for (node, (name, login)) in
        [&eu, &home, &eu].into_iter().flat_map(|node| users.iter().map(move |user| (node, user)))
    {
        (0..4).for_each(|_| assert_eq!(visit(node, "a.example/a", &[login]).text(), *name));
    }
}

#[test]
fn a_holder_that_is_restored_without_its_login_opens_nothing_at_the_members() {
    let (origin, _) = start_origin();
    let eu = Node::start(&GATEWAY).unwrap();
    let mut home = join(&eu, "home", &[]);
    pop(&home, &format!("zone add a.example --origin {} --cluster", origin.url()));
    std::fs::write(home.file("key"), "secret").unwrap();
    let files = format!("{0}backup --passphrase-file {0}key", home.file("").display());
    pop(&home, &format!("backup {files}"));
    pop(&home, "access add a.example /* --login");
    home.stop().unwrap();
    let mut restored = Node::new(&GATEWAY).unwrap();
    pop(&restored, &format!("restore {files}"));
    for _ in 0..2 {
        restored.kill();
        restored.start_daemon().unwrap();
        wait_for_members(&restored, 2);
        assert_eq!([&eu, &restored].map(|node| status(node, "a.example/a", &[])), [401; 2]);
    }
    pop(&restored, "access rm a.example /*");
    assert_eq!(status(&eu, "a.example/a", &[]), 200);
}

#[test]
fn the_update_of_a_service_worker_without_a_login_gets_one_that_answers_nothing() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add a.example --origin {} --app --login", origin.url()));
    let guest = add_user(&node, "a.example", "guest");
    let update = "service-worker: script";
    let worker = visit(&node, "a.example/sw.js?v=2", &[update]);
    assert_eq!(worker.head.status, 200);
    assert_eq!(worker.head.header("content-type"), Some("text/javascript"));
    assert!(worker.head.header("cache-control").unwrap().contains("no-store"));
    assert!(worker.text().contains("skipWaiting"));
    assert!(!visit(&node, "a.example/sw.js?v=2", &[update, &guest]).text().contains("skipWaiting"));
    assert_eq!([status(&node, "a.example/sw.js", &[]), status(&node, "a.example/", &[update])], [401; 2]);
}

#[test]
fn doctor_names_a_host_whose_users_have_expired_and_a_mistyped_default_host() {
    let (origin, _) = start_origin();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", "--default-host", "a.example"]).unwrap();
    let is_told = |text: &str| crate::alerts::doctor(&node).contains(text);
    assert!(is_told("default_host has no effect"));
    pop(&node, &format!("zone add a.example --origin {} --login", origin.url()));
    assert!(!is_told("default_host has no effect"));
    pop(&node, "access user add a.example guest --expires 1s");
    let has_expired = || Ok(is_told("all users of a.example have expired").then_some(()));
    wait_for("the warning", TIMEOUT, has_expired).unwrap();
    add_user(&node, "a.example", "ann");
    assert!(!is_told("have expired"));
}

#[test]
fn doctor_names_an_open_zone_with_the_origin_of_a_closed_one_but_no_signed_one() {
    let (origin, _) = start_origin();
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "k".repeat(32)).unwrap();
    let flags = [&GATEWAY[..], &["--signing-key-file", key.path().to_str().unwrap()]].concat();
    let node = Node::start(&flags).unwrap();
    for zone in ["closed.example --login", "signed.example --signed", "open.example --public"] {
        pop(&node, &format!("zone add {zone} --origin {}", origin.url()));
    }
    let report = crate::alerts::doctor(&node);
    let is_named =
        |zone| report.contains(&format!("the zone {zone}.example has the origin of closed.example"));
    assert_eq!(["open", "signed"].map(is_named), [true, false], "{report}");
}

#[test]
fn the_protection_of_a_site_covers_its_api_which_its_previews_reach_behind_their_own() {
    let (origin, heads) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, &format!("zone add a.example --path /api/ --origin {} --app", origin.url()));
    std::fs::write(node.file("password"), "a long password").unwrap();
    pop(&node, "site deploy a.example site --preview draft --password-file password");
    // `user:a long password` in Base64.
    let password = "authorization: Basic dXNlcjphIGxvbmcgcGFzc3dvcmQ=";
    let draft = "draft.preview.a.example/api/x";
    assert_eq!(status(&node, draft, &[]), 401);
    assert!(visit(&node, draft, &[password]).expect_ok() == random_bytes(9, 1));
    assert_eq!(visit(&node, "a.example/api/x", &[]).head.header("cache-status"), Some("pop; hit"));
    let head = heads.lock().unwrap().concat();
    assert!(
        head.contains("\nhost: a.example") && !head.contains("preview") && !head.contains("basic"),
        "{head}"
    );

    pop(&node, "access add a.example /* --login");
    let guest = add_user(&node, "a.example", "guest");
    for url in ["a.example/", "a.example/api/x", draft] {
        assert_eq!(status(&node, url, &[password]), 401, "{url}");
    }
    assert_eq!(status(&node, "a.example/api/x", &[&guest]), 200);
    assert_eq!(status(&node, draft, &[&guest, password]), 200);

    std::fs::write(node.file("password"), "another password").unwrap();
    pop(&node, "access add a.example /* --password-file password");
    // `user:another password` in Base64.
    let of_site = "authorization: Basic dXNlcjphbm90aGVyIHBhc3N3b3Jk";
    assert_eq!([password, of_site].map(|sent| status(&node, draft, &[&guest, sent])), [401, 200]);
}

#[test]
fn a_wildcard_and_a_zone_for_every_host_answer_a_name_only_behind_its_protection() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add *.example --origin {}", origin.url()));
    pop(&node, &format!("zone add files --path /files/ --origin {}", origin.url()));
    deploy(&node, "a.example", "page");
    pop(&node, "access add a.example /* --login");
    let guest = add_user(&node, "a.example", "guest");
    assert_eq!(status(&node, "a.example/files/x", &[]), 401);
    pop(&node, "site rm a.example");
    for path in ["x", "files/x"] {
        assert_eq!(status(&node, &format!("b.example/{path}"), &[]), 200, "{path}");
        let statuses = [&*guest, "a: b"].map(|login| status(&node, &format!("a.example/{path}"), &[login]));
        assert_eq!(statuses, [200, 401], "{path}");
    }
    pop(&node, "access rm a.example /*");
    assert_eq!(status(&node, "a.example/x", &[]), 200);
}

#[test]
fn a_request_that_waits_for_the_catch_up_passes_the_entries_that_the_member_has_missed() {
    let (origin, _) = start_origin();
    let home = Node::start(&[]).unwrap();
    let mut us = join(&home, "us", &GATEWAY);
    pop(&home, &format!("zone add a.example --origin {} --cluster", origin.url()));
    assert_eq!(status(&us, "a.example/a", &[]), 200);
    us.stop().unwrap();
    pop(&home, "access add a.example /* --login");
    signal(home.pid().unwrap(), "-STOP");
    us.start_daemon().unwrap();
    let held = open(&us, "a.example/a", &["a: b"]);
    // By its answer, the gateway has read the earlier request.
    status(&us, "a.example/.pop/ready", &[]);
    signal(home.pid().unwrap(), "-CONT");
    let head = read_head(&held);
    assert!(head.starts_with("HTTP/1.1 401"), "{head}");
}

#[test]
fn a_program_logs_in_with_its_token_as_a_password_and_a_browser_does_not() {
    let (origin, heads) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add a.example --origin {} --login", origin.url()));
    let user = add_user(&node, "a.example", "anna");
    let basic =
        |password: &str| format!("authorization: Basic {}", BASE64_STANDARD.encode(format!("x:{password}")));
    let login = basic(user.split_once(": ").unwrap().1);
    let browser = "sec-fetch-site: cross-site";
    let has_challenge =
        |headers: &[&str]| visit(&node, "a.example/feed", headers).head.text.contains("Basic realm");
    assert_eq!([has_challenge(&[]), has_challenge(&[browser])], [true, false]);
    let cases: [&[&str]; 3] = [&[&login], &[&login, browser], &[&basic("other")]];
    assert_eq!(cases.map(|headers| status(&node, "PROPFIND a.example/feed", headers)), [200, 401, 401]);
    // The application's own login passes beside the header.
    assert_eq!(status(&node, "PROPFIND a.example/feed", &[&user, &basic("other")]), 200);
    let heads = heads.lock().unwrap();
    let seen = Vec::from_iter(
        heads
            .iter()
            .map(|head| ["remote-user: anna", "authorization", "pop-token"].map(|line| head.contains(line))),
    );
    assert_eq!(seen, [[true, false, false], [true, true, false]]);
}
