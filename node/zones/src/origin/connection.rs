//! Connections to origins, whose traffic is counted and limited.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use pop_limiter::internal::is_loopback_host;
use pop_limiter::{Meter, RemoteEndpoint, ShapedStream, Shaper};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use tokio_util::either::Either;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

/// The deadline for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Connector = BoxCloneSyncService<Uri, TokioIo<OriginConnection>, BoxError>;

/// A TCP connection to an origin. It lies below TLS and HTTP, so their overhead and their buffers count too.
pub(super) struct OriginConnection {
    stream: Either<TcpStream, Compat<ShapedStream<Compat<TcpStream>>>>,
    /// `None` for an origin on this machine.
    meter: Option<Meter>,
}

/// Returns whether traffic to a URL stays on this machine, and so is not counted.
pub(super) fn is_local(url: &Uri) -> bool {
    url.host().is_some_and(is_loopback_host)
}

/// Returns a connector whose connections to other machines obey `shaper`.
pub(super) fn connector(shaper: Shaper) -> Connector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Connector::new(tower::service_fn(move |url: Uri| {
        let meter = (!is_local(&url)).then(|| shaper.meter(RemoteEndpoint::Server(url.to_string())));
        let connecting = tcp.clone().oneshot(url);
        async move {
            let socket = connecting.await?.into_inner();
            let stream = match meter.clone() {
                Some(meter) => Either::Right(ShapedStream::new(socket.compat(), meter).compat()),
                None => Either::Left(socket),
            };
            Ok(TokioIo::new(OriginConnection { stream, meter }))
        }
    }))
}

impl Drop for OriginConnection {
    /// Counts the bytes that have arrived but were not read, as after an aborted download.
    fn drop(&mut self) {
        let (Either::Right(stream), Some(meter)) = (&self.stream, self.meter.take()) else { return };
        let unread = rustix::io::ioctl_fionread(stream.get_ref().get_ref().get_ref()).unwrap_or(0);
        if let (Ok(unread @ 1..), Ok(runtime)) =
            (usize::try_from(unread), tokio::runtime::Handle::try_current())
        {
            // New connections to the origin wait in the same queue, which bounds the number of these tasks.
            runtime.spawn(async move { meter.receive(unread).await });
        }
    }
}

impl Connection for OriginConnection {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for OriginConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for OriginConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
