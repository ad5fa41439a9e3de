//! Generations of the server, through which changed settings apply while it runs.
//!
//! A new generation is built completely, and accepts on duplicates of the same sockets. The old one stops accepting, and its
//! responses end in their own time. The newest generation handles each further request on an old connection, and then closes
//! that connection gracefully. Idle connections stay open, because a request may be on its way.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::FutureExt;
use futures::future::BoxFuture;
use pop_os::KeptSockets;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::cores::Cores;
use super::{PHASE_DRAINING, ServeError, Server, ServerState, accept};
use crate::metrics::GatewayMetrics;
use crate::settings::{AcmeOptions, CertificateSource, Limits};
use crate::tls::{Acceptor, Certificates};

/// The names of the listeners in [`KeptSockets`].
pub(super) const HTTP: &str = "http";
pub(super) const HTTPS: &str = "https";
pub(super) const REGISTRIES: &str = "registries";

/// The state of the newest generation. Weak, because each replaced state refers to it.
pub(super) type Newest = Arc<ArcSwap<Weak<ServerState>>>;

/// The certificates of a generation, with the settings that they follow.
#[derive(Clone)]
pub(super) struct TlsSetup {
    pub(super) source: CertificateSource,
    pub(super) acme: AcmeOptions,
    pub(super) acceptor: Acceptor,
    pub(super) certificates: Certificates,
}

/// The signals to one generation.
#[derive(Clone, Default)]
pub(super) struct Signals {
    /// Cancelled when it must stop accepting.
    pub(super) replaced: CancellationToken,
    /// Cancelled when one of its addresses is given up. Shared with the earlier generations that have these addresses.
    closed: CancellationToken,
}

/// The generation that accepts connections.
struct Active {
    state: Weak<ServerState>,
    http: SocketAddr,
    https: Option<SocketAddr>,
    registries: Option<SocketAddr>,
    tls: Option<TlsSetup>,
    signals: Signals,
}

/// What the generations of a gateway share, and the one that accepts connections.
pub struct Generations {
    pub(super) metrics: GatewayMetrics,
    sockets: KeptSockets,
    newest: Newest,
    active: Option<Active>,
    /// Started with the first generation. The tasks that a request has started can outlast its generation.
    cores: OnceLock<Arc<Cores>>,
}

impl Generations {
    /// Creates a gateway that is off.
    pub fn new(sockets: KeptSockets) -> Self {
        let newest = Arc::new(ArcSwap::from_pointee(Weak::new()));
        Self { metrics: GatewayMetrics::new(), sockets, newest, active: None, cores: OnceLock::new() }
    }

    /// Makes new connections from other machines use BBR, where the system allows it.
    pub fn prefer_bbr(&self) {
        self.metrics.gate().congestion.prefer_bbr();
    }

    /// Returns the metrics of all generations.
    pub fn metrics(&self) -> GatewayMetrics {
        self.metrics.clone()
    }

