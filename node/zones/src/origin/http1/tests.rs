//! The wire format: where messages end, and which heads are repaired.

mod search;

use http::{HeaderMap, HeaderName, Method};

use super::wire::WireError;
use super::wire::fuzz::{Asked, check, read};
use super::wire::request::RequestEncoder;

/// Returns the status, the headers, the body and the fate of the connection. `|` stands for the end of a line.
fn describe(response: &str, may_repair: bool) -> Option<String> {
    let bytes = response.replace('|', "\r\n").into_bytes();
    for choice in [0, 6 << 2] {
        check(&[&[choice | u8::from(may_repair) << 1], &bytes[..]].concat());
    }
    let message = read(Asked { is_head: false, may_repair }, &bytes, usize::MAX)?;
    let line = |(name, value): (&HeaderName, &http::HeaderValue)| {
        format!("{name}: {}|", String::from_utf8_lossy(value.as_bytes()))
    };
    let lines: String = message.headers.iter().chain(&message.trailers).map(line).collect();
    let fate = if message.keeps_alive { "kept" } else { "closed" };
    Some(format!("{} {lines}{} {fate}", message.status.as_str(), String::from_utf8(message.body).unwrap()))
}

#[test]
fn a_connection_is_kept_only_after_an_end_without_doubt() {
    let chunked = "HTTP/1.1 200 OK|Transfer-Encoding: chunked|";
    for (response, expected) in [
        ("HTTP/1.1 200 OK|Content-Length: 2, 2||abc", Some("200 content-length: 2, 2|ab kept")),
        ("HTTP/1.1 200 OK|Content-Length: 2|Content-Length: 3||abc", None),
        ("HTTP/1.1 200 OK|Content-Length: +2||ab", None),
        ("HTTP/1.1 200 OK|Content-Length: 3||ab", None),
        (
            "HTTP/1.1 200 OK|Transfer-Encoding: ä, chunked||0",
            Some("200 transfer-encoding: ä, chunked|0 closed"),
        ),
        ("HTTP/1.1 200 OK||ab", Some("200 ab closed")),
        (
            "HTTP/1.1 200 OK|Transfer-Encoding: identity|Content-Length: 2||abc",
            Some("200 transfer-encoding: identity|content-length: 2|ab kept"),
        ),
        ("HTTP/1.0 204 X||", Some("204  closed")),
        ("HTTP/1.0 304 X|Connection: Keep-Alive||x", Some("304 connection: Keep-Alive| kept")),
        ("HTTP/1.1 103 X||HTTP/1.1 204 X|Connection: a, close||", Some("204 connection: a, close| closed")),
        (&format!("{chunked}|1 ;a=b|x|0|T: 1||"), Some("200 transfer-encoding: chunked|t: 1|x kept")),
        (&format!("{chunked}Content-Length: 9||1|x|0||"), Some("200 transfer-encoding: chunked|x closed")),
        (&format!("{chunked}|1|x|||"), None),
        (&format!("{chunked}|1;\n|x|0||"), None),
        (&format!("{chunked}|1|xy|0||"), None),
        (&format!("{chunked}|10000000000000000|x|0||"), None),
        (&format!("{chunked}|0|T: 1\n\nrest||"), None),
        (&format!("HTTP/1.1 204 X|a: {}||", "x".repeat(64 << 10)), None),
    ] {
        assert_eq!(describe(response, false).as_deref(), expected, "{response}");
    }
}

#[test]
fn only_invalid_heads_are_repaired_and_never_their_framing() {
    let closed = "vary: *|connection: close|";
    for (response, expected) in [
        ("HTTP/1.0 200 OK|a: 1|stray| more|b: 2||body", Some(format!("200 a: 1|b: 2|{closed}body closed"))),
        ("HTTP/1.1 200 OK| first|: 1|a b: 2|ä: 3||", Some(format!("200 {closed} closed"))),
        ("HTTP/1.1 204 OK\na: 1\x012\r3\0\n\n", Some("204 a: 1 2 3|vary: *| kept".to_owned())),
        ("HTTP/1.1  200  OK||", Some("200 vary: *| closed".to_owned())),
        ("HTTP/1.1 404.3 Not Found||", Some("404 vary: *| closed".to_owned())),
        ("HTTP/1.1 200 O\x01K||", Some("200 vary: *| closed".to_owned())),
        ("HTTP/1.1 200 OK|Connection: Vary|stray||", Some(format!("200 {closed} closed"))),
        (
            "HTTP/1.0 200 OK|Transfer-Encoding: chunked||0||",
            Some(format!("200 transfer-encoding: chunked|{closed} closed")),
        ),
        ("HTTP/1.1 103 X|stray||HTTP/1.1 200 X|stray||", Some(format!("200 {closed} closed"))),
        ("HTTP/1.1 2000 OK||", None),
        ("HTTP/1.1 200 OK|Transfer-Encoding chunked||0||", None),
        ("HTTP/1.1 200 OK|Content-Length: 1\x012||", None),
        ("HTTP/1.1 200 OK| Content-Encoding: gzip||", None),
        ("HTTP/1.1 200 OK|stray|a: ", None),
        ("SSH-2.0|stray||", None),
    ] {
        assert_eq!([describe(response, true), describe(response, false)], [expected, None], "{response}");
    }
    let folded = describe("HTTP/1.1 204|a : ä\t1| more||", true);
    assert_eq!(folded.as_deref(), Some("204 a: ä\t1 more| kept"));
}

fn headers(lines: &str) -> HeaderMap {
    let lines = lines.split('|').filter_map(|line| line.split_once(": "));
    lines.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

/// Returns a request without its first line.
fn write(lines: &str, parts: &[&str], trailers: &str) -> Result<String, WireError> {
    let mut output = Vec::new();
    let mut encoder = RequestEncoder::begin(&mut output, &Method::PUT, "/", true);
    encoder.headers(&mut output, headers(lines).iter(), !parts.is_empty());
    parts.iter().try_for_each(|part| encoder.data(&mut output, part.as_bytes()))?;
    if !encoder.is_ended() {
        encoder.end(&mut output, &headers(trailers))?;
    }
    Ok(String::from_utf8(output).unwrap().replace("\r\n", "|").replace("PUT / HTTP/1.1|", ""))
}

#[test]
fn a_request_has_one_framing_that_its_body_meets() {
    let cases: [(&str, &[&str], Result<&str, WireError>); 7] = [
        ("x-a: 1|transfer-encoding: chunked", &[], Ok("X-A: 1||")),
        ("content-length: 0", &[], Ok("Content-Length: 0||")),
        ("content-length: 2, 2|transfer-encoding: gzip", &["a", "b"], Ok("Content-Length: 2||ab")),
        ("content-length: 1|content-length: 2", &["a", ""], Ok("Transfer-Encoding: chunked||1|a|0||")),
        ("trailer: x-b, host", &["a"], Ok("Trailer: x-b, host|Transfer-Encoding: chunked||1|a|0|X-B: 1||")),
        ("content-length: 2", &["a"], Err(WireError::RequestLength)),
        ("content-length: 2", &["abc"], Err(WireError::RequestLength)),
    ];
    for (lines, parts, expected) in cases {
        assert_eq!(write(lines, parts, "x-b: 1|x-c: 2|host: h"), expected.map(str::to_owned), "{lines}");
    }
}
