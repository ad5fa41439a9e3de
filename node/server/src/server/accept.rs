//! The accept loop: accepts connections within the limits, makes room for further ones, and rejects the rest.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use pop_os::SocketPurpose;
use pop_task::limiter::client_network;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::eviction::SharedLimit;
use crate::server::client_limits::ConnectionPermit;
use crate::server::connection::serve_connection;
use crate::server::http_stream::HttpStream;
use crate::server::metered_stream::progress::WatchedConnection;
use crate::server::metered_stream::{ConnectionStats, MeteredStream};
use crate::server::request_context::{ConnectionInfo, stream_limits};
use crate::server::{ServeError, ServerState};
use crate::tls::Acceptor;

/// The maximum number of connections that are waiting to be accepted. The operating system has its own limit, by
/// default 4096 on Linux.
const BACKLOG: u32 = 4096;

/// The probes that end a quiet connection to a dead client after 90 s. The client's kernel answers them, whereas an HTTP/2
/// ping would wait behind all data that a slow client has not read yet.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// The delay after a failed accept, for example when the process is out of file descriptors, so that the loop does not
/// spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The maximum number of rejected clients that are sent a response at the same time; further ones are only
/// disconnected.
const MAX_REJECTIONS: usize = 64;

/// The time limit for a rejected client to read the response.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a rejected connection.
const TOO_MANY_CONNECTIONS: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\n\
    Retry-After: 1\r\n\
    Connection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\n\
    Cache-Control: no-store\r\n\
    Access-Control-Allow-Origin: *\r\n\
    Content-Length: 21\r\n\
    \r\n\
    too many connections\n";

/// Listens for HTTP connections on an address. `[::]` means all addresses of both IP versions.
///
/// # Errors
/// The address cannot be bound.
pub(crate) fn listen(address: SocketAddr) -> Result<TcpListener, ServeError> {
    let bind = || {
        let (socket, address) = open_socket(address, TcpSocket::new_v6)?;
        socket.set_reuseaddr(true)?;
        // Accepted sockets inherit this, which saves four system calls for each.
        SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    bind().map_err(|source| ServeError::Listen { address, source })
}

/// Returns a socket for an address, and the address to bind: `0.0.0.0` instead of `[::]` if the kernel has no IPv6.
fn open_socket(
    address: SocketAddr,
    open_ipv6: fn() -> io::Result<TcpSocket>,
) -> io::Result<(TcpSocket, SocketAddr)> {
    if address.is_ipv4() {
        return Ok((TcpSocket::new_v4()?, address));
    }
    match open_ipv6() {
        Ok(socket) => {
            SockRef::from(&socket).set_only_v6(false)?;
            Ok((socket, address))
        }
        Err(error) if address.ip().is_unspecified() => {
            tracing::info!(%address, %error, "IPv6 is not available; listening only on IPv4");
            Ok((TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, address.port()).into()))
        }
        Err(error) => Err(error),
    }
}

/// Accepts connections and serves them until the future is dropped. Uses TLS if there is an acceptor. Connections that
/// have been accepted keep running.
pub(super) async fn serve(state: Arc<ServerState>, listener: TcpListener, tls: Option<Acceptor>) {
    accept_all(state, listener, tls, false).await;
}

/// Like [`serve`], for the listener that leads only to the mirrors of registries.
pub(super) async fn serve_registries(state: Arc<ServerState>, listener: TcpListener) {
    accept_all(state, listener, None, true).await;
}

