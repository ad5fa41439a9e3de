//! Content transfers: retrieval, serving and replication, based on the network, the store and the wallet.
//!
//! The rules are implemented in `pop-exchange`; this module runs them in tasks. Each substream has its own task, with
//! limits per peer and in total.

mod client;
mod cluster;
pub mod daily_usage;
mod payments;
mod provider;
mod replication;
mod routing;
mod shared;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use pop_config::Config;
use pop_content::private::PrivateContent;
use pop_dag::{Cid, Scope};
use pop_interledger::Interledger;
use pop_keys::Address;
use pop_limiter::client_network;
use pop_money::price::CurrentPrice;
use pop_net::{Keypair, NetEvent, NetHandle, PeerId, Stream};
use pop_retrieval::{ContentSource, FetchObserver, FetchRequest, Fetched, Retriever, staging};
use pop_rpc::{Reporter, Transfer};
use pop_settlement::Budget;
use pop_store::Store;
use pop_task::{Pool, error_chain, unix_seconds};
use pop_units::{AttoFil, ByteCount};
use pop_wallet::{Hour, Wallet, WalletError};
use pop_wire::cluster::MemberStats;
use pop_wire::{CLUSTER, DISPATCH, INTERLEDGER, OFFER, SUMMARY, TRANSFER, query_topic, region_of};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::client::source::{MemberSource, PeerSource};
use self::client::{deal, retrieval};
use self::daily_usage::DailyUsage;
use self::payments::WalletPayments;
use self::payments::settlement_budget::SettlementBudget;
use self::replication::popular::InterestSettings;
use self::replication::{copies_for_peers, dispatch, popular, replicas, summary};
use self::routing::queries::GossipMessage;
use self::routing::{provider_records, queries, region_peers};
use self::shared::peer_limits::{GossipSource, RemotePeer, StreamPermit};
use self::shared::{Handles, OfferClock, TradePolicy, TradeState};

pub use self::client::quote::Quote;
pub use self::cluster::{ClusterHost, SharedCache};
pub use self::payments::PaymentError;
pub use self::replication::dispatch::{DispatchOptions, RemoteCopy};
pub use self::replication::recipients::Recipients;
pub use self::replication::replicas::RootReplicas;
pub use self::routing::publication::PublicationSchedule;
pub use self::shared::error::{DispatchError, FetchError};

/// The interval at which expired retrievals are discarded. They expire after days.
const EXPIRY_CHECK: Duration = Duration::from_secs(3600);

/// The components that transfers use.
pub struct Parts {
    /// The network.
    pub net: NetHandle,
    /// The store.
    pub store: Store,
    /// The content that only some peers may fetch.
    pub private: PrivateContent,
    /// The wallet that makes and receives payments.
    pub wallet: Wallet,
    /// The thread pool for blocking work.
    pub pool: Pool,
    /// The node's identity key, which signs offers.
    pub keypair: Keypair,
    /// The price of content from this node.
    pub price: CurrentPrice,
    /// The accounts with other nodes, or `None` if the chain has never responded.
    pub interledger: Option<Interledger>,
}

/// Returns the gossip topics of these regions.
pub fn topics(regions: &[impl AsRef<str>]) -> Vec<String> {
    regions.iter().map(|region| query_topic(region.as_ref())).collect()
}

/// Returns the protocols that this module serves.
pub fn protocols() -> Vec<String> {
    [TRANSFER, OFFER, DISPATCH, SUMMARY, CLUSTER, INTERLEDGER].map(str::to_owned).to_vec()
}

/// A handle for retrieving, serving and replicating content.
#[derive(Clone)]
pub struct Trade {
    shared: Arc<TradeState>,
}

