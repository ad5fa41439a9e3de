//! Uploads that are too large, never end, or stop halfway.

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::Result;
use pop_units::ByteCount;

use super::target::{TargetGateway, format_statuses};
use super::{AttackCheck, Targets};
use crate::raw_http::{ReadUntil, connect, exchange};
use crate::store_contents::StoreContents;

/// The upload token of the attacker.
pub(super) const TOKEN: &str = "0123456789abcdef-attacker";
/// The upload token of another client.
pub(super) const OTHER_TOKEN: &str = "0123456789abcdef-other";
/// Maximum size of an upload with a token.
pub(super) const MAX_UPLOAD: ByteCount = ByteCount::new(256 << 20);
/// Maximum total size of the uploads with one token.
pub(super) const QUOTA: ByteCount = ByteCount::new(64 << 20);
/// Maximum size of an upload to the gateway with the small limit.
pub(super) const MAX_SMALL_UPLOAD: ByteCount = ByteCount::new(32 << 20);

const CHUNK: usize = 64 << 10;
const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 33);
/// Time until an upload without progress must be rejected: 30 seconds, which the gateway checks at intervals.
const STALL_TIMEOUT: Duration = Duration::from_secs(40);

/// Sends uploads that exceed the limits, and checks that no part of them is stored.
pub(super) fn run(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let (gateway, small) = (&targets.gateway, &targets.small_gateway);
    let contents = || {
        anyhow::Ok((
            StoreContents::collect_garbage(&gateway.node)?,
            StoreContents::collect_garbage(&small.node)?,
        ))
    };
    let before = contents()?;
    let twice = |size: ByteCount| size.saturating_mul(2);
    let mut checks = vec![
        upload_with_length(gateway, "twice the quota, with a length", TOKEN, twice(QUOTA), &[413])?,
        upload_chunked(gateway, "twice the quota, in chunks", TOKEN, twice(QUOTA), &[413, 429])?,
        upload_chunked(gateway, "endless chunks against the quota", TOKEN, twice(MAX_UPLOAD), &[413, 429])?,
        upload_with_length(
            gateway,
            "twice the largest upload, with a length",
            OTHER_TOKEN,
            twice(MAX_UPLOAD),
            &[413],
        )?,
        upload_with_length(
            small,
            "twice a small limit, with a length",
            TOKEN,
            twice(MAX_SMALL_UPLOAD),
            &[413],
        )?,
        upload_chunked(small, "twice a small limit, in chunks", TOKEN, twice(MAX_SMALL_UPLOAD), &[413])?,
        upload_chunked(small, "endless chunks", TOKEN, twice(MAX_UPLOAD), &[413])?,
        upload_with_length(gateway, "unknown token", "0123456789abcdef-unknown", ByteCount::MIB, &[401])?,
        upload_with_length(gateway, "no token", "", ByteCount::MIB, &[401])?,
        upload_form(gateway, "form with an endless head", &"x".repeat(1 << 20), &[400, 413])?,
        upload_form(gateway, "form with 100,000 parts", &form_parts(100_000), &[400, 413])?,
        upload_form(gateway, "part with the file name ..", &form_part_head(".."), &[400])?,
        upload_form(gateway, "part with the file name ../../etc/x", &form_part_head("../../etc/x"), &[400])?,
        interrupt_uploads(gateway)?,
    ];
    let after = contents()?;
    let actual =
        if after == before { "unchanged".to_owned() } else { format!("{after:?}, before: {before:?}") };
    checks.push(AttackCheck::new("contents of the stores", "unchanged", actual, after == before));
    let name = "upload within the quota with the same token";
    checks.push(upload_with_length(gateway, name, TOKEN, ByteCount::MIB, &[201])?);
    checks.push(upload_with_length(gateway, "whole quota of another token", OTHER_TOKEN, QUOTA, &[201])?);
    checks.push(upload_with_length(
        gateway,
        "one byte above its quota",
        OTHER_TOKEN,
        ByteCount::new(1),
        &[429],
    )?);
    Ok(checks)
}

/// Returns the head of an upload with additional `headers`, each of which ends with CRLF.
pub(super) fn request_head(gateway: &TargetGateway, token: &str, headers: &str) -> Vec<u8> {
    let token = if token.is_empty() { String::new() } else { format!("Authorization: Bearer {token}\r\n") };
    format!("POST / HTTP/1.1\r\nHost: {}\r\n{token}{headers}\r\n", gateway.address).into_bytes()
}

