//! The life cycle of the daemon: locks the repository, starts all components, runs until it is stopped, and shuts
//! down.
//!
//! [`Running::close`] defines the order of a shutdown: no new calls and deals, responses sent, vouchers on disk, network
//! closed, vouchers submitted, store synced. A second signal ends the process immediately; the next start then recovers the state.

pub(crate) mod check_running;
pub(crate) mod check_start;
mod dashboard;
mod degraded;
pub(crate) mod fallback;
mod handover;
mod last_command;
mod listen;
pub(crate) mod next_program;
mod peer_settings;
mod probe;
mod process;
mod ready;
mod records;
mod recovery;
pub(crate) mod reload;
pub(crate) mod snapshot;
mod start;
pub(crate) mod start_files;
pub(crate) mod stop_error;
#[cfg(test)]
mod tests;
mod useless_files;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use pop_admin::dashboard::Dashboard;
use pop_admin::rpc_server::RpcServer;
use pop_billing::money::Money;
use pop_billing::money::wallet::WalletHandle;
use pop_config::Config;
use pop_config::identity_seed::backing_store_secret;
use pop_config::repo::{Repo, RepoLock};
use pop_content::backup::backing_store;
use pop_content::backup::backing_store::{BackedContent, NodeKeys};
use pop_content::retrieval::upstream::UpstreamClient;
use pop_content::retrieval::{ContentSource, ProviderFinder, Retriever};
use pop_net::NetConfig;
use pop_os::KeptSockets;
use pop_store::Store;
use pop_task::Pool;
use pop_trade::{self as trade, Trade};
use tokio::sync::watch;

use self::check_start::Listener;
use self::handover::Handover;
pub use self::process::run;
pub use self::ready::Ready;
use self::start::{
    Servers, load_keys, open_repo, open_stores, serve_chain, start_interledger, start_maintenance, start_net,
    start_price, start_publishers, start_servers, start_trade, start_traffic,
};

pub use crate::daemon_error::DaemonError;
pub use crate::gateway_urls::GatewayUrls;
use crate::hanging_files::wait_unless_hanging;
use crate::node::{DnsState, NodeParts, NodeState, StopRequest};
pub use crate::resources::raise_file_limit;
use crate::tasks::Tasks;
use crate::web::{self, Gateway, MemberServices};
use crate::{components, influx, ipfs, names, sites};

/// How long a shutdown waits for wallet calls that wait for the chain. The next start resends their messages.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a restart waits for the last requests of peers, while new clients wait. Transfers have had their time.
const RESTART_DRAIN: Duration = Duration::from_millis(200);
/// What replaces [`STOP_TIMEOUT`] in a restart, also for peers that do not confirm the end of their connections.
const RESTART_STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// What the process should do after the daemon has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// End.
    Exit,
    /// Run the program again with the same arguments.
    Restart,
}

impl Stopped {
    /// Returns what the latest request asks for, because a request to stop can replace one to restart.
    fn as_requested(stop: &watch::Sender<Option<StopRequest>>) -> Self {
        if stop.borrow().is_some_and(|request| request.restart) { Self::Restart } else { Self::Exit }
    }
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
    components::all().iter().try_for_each(|component| component.check_settings(config, repo))?;
    web::check_files(config, repo)?;
    backing_store::check(config)?;
    Ok(())
}

/// What a node is started from.
pub(crate) struct Blueprint {
    pub(crate) repo: PathBuf,
    pub(crate) config: Config,
    /// Sources and finders in addition to the configured ones.
    pub(crate) sources: Vec<Arc<dyn ContentSource>>,
    pub(crate) finders: Vec<Arc<dyn ProviderFinder>>,
    pub(crate) has_control_api: bool,
    pub(crate) sockets: KeptSockets,
}

/// A function that is called with the node when it has started, and without it before it stops.
pub(crate) type OnChange<'a> = &'a mut (dyn FnMut(Option<(&NodeState, &Ready)>) + Send);

