//! The key of a prepared response: everything in a request on which the response depends, as the client has sent it.

use http::request::Parts;
use http::{Method, Version};
use pop_server::Visitor;

/// The request headers by which a prepared response may vary.
const KEYED_HEADERS: [&str; 3] = ["accept", "accept-encoding", "origin"];

/// The maximum length of a key in bytes. Requests with longer URLs or headers are handled in full each time.
const MAX_LENGTH: usize = 2048;

/// The key of a request. Requests with the same key differ at most in their client and in their range.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestKey(Vec<u8>);

impl RequestKey {
    /// Returns the key of a request without a body; `None` if it is not a plain `GET`.
    pub(crate) fn of(visitor: &Visitor, head: &Parts) -> Option<Self> {
        if head.method != Method::GET {
            return None;
        }
        let mut key = Vec::with_capacity(256);
        let flags = [
            head.version == Version::HTTP_11,
            head.version == Version::HTTP_2,
            visitor.is_tls,
            visitor.is_from_proxy,
            visitor.port().is_some(),
        ];
        key.extend(flags.map(u8::from));
        key.extend(visitor.port().unwrap_or_default().to_be_bytes());
        // No further part can contain a line feed.
        let mut add = |name: &str, value: &[u8]| {
            [name.as_bytes(), b":", value, b"\n"].into_iter().for_each(|part| key.extend_from_slice(part));
        };
        // A filter can replace the URL by one without the host and the port.
        add("", visitor.host_name().as_bytes());
        add(
            head.uri.scheme_str().unwrap_or(""),
            head.uri.authority().map_or("", |at| at.as_str()).as_bytes(),
        );
        add("", head.uri.path_and_query()?.as_str().as_bytes());
        for (name, value) in &head.headers {
            let name = name.as_str();
            let value = value.as_bytes();
            match name {
                "host" | "x-forwarded-host" | "x-forwarded-proto" | "cdn-loop" => add(name, value),
                // A range of a site's file is never compressed.
                "range" => add(name, b""),
                "authorization"
                | "cache-control"
                | "pragma"
                | "service-worker"
                | "upgrade"
                | "if-match"
                | "if-none-match"
                | "if-modified-since"
                | "if-unmodified-since" => return None,
                // It can name headers that must be ignored.
                "connection" if !value.eq_ignore_ascii_case(b"keep-alive") && value != b"close" => {
                    return None;
                }
                _ if KEYED_HEADERS.contains(&name) => add(name, value),
                _ => {}
            }
        }
        (key.len() <= MAX_LENGTH).then_some(Self(key))
    }

    /// Returns the key for a body without a head. Those of requests begin with 0 or 1.
    pub(crate) fn of_body(leaf: &pop_dag::Cid) -> Self {
        Self([b"body", leaf.hash().digest()].concat())
    }

    /// Returns the memory of the key in bytes.
    pub(crate) const fn memory(&self) -> usize {
        self.0.capacity()
    }
}
