//! The node's side of the HTTP gateway: startup, shutdown, and the content that it serves.
//!
//! `pop-gateway` implements HTTP and accesses the node only through the trait [`Content`] and the [`routes`]. The implementation in
//! [`content`] provides stored blocks, retrievals of missing blocks, prices and uploads, but no access to the control
//! API.

mod cluster_host;
mod content;
mod names;
mod response_guards;
mod routes;
pub(crate) mod settings;
mod sites;
mod uploads;
mod usage;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use multiaddr::Protocol;
use pop_config::Config;
use pop_gateway::{Content, GatewayMetrics, GatewayServer, ServeError};
use pop_links::TlsConfig;
use pop_net::Multiaddr;
use pop_retrieval::shared::RetrievalManager;
use tokio::task::AbortHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument;

pub(crate) use self::cluster_host::MemberServices;
use self::content::NodeContent;
use self::routes::Routes;
use self::uploads::UploadService;
use crate::gateway_urls;
use crate::gateway_urls::{GatewayUrls, ListenerAddresses};
use crate::node::NodeState;
use crate::tasks::Tasks;

/// Minimum time for running requests to finish during a shutdown, so that short requests are never interrupted.
const MIN_DRAIN: Duration = Duration::from_secs(1);
/// How long the gateway task may take after the drain to reset the remaining connections and to write the usage
/// statistics. The gateway needs up to four seconds. If the task were aborted earlier, truncated responses could look
/// complete.
const MAX_CLOSE: Duration = Duration::from_secs(15);

/// Checks that the files named in the gateway's configuration are usable, without opening a listener.
///
/// # Errors
/// A file cannot be read or used.
pub(crate) fn check_files(config: &Config, repo: &Path) -> Result<(), ServeError> {
    let Some(settings) = settings::gateway_settings(config, repo) else { return Ok(()) };
    pop_gateway::check_with_acme(&settings, &settings::acme_options(config))
}

/// A handle to the running HTTP gateway.
pub(crate) struct Gateway {
    urls: GatewayUrls,
    /// Cancelled when the gateway task has ended.
    ended: CancellationToken,
    task: AbortHandle,
    uploads: UploadService,
    pub(crate) retrievals: Arc<RetrievalManager>,
    pub(crate) figures: GatewayMetrics,
    /// The TLS configuration for other servers of the node.
    tls: Option<Arc<TlsConfig>>,
}

impl Gateway {
    /// Starts the HTTP gateway if the configuration has a listener for it. It accepts requests until the
    /// shutdown begins.
    ///
    /// # Errors
    /// A listener cannot be bound, or a file named in the configuration cannot be used.
    pub(crate) async fn start(
        node: &NodeState,
        repo: &Path,
        tasks: &mut Tasks,
    ) -> Result<Option<Self>, ServeError> {
        let Some(mut settings) = settings::gateway_settings(&node.config, repo) else { return Ok(None) };
        settings.limits.shaper = node.traffic.shaper().clone();
        settings.limits.overload = node.traffic.overload().clone();
        let listen = settings.listen;
        let node_content = Arc::new(NodeContent::new(node.clone(), announced_addresses(node).await));
        let content: Arc<dyn Content> = node_content.clone();
        let acme = settings::acme_options(&node.config);
        let mut bound =
            pop_gateway::internal::bind(settings.clone(), &acme, content, Arc::new(Routes::new(node)))?;
        bound.set_log_hosts(node.config.access_log_hosts == pop_config::Toggle::On);
        let unknown = |source| ServeError::Listen { address: listen, source };
        let listeners = ListenerAddresses {
            http: bound.http_address().map_err(unknown)?,
            https: bound.https_address().map_err(unknown)?,
        };
        let local_ip = match gateway_urls::local_ip() {
            Some(routed) => Some(routed),
            // A network without a way to the internet has no default route.
            None => gateway_urls::network_ip(&node.net.listeners().await.unwrap_or_default()),
        };
        let urls = GatewayUrls::new(listeners, &settings, node.config.gateway_serve, local_ip);
        if let Some(address) = urls.web_socket_address() {
            // Fails only if the node is stopping.
            let _ = node.net.announce(address).await;
        }
        if let Some(certificates) = bound.certificates() {
            let certificates = node.certificates.get_or_init(|| certificates);
            crate::cluster::certificates::share(node, certificates);
            crate::certificates::delay_first_orders(node, certificates, tasks);
        }
        let tls = bound.shared_tls()?;
        let ended = CancellationToken::new();
        let uploads = node_content.uploads.clone();
        let retrievals = Arc::clone(&node_content.retrievals);
        let figures = bound.metrics();
        node.recorder.set_gateway(figures.clone());
        let run = run(bound, node_content, tasks.calls.clone(), ended.clone().drop_guard());
        let task = tasks.spawn("gateway", run.instrument(tracing::info_span!("gateway")));
        Ok(Some(Self { urls, ended, task, uploads, retrievals, figures, tls }))
    }

    /// Returns the URLs of the gateway.
    pub(crate) const fn urls(&self) -> &GatewayUrls {
        &self.urls
    }

    /// Returns the TLS configuration for other servers of the node, if the gateway has a certificate.
    pub(crate) fn shared_tls(&self) -> Option<Arc<TlsConfig>> {
        self.tls.clone()
    }

    /// Waits until all responses and uploads have ended. Responses that take longer than `limit` are reset. The caller
    /// must first cancel [`Tasks::calls`].
    pub(crate) async fn wait_until_finished(&self, limit: Duration) {
        let limit = limit.max(MIN_DRAIN).saturating_add(MAX_CLOSE);
        if tokio::time::timeout(limit, self.ended.cancelled()).await.is_err() {
            tracing::warn!("the gateway did not stop in time and is aborted");
            self.task.abort();
        }
        self.uploads.shutdown().await;
    }
}

/// Runs the HTTP gateway, and writes usage statistics until `stop` is cancelled and the last response has ended.
/// Dropping `_ended` notifies [`Gateway::wait_until_finished`].
async fn run(bound: GatewayServer, content: Arc<NodeContent>, stop: CancellationToken, _ended: DropGuard) {
    let served = CancellationToken::new();
    let node = content.node().clone();
    let usage = content.usage.run(node.store.clone(), node.pool.clone(), served.clone());
    let serving = async {
        // The shutdown request sets the drain time. There is none if the daemon stops because of an error.
        let drain = move || node.stop.borrow().map_or(MIN_DRAIN, |stop| stop.drain.max(MIN_DRAIN));
        bound.run(stop, Box::new(drain)).await;
        content.retrievals.shutdown().await;
        content.from_members.shutdown().await;
        served.cancel();
    };
    tokio::join!(serving, usage);
}

/// Returns the multiaddrs of this node, each with its peer ID at the end.
async fn announced_addresses(node: &NodeState) -> Vec<String> {
    let listeners = match node.config.announce.is_empty() {
        true => node.net.listeners().await.unwrap_or_default(),
        false => node.config.announce.clone(),
    };
    let peer_id = Protocol::P2p(node.net.local_peer_id());
    let with_peer_id = |address: Multiaddr| match address.iter().last() {
        Some(Protocol::P2p(_)) => address,
        Some(_) | None => address.with(peer_id.clone()),
    };
    listeners.into_iter().map(|address| with_peer_id(address).to_string()).collect()
}