impl Trade {
    /// Creates the handle and the task that serves peers until `stop` is cancelled or `events` ends. `members` are the IDs of
    /// all nodes that can belong to the cluster of this node; empty without a cluster. Blocks the
    /// thread.
    ///
    /// # Errors
    /// The amounts spent in the last 24 hours cannot be read.
    pub fn new(
        parts: Parts,
        members: Vec<PeerId>,
        config: &Config,
        events: mpsc::Receiver<NetEvent>,
        stop: CancellationToken,
    ) -> Result<(Self, impl Future<Output = ()> + Send + use<>), WalletError> {
        let Parts { net, store, private, wallet, pool, keypair, price, interledger } = parts;
        let policy = TradePolicy {
            regions: config.regions.iter().map(ToString::to_string).collect(),
            price,
            max_spend_per_day: config.max_spend_per_day,
            // Limits copies for one peer to a quarter of the capacity per day.
            quota: ByteCount::new(config.capacity.get() / 4),
        };
        if let Err(error) = staging::make_old_discardable(&store) {
            tracing::warn!(error = %error_chain(&error), "unfinished retrievals of an older version stay until `pop gc`");
        }
        let spent = wallet.spent_by_hour(Hour::from_unix_seconds(unix_seconds()))?;
        let payments = Arc::new(WalletPayments::new(wallet));
        let offer_clock = OfferClock::starting_at(unix_seconds());
        members.iter().for_each(|member| net.name_peer(*member));
        let cluster = (!members.is_empty()).then(|| SharedCache::new(net.local_peer_id(), members));
        let handles = Handles {
            net,
            store,
            private,
            pool,
            payments,
            key: keypair,
            spent,
            offer_clock,
            cluster,
            interledger,
        };
        let shared = TradeState::new(handles, policy, stop);
        DailyUsage::COPIES.restore(&shared.store.state(), &mut shared.tables().quota, unix_seconds());
        let trade = Self { shared: Arc::clone(&shared) };
        let run = async move {
            shared.spawn_background(replicas::run_maintenance(Arc::clone(&shared)));
            shared.spawn_background(region_peers::maintain(Arc::clone(&shared)));
            serve_peers(shared, events).await;
        };
        Ok((trade, run))
    }

    /// Retrieves content and commits it. If the future is dropped, verified blocks stay staged, and the next call for
    /// the same content continues from there.
    ///
    /// # Errors
    /// No peer has the content or offers it on these terms, or this node cannot store it.
    pub async fn fetch(&self, request: FetchRequest, progress: Reporter) -> Result<Fetched, FetchError> {
        retrieval::fetch(&self.shared, request, progress, None).await
    }

    /// Like [`Self::fetch`], but with an observer that can read the content as it arrives.
    ///
    /// # Errors
    /// The same as for [`Self::fetch`].
    pub async fn fetch_observed(
        &self,
        request: FetchRequest,
        observer: Arc<dyn FetchObserver>,
    ) -> Result<Fetched, FetchError> {
        retrieval::fetch(&self.shared, request, Reporter::mute(), Some(observer)).await
    }

    /// Returns a retriever that asks the members of the cluster, if there is one, and other nodes.
    pub fn retriever(&self) -> Retriever {
        let peers: Arc<dyn ContentSource> = Arc::new(PeerSource(Arc::clone(&self.shared)));
        let members: Arc<dyn ContentSource> = Arc::new(MemberSource(Arc::clone(&self.shared)));
        let members = self.shared.cluster.is_some().then_some(members);
        Retriever::new(self.shared.stagings.clone()).with_sources(members.into_iter().chain([peers]))
    }

    /// Starts to fetch popular content with `retriever`, if that is configured.
    pub fn start_popular_fetches(&self, retriever: Retriever, config: &Config) {
        let settings = InterestSettings {
            interval: config.replicate_interval.as_duration(),
            budget: config.replicate_budget,
            max_price: config.replicate_max_price,
        };
        if !settings.interval.is_zero() {
            self.shared.spawn_background(popular::run_popular_fetches(
                Arc::clone(&self.shared),
                retriever,
                settings,
            ));
        }
    }

    /// Returns the accounts with other nodes, or `None` if the chain has never responded.
    pub fn interledger(&self) -> Option<&Interledger> {
        self.shared.interledger.as_ref()
    }

    /// Returns the limit for payments that settle debts with other nodes. It is the same as for deals.
    pub fn settlement_budget(&self) -> Arc<dyn Budget> {
        Arc::new(SettlementBudget(Arc::clone(&self.shared)))
    }

    /// Returns the part of this node in the shared cache of its cluster, if it belongs to one.
    pub fn cluster(&self) -> Option<&SharedCache> {
        self.shared.cluster.as_ref()
    }

    /// Returns the ordinals and IDs of the connected members of the cluster, including this node.
    pub fn members(&self) -> Vec<(u64, PeerId)> {
        self.shared.cluster.as_ref().map(SharedCache::connected).unwrap_or_default()
    }

    /// Returns the statistics of a member of the cluster, or `None` if it does not answer in time.
    pub async fn member_stats(&self, member: PeerId) -> Option<MemberStats> {
        cluster::ask_stats(&self.shared, member).await
    }

