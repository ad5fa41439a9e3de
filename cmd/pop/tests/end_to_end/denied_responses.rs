//! Zones and fetching gateways neither keep nor pass on a denied file, whoever has compressed or chunked it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use pop_dag::MemoryBlocks;
use pop_dag::unixfs::{ChunkingOptions, FileInput, add_content};
use pop_testkit::{HttpServer, Node, Reply, http, random_bytes, wait_for};

use crate::MIB;
use crate::daemon::TIMEOUT;

pub(crate) fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn cid_of(mut file: &[u8]) -> String {
    let input = FileInput { reader: &mut file, name: None, size: None };
    add_content(input, &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| {})
        .unwrap()
        .cid
        .to_string()
}

#[test]
fn a_file_that_the_origin_has_compressed_is_dropped_and_others_stay() {
    for (size, coding, padding) in [(5000, "gzip", 0), (3 << 20, "gzip", 0), (5000, "X-Gzip", 20)] {
        let files = [1, 2].map(|seed| random_bytes(size, seed));
        let bodies = files.each_ref().map(|file| [gzip(file), vec![0; padding]].concat());
        let is_removed = Arc::new(AtomicBool::new(false));
        let origin = HttpServer::start({
            let bodies = bodies.clone();
            let is_removed = Arc::clone(&is_removed);
            move |request| {
                let is_denied = request.path() != "/other";
                if is_denied && is_removed.load(Ordering::Relaxed) {
                    return Reply::status(404);
                }
                let headers = format!("Cache-Control: max-age=3600\r\nContent-Encoding: {coding}\r\n");
                Reply { headers, ..Reply::ok(bodies[usize::from(!is_denied)].clone()) }
            }
        });
        let origin = origin.unwrap();
        let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
        node.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--share"]).unwrap();
        let get = |path: &str| {
            let sent =
                http::send_to_host(node.gateway().unwrap(), "a.test", path, "Accept-Encoding: gzip\r\n");
            sent.unwrap().read_response().unwrap()
        };
        let wait_for_hit = |path: &str, body: &[u8]| {
            let is_hit = || {
                let response = get(path);
                assert!(response.body == body, "{path} {size}");
                Ok((response.head.header("cache-status") == Some("pop; hit")).then_some(()))
            };
            wait_for("a hit", TIMEOUT, is_hit).unwrap();
        };
        wait_for_hit("/denied", &bodies[0]);
        wait_for_hit("/other", &bodies[1]);

        let is_published = |body: &[u8]| {
            http::get(node.gateway().unwrap(), &format!("/ipfs/{}?format=raw", cid_of(body)))
                .unwrap()
                .head
                .status
                == 200
        };
        let are_published = || Ok(bodies.iter().all(|body| is_published(body)).then_some(()));
        wait_for("the refs of both", TIMEOUT, are_published).unwrap();

        // The node knows only the CID.
        assert_eq!(node.call(&["deny", &cid_of(&files[0])]).unwrap()["responses"], 1);
        assert_eq!(bodies.each_ref().map(|body| is_published(body)), [false, true], "{size}");
        assert_eq!(get("/other").head.header("cache-status"), Some("pop; hit"));
        assert_eq!(get("/denied").head.status, 410, "{size}");
        assert!(get("/later").body.len() < size, "{size}");
        assert!((0..20).all(|_| !is_published(&bodies[0])), "{size}");
        is_removed.store(true, Ordering::Relaxed);
        assert_eq!(["/denied", "/later"].map(|path| get(path).head.status), [404; 2], "{size}");
    }
}