/// Returns a chunk that differs from all others, so that it is not deduplicated.
fn unique_chunk(number: u64, seed: u8) -> Vec<u8> {
    let mut chunk = vec![seed; CHUNK];
    for (target, byte) in chunk.iter_mut().zip(number.to_be_bytes().into_iter().cycle()).take(CHUNK / 2) {
        *target = byte;
    }
    chunk
}

/// Returns `size` bytes in unique chunks.
fn unique_chunks(size: ByteCount, seed: u8) -> impl Iterator<Item = Vec<u8>> {
    let mut left = usize::try_from(size.get()).unwrap_or(usize::MAX);
    (0..).map_while(move |number| {
        let mut chunk = unique_chunk(number, seed);
        chunk.truncate(left);
        left -= chunk.len();
        (!chunk.is_empty()).then_some(chunk)
    })
}

/// Uploads `size` bytes with a `Content-Length` header.
fn upload_with_length(
    gateway: &TargetGateway,
    name: &str,
    token: &str,
    size: ByteCount,
    expected: &[u16],
) -> Result<AttackCheck> {
    let head = request_head(gateway, token, &format!("Content-Length: {}\r\n", size.get()));
    upload(gateway, name, std::iter::once(head).chain(unique_chunks(size, b'l')), expected)
}

/// Uploads `size` bytes with chunked transfer encoding.
fn upload_chunked(
    gateway: &TargetGateway,
    name: &str,
    token: &str,
    size: ByteCount,
    expected: &[u16],
) -> Result<AttackCheck> {
    let head = request_head(gateway, token, "Transfer-Encoding: chunked\r\n");
    let chunks = unique_chunks(size, b'c').map(|chunk| {
        let size = format!("{:x}\r\n", chunk.len());
        [size.as_bytes(), &chunk, b"\r\n"].concat()
    });
    upload(gateway, name, std::iter::once(head).chain(chunks), expected)
}

/// Uploads a form with `parts`.
fn upload_form(gateway: &TargetGateway, name: &str, parts: &str, expected: &[u16]) -> Result<AttackCheck> {
    let body = format!("--b\r\n{parts}\r\n--b--\r\n");
    let headers =
        format!("Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {}\r\n", body.len());
    upload(gateway, name, [request_head(gateway, TOKEN, &headers), body.into_bytes()].into_iter(), expected)
}

/// Returns the head of a form part with a file name.
fn form_part_head(file_name: impl std::fmt::Display) -> String {
    format!("Content-Disposition: form-data; name=\"f\"; filename=\"{file_name}\"\r\n\r\n")
}

/// Returns `count` empty form parts.
fn form_parts(count: u32) -> String {
    (0..count).map(form_part_head).collect::<Vec<_>>().join("\r\n--b\r\n")
}

/// Sends an upload and checks the status of the response.
fn upload(
    gateway: &TargetGateway,
    name: &str,
    parts: impl Iterator<Item = Vec<u8>>,
    expected: &[u16],
) -> Result<AttackCheck> {
    let response = gateway.send(SOURCE, parts)?;
    let status = response.status();
    let passed = expected.contains(&status);
    let mut actual = format!("{status} after {} MiB", response.sent >> 20);
    if !passed {
        actual = format!("{actual} {:?}: {:?}", response.end, response.first_head());
    }
    Ok(AttackCheck::new(name, format_statuses(expected), actual, passed))
}

/// Starts uploads and stops halfway: 100 clients disconnect, and 50 stop sending.
fn interrupt_uploads(gateway: &TargetGateway) -> Result<AttackCheck> {
    const STALLED: usize = 50;
    let head = request_head(gateway, TOKEN, "Content-Length: 1000000\r\n");
    let start_upload = || -> Result<TcpStream> {
        let mut stream = connect(gateway.address, SOURCE)?;
        stream.write_all(&head)?;
        stream.write_all(&unique_chunk(0, b'h'))?;
        Ok(stream)
    };
    for _ in 0..100 {
        drop(start_upload()?);
    }
    let stalled = (0..STALLED).map(|_| start_upload()).collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    let mut statuses = Vec::new();
    for stream in stalled {
        let response = exchange(stream, std::iter::empty(), ReadUntil::Complete, STALL_TIMEOUT)?;
        statuses.push(response.status());
    }
    let duration = started.elapsed();
    // 429, because the number of concurrent uploads is limited.
    let rejected = statuses.iter().filter(|status| matches!(status, 408 | 429)).count();
    statuses.sort_unstable();
    statuses.dedup();
    let actual = format!("{rejected} with {statuses:?} within {:.0} s", duration.as_secs_f64());
    let passed = rejected == STALLED && duration <= STALL_TIMEOUT;
    Ok(AttackCheck::new(format!("{STALLED} uploads without progress"), "all 408 or 429", actual, passed))
}
