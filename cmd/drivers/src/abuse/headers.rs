//! Requests with slow, large or invalid heads.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::target::{RESPONSE_TIMEOUT, StatusTest, TargetGateway};
use super::{AttackCheck, Targets};
use crate::raw_http::{connect, is_would_block};

/// Number of connections that send one byte per second.
const SLOW_CLIENTS: u32 = 500;
/// Time until a connection without a complete head must be closed: 10 seconds, which the gateway checks at intervals.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 20);

/// Opens many connections that never send a complete head: some send one byte per second, others stop after 60 KiB.
pub(super) fn send_heads_slowly(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let start = |name: &str| format!("GET / HTTP/1.1\r\nHost: {}\r\n{name}: ", gateway.address).into_bytes();
    let slow = start("X-Slow");
    let slow_streams = open_connections(gateway, SLOW_CLIENTS, &[])?;
    let name = format!("{SLOW_CLIENTS} clients that send one byte per second");
    let slow_check = check_closed(&name, slow_streams, |stream, second| {
        let byte = slow.get(second).copied().unwrap_or(b'x');
        stream.write_all(&[byte])
    });
    let mut large = start("X-Large");
    large.resize(60 << 10, b'x');
    let name = "200 clients that stop after 60 KiB of a head";
    Ok(vec![slow_check, check_closed(name, open_connections(gateway, 200, &large)?, |_, _| Ok(()))])
}

/// Opens `count` connections and sends `bytes` on each.
fn open_connections(gateway: &TargetGateway, count: u32, bytes: &[u8]) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = connect(gateway.address, SOURCE)?;
        stream.write_all(bytes)?;
        stream.set_nonblocking(true)?;
        streams.push(stream);
    }
    Ok(streams)
}

/// Calls `send` for each connection once per second until the gateway has closed all of them or a timeout has passed.
/// Checks that none is open any more after [`HEAD_TIMEOUT`].
fn check_closed(
    name: &str,
    mut streams: Vec<TcpStream>,
    mut send: impl FnMut(&mut TcpStream, usize) -> std::io::Result<()>,
) -> AttackCheck {
    let started = Instant::now();
    let mut second = 0;
    while !streams.is_empty() && started.elapsed() < HEAD_TIMEOUT + Duration::from_secs(5) {
        streams.retain_mut(|stream| send(stream, second).is_ok() && is_open(stream));
        second += 1;
        std::thread::sleep(Duration::from_secs(1));
    }
    let (open, duration) = (streams.len(), started.elapsed());
    let actual = format!("{open} open after {:.0} s", duration.as_secs_f64());
    let expected = format!("all closed within {} s", HEAD_TIMEOUT.as_secs());
    AttackCheck::new(name, expected, actual, open == 0 && duration <= HEAD_TIMEOUT)
}

/// Returns whether the gateway has kept the connection open.
fn is_open(stream: &mut TcpStream) -> bool {
    let mut buffer = [0; 4096];
    match stream.read(&mut buffer) {
        Ok(read) => read > 0,
        Err(error) => is_would_block(&error),
    }
}

/// Sends headers that are too large, too many or invalid.
pub(super) fn send_invalid_headers(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let small = gateway.small_path();
    let get = |headers: &str| gateway.get_request(&small, headers);
    let large = |size: usize| format!("X-Large: {}\r\n", "x".repeat(size));
    let several = |count: usize, size: usize| -> String {
        (0..count).map(|number| format!("X-{number}: {}\r\n", "y".repeat(size))).collect()
    };
    let repeated = |count: usize| "Accept: text/html\r\n".repeat(count);
    let rows: Vec<StatusTest> = vec![
        ("header of 60 KiB", get(&large(60 << 10)), &[200]),
        ("header of 65 KiB", get(&large(65 << 10)), &[431]),
        ("header of 200 KiB", get(&large(200 << 10)), &[431]),
        ("header of 16 MiB", get(&large(16 << 20)), &[431, 0]),
        ("9 headers of 8 KiB", get(&several(9, 8 << 10)), &[431]),
        ("90 headers", get(&several(90, 1)), &[200]),
        ("1,000 headers", get(&several(1000, 1)), &[431]),
        ("1,000 headers of one name", get(&repeated(1000)), &[431]),
        ("100,000 headers", get(&several(100_000, 1)), &[431, 0]),
        ("header without colon", get("nonsense\r\n"), &[400]),
        ("header without name", get(": x\r\n"), &[400]),
        ("folded header", get("X-A: b\r\n c\r\n"), &[400]),
        ("NUL in a header", get("X-A: b\0c\r\n"), &[400]),
        ("CR alone in a header", get("X-A: b\rX-B: c\r\n"), &[400]),
        ("name that is not ASCII", get("X-\u{e9}: c\r\n"), &[400]),
        ("value that is not ASCII", get("X-A: \u{e9}\r\n"), &[200]),
        ("Accept of 60 KiB", get(&format!("Accept: {}\r\n", "*/*,".repeat(15_000))), &[200]),
        ("If-None-Match of 60 KiB", get(&format!("If-None-Match: {}\r\n", "\"x\",".repeat(15_000))), &[200]),
        ("60 KiB that are not HTTP", vec![0x16; 60 << 10], &[400, 0]),
    ];
    gateway.check_statuses(rows)
}

