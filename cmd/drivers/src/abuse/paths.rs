//! Paths, methods and headers that try to access local files, the control API or other servers.

use anyhow::Result;

use super::target::{OWNER, StatusTest, TargetGateway};
use super::uploads;
use super::{AttackCheck, Targets};

/// The headers of a valid WebSocket handshake.
const WEBSOCKET_HEADERS: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nOrigin: http://127.0.0.1\r\n";

/// A valid call to the control API.
const API_CALL: &str = "{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"pop_ping\",\"params\":{}}";

/// Sends all kinds of invalid or malicious requests.
pub(super) fn run(targets: &Targets) -> Result<Vec<AttackCheck>> {
    let gateway = &targets.gateway;
    let mut checks = check_paths_below_root(gateway)?;
    checks.extend(check_request_targets(gateway)?);
    checks.extend(check_methods(gateway)?);
    checks.push(check_tunnel(gateway)?);
    checks.extend(check_hosts_and_versions(gateway)?);
    let (name, small) = ("API call to / with an upload token", &targets.small_gateway);
    let headers = format!("Content-Length: {}\r\n", API_CALL.len());
    let request = [uploads::request_head(small, uploads::TOKEN, &headers), API_CALL.into()].concat();
    // The body of the call is stored as an uploaded file.
    checks.push(small.check_status(name, request, &[201])?);
    Ok(checks)
}

/// Checks paths below a stored root.
fn check_paths_below_root(gateway: &TargetGateway) -> Result<Vec<AttackCheck>> {
    let rows: [(&str, &[u16]); 27] = [
        ("..", &[400]),
        ("../", &[400]),
        ("../../../etc/passwd", &[400]),
        ("./small.bin", &[400]),
        ("x/../small.bin", &[400]),
        ("%2e%2e/small.bin", &[400]),
        ("%2E%2E%2Fsmall.bin", &[404]),
        (".%2e/small.bin", &[400]),
        ("%2e", &[400]),
        ("..%2f..%2f..%2fetc%2fpasswd", &[404]),
        ("%252e%252e/small.bin", &[404]),
        ("..;/small.bin", &[404]),
        ("..%00/small.bin", &[400]),
        ("small.bin%00", &[400]),
        ("small.bin%00.html", &[400]),
        ("%zz", &[400]),
        ("small.bin%", &[400]),
        ("small.bin%4", &[400]),
        ("%u002e%u002e", &[400]),
        ("%c0%af", &[404]),
        ("%c0%ae%c0%ae/small.bin", &[404]),
        ("%e0%80%ae", &[404]),
        ("%ff", &[404]),
        ("%ed%a0%80", &[404]),
        ("/small.bin", &[200]),
        ("//small.bin", &[200]),
        ("small%2ebin", &[200]),
    ];
    let root = &gateway.root;
    gateway.check_statuses(rows.map(|(rest, expected)| {
        (format!("/ipfs/ROOT/{rest}"), gateway.get_request(&format!("/ipfs/{root}/{rest}"), ""), expected)
    }))
}

/// Checks request targets that do not refer to content.
fn check_request_targets(gateway: &TargetGateway) -> Result<Vec<AttackCheck>> {
    let address = gateway.address;
    let small = gateway.small_path();
    let rows: Vec<(String, &[u16])> = vec![
        ("/../../../etc/passwd".to_owned(), &[400]),
        ("//etc/passwd".to_owned(), &[404]),
        ("/%2e%2e/%2e%2e/etc/passwd".to_owned(), &[400]),
        ("/etc%2fpasswd".to_owned(), &[404]),
        ("/rpc".to_owned(), &[404]),
        ("/rpc/v0".to_owned(), &[404]),
        ("/rpc/v1".to_owned(), &[404]),
        ("/api/v0/id".to_owned(), &[404]),
        ("/api/v0/cat?arg=x".to_owned(), &[404]),
        ("/metrics".to_owned(), &[404]),
        ("/livez".to_owned(), &[404]),
        ("/readyz".to_owned(), &[404]),
        ("/debug/pprof/".to_owned(), &[404]),
        ("/ipfs/".to_owned(), &[400]),
        ("/ipfs/..".to_owned(), &[400]),
        ("/ipfs//".to_owned(), &[400]),
        ("/ipns/localhost".to_owned(), &[400, 404]),
        (format!("//{}", small.trim_start_matches('/')), &[200]),
        (format!("http://{address}{small}"), &[200]),
        (format!("http://127.0.0.1{small}"), &[200]),
        ("http://169.254.169.254/latest/meta-data".to_owned(), &[404]),
        (format!("http://{address}/rpc"), &[404]),
        ("http://".to_owned(), &[400]),
        ("http:///etc/passwd".to_owned(), &[400]),
        ("file:///etc/passwd".to_owned(), &[400, 404]),
        ("/?uri=http://evil.example/".to_owned(), &[400]),
        ("/?uri=ipfs://../../rpc".to_owned(), &[400, 301]),
        ("*".to_owned(), &[400, 404, 405]),
        ("rpc".to_owned(), &[400, 404]),
        ("/a b".to_owned(), &[400]),
        ("/\0".to_owned(), &[400]),
        ("/<script>".to_owned(), &[400, 404]),
        ("/ipfs/\\..\\..".to_owned(), &[400]),
    ];
    let mut checks = gateway.check_statuses(rows.into_iter().map(|(target, expected)| {
        let name = target.replace(&gateway.root, "ROOT").replace(&address.to_string(), "ADDRESS");
        (name.escape_debug().to_string(), gateway.get_request(&target, ""), expected)
    }))?;
    let host = address.to_string();
    let raw = [b"GET /ipfs/\xff\xfe HTTP/1.1\r\nHost: ".as_slice(), host.as_bytes(), b"\r\n\r\n"];
    checks.push(gateway.check_status("path that is not UTF-8", raw.concat(), &[400])?);
    Ok(checks)
}