#[test]
fn a_denied_file_passes_no_zone_from_its_first_moment_until_the_denial_ends() {
    let plain = |size: usize| random_bytes(size, 1);
    let origin = HttpServer::start(move |request| {
        let parts = Vec::from_iter(request.path().split('/'));
        let file = plain(parts[1].parse().unwrap());
        let (coding, body) =
            if request.head.header("accept-encoding").is_some_and(|offer| offer.contains("zstd")) {
                ("Content-Encoding: zstd\r\n", b"another coding".to_vec())
            } else if parts[2] == "gzip" {
                ("Content-Encoding: gzip\r\n", gzip(&file))
            } else {
                ("", file)
            };
        let caching = if parts[2] == "private" { "no-store" } else { "max-age=3600" };
        Reply { headers: format!("Cache-Control: {caching}\r\n{coding}"), ..Reply::ok(body) }
    });
    let origin = origin.unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url()]).unwrap();
    node.call(&["zone", "add", "shared.test", "--origin", &origin.url(), "--share"]).unwrap();
    let status = |host: &str, path: &str, line: &str| {
        let lines = format!("Accept-Encoding: gzip, zstd\r\n{line}");
        let sent = http::send_to_host(node.gateway().unwrap(), host, path, &lines);
        let response = sent.unwrap().read_response().unwrap();
        assert!(response.is_complete, "{host}{path} {line}");
        response.head.status
    };
    for size in [5000, 300_000] {
        let cid = cid_of(&plain(size));
        let paths = ["gzip", "plain", "private"].map(|kind| format!("/{size}/{kind}"));
        let urls = || {
            ["a.test", "shared.test"].into_iter().flat_map(|host| paths.iter().map(move |path| (host, path)))
        };
        node.call(&["deny", &cid]).unwrap();
        for (host, path) in urls() {
            let lines = ["Range: bytes=5-99\r\n", "", "", "Authorization: Bearer 1\r\n"];
            assert_eq!(lines.map(|line| status(host, path, line)), [410; 4], "{host}{path}");
        }
        node.call(&["deny", "rm", &cid]).unwrap();
        assert!(urls().all(|(host, path)| status(host, path, "") == 200));
    }
}

#[test]
fn a_large_file_that_the_node_never_had_is_broken_off_once_and_then_refused() {
    let file = random_bytes(3 * MIB, 1);
    let cid = cid_of(&file);
    let headers = "Cache-Control: max-age=3600\r\nETag: \"1\"\r\n";
    let origin = HttpServer::start(move |_| Reply { headers: headers.to_owned(), ..Reply::ok(file.clone()) });
    let origin = origin.unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url()]).unwrap();
    node.call(&["deny", &cid]).unwrap();
    let get = |path: &str, lines: &str| {
        http::send_to_host(node.gateway().unwrap(), "a.test", path, lines).unwrap().read_response().unwrap()
    };
    let first = get("/file", "");
    assert!(first.body.len() < 2 * MIB, "{} bytes", first.body.len());
    for (path, lines) in [("/file", ""), ("/file", "Range: bytes=2500000-\r\n"), ("/file?again", "")] {
        assert_eq!(get(path, lines).head.status, 410, "{path} {lines}");
    }
}

#[test]
fn no_range_of_a_denied_file_passes_a_zone_that_caches_nothing() {
    for longest in [8 * MIB, 100_000] {
        check_ranges(longest);
    }
}

/// Requests ranges through a zone whose origin sends at most `longest` bytes at once.
fn check_ranges(longest: usize) {
    let file = |seed: u64| random_bytes(2 * MIB + 1000, seed);
    let origin = HttpServer::start(move |request| {
        let file = file(request.path()[1..2].parse().unwrap());
        let asked =
            request.head.header("range").and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
        let Some((first, last)) = asked else { return Reply::status(404) };
        let first: usize = first.parse().unwrap();
        let range = first..=last.parse::<usize>().unwrap().min(file.len().min(first + longest) - 1);
        let part = format!("Content-Range: bytes {}-{}/{}", range.start(), range.end(), file.len());
        let headers = format!("Cache-Control: no-store\r\n{part}\r\n");
        Reply { status: 206, headers, ..Reply::ok(file[range].to_vec()) }
    });
    let origin = origin.unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--app"]).unwrap();
    std::fs::write(node.file("file"), file(1)).unwrap();
    node.call(&["add", "file", "--cache-rf", "0"]).unwrap();
    for seed in [1, 2] {
        node.call(&["deny", &cid_of(&file(seed))]).unwrap();
    }
    // The list has the chunks of the first file, only the root of the second, and nothing of the third.
    for (seed, expected) in [(1, [410; 3]), (2, [206, 206, 410]), (3, [206; 3])] {
        for (start, expected) in [2 * MIB + 7, MIB + 7, 7].into_iter().zip(expected) {
            let lines = format!("Cookie: a=b\r\nRange: bytes={start}-{}\r\n", start + 99);
            let sent =
                http::send_to_host(node.gateway().unwrap(), "a.test", &format!("/{seed}?{start}"), &lines);
            let response = sent.unwrap().read_response().unwrap();
            assert_eq!(response.head.status, expected, "{seed} {start}");
            assert_eq!(response.body == file(seed)[start..start + 100], expected == 206);
        }
    }
}

