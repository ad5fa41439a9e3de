//! The life cycle of the daemon: locks the repository, starts all components, runs until it is stopped, and shuts
//! down.
//!
//! [`Running::stop`] defines the order of a shutdown: no new calls and deals, responses sent, vouchers on disk, network
//! closed, store synced. A second signal ends the process immediately; the next start then recovers the state.

mod error;
mod listen;
mod start;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use pop_backup::backing_store;
use pop_backup::backing_store::BackedContent;
use pop_config::Config;
use pop_config::repo::{Repo, RepoLock};
use pop_money::Money;
use pop_money::wallet::WalletHandle;
use pop_net::{Multiaddr, NetConfig, Reachability, dialable_addresses};
use pop_retrieval::ContentSource;
use pop_retrieval::upstream::UpstreamClient;
use pop_rpc::ErrorCode;
use pop_rpc_server::RpcServer;
use pop_store::Store;
use pop_task::Pool;
use pop_trade as trade;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::error::DaemonError;
use self::start::{
    Servers, load_keys, open_repo, open_stores, serve_chain, start_interledger, start_maintenance, start_net,
    start_price, start_publishers, start_servers, start_settlement, start_trade, start_traffic,
};

use crate::influx;
use crate::node::{NodeParts, NodeState};
use crate::signals::Signals;
pub use crate::web::GatewayUrls;
use crate::web::{self, Gateway, MemberServices};

/// How long a shutdown waits for wallet calls that wait for the chain. The next start resends their messages.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The name of the task that waits until the ID of the chain is known. When the task ends, the daemon restarts,
/// because keys, payment channels and offers are bound to a chain.
const CHAIN_FOUND: &str = "chain finder";

/// A request to stop or restart the daemon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopRequest {
    /// The time for running paid deals to finish.
    pub(crate) drain: Duration,
    /// Whether the process should start again.
    pub(crate) restart: bool,
}

/// What the process should do after the daemon has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// End.
    Exit,
    /// Run the program again with the same arguments.
    Restart,
}

/// Checks the configuration and the files that it names, like a start of the daemon, but without opening listeners or
/// the store.
///
/// # Errors
/// The error that would prevent the daemon from starting.
pub fn check(repo: &Path, config: &Config) -> Result<(), DaemonError> {
    config.check_consistency()?;
    if config.regions.is_empty() {
        return Err(DaemonError::NoRegion);
    }
    web::check_files(config, repo)?;
    backing_store::check(config)?;
    Ok(())
}

/// The addresses and IDs of a daemon that has started, which `pop start` prints.
#[derive(Clone, Debug)]
pub struct Ready {
    /// The peer ID of this node.
    pub peer_id: pop_net::PeerId,
    /// The addresses on which the node accepts peers.
    pub listeners: Vec<Multiaddr>,
    /// The addresses that other nodes can dial, with the peer ID, best first.
    pub dialable: Vec<Multiaddr>,
    /// Whether nodes on the internet can connect to this node directly.
    pub is_public: bool,
    /// The path of the control socket.
    pub socket: PathBuf,
    /// The ID of the chain for payments, or a note that it is not known yet.
    pub chain_id: String,
    /// The URLs of the gateway, if it is enabled.
    pub gateway: Option<GatewayUrls>,
    /// The address for health checks and metrics.
    pub admin: Option<std::net::SocketAddr>,
    /// The address of the control API for web pages.
    pub pages: Option<std::net::SocketAddr>,
    /// The address for Interledger nodes of other systems.
    pub interledger: Option<std::net::SocketAddr>,
    /// The address for settlement engines of other projects.
    pub settlement: Option<std::net::SocketAddr>,
}

impl Ready {
    /// Collects the addresses and IDs of a running node.
    fn new(node: &NodeState, listeners: Vec<Multiaddr>, servers: &Servers) -> Self {
        let peer_id = node.net.local_peer_id();
        let with_peer_id = |address: Multiaddr| address.with(multiaddr::Protocol::P2p(peer_id));
        Self {
            peer_id,
            dialable: dialable_addresses(&node.config.announce, &listeners)
                .into_iter()
                .map(with_peer_id)
                .collect(),
            is_public: node.net.reachability() == Reachability::Public,
            listeners,
            socket: servers.serving.socket().to_owned(),
            chain_id: match &node.money.unknown_chain {
                Some(endpoint) => format!("{} does not answer yet", endpoint.url()),
                None => node.money.chain.id().to_string(),
            },
            gateway: node.gateway.get().cloned(),
            admin: servers.admin,
            pages: servers.serving.browser(),
            interledger: servers.interledger,
            settlement: servers.settlement,
        }
    }
}