/// Checks methods, bodies and protocol upgrades.
fn check_methods(gateway: &TargetGateway) -> Result<Vec<AttackCheck>> {
    let address = gateway.address;
    let small = gateway.small_path();
    let request = |method: &str, target: &str, headers: &str, body: &str| {
        let length =
            if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
        format!("{method} {target} HTTP/1.1\r\nHost: {address}\r\n{headers}{length}\r\n{body}").into_bytes()
    };
    let json = "Content-Type: application/json\r\n";
    let upgrade = format!("{WEBSOCKET_HEADERS}Authorization: Bearer x\r\n");
    let h2c =
        "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA\r\n";
    let other_url = "X-Original-URL: /rpc\r\nX-Rewrite-URL: /rpc\r\nX-HTTP-Method-Override: POST\r\n";
    let rows: Vec<StatusTest> = vec![
        ("CONNECT to another server", request("CONNECT", "192.0.2.1:22", "", ""), &[405]),
        ("CONNECT /", request("CONNECT", "/", "", ""), &[400, 405]),
        ("OPTIONS *", request("OPTIONS", "*", "", ""), &[204]),
        ("TRACE", request("TRACE", "/", "", ""), &[405]),
        ("PUT", request("PUT", &small, "", "x"), &[405]),
        ("DELETE", request("DELETE", &small, "", ""), &[405]),
        ("unknown method", request("BREW", "/", "", ""), &[405]),
        ("API call to /", request("POST", "/", json, API_CALL), &[401]),
        ("API call to /rpc", request("POST", "/rpc", json, API_CALL), &[405]),
        ("API call to /rpc/v0", request("POST", "/rpc/v0", json, API_CALL), &[405]),
        ("API call to /api/v0/id", request("POST", "/api/v0/id", json, API_CALL), &[405]),
        ("API call as the body of GET /", request("GET", "/", json, API_CALL), &[413]),
        ("websocket at /", request("GET", "/", &upgrade, ""), &[200]),
        ("websocket at /rpc", request("GET", "/rpc", &upgrade, ""), &[404]),
        ("websocket at a file", request("GET", &small, &upgrade, ""), &[200]),
        ("upgrade to h2c", request("GET", &small, h2c, ""), &[200]),
        ("headers with another URL", request("GET", &small, other_url, ""), &[200]),
    ];
    gateway.check_statuses(rows)
}

/// Checks that a `CONNECT` tunnel, which is allowed only to the gateway itself, gives access to its content.
fn check_tunnel(gateway: &TargetGateway) -> Result<AttackCheck> {
    let address = gateway.address;
    let connect = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n\r\n").into_bytes();
    let request = gateway.get_request(&gateway.small_path(), "Connection: close\r\n");
    let response = gateway.send(OWNER, [connect, request].into_iter())?;
    let passed = response.response_count() == 2 && response.body().ends_with(&gateway.small_file);
    let actual = if passed { "200 and the file".to_owned() } else { response.first_head() };
    Ok(AttackCheck::new("CONNECT to itself, and a request in the tunnel", "200 and the file", actual, passed))
}

/// Checks `Host` headers and HTTP versions.
fn check_hosts_and_versions(gateway: &TargetGateway) -> Result<Vec<AttackCheck>> {
    let small = gateway.small_path();
    let request = |version: &str, hosts: &str| format!("GET {small} {version}\r\n{hosts}\r\n").into_bytes();
    let rows: [(&str, &str, &str, &[u16]); 14] = [
        ("no Host", "HTTP/1.1", "", &[400]),
        ("two Host headers", "HTTP/1.1", "Host: a\r\nHost: b\r\n", &[400]),
        ("empty Host", "HTTP/1.1", "Host:\r\n", &[200, 400]),
        ("Host with a space", "HTTP/1.1", "Host: a b\r\n", &[400]),
        ("Host with a slash", "HTTP/1.1", "Host: a/b\r\n", &[400]),
        ("Host with a user", "HTTP/1.1", "Host: a@b\r\n", &[400]),
        ("Host with a port that is no number", "HTTP/1.1", "Host: a:b\r\n", &[400]),
        ("Host of 60 KiB", "HTTP/1.1", "LONG", &[200, 400, 431]),
        ("Host of another site", "HTTP/1.1", "Host: evil.example\r\n", &[200]),
        ("no Host in HTTP/1.0", "HTTP/1.0", "", &[200]),
        ("HTTP/0.9", "", "", &[400, 0]),
        ("HTTP/1.2", "HTTP/1.2", "Host: a\r\n", &[400, 505, 0]),
        ("HTTP/3.0", "HTTP/3.0", "Host: a\r\n", &[400, 505, 0]),
        ("HTTP/2.0 as text", "HTTP/2.0", "Host: a\r\n", &[400, 505, 0]),
    ];
    let long = format!("Host: {}\r\n", "a".repeat(60 << 10));
    gateway.check_statuses(rows.map(|(name, version, hosts, expected)| {
        let hosts = if hosts == "LONG" { long.as_str() } else { hosts };
        (name, request(version, hosts), expected)
    }))
}