/// Runs a node until `stop` has a request. Starts it again when it can use something that it has started without.
pub(crate) async fn supervise(
    mut blueprint: Blueprint,
    stop: watch::Sender<Option<StopRequest>>,
    on_change: OnChange<'_>,
) -> Result<Stopped, DaemonError> {
    let mut stopping = stop.subscribe();
    loop {
        let had_file = recovery::has_config_file(&blueprint.repo);
        // A shutdown request during the start has the same effect as a crash, from which the next start recovers.
        let mut running = tokio::select! {
            started = Running::start(&blueprint, stop.clone()) => started?,
            () = stopping.wait_for(Option::is_some).map(drop) => return Ok(Stopped::as_requested(&stop)),
        };
        if blueprint.has_control_api {
            fallback::on_started(&running.node).await;
        }
        // Requests for these sites wait meanwhile. A cluster's records arrive only once the node runs.
        tokio::select! {
            () = sites::deploy_at_start(&running.node, snapshot::is_service()) => {}
            () = stopping.wait_for(Option::is_some).map(drop) => {}
        }
        let cause = loop {
            on_change(Some((&running.node, &running.ready)));
            let cause = tokio::select! {
                biased;
                _ = stopping.wait_for(Option::is_some) => None,
                Some(ended) = running.tasks.running.join_next() => Some(StopCause::TaskEnded(ended.unwrap_or("crashed"))),
                () = wait_for_unknown_chain(&running.node.money) => {
                    Some(StopCause::Recovered("the chain answers; starting again with it"))
                }
                () = recovery::run_until_restart(&running.node, had_file) => {
                    Some(StopCause::Recovered("a file or an address is back; starting again with it"))
                }
            };
            on_change(None);
            if let Some(cause) = cause {
                break cause;
            }
            if let Some(handover) = handover::follow_request(&running.node).await {
                break StopCause::Requested(handover);
            }
        };
        let request = *stopping.borrow();
        let drain = request.map_or(Duration::ZERO, |request| request.drain);
        match cause {
            StopCause::Requested(handover) => {
                running.restart_or_stop(handover, drain).await?;
                return Ok(Stopped::as_requested(&stop));
            }
            StopCause::TaskEnded(task) => {
                // The task is the first fault, and explains a shutdown that fails.
                let _ = running.stop(drain).await;
                return Err(DaemonError::TaskEnded(task));
            }
            StopCause::Recovered(event) => {
                let settings = running.node.settings.subscribe();
                let substitutes = running.node.substitutes.subscribe();
                let drain = settings.borrow().drain.as_duration();
                let handover = handover::wait_for_handover(&running.node, drain).await;
                running.restart_or_stop(handover, drain).await?;
                // A reload can change them until the control API has closed.
                blueprint.config = substitutes.borrow().restore(settings.borrow().clone());
                tracing::info!("{event}");
            }
        }
    }
}