/// Runs the daemon until a signal or `pop off` stops it. Sends its addresses to `ready` once it has started.
///
/// # Errors
/// The daemon cannot start, or one of its tasks ended unexpectedly.
pub fn run(
    repo: PathBuf,
    config: Config,
    ready: Option<oneshot::Sender<Ready>>,
) -> BoxFuture<'static, Result<Stopped, DaemonError>> {
    // Boxed, because the crate that awaits an async function also compiles it, which here would be the whole daemon.
    run_until_stopped(repo, config, ready).boxed()
}

/// Runs the daemon. If the chain has never responded, restarts the daemon once it does.
async fn run_until_stopped(
    repo: PathBuf,
    config: Config,
    ready: Option<oneshot::Sender<Ready>>,
) -> Result<Stopped, DaemonError> {
    let (stop, mut stopping) = watch::channel(None);
    let signals = Signals::new().map_err(DaemonError::Signals)?;
    let drain = config.drain.as_duration();
    let signalled = AbortOnDrop(tokio::spawn(watch_signals(signals, stop.clone(), drain).boxed()));
    let mut ready = ready;
    loop {
        // A shutdown request during the start has the same effect as a crash, from which the next start recovers.
        let mut running = tokio::select! {
            started = Running::start(&repo, config.clone(), stop.clone()) => started?,
            _ = stopping.wait_for(Option::is_some) => return Ok(Stopped::Exit),
        };
        if let Some(ready) = ready.take() {
            // The receiver may have been dropped.
            let _ = ready.send(running.ready.clone());
        }
        let ended = tokio::select! {
            biased;
            _ = stopping.wait_for(Option::is_some) => None,
            Some(ended) = running.tasks.join_next() => Some(ended.unwrap_or("crashed")),
        };
        let request = *stopping.borrow();
        let limit = match ended {
            Some(CHAIN_FOUND) => drain,
            Some(_) | None => request.map_or(Duration::ZERO, |request| request.drain),
        };
        let stopped = running.stop(limit).await;
        match ended {
            Some(CHAIN_FOUND) if stopped.is_ok() => {
                tracing::info!("the chain answers; starting again with it")
            }
            Some(task) => return Err(DaemonError::TaskEnded(task)),
            None => {
                drop(signalled);
                let restart = request.is_some_and(|request| request.restart);
                return stopped.map(|()| if restart { Stopped::Restart } else { Stopped::Exit });
            }
        }
    }
}

/// Requests a graceful shutdown on the first signal, and ends the process on the second.
pub(crate) async fn watch_signals(
    mut signals: Signals,
    stop: watch::Sender<Option<StopRequest>>,
    drain: Duration,
) {
    signals.wait_first().await;
    // This comes before logging, which may block. A drain time that `pop off` has set stays.
    stop.send_if_modified(|current| {
        let is_first = current.is_none();
        current.get_or_insert(StopRequest { drain, restart: false });
        is_first
    });
    tracing::info!("stopping; a second signal stops at once");
    signals.wait_for_second().await;
    crate::log::flush_log();
    std::process::exit(i32::from(ErrorCode::Interrupted.exit_code()));
}

