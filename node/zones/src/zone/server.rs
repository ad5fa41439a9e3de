//! The server that a request goes to.

use std::path::PathBuf;

use http::uri::{InvalidUri, Scheme};
use http::{HeaderValue, Request, Uri};
use pop_config::socket_path;

use super::source::web_url;

/// An extension of a request that goes to this socket instead of the host in its URL. No URL, and so no redirect, can
/// name a socket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct UnixSocket(pub(crate) PathBuf);

/// The other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OriginServer {
    /// The value for `Host` if the zone chooses none. It has the port unless that is the usual one.
    pub(crate) host: HeaderValue,
    pub(crate) is_https: bool,
    pub(crate) socket: Option<UnixSocket>,
}

impl OriginServer {
    /// Returns the server of a request with a whole URL.
    pub(crate) fn of(request: &Request<()>) -> Option<Self> {
        Self::new(request.uri(), request.extensions().get().cloned())
    }

    /// Returns the server of one of the origins of a zone.
    pub(crate) fn of_origin(origin: &str) -> Option<Self> {
        Self::new(&web_url(origin).parse().ok()?, socket_path(origin).map(|path| UnixSocket(path.into())))
    }

    fn new(url: &Uri, socket: Option<UnixSocket>) -> Option<Self> {
        let is_https = url.scheme()? == &Scheme::HTTPS;
        let name = url.host().filter(|_| is_https || url.scheme() == Some(&Scheme::HTTP))?;
        let port = url.port_u16().filter(|port| *port != if is_https { 443 } else { 80 });
        let host = port.map_or_else(|| name.to_owned(), |port| format!("{name}:{port}"));
        Some(Self { host: host.try_into().ok()?, is_https, socket })
    }

    /// Returns the URL of a path with its query.
    pub(crate) fn url_of(&self, target: &str) -> Result<Uri, InvalidUri> {
        let scheme: &[u8] = if self.is_https { b"https://" } else { b"http://" };
        [scheme, self.host.as_bytes(), target.as_bytes()].concat().try_into()
    }
}