/// The reason why a running node stops.
enum StopCause {
    Requested(Handover),
    TaskEnded(&'static str),
    /// A substitute can end, or the chain has answered for the first time: keys, payment channels and offers are bound to it.
    /// The text is for the log.
    Recovered(&'static str),
}

/// Waits until a chain that has never answered does so. Never returns if the chain is known.
async fn wait_for_unknown_chain(money: &Money) {
    match &money.unknown_chain {
        Some(endpoint) => endpoint.wait_until_available().await,
        None => std::future::pending().await,
    }
}

/// The tasks and servers of a running daemon.
struct Running {
    repo: Repo,
    node: NodeState,
    serving: Option<RpcServer>,
    gateway: Option<Gateway>,
    /// Serves other members of the cluster until it is dropped.
    cluster: Arc<MemberServices>,
    file_watch: Option<degraded::FileWatch>,
    tasks: Tasks,
    ready: Ready,
    /// The last field, so that it is released after everything else.
    _lock: RepoLock,
}

impl Running {
    /// Opens the repository and starts all tasks and servers of the daemon.
    async fn start(
        blueprint: &Blueprint,
        stop: watch::Sender<Option<StopRequest>>,
    ) -> Result<Self, DaemonError> {
        let mut config = blueprint.config.clone();
        blueprint.sockets.release_claims();
        let is_kept = |listener: &Listener| blueprint.sockets.holds_port(listener.address.port());
        let substitutes =
            blueprint.has_control_api.then(|| degraded::substitute(&blueprint.repo, &mut config, &is_kept));
        let (repo, mut lock) = open_repo(&blueprint.repo, &mut config)?;
        check_start::check_servers(repo.path(), &config, &is_kept)?;
        start::raise_format(&repo, &mut lock, &config, blueprint).await?;
        stop_error::forget(repo.path()).await;
        let mut tasks = Tasks::default();
        let (node, identity) = build_node(blueprint, &repo, config, stop, &mut tasks).await?;
        node.substitutes.send_replace(substitutes.unwrap_or_default());
        let listeners = node.net.listeners().await.map_err(|_| DaemonError::TaskEnded("net"))?;
        node.peer_listeners.get_or_init(|| listeners.clone());
        start_maintenance(&repo, &node, &mut tasks);
        for component in &node.components {
            component.start(&node, &mut tasks).await?;
        }
        // After the components, which must be able to answer the members once their links run.
        start_publishers(&node, identity, &mut tasks);
        let servers = start_servers(&node, &repo, blueprint, &mut tasks).await?;
        tasks.spawn_endless("member record", crate::cluster::keep_published(node.clone()));
        blueprint.sockets.close_unclaimed();
        let ready = Ready::new(&node, listeners, &servers);
        let Servers { serving, gateway, cluster, .. } = servers;
        crate::settings_check::log_hosts(&node);
        ready.log(repo.path());
        // Last, because a start that fails must leave the copies for the settings that ran.
        let file_watch = blueprint.has_control_api.then(|| degraded::FileWatch::start(&node, &mut tasks));
        Ok(Self { repo, _lock: lock, file_watch, node, serving, gateway, cluster, tasks, ready })
    }

    /// Hands the listening sockets over to the next start, unless there is a request to stop for good.
    async fn restart_or_stop(self, handover: Handover, drain: Duration) -> Result<(), DaemonError> {
        if let Handover::Ready(_starting) = handover {
            self.tasks.probes.cancel();
            return self.close(RESTART_DRAIN, Stopped::Restart).await;
        }
        let drain = self.node.stop.borrow().map_or(drain, |request| request.drain);
        crate::cluster::dns::leave(&self.node).await;
        self.stop(drain).await
    }

    /// Shuts down the daemon gracefully. Running deals and responses have `drain` to finish after the configured delay.
    async fn stop(self, drain: Duration) -> Result<(), DaemonError> {
        let limit = drain.saturating_add(self.node.config.shutdown_delay.as_duration());
        tracing::info!(drain = %pop_units::HumanDuration::new(drain), "stopping");
        // Each port then closes with its server, so that clients are refused and do not wait.
        self.node.sockets.close();
        self.close(limit, Stopped::Exit).await
    }

    /// Ends all parts in order. Deals and responses have `limit` to finish.
    async fn close(mut self, limit: Duration, next: Stopped) -> Result<(), DaemonError> {
        let stop_timeout = if next == Stopped::Restart { RESTART_STOP_TIMEOUT } else { STOP_TIMEOUT };
        self.repo.remove_api_files();
        self.tasks.calls.cancel();
        if let Some(serving) = self.serving {
            serving.wait_until_finished().await;
        }
        let responses = async {
            if let Some(gateway) = &self.gateway {
                gateway.wait_until_finished(limit).await;
            }
        };
        // The gateway can still fetch content for its last requests.
        tokio::join!(responses, self.node.trade.drain(limit));
        self.cluster.shutdown().await;
        drop(self.cluster);
        if let Some(file_watch) = &self.file_watch {
            file_watch.close(&self.node).await;
        }
        for component in self.node.components.iter().rev() {
            component.close(&self.node).await;
        }
        self.tasks.probes.cancel();
        self.tasks.workers.cancel();
        self.tasks.network.cancel();
        let ended = async {
            while self.tasks.running.join_next().await.is_some() {}
            self.node.wallet.close().await;
        };
        if tokio::time::timeout(stop_timeout, ended).await.is_err() {
            tracing::warn!("stopping without an answer from the chain or from a peer");
            self.tasks.running.abort_all();
        }
        // After a restart, the node watches the channels again, so a fee would be wasted. A stop can have replaced the restart.
        let is_final =
            next == Stopped::Exit || self.node.stop.borrow().is_some_and(|request| !request.restart);
        let redeemed = if is_final { stop_error::redeem(&self.node).await } else { Ok(()) };
        self.node.upstream.close().await;
        if let Some(backed) = &self.node.backed {
            wait_unless_hanging(self.node.stated_settings(), backed.close()).await;
        }
        if let Some(interledger) = self.node.trade.interledger() {
            interledger.close().await;
        }
        wait_unless_hanging(self.node.stated_settings(), self.node.pool.close()).await;
        let (store, private) = (self.node.store.clone(), self.node.private.clone());
        let closed = tokio::task::spawn_blocking(move || {
            let closed = private.store().map_or(Ok(()), Store::close);
            store.close().and(closed)
        });
        match closed.await.unwrap_or(Ok(())) {
            Err(error) if error.is_full() => {
                tracing::warn!("the disk is full, so the next start rebuilds the index")
            }
            closed => closed.map_err(DaemonError::Close)?,
        }
        tracing::info!("stopped");
        redeemed
    }
}

/// Opens the stores and the wallet, and starts the network and the protocols. Returns the node and its identity.
#[expect(clippy::too_many_lines, reason = "one line for each part of the node")]
async fn build_node(
    blueprint: &Blueprint,
    repo: &Repo,
    config: Config,
    stop: watch::Sender<Option<StopRequest>>,
    tasks: &mut Tasks,
) -> Result<(NodeState, pop_net::Keypair), DaemonError> {
    let (identity, wallet_key) = load_keys(repo, &config)?;
    // First, so that no other listener of the node gets its previous port.
    let dashboard =
        Dashboard::open(repo.path(), &config, blueprint.sockets.clone()).map_err(DaemonError::Dashboard)?;
    let stored = open_stores(repo, &config, identity.public().to_peer_id()).await?;
    let crate::migrate::Stored { store, private, .. } = stored.clone();
    let _reserve = store.state().lend_reserve();
    repo.restrict_state();
    let mut money = Money::open(repo, &config, wallet_key, &store.state()).await?;
    let chain_url = serve_chain(&mut money, tasks)?;
    let pool = Pool::new();
    let settings = watch::Sender::new(config.clone());
    let traffic = start_traffic(settings.subscribe(), &store, &pool, tasks)?;
    let net_config =
        NetConfig { peers_file: Some(repo.path().join("peers")), ..NetConfig::new(identity.clone()) };
    let (net, events) = start_net(net_config, &config, &traffic, tasks)?;
    crate::named_peers::restore(&store, &net);
    let price = start_price(&config, tasks);
    let parts = trade::Parts {
        net: net.clone(),
        store: store.clone(),
        private: private.clone(),
        wallet: money.wallet.clone(),
        pool: pool.clone(),
        keypair: identity.clone(),
        price: price.clone(),
        interledger: start_interledger(&net, &store, &money, &config, tasks).await?,
    };
    let upstream = UpstreamClient::new(net.local_peer_id(), &pool, traffic.shaper());
    let ipfs = ipfs::open(&parts, &upstream, settings.subscribe(), repo.path(), &tasks.workers).await?;
    let (ipfs, dht) = ipfs.unzip();
    let downloads = crate::shares::channel();
    let (trade, records, zones, roster) =
        start_trade(parts, &stored, events, ipfs.as_ref(), &downloads, tasks).await?;
    let backing = pop_content::backup::backing_settings(repo.path(), &config, &store);
    let keys = NodeKeys { own: backing_store_secret(&config, &identity)?, records: records.clone() };
    let backed = BackedContent::new(&backing, net.local_peer_id(), keys, &store, &pool, traffic.shaper())?;
    let retriever = build_retriever(blueprint, &trade, &upstream, backed.as_ref(), ipfs.as_ref());
    trade.start_popular_fetches(retriever.clone(), &config);
    let parts = NodeParts {
        components: components::all(),
        cluster_zones: crate::zones::connect(&zones, &roster, &config),
        dns: DnsState::default(),
        status: std::sync::OnceLock::new(),
        retriever,
        differences: pop_server::dictionary::Differences::new(zones.compression_memory()),
        zones,
        host_names: watch::Sender::default(),
        downloads,
        links: Default::default(),
        ipfs,
        dht,
        wallet: WalletHandle::new(&money),
        dashboard,
        influx: influx::start(tasks),
        config,
        settings,
        reloading: tokio::sync::Mutex::default(),
        fallback_cause: watch::Sender::new(
            fallback::fallback_cause(repo.path(), std::process::id()).map(|cause| cause.message),
        ),
        refused_options: last_command::refused_options(),
        snapshot_error: watch::Sender::default(),
        broken_files: watch::Sender::default(),
        filled_lists: watch::Sender::new((!blueprint.has_control_api).then(Vec::new)),
        substitutes: watch::Sender::default(),
        peer_listeners: std::sync::OnceLock::new(),
        store,
        private,
        pool,
        money,
        price,
        chain_url,
        gateway: crate::current::Current::new(),
        gateway_reloader: std::sync::OnceLock::new(),
        certificates: crate::current::Current::new(),
        net,
        trade,
        records,
        roster,
        traffic,
        upstream,
        backed,
        tx: pop_task::NameLocks::default(),
        repo: repo.path().to_owned(),
        sockets: blueprint.sockets.clone(),
        calls: pop_rpc::RunningCalls::default(),
        stop,
    };
    let names = names::open(&parts)?;
    let node = NodeState::new(parts, names);
    Ok((node, identity))
}

/// Returns the retriever with all sources of a node.
fn build_retriever(
    blueprint: &Blueprint,
    trade: &Trade,
    upstream: &UpstreamClient,
    backed: Option<&BackedContent>,
    ipfs: Option<&pop_ipfs::bitswap::Bitswap>,
) -> Retriever {
    let retriever = trade
        .retriever()
        .with_sources(backed.map(|backed| -> Arc<dyn ContentSource> { Arc::new(backed.clone()) }))
        .with_sources(ipfs.map(|ipfs| -> Arc<dyn ContentSource> { Arc::new(ipfs.clone()) }))
        .with_sources(blueprint.sources.iter().cloned())
        .with_finders(blueprint.finders.iter().cloned());
    reload::set_sources(&retriever, upstream, &blueprint.config);
    retriever
}
