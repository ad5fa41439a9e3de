//! New connections to a server.

use std::error::Error;
use std::io;
use std::sync::Arc;

use futures::FutureExt;
use http::{Extensions, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::Connection;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

use super::connection::{OriginConnection, Reach, connect_unix};
use super::connector::{Connector, ProxyMode};
use crate::zone::server::{OriginServer, UnixSocket};

/// The protocol that a connection is opened for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HttpVersion {
    Http1,
    Http2,
}

/// The way in which the connections of one pool are opened.
#[derive(Clone)]
pub(super) struct Dialer {
    connector: HttpsConnector<BoxCloneSyncService<Uri, TokioIo<OriginConnection>, BoxError>>,
    pub(super) plain: Connector,
    protocol: HttpVersion,
    /// The size of the buffers in which a response arrives, in bytes.
    pub(super) buffer_size: usize,
}

/// A connection on which no HTTP was sent yet.
pub(super) struct Dialed {
    pub(super) stream: MaybeHttpsStream<TokioIo<OriginConnection>>,
    /// The narrowest reach that includes the server's address.
    pub(super) reach: Reach,
}

/// The reason why a request got no response.
#[derive(Clone)]
pub(super) struct SendError {
    pub(super) reason: Arc<dyn Error + Send + Sync>,
    /// Whether the origin cannot have got any of the request.
    pub(super) is_unsent: bool,
}

impl Dialer {
    /// Creates a dialer that uses `tls_name` for TLS instead of the name in a URL.
    pub(super) fn new(
        plain: Connector,
        tls: ClientConfig,
        tls_name: Option<&str>,
        protocol: HttpVersion,
        buffer_size: usize,
    ) -> Self {
        let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = tls_name.and_then(|name| name.to_owned().try_into().ok()) {
            https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let inner = plain.clone();
        let tcp = BoxCloneSyncService::new(tower::service_fn(move |url| {
            inner.clone().connect(url, ProxyMode::Tunnel)
        }));
        let connector = match protocol {
            HttpVersion::Http1 => https.enable_http1().wrap_connector(tcp),
            HttpVersion::Http2 => https.enable_http2().wrap_connector(tcp),
        };
        Self { connector, plain, protocol, buffer_size }
    }

    /// Opens a connection. Cancel safe.
    pub(super) async fn dial(&self, server: &OriginServer, mode: ProxyMode) -> Result<Dialed, SendError> {
        let stream = if let Some(UnixSocket(path)) = &server.socket {
            let connection = connect_unix(path, self.plain.reach).await.map_err(SendError::unsent)?;
            MaybeHttpsStream::Http(TokioIo::new(connection))
        } else {
            let url = server.url_of("/").map_err(SendError::unsent)?;
            let stream = match mode {
                // Boxed, because the compiler cannot prove otherwise that the future is `Send`.
                ProxyMode::Tunnel => FutureExt::boxed(self.connector.clone().oneshot(url)).await,
                ProxyMode::Forward => {
                    self.plain.clone().connect(url, mode).boxed().await.map(MaybeHttpsStream::Http)
                }
            };
            stream.map_err(SendError::unsent)?
        };
        let connected = stream.connected();
        if self.protocol == HttpVersion::Http2 && server.is_https && !connected.is_negotiated_h2() {
            return Err(SendError::unsent(io::Error::other("the origin does not offer HTTP/2")));
        }
        let mut extras = Extensions::new();
        connected.get_extras(&mut extras);
        Ok(Dialed { stream, reach: extras.get().copied().unwrap_or(Reach::Public) })
    }
}

impl SendError {
    /// Returns the error for a request of which nothing was written.
    pub(super) fn unsent(reason: impl Into<BoxError>) -> Self {
        let reason: BoxError = reason.into();
        Self { reason: Arc::from(reason), is_unsent: true }
    }

    /// Returns the error for a request that the origin may have got.
    pub(super) fn sent(reason: impl Into<BoxError>) -> Self {
        Self { is_unsent: false, ..Self::unsent(reason) }
    }
}
