//! The HTTP requests of visitors and of tokens. The members take the search for a proxy, so each request can name its client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use pop_dag::hash::sha256;
use pop_testkit::host_search::{Network, Visitor};
use pop_testkit::http::HttpResponse;

use super::host::SearchedHost;

/// The key for signed URLs, which is shorter than a block of SHA-256.
pub(super) const SIGNING_KEY: &str = "the-key-with-which-the-search-signs-its-URLs";
/// The end of all signed URLs, in the year 2100.
const EXPIRES: u64 = 4_102_444_800;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request whose `head` has the request line and the headers, each with its line end.
pub(super) fn send(gateway: SocketAddr, head: &str, body: &[u8]) -> Result<HttpResponse> {
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[head.as_bytes(), b"Connection: close\r\n\r\n", body].concat())?;
    let mut bytes = Vec::new();
    let end = stream.read_to_end(&mut bytes);
    HttpResponse::parse(&bytes, end.is_err()).with_context(|| format!("no response to {head}"))
}

/// Returns the head of a visitor's request. Each `number` has an address of its own, so that no limit for a client applies.
pub(super) fn head_of(host: &SearchedHost, name: &str, path: &str, visitor: Visitor, number: u16) -> String {
    let [high, low] = number.to_be_bytes();
    let network = match visitor.network {
        Network::Outside => format!("19.{high}"),
        Network::Office => format!("18.{}", high % 128),
        Network::Banned => format!("18.{}", high | 128),
    };
    let target = if visitor.is_signed { sign(name, path) } else { path.to_owned() };
    let mut head =
        format!("GET {target} HTTP/1.1\r\nHost: {name}\r\nX-Forwarded-For: 198.{network}.{low}\r\n");
    if let Some(token) = visitor.token.and_then(|id| host.tokens.get(&id)) {
        head.push_str(&format!("Pop-Token: {token}\r\n"));
    }
    if let Some(password) = visitor.password {
        let login = base64::prelude::BASE64_STANDARD.encode(format!("guest:{password}"));
        head.push_str(&format!("Authorization: Basic {login}\r\n"));
    }
    head
}

/// Asks for a new script as a browser that has an old one, and returns whether the answer is a difference.
///
/// # Errors
/// It is one although the visitor may not read one of the two, neither before that nor after it.
pub(super) fn asks_for_difference(
    gateway: SocketAddr,
    head_for: impl Fn(&str) -> String,
    [(old, text), (new, _)]: &[(String, String); 2],
) -> Result<bool> {
    let heads = [old, new].map(|name| head_for(&format!("/{name}")));
    let is_refused = || -> Result<bool> {
        let statuses = [send(gateway, &heads[0], &[])?, send(gateway, &heads[1], &[])?];
        Ok(statuses.iter().any(|response| matches!(response.head.status, 401 | 403)))
    };
    let was_refused = is_refused()?;
    let hash = base64::prelude::BASE64_STANDARD.encode(sha256(text.as_bytes()));
    let head = format!(
        "{}Accept-Encoding: dcb\r\nAvailable-Dictionary: :{hash}:\r\nDictionary-ID: \"/{old}\"\r\n",
        heads[1]
    );
    let is_difference = send(gateway, &head, &[])?.head.header("content-encoding") == Some("dcb");
    ensure!(!(is_difference && was_refused && is_refused()?), "a refused visitor got a difference: {head}");
    Ok(is_difference)
}

/// Returns a path with the query that signs it: an HMAC-SHA256, as the reference describes it.
fn sign(name: &str, path: &str) -> String {
    let target = format!("{path}?expires={EXPIRES}");
    let hash = |pad: u8, message: &[u8]| {
        let key = SIGNING_KEY.bytes().chain(std::iter::repeat(0)).take(64).map(|byte| byte ^ pad);
        sha256(&Vec::from_iter(key.chain(message.iter().copied())))
    };
    let inner = hash(0x36, format!("{name}{target}").as_bytes());
    format!("{target}&signature={}", hex::encode(hash(0x5c, &inner)))
}
