//! The extensions of requests and responses, through which the server, the handler and the responses inform each other.

use std::any::Any;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use axum::body::Body;
use http::{HeaderValue, Response};
use http_body::Body as _;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use pop_dag::Cid;
use tokio::io::{AsyncRead, AsyncWrite};

/// The stream of a client after an HTTP upgrade.
pub type UpgradedStream = TokioIo<Upgraded>;

/// A request extension with the transport of the request. If it is absent, the request arrived over plain HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestTransport {
    /// Whether the request arrived over TLS.
    pub is_tls: bool,
}

/// What a connection carries after an HTTP upgrade. As an extension of a request, it means that the client asks for this
/// upgrade and the connection supports it. As an extension of the response, it means that the connection is upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upgrade {
    /// Ordinary requests, in a `CONNECT` tunnel to this gateway itself.
    Tunnel,
    /// A WebSocket: to the origin of a zone, or else for the protocols between nodes.
    WebSocket,
    /// Another protocol, to the origin of a zone.
    Other,
}

/// An extension of a zone's request, which asks for a WebSocket on a connection that supports it.
#[derive(Clone, Copy, Debug)]
pub struct WebSocketRequest;

/// An extension of a zone's HTTP/1.1 request, with the value of its `Upgrade` header, if that is not a WebSocket handshake,
/// HTTP or TLS. A handler that takes the offer answers 101 with an [`OriginSocket`] and the origin's `Upgrade` header.
#[derive(Clone, Debug)]
pub struct UpgradeOffer(pub HeaderValue);

/// An extension of a response whose body comes from an origin for this client alone. It counts as a connection, not as a
/// request.
#[derive(Clone, Copy, Debug)]
pub struct Relayed;

/// Returns whether all of a [`Relayed`] body has arrived with its head. Only such a one knows its exact size.
pub(crate) fn has_arrived(response: &Response<Body>) -> bool {
    response.body().size_hint().exact().is_some() && response.extensions().get::<Relayed>().is_some()
}

/// An extension of a zone's response that needed the origin, and is meant for other clients too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storable {
    /// It is stored.
    Stored,
    /// It is the answer to a credential. The zone now asks for it without one.
    Unconfirmed,
}

/// A request extension with the logins that the client's connection has begun at the origins of zones. Clones share them.
///
/// NTLM and Negotiate log in a connection, so its later requests are personal although they have no credential.
#[derive(Clone, Debug, Default)]
pub struct ClientConnection(Arc<OnceLock<Box<dyn Any + Send + Sync>>>);

impl ClientConnection {
    /// Returns the logins, unless the connection has begun none.
    pub fn logins<T: Any>(&self) -> Option<&T> {
        self.0.get()?.downcast_ref()
    }

    /// Prepares the connection for logins, which are dropped when it and its requests have ended.
    pub fn enable_logins<T: Any + Default + Send + Sync>(&self) {
        self.0.get_or_init(|| Box::new(T::default()));
    }

    /// Returns whether it has begun a login.
    pub fn has_logins(&self) -> bool {
        self.0.get().is_some()
    }
}

/// An extension of a zone's response that asks for the next step of a login, which needs the same connection.
#[derive(Clone, Copy, Debug)]
pub struct LoginChallenge;

/// An extension of a zone's response with status 101: the connection to the origin, which the server joins with the client's.
#[derive(Clone)]
pub struct OriginSocket(Arc<Mutex<Option<Box<dyn ByteStream>>>>);

/// A connection, or a pipe to the member that has it.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

impl OriginSocket {
    /// Wraps the stream that leads to the origin.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(stream)))))
    }

    /// Returns the stream, unless a clone has taken it.
    pub fn take(self) -> Option<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        self.0.lock().ok()?.take()
    }
}

/// An extension of a request with a body, from which the server learns that a slow client keeps a handler waiting.
#[derive(Debug, Default)]
pub(crate) struct UploadState {
    /// Whether the body goes to the handler of a route, which has its own deadlines.
    pub(crate) is_for_handler: AtomicBool,
    /// Whether the reader of the body waits for the client.
    pub(crate) is_waiting: AtomicBool,
    /// When the last byte of the body was read.
    pub(crate) ended: OnceLock<Instant>,
}

/// A response extension with the root CID of the content in the body. The bytes sent are counted for this root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedRoot(pub Cid);

/// A response extension for a body that holds one of the permits for archives.
#[derive(Clone, Copy, Debug)]
pub struct Archive;

/// A response extension that keeps a health check out of the counters.
#[derive(Clone, Copy, Debug)]
pub struct HealthCheck;

/// A response extension that exempts the body from the time limit for a whole response. A stalled client is still
/// disconnected.
#[derive(Clone, Copy, Debug)]
pub struct NoTimeLimit;

/// The start of the paths of forwarded links. What follows is secret, and is not logged.
pub const LINK_PATH: &str = "/.pop/link/";

/// An extension of the page that tells a browser that a site is down. The owner can have another one.
#[derive(Clone, Copy, Debug)]
pub struct OutagePage;
