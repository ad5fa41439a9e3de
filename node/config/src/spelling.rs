//! Usual spellings of values, and their canonical forms.

use std::num::NonZeroU16;

/// Turns `PORT`, `:PORT` and `HOST:PORT` into an HTTP URL, and returns any other text unchanged. A port alone is on 127.0.0.1.
pub fn complete_origin(text: &str) -> String {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<NonZeroU16>().is_ok();
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    // `unix:3000` is the path of a socket, and `http:3000` is a URL without its host.
    if !is_port || !(is_name || is_ipv6) || ["unix", "http", "https"].contains(&host) {
        return text.to_owned();
    }
    format!("http://{}:{port}", if host.is_empty() { "127.0.0.1" } else { host })
}