#[test]
fn a_gateway_passes_on_no_denied_file_that_it_fetches_in_other_chunks() {
    let provider = Node::start(&["--price", "0 FIL/GiB", "--chain-listen", "127.0.0.1:0"]).unwrap();
    let node =
        Node::join(&provider, &["--gateway-listen", "127.0.0.1:0", "--gateway-fetch", "free"]).unwrap();
    node.wait_for_peer(&provider).unwrap();
    for (seed, (size, is_denied)) in (0..).zip([(300_000, true), (3 * MIB, true), (3 * MIB, false)]) {
        let file = random_bytes(size, seed);
        if is_denied {
            std::fs::write(node.file("file"), &file).unwrap();
            node.call(&["add", "file", "--cache-rf", "0"]).unwrap();
            node.call(&["deny", &cid_of(&file)]).unwrap();
        }
        std::fs::write(provider.file("file"), &file).unwrap();
        let added = provider.call(&["add", "file", "--chunker", "size-100000", "--cache-rf", "0"]).unwrap();
        for query in ["", "?format=tar", "?format=car", ""] {
            let url = format!("/ipfs/{}/file{query}", added["root"].as_str().unwrap());
            let response = http::get(node.gateway().unwrap(), &url).unwrap();
            assert_eq!(response.body.len() < 5000, is_denied, "{url}: {}", response.head.status);
            assert!(is_denied || !query.is_empty() || response.body == file, "{url}");
        }
        let path = format!("{}/file", added["root"].as_str().unwrap());
        for _ in 0..2 {
            assert_eq!(node.call(&["get", &path, "--keep-only"]).is_err(), is_denied, "{path}");
        }
    }
}

/// Lets a shared zone store a compressed response, and returns the URL of its CID.
fn share_compressed_body(node: &Node) -> String {
    let body = gzip(&random_bytes(150_000, 1));
    let url = format!("/ipfs/{}?format=raw", cid_of(&body));
    let headers = "Cache-Control: max-age=3600\r\nContent-Encoding: gzip\r\n";
    let origin =
        HttpServer::start(move |_| Reply { headers: headers.to_owned(), ..Reply::ok(body.clone()) }).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url(), "--share"]).unwrap();
    let sent = http::send_to_host(node.gateway().unwrap(), "a.test", "/a", "Accept-Encoding: gzip\r\n");
    sent.unwrap().read_response().unwrap();
    url
}

fn wait_for_status(node: &Node, url: &str, status: u16) {
    let has_status = || Ok((http::get(node.gateway()?, url)?.head.status == status).then_some(()));
    wait_for("the status", TIMEOUT, has_status).unwrap();
}

#[test]
fn a_purged_body_is_no_longer_published() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let url = share_compressed_body(&node);
    wait_for_status(&node, &url, 200);
    node.call(&["zone", "purge", "a.test", "/a"]).unwrap();
    wait_for_status(&node, &url, 404);
}