/// Sends URLs that are too long.
pub(super) fn send_long_urls(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let get = |path: &str| gateway.get_request(path, "");
    let (small, root) = (gateway.small_path(), &gateway.root);
    let long = |size: usize| format!("/ipfs/{root}/{}", "a".repeat(size));
    let query = |size: usize| format!("{small}?x={}", "a".repeat(size));
    let rows: Vec<StatusTest> = vec![
        ("path of 8,000 bytes", get(&long(7900)), &[404]),
        ("path of 9 KiB", get(&long(9 << 10)), &[414]),
        ("path of 64 KiB", get(&long(64 << 10)), &[414]),
        ("path of 1 MiB", get(&long(1 << 20)), &[414, 431, 0]),
        ("query of 8,000 bytes", get(&query(8000 - small.len())), &[200]),
        ("query of 64 KiB", get(&query(64 << 10)), &[414]),
        ("64 KiB of escapes", get(&format!("/ipfs/{root}/{}", "%41".repeat(22_000))), &[414]),
        ("4,000 slashes", get(&format!("/ipfs/{root}{}small.bin", "/".repeat(4000))), &[200]),
        ("2,000 segments", get(&format!("/ipfs/{root}{}", "/a".repeat(2000))), &[400]),
        ("200 segments", get(&format!("/ipfs/{root}{}", "/a".repeat(200))), &[404]),
        ("CID of 4 KiB", get(&format!("/ipfs/b{}", "a".repeat(4096))), &[400]),
        ("1,000 parameters", get(&format!("{small}?{}", "format&".repeat(1000))), &[200, 400]),
    ];
    gateway.check_statuses(rows)
}

/// Requests many, huge and invalid ranges of the large file.
pub(super) fn send_many_ranges(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let large = gateway.large_path();
    let get = |range: String| {
        gateway.get_request(&large, &format!("Range: bytes={range}\r\nConnection: close\r\n"))
    };
    let size = gateway.large_size.get();
    let single = |from: &str| get(from.to_owned());
    let separate: Vec<String> =
        (0..6000_u32).map(|number| format!("{}-{}", number * 2, number * 2)).collect();
    let rows: Vec<StatusTest> = vec![
        ("10,000 ranges of one byte", get(vec!["0-0"; 10_000].join(",")), &[200]),
        ("6,000 separate ranges", get(separate.join(",")), &[200]),
        ("10,000 ranges of the whole file", get(vec!["0-"; 10_000].join(",")), &[200]),
        ("16 overlapping ranges", get(vec!["0-"; 16].join(",")), &[200]),
        ("3 separate ranges", single("0-1,10-11,20-21"), &[206]),
        ("first byte above 64 bits", single("99999999999999999999999999-"), &[416]),
        ("last byte above 64 bits", single("5-99999999999999999999999999"), &[206]),
        ("suffix above 64 bits", single("-99999999999999999999999999"), &[206]),
        ("largest number", single("18446744073709551615-18446744073709551615"), &[416]),
        ("first byte after the end", single(&format!("{size}-")), &[416]),
        ("last byte", single(&format!("{}-", size - 1)), &[206]),
        ("empty suffix", single("-0"), &[416]),
        ("end before start", single("5-1"), &[200]),
        ("10,000 commas", single(&",".repeat(10_000)), &[200]),
        ("negative start", single("--5"), &[200]),
    ];
    let mut checks = gateway.check_statuses(rows)?;
    let request = get(vec!["0-"; 10_000].join(","));
    let started = Instant::now();
    let count = if targets.is_quick { 100 } else { 400 };
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = connect(gateway.address, SOURCE)?;
        stream.write_all(&request)?;
        streams.push(stream);
    }
    let mut successful = 0;
    for stream in &mut streams {
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut status = [0; 12];
        let is_ok = stream.read_exact(&mut status).is_ok() && status == *b"HTTP/1.1 200";
        successful += usize::from(is_ok);
    }
    let name = format!("{count} concurrent requests with 10,000 ranges");
    let actual = format!("{successful} × 200 in {:.1} s", started.elapsed().as_secs_f64());
    checks.push(AttackCheck::new(name, "all 200", actual, successful == streams.len()));
    Ok(checks)
}