    /// Returns the size of a DAG, or `None` if any of its blocks is missing. Does not read leaves. Blocks the thread.
    pub fn size_if_complete(&self, root: &Cid) -> Option<ByteCount> {
        queries::complete_size(&self.shared.store, root, &Scope::all())
    }

    /// Asks peers to store copies of a root. Having fewer copies than requested is not an error. If the future is
    /// dropped, its pull tokens are revoked.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn dispatch(
        &self,
        root: Cid,
        size: ByteCount,
        options: DispatchOptions,
        progress: Reporter,
    ) -> Result<Vec<RemoteCopy>, DispatchError> {
        self.dispatch_to(Recipients::Any, (root, size), options, progress).await
    }

    /// Like [`Self::dispatch`], but asks only `recipients`, also when copies are replaced later.
    pub async fn dispatch_to(
        &self,
        recipients: Recipients,
        content: (Cid, ByteCount),
        options: DispatchOptions,
        progress: Reporter,
    ) -> Result<Vec<RemoteCopy>, DispatchError> {
        recipients.store(&self.shared, content.0).await?;
        dispatch::dispatch_root(&self.shared, content, options, progress).await
    }

    /// Returns the recorded copies of one root or of all roots.
    pub async fn replicas(&self, root: Option<Cid>) -> Vec<RootReplicas> {
        replicas::list_replicas(&self.shared, root).await
    }

    /// Stops maintaining the copies of a root at other peers.
    ///
    /// # Errors
    /// The store returns an error.
    pub async fn forget_replicas(&self, root: Cid) -> Result<(), pop_store::Error> {
        replicas::remove_root(&self.shared, root).await
    }

    /// Returns the score of a peer and an explanation: 1 for each successful deal, -5 for each deal that the peer
    /// caused to fail.
    pub fn score(&self, peer: &PeerId) -> (f64, String) {
        let record = self.shared.peer_record(peer);
        let score = f64::from(record.deals) - 6.0 * f64::from(record.faults);
        let why = match record.deals {
            0 => "no deals yet".to_owned(),
            deals => format!("{deals} deals, {} received, {} broken off", record.received, record.faults),
        };
        (score, why)
    }

    /// Returns the number of bytes that clients have received but not paid for.
    pub fn unpaid(&self) -> ByteCount {
        self.shared.tables().debts.total_unpaid()
    }

    /// Returns the price of the content that the client of a payment channel can leave unpaid, in ended and running deals.
    pub fn exposure_to(&self, channel: &Address) -> AttoFil {
        self.shared.tables().debts.exposure(channel).cost
    }

    /// Returns the amount that this node owes to a provider for content of ended deals.
    pub fn debt_to(&self, payee: &Address) -> AttoFil {
        self.shared.tables().own_debts.get(payee).copied().unwrap_or_default().cost
    }

    /// Returns the running transfers with other nodes, oldest first.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.shared.active_deals.list(Instant::now())
    }

    /// Returns the number of deals in which this node is currently the provider.
    pub fn deals_served(&self) -> u64 {
        let deals = self.shared.free_deals.len().saturating_add(self.shared.paid_deals.len());
        u64::try_from(deals).unwrap_or(u64::MAX)
    }

    /// Rejects new work and waits until running tasks have finished, for at most `limit`. Cancel safe.
    pub async fn drain(&self, limit: Duration) {
        self.shared.draining.cancel();
        self.shared.tasks.close();
        if tokio::time::timeout(limit, self.shared.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = self.shared.tasks.len(), "tasks did not end in time");
        }
    }
}

/// Starts tasks for network events until the node stops, then waits for the end of these tasks.
async fn serve_peers(shared: Arc<TradeState>, mut events: mpsc::Receiver<NetEvent>) {
    let mut expiry = tokio::time::interval(EXPIRY_CHECK);
    let mut publisher = provider_records::publish_to_dht(Arc::clone(&shared)).boxed();
    loop {
        tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            _ = expiry.tick() => shared.spawn(discard_expired(Arc::clone(&shared))),
            never = &mut publisher => match never {},
            event = events.recv() => match event {
                Some(event) => on_event(&shared, event),
                None => break,
            },
        }
    }
    shared.tasks.close();
    shared.tasks.wait().await;
    shared.background.pool.close().await;
}