#[test]
fn a_file_that_a_zone_has_in_other_chunks_is_dropped() {
    let file = |seed: u64| random_bytes(2 * MIB + 1000, seed);
    let origin = HttpServer::start(move |request| {
        let body = file(request.path()[1..].parse().unwrap());
        let headers = "Cache-Control: max-age=3600\r\nETag: \"1\"\r\n".to_owned();
        Reply { headers, ..Reply::ok(body) }
    });
    let origin = origin.unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["zone", "add", "a.test", "--origin", &origin.url()]).unwrap();
    let encodings: [&[&str]; 3] =
        [&["--preserve"], &["--profile", "unixfs-v0-2015"], &["--chunker", "size-4096"]];
    for (seed, flags) in (0..).zip(encodings) {
        let get = || {
            let sent = http::send_to_host(node.gateway().unwrap(), "a.test", &format!("/{seed}"), "");
            sent.unwrap().read_response().unwrap().head
        };
        let is_hit = || get().header("cache-status") == Some("pop; hit");
        wait_for("a hit", TIMEOUT, || Ok(is_hit().then_some(()))).unwrap();
        std::fs::write(node.file("file"), file(seed)).unwrap();
        let added = node.call(&[&["add", "file", "--cache-rf", "0"], flags].concat()).unwrap();
        node.call(&["deny", added["entries"][0]["cid"].as_str().unwrap()]).unwrap();
        assert_eq!([get().status, get().status], [410; 2], "{flags:?}");
    }
}

#[test]
fn a_site_serves_no_deployed_compression_of_a_denied_file() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let [genuine, stale, other] = ["genuine", "stale", "other"].map(|word| word.repeat(1000).into_bytes());
    std::fs::create_dir(node.file("site")).unwrap();
    for (name, bytes) in [
        ("index.html", b"page".to_vec()),
        ("a.txt.gz", gzip(&genuine)),
        ("a.txt", genuine),
        ("b.txt.gz", gzip(&other)),
        ("b.txt", stale),
    ] {
        std::fs::write(node.file("site").join(name), bytes).unwrap();
    }
    let root = node.call(&["site", "deploy", "a.test", "site"]).unwrap()["root"].as_str().unwrap().to_owned();
    let status = |path: &str| {
        let sent = http::send_to_host(node.gateway().unwrap(), "a.test", path, "Accept-Encoding: gzip\r\n");
        sent.unwrap().read_response().unwrap().head.status
    };
    assert_eq!(status("/a.txt"), 200);
    for name in ["a.txt", "b.txt"] {
        node.call(&["deny", &format!("{root}/{name}")]).unwrap();
    }
    assert_eq!(["/a.txt", "/a.txt.gz", "/b.txt", "/b.txt.gz"].map(status), [410; 4]);
    let is_stored =
        |name| node.call(&["get", &format!("{root}/{name}"), "--keep-only", "--timeout", "1s"]).is_ok();
    assert_eq!(["a.txt.gz", "b.txt.gz"].map(is_stored), [false, true]);
}

#[test]
fn a_compressed_body_is_published_once_it_has_passed_the_list() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["deny", &cid_of(b"another file")]).unwrap();
    wait_for_status(&node, &share_compressed_body(&node), 200);
}

#[test]
fn no_client_gets_a_byte_of_a_denied_response_that_is_on_its_way() {
    let plain = random_bytes(50_000, 1);
    let body = gzip(&plain);
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    node.call(&["deny", &cid_of(&plain)]).unwrap();
    let url = format!("http://{}", origin.local_addr().unwrap());
    let (first, last) = body.split_at(body.len() - 10);
    let head =
        "HTTP/1.1 200 OK\r\nCache-Control: max-age=3600\r\nContent-Encoding: gzip\r\nConnection: close";
    let begin = [format!("{head}\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes(), first].concat();
    let (sender, begun) = mpsc::channel();
    std::thread::spawn(move || {
        let asks_for_file = |stream: &_| {
            BufReader::new(stream).lines().next().is_some_and(|line| line.unwrap().contains("/file"))
        };
        for mut stream in origin.incoming().flatten().filter(asks_for_file) {
            stream.write_all(&begin).unwrap();
            sender.send(stream).unwrap();
        }
    });
    node.call(&["zone", "add", "a.test", "--origin", &url]).unwrap();
    let send = || {
        http::send_to_host(node.gateway().unwrap(), "a.test", "/file", "Accept-Encoding: gzip\r\n").unwrap()
    };
    let own = send();
    let mut stream = begun.recv_timeout(TIMEOUT).unwrap();
    let joined = send();
    stream.write_all(last).unwrap();
    begun.recv_timeout(TIMEOUT).unwrap().write_all(last).unwrap();
    assert_eq!([own, joined].map(|sent| sent.read_response().unwrap().head.status), [410; 2]);
}