    /// Makes `server` the active generation. The future is that of [`Server::run`]. It also ends once the generation
    /// is replaced, its connections are closed, and no later one uses its certificates.
    pub fn activate(
        &mut self,
        mut server: Server,
        stop: CancellationToken,
        drain: Box<dyn FnOnce() -> Duration + Send>,
    ) -> BoxFuture<'static, ()> {
        let (mut state, log_writer) = server.create_state();
        let previous = self.active.as_ref().and_then(|active| active.state.upgrade());
        if let Some(previous) = previous
            && let Some(state) = Arc::get_mut(&mut state)
            && client_limits(&previous.limits) == client_limits(&state.limits)
        {
            // Otherwise, each reload would give all clients a new allowance.
            state.client_limits = Arc::clone(&previous.client_limits);
        }
        let settings = &server.settings;
        let mut next = Active {
            state: Arc::downgrade(&state),
            http: settings.listen,
            registries: settings.registry_listen,
            https: settings.tls.as_ref().map(|tls| tls.listen),
            tls: server.https.as_ref().map(|https| https.setup.clone()),
            signals: Signals::default(),
        };
        if let Some(active) = self.active.as_ref().filter(|active| next.has_addresses_of(active)) {
            next.signals.closed = active.signals.closed.clone();
        }
        let signals = next.signals.clone();
        self.replace(Some(next));
        let renewal = server.renewal.take();
        let serving = server.serve(state, log_writer, signals, stop.clone(), drain);
        let renewing = async move {
            if let Some(renewal) = renewal {
                renewal.run(stop).await;
            }
        };
        futures::future::join(serving, renewing).map(drop).boxed()
    }

    /// Closes the listeners. Responses in progress end in their own time.
    pub fn switch_off(&mut self) {
        self.replace(None);
    }

    /// Closes the sockets that the active generation does not use, such as those of one that could not be built.
    pub fn close_unused_sockets(&self) {
        self.sockets.retain(HTTP, self.active.as_ref().map(|active| active.http));
        self.sockets.retain(HTTPS, self.active.as_ref().and_then(|active| active.https));
        self.sockets.retain(REGISTRIES, self.active.as_ref().and_then(|active| active.registries));
    }

    fn replace(&mut self, next: Option<Active>) {
        self.newest.store(Arc::new(next.as_ref().map(|next| Weak::clone(&next.state)).unwrap_or_default()));
        let previous = std::mem::replace(&mut self.active, next);
        self.close_unused_sockets();
        let Some(previous) = previous else { return };
        if let Some(state) = previous.state.upgrade() {
            state.successor.get_or_init(|| Arc::clone(&self.newest));
        }
        previous.signals.replaced.cancel();
        if !self.active.as_ref().is_some_and(|next| next.has_addresses_of(&previous)) {
            previous.signals.closed.cancel();
        }
        if let Some(tls) = previous.tls.filter(|tls| self.find_tls(&tls.source, &tls.acme).is_none()) {
            tls.certificates.retire();
        }
    }

    /// Returns the threads for visitors. Needs a runtime.
    pub(super) fn cores(&self) -> std::io::Result<Arc<Cores>> {
        if let Some(cores) = self.cores.get() {
            return Ok(Arc::clone(cores));
        }
        let started = Arc::new(Cores::start()?);
        Ok(Arc::clone(self.cores.get_or_init(|| started)))
    }

    /// Returns the certificates of the active generation, if they follow these settings.
    pub(super) fn find_tls(&self, source: &CertificateSource, acme: &AcmeOptions) -> Option<&TlsSetup> {
        self.active.as_ref()?.tls.as_ref().filter(|tls| tls.source == *source && tls.acme == *acme)
    }

    /// Returns a listener on the kept socket for an address, which is bound if there is none.
    pub(super) fn listen(&self, name: &'static str, address: SocketAddr) -> Result<TcpListener, ServeError> {
        let bind = || match accept::listen(address) {
            Ok(listener) => listener.into_std(),
            Err(ServeError::Listen { source, .. }) => Err(source),
            Err(error) => Err(std::io::Error::other(error)),
        };
        let waiting = self.sockets.take_backlog(name, address);
        let listener = self.sockets.tcp(name, address, bind).and_then(TcpListener::from_std);
        let listener = listener.map_err(|source| ServeError::Listen { address, source })?;
        self.metrics.gate().add_moved_clients(waiting);
        Ok(listener)
    }
}

impl Active {
    fn has_addresses_of(&self, other: &Self) -> bool {
        self.http == other.http
            && (other.https.is_none() || self.https == other.https)
            && (other.registries.is_none() || self.registries == other.registries)
    }
}

/// Returns the limits that depend on what clients hold or have used.
const fn client_limits(limits: &Limits) -> ([usize; 4], u32) {
    let counts =
        [limits.connections, limits.connections_per_address, limits.requests, limits.requests_per_address];
    (counts, limits.rate_per_address)
}

impl ServerState {
    /// Returns the state that handles new requests instead of this one, if it is replaced.
    pub(super) fn successor(&self) -> Option<Arc<Self>> {
        self.successor.get()?.load().upgrade()
    }

    /// Waits until the connections of a replaced generation have ended. Cancel safe.
    pub(super) async fn wait_for_connections(&self, signals: &Signals) {
        self.connections.close();
        if signals.closed.run_until_cancelled(self.connections.wait()).await.is_none() {
            self.phase.fetch_max(PHASE_DRAINING, Ordering::AcqRel);
            self.stop.cancel();
            self.connections.wait().await;
        }
    }
}