/// Discards interrupted retrievals that have expired.
async fn discard_expired(shared: Arc<TradeState>) {
    let (store, private) = (shared.store.clone(), shared.private.clone());
    let expired = shared.pool.run(move || {
        let mut stores = [Some(&store), private.store()].into_iter().flatten();
        stores.try_for_each(|store| staging::discard_expired(store, unix_seconds()))
    });
    let expired = expired.await;
    if let Ok(Err(error)) = expired {
        tracing::warn!(error = %error_chain(&error), "cannot discard expired retrievals");
    }
}

/// Starts a task for a content query or a new substream, unless a limit has been reached. Ignores most other events.
fn on_event(shared: &Arc<TradeState>, event: NetEvent) {
    match event {
        NetEvent::Gossip { author, source, topic, data, id } => {
            let (from, now) = (GossipSource::new(source, author), Instant::now());
            if let Some(permit) = shared.limits.check_flood(from, now) {
                tracing::debug!(peer = %source, "disconnected: too many gossip messages");
                let net = shared.net.clone();
                let disconnected = async move {
                    // Fails only if the node is stopping.
                    let _ = net.disconnect(source).await;
                };
                shared.spawn(with_permit(permit, disconnected));
            }
            let permit = shared.limits.try_acquire_gossip(from, now);
            if let Some((permit, region)) = permit.zip(region_of(&topic)) {
                let gossip = GossipMessage { author, source, region: region.to_owned(), data, id };
                shared.spawn(with_permit(permit, queries::answer_gossip_query(Arc::clone(shared), gossip)));
            }
        }
        NetEvent::Inbound { peer, address, protocol, stream } => {
            let (network, transport) = (address.map(client_network), stream.transport());
            let peer = RemotePeer { id: peer, network, transport };
            on_inbound(shared, peer, &protocol, stream);
        }
        NetEvent::Subscribed { .. } => shared.peer_subscribed.send_replace(()),
        NetEvent::Connected { peer, .. } => {
            if let Some(cluster) = &shared.cluster {
                cluster.members().on_connected(peer);
            }
            if let Some(interledger) = &shared.interledger {
                interledger.on_connected(peer);
            }
        }
        NetEvent::Disconnected { peer, .. } => {
            if let Some(cluster) = &shared.cluster {
                cluster.members().on_disconnected(&peer);
            }
        }
        NetEvent::Identified { .. } => {}
    }
}

/// Starts the task that serves a new substream, unless a limit has been reached.
fn on_inbound(shared: &Arc<TradeState>, peer: RemotePeer, protocol: &str, stream: Stream) {
    let is_member = shared.cluster.as_ref().is_some_and(|cluster| cluster.members().is_member(&peer.id));
    let Some(permit) = shared.limits.admit_stream(&peer, protocol, is_member) else {
        tracing::debug!(peer = %peer.id, protocol, "substream rejected: a limit is reached");
        return;
    };
    let state = Arc::clone(shared);
    match protocol {
        INTERLEDGER => {
            // The connector limits the packets of each account. No new ones are accepted during the shutdown, which waits
            // for their tasks.
            let interledger = shared.interledger.clone().filter(|_| !shared.draining.is_cancelled());
            if let Some(interledger) = interledger {
                shared.spawn(with_permit(permit, interledger.serve(peer.id, stream)));
            }
        }
        TRANSFER => spawn_paced(shared, permit, peer.id, deal::serve_deal(state, peer, stream)),
        OFFER => spawn_paced(shared, permit, peer.id, queries::on_stream(state, peer.id, stream)),
        DISPATCH => spawn_paced(shared, permit, peer.id, copies_for_peers::on_stream(state, peer.id, stream)),
        SUMMARY => spawn_paced(shared, permit, peer.id, summary::on_stream(state, peer.id, stream)),
        CLUSTER => spawn_paced(shared, permit, peer.id, cluster::on_stream(state, peer.id, stream)),
        other => tracing::debug!(peer = %peer.id, protocol = other, "unknown protocol"),
    }
}

/// Spawns the task of a substream. It starts when the rate limit of the peer allows it.
fn spawn_paced(
    shared: &Arc<TradeState>,
    permit: StreamPermit,
    peer: PeerId,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let state = Arc::clone(shared);
    let paced = async move {
        state.limits.wait_for_stream_rate(peer).await;
        work.await;
    };
    shared.spawn(with_permit(permit, paced));
}

/// Runs a task for a peer, then releases its permit.
async fn with_permit<P>(permit: P, work: impl Future<Output = ()>) {
    work.await;
    drop(permit);
}