async fn accept_all(
    state: Arc<ServerState>,
    listener: TcpListener,
    tls: Option<Acceptor>,
    is_for_registries: bool,
) {
    let rejections = Arc::new(Semaphore::new(MAX_REJECTIONS));
    let mut may_wait = true;
    state.handler.set_connections(state.client_limits.open.clone());
    loop {
        match state.reporter.metrics.gate().accept(&listener).await {
            Ok((stream, peer)) => {
                let Some(stream) = make_room(&state, stream, peer, &mut may_wait).await else { continue };
                let is_proxy = state.handler.is_trusted_proxy(peer.ip());
                let limits = &state.client_limits;
                match limits
                    .check_socket(&stream)
                    .and_then(|()| limits.acquire_connection(peer.ip(), is_proxy))
                {
                    Ok(permit) => {
                        let info = ConnectionInfo { is_for_registries, peer, is_tls: tls.is_some() };
                        spawn_connection(&state, stream, info, permit, tls.clone());
                    }
                    Err(_) if tls.is_some() || SocketPurpose::Rejection.admit(&stream).is_err() => {
                        drop(stream)
                    }
                    Err(_) => reject(&state, stream, &rejections),
                }
            }
            // The client disconnected while it waited in the backlog.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Evicts other connections if a new one finds no permit or has a reserved descriptor. Returns its stream, unless that has
/// failed. `may_wait` is cleared while there is no room, so that rejections do not hold up the backlog.
async fn make_room(
    state: &ServerState,
    mut stream: TcpStream,
    peer: SocketAddr,
    may_wait: &mut bool,
) -> Option<TcpStream> {
    let limits = &state.client_limits;
    let is_admitted = SocketPurpose::Client.admit(&stream).is_ok();
    if is_admitted && limits.has_free_connection() {
        *may_wait = true;
        return Some(stream);
    }
    // A copy gets the lowest free descriptor, such as that of an evicted connection.
    let mut copy = None::<OwnedFd>;
    let has_room = || {
        if !is_admitted && copy.is_none() {
            let next = stream.as_fd().try_clone_to_owned().ok();
            copy = next.filter(|next| SocketPurpose::Client.admit(next).is_ok());
        }
        (is_admitted || copy.is_some()) && limits.has_free_connection()
    };
    let metrics = &state.reporter.metrics;
    *may_wait =
        limits.open.make_room(SharedLimit::Connections, peer.ip(), *may_wait, metrics, has_room).await;
    if let Some(copy) = copy {
        stream = TcpStream::from_std(copy.into()).ok()?;
    }
    Some(stream)
}

/// Spawns the task for an accepted connection.
fn spawn_connection(
    state: &Arc<ServerState>,
    stream: TcpStream,
    info: ConnectionInfo,
    permit: ConnectionPermit,
    tls: Option<Acceptor>,
) {
    // Responses are written in large pieces; Nagle's algorithm would only delay the last one.
    let _ = stream.set_nodelay(true);
    state.reporter.metrics.gate().congestion.apply(&stream, info.peer.ip());
    if let Some(tls) = &tls {
        tls.closed_port.on_connection(info.peer.ip(), || Some(stream.local_addr().ok()?.ip()));
    }
    let (core, place) = state.cores.choose().unzip();
    let _entered = core.map(Handle::enter);
    // The socket must wake the thread of its task.
    let moved = if core.is_some() { stream.into_std().and_then(TcpStream::from_std) } else { Ok(stream) };
    let Ok(stream) = moved else { return };
    let stats = Arc::<ConnectionStats>::default();
    let stream = MeteredStream::new(stream, Arc::clone(&stats));
    let watched = WatchedConnection { stats: Arc::clone(&stats), limits: stream_limits(state, &stats, info) };
    let network = (!watched.limits.is_proxy).then(|| client_network(info.peer.ip()));
    let now = Instant::now();
    let task_state = Arc::clone(state);
    let metrics = state.reporter.metrics.clone();
    let listed = Arc::<ConnectionStats>::clone(&stats);
    state.client_limits.open.register(Arc::new(watched), network, now, |registration| {
        let task = async move {
            let _listed = metrics.gate().register(listed);
            let ready = timeout(task_state.limits.head_timeout, complete_handshake(stream, tls)).await;
            if let Ok(Ok(Some(stream))) = ready {
                serve_connection(task_state, stream, stats, info).await;
            }
            drop((permit, registration, place));
        };
        state.connections.spawn(task.boxed())
    });
}

/// Completes the TLS handshake if there is an acceptor. Returns `None` for a connection that is not for HTTP, such as
/// an ACME challenge.
async fn complete_handshake(stream: MeteredStream, tls: Option<Acceptor>) -> io::Result<Option<HttpStream>> {
    let Some(acceptor) = tls else { return Ok(Some(Box::new(stream))) };
    let Some(stream) = acceptor.accept(stream).await? else { return Ok(None) };
    Ok(Some(Box::new(stream)))
}

/// Sends a 429 response on a connection that exceeds a limit of the server, unless too many other connections are being
/// rejected.
fn reject(state: &ServerState, mut stream: TcpStream, rejections: &Arc<Semaphore>) {
    let Ok(permit) = Arc::clone(rejections).try_acquire_owned() else { return };
    let task = async move {
        let _permit = permit;
        let respond = async {
            stream.write_all(TOO_MANY_CONNECTIONS).await?;
            stream.shutdown().await?;
            // Closing a socket with unread input resets the connection, and the client might lose the response.
            let mut discarded = [0; 2048];
            while stream.read(&mut discarded).await? > 0 {}
            Ok::<_, io::Error>(())
        };
        let _ = timeout(REJECTION_TIMEOUT, respond).await;
    };
    state.connections.spawn(task.boxed());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn accepted_connections_probe_for_dead_clients() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(60));
    }

    #[test]
    fn without_ipv6_only_the_wildcard_address_falls_back_to_ipv4() {
        let open = |address: &str| {
            let opened = open_socket(address.parse().unwrap(), || Err(io::ErrorKind::Unsupported.into()));
            opened.map(|(_, address)| address.to_string()).map_err(|error| error.kind())
        };
        assert_eq!(open("[::]:8080").unwrap(), "0.0.0.0:8080");
        assert_eq!(open("[::1]:8080"), Err(io::ErrorKind::Unsupported));
    }
}