/// A task that is aborted when this handle is dropped.
struct AbortOnDrop(tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The tasks and servers of a running daemon.
struct Running {
    repo: Repo,
    node: NodeState,
    serving: RpcServer,
    gateway: Option<Gateway>,
    /// Serves other members of the cluster until it is dropped.
    cluster: Option<Arc<MemberServices>>,
    /// Each task returns its name when it ends. If that is unexpected, the daemon stops.
    tasks: JoinSet<&'static str>,
    calls: CancellationToken,
    workers: CancellationToken,
    network: CancellationToken,
    ready: Ready,
    /// The last field, so that it is released after everything else.
    _lock: RepoLock,
}

impl Running {
    /// Opens the repository and starts all tasks and servers of the daemon.
    async fn start(
        path: &Path,
        mut config: Config,
        stop: watch::Sender<Option<StopRequest>>,
    ) -> Result<Self, DaemonError> {
        let (repo, lock) = open_repo(path, &mut config)?;
        let (identity, wallet_key) = load_keys(&repo, &config)?;
        let publisher_key = identity.clone();
        let (store, private) = open_stores(&repo, &config).await?;
        repo.restrict_state();
        let mut money = Money::open(&repo, &config, wallet_key, &store.state()).await?;
        let [calls, workers, network] = std::array::from_fn(|_| CancellationToken::new());
        let mut tasks = JoinSet::new();
        let chain_url = serve_chain(&mut money, &workers, &mut tasks)?;
        let pool = Pool::new();
        let traffic = start_traffic(&config, &store, &pool, &workers, &mut tasks)?;
        let net_config =
            NetConfig { peers_file: Some(repo.path().join("peers")), ..NetConfig::new(identity.clone()) };
        let (net, events) = start_net(net_config, &config, &traffic, &network, &mut tasks)?;
        let price = start_price(&config, &workers, &mut tasks);
        let trade = start_trade(
            trade::Parts {
                net: net.clone(),
                store: store.clone(),
                private: private.clone(),
                wallet: money.wallet.clone(),
                pool: pool.clone(),
                keypair: identity,
                price: price.clone(),
                interledger: start_interledger(&net, &store, &money, &config, &workers, &mut tasks).await?,
            },
            &config,
            events,
            &workers,
            &mut tasks,
        )?;
        start_settlement(&trade, &workers, &mut tasks);
        let listeners = net.listeners().await.map_err(|_| DaemonError::TaskEnded("net"))?;
        let upstream = UpstreamClient::new(net.local_peer_id(), &pool, traffic.shaper());
        let backed = BackedContent::new(&config, net.local_peer_id(), &store, &pool, traffic.shaper())?;
        let retriever = trade
            .retriever()
            .with_sources(backed.clone().map(|backed| -> Arc<dyn ContentSource> { Arc::new(backed) }))
            .with_sources(config.upstream.iter().map(|url| upstream.gateway(url)))
            .with_finders(config.index.iter().map(|url| upstream.index(url)));
        trade.start_popular_fetches(retriever.clone(), &config);
        let node = NodeState::new(NodeParts {
            retriever,
            wallet: WalletHandle::new(&money),
            influx: influx::start(&workers, &mut tasks),
            config,
            store,
            private,
            pool,
            money,
            price,
            chain_url,
            gateway: std::sync::OnceLock::new(),
            net,
            trade,
            traffic,
            upstream,
            backed,
            tx: std::sync::Arc::default(),
            repo: repo.path().to_owned(),
            stop,
        });
        start_maintenance(&repo, &node.wallet, &workers, &mut tasks);
        start_publishers(&node, publisher_key, &workers, &mut tasks);
        let servers = start_servers(&node, &repo, &calls, &workers, &mut tasks).await?;
        repo.write_api_file(servers.serving.socket())?;
        let ready = Ready::new(&node, listeners, &servers);
        let Servers { serving, gateway, cluster, .. } = servers;
        tracing::info!(
            peer = %ready.peer_id, chain = %ready.chain_id, repo = %repo.path().display(),
            gateway = ready.gateway.as_ref().map(tracing::field::display), admin = ready.admin.map(tracing::field::display),
            pages = ready.pages.map(tracing::field::display), interledger = ready.interledger.map(tracing::field::display), "ready",
        );
        Ok(Self { repo, _lock: lock, node, serving, gateway, cluster, tasks, calls, workers, network, ready })
    }

    /// Shuts down the daemon gracefully. Running deals and responses have `drain` to finish after the configured delay.
    async fn stop(mut self, drain: Duration) -> Result<(), DaemonError> {
        let limit = drain.saturating_add(self.node.config.shutdown_delay.as_duration());
        tracing::info!(drain = %pop_units::HumanDuration::new(drain), "stopping");
        self.repo.remove_api_files();
        self.calls.cancel();
        self.serving.wait_until_finished().await;
        let responses = async {
            if let Some(gateway) = &self.gateway {
                gateway.wait_until_finished(limit).await;
            }
        };
        // The gateway can still fetch content for its last requests.
        tokio::join!(responses, self.node.trade.drain(limit));
        if let Some(services) = self.cluster.take() {
            services.shutdown().await;
        }
        self.workers.cancel();
        self.network.cancel();
        let ended = async {
            while self.tasks.join_next().await.is_some() {}
            self.node.wallet.close().await;
        };
        if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("stopping without an answer from the chain");
            self.tasks.abort_all();
        }
        self.node.upstream.close().await;
        if let Some(backed) = &self.node.backed {
            backed.close().await;
        }
        if let Some(interledger) = self.node.trade.interledger() {
            interledger.close().await;
        }
        self.node.pool.close().await;
        let (store, private) = (self.node.store.clone(), self.node.private.clone());
        let closed = tokio::task::spawn_blocking(move || {
            let closed = private.store().map_or(Ok(()), Store::close);
            store.close().and(closed)
        });
        let closed = closed.await;
        closed.unwrap_or(Ok(())).map_err(DaemonError::Close)?;
        tracing::info!("stopped");
        Ok(())
    }
}
