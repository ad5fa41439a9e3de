//! Content transfers: retrieval, serving and replication, based on the network, the store and the wallet.
//!
//! The rules are implemented in `pop-exchange`; this crate runs them in tasks. Each side has its own state, and registers its
//! protocols with the [`Router`]. A side uses only those before it in this order: `payments`, `client` and `provider`, and then
//! `routing`, `replication` and `cluster`.
//!
//! # Modules
//!
//! - `shared`: handles of the node, frames, limits for peers, the table of running deals.
//! - `router`: passes substreams, gossip and connection events to the protocols that have registered an ID,
//!   limits and a handler.
//! - `payments`: the daily spending limit, own debts, payments through other nodes.
//! - `client`: the search for offers, retrievals from one or several providers.
//! - `provider`: offers, admission, debts of clients, the sending side of a deal.
//! - `swarm`: the exchange of blocks among the publisher and the followers of a root.
//! - `routing`: queries by gossip, the way of an offer back to its client, provider records.
//! - `replication`: copies at and for other peers, proofs, popular content.
//! - `follow`: names with followers: their announcements, contacts and versions.
//! - `cluster`: the roster of members, joining, roles and removals, and deals, records and HTTP requests
//!   between them.

mod client;
mod cluster;
pub mod daily_usage;
mod follow;
pub mod migrate;
mod payments;
mod provider;
mod replication;
mod restart;
mod router;
mod routing;
mod shared;
mod sparse;
mod swarm;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_billing::interledger::Interledger;
use pop_billing::money::price::CurrentPrice;
use pop_billing::money::root_prices::RootPrices;
use pop_config::{Config, PeerAccess};
use pop_content::private::PrivateContent;
use pop_content::retrieval::{ContentSource, Retriever, staging};
use pop_dag::{Audience, Cid, Scope};
use pop_exchange::wire::cluster::MemberStats;
use pop_exchange::wire::swarm::SWARM;
use pop_exchange::wire::{
    DISPATCH, FOLLOW, INTERLEDGER, JOIN, OFFER, SMALL, SPARSE, SUMMARY, TRANSFER, member, query_topic,
};
use pop_net::{Keypair, NetEvent, NetHandle, PeerId};
use pop_payments::keys::Address;
use pop_rpc::{Reporter, Transfer};
use pop_settlement::Budget;
use pop_store::Store;
use pop_task::{Pool, error_chain, unix_seconds};
use pop_units::{AttoFil, ByteCount};
use pop_wallet::{Wallet, WalletError};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::client::ClientState;
use self::client::source::PeerSource;
use self::cluster::source::MemberSource;
use self::payments::{DailySpending, PaymentState, SettlementBudget, WalletPayments, this_hour};
use self::provider::offers::OfferState;
use self::provider::{ProviderState, offers};
use self::replication::popular::InterestSettings;
use self::replication::summary::COPY_ANNOTATION;
use self::replication::{
    ReplicationState, audience, check, dispatch, leases, maintenance, popular, replicas,
};
use self::routing::{provider_records, region_peers};
use self::shared::Shared;
use self::swarm::Swarms;

pub use self::client::error::FetchError;
pub use self::client::quote::Quote;
pub use self::cluster::join::Invitation;
pub use self::cluster::link::MemberRelation;
pub use self::cluster::links::MemberLinks;
pub use self::cluster::message::MemberBody;
pub use self::cluster::profile::{MemberProfile, to_member_name};
pub use self::cluster::rights::record_error;
pub use self::cluster::roster::{Roster, RosterEntry};
pub use self::cluster::{ClusterHost, SharedCache};
pub use self::follow::{FeedStatus, FetchStatus, Follows};
pub use self::payments::PaymentError;
pub use self::replication::dispatch::{DispatchOptions, RemoteCopy};
pub use self::replication::error::DispatchError;
pub use self::replication::leases::{HeldLease, LeaseError, Leases, PublisherLeases};
pub use self::replication::recipients::Recipients;
pub use self::replication::replicas::RootReplicas;
pub use self::replication::summary::copied_roots;
pub use self::restart::EndlessResponse;
pub use self::router::{InboundProtocol, Router};
pub use self::routing::publication::PublicationSchedule;
pub use self::shared::{MemberRequests, OtherVersion, RemotePeer, StreamLimits};
pub use self::sparse::SparseFetched;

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

/// Returns the protocols that a node serves.
pub fn protocols() -> Vec<String> {
    let public = [TRANSFER, SPARSE, OFFER, SMALL, SWARM, DISPATCH, SUMMARY, FOLLOW, JOIN, INTERLEDGER];
    public.iter().chain(member::PROTOCOLS).map(|id| (*id).to_owned()).collect()
}

/// A handle for retrieving, serving and replicating content.
#[derive(Clone)]
pub struct Trade {
    shared: Arc<Shared>,
    payments: Arc<PaymentState>,
    client: Arc<ClientState>,
    provider: Arc<ProviderState>,
    swarms: Arc<Swarms>,
    replication: Arc<ReplicationState>,
    follows: Follows,
    /// It exists without members too, because a running node can get some.
    cluster: Arc<SharedCache>,
}

pop_os::thread_safe!(Trade { shared, payments, client, provider, swarms, replication, follows, cluster });

impl Trade {
    /// Creates the handle. `members` are the IDs of all nodes that can belong to the cluster of this node; empty without a cluster.
    /// Its tasks end when `stop` is cancelled. Blocks the thread.
    ///
    /// # Errors
    /// The amounts spent in the last 24 hours cannot be read.
    pub fn new(
        parts: Parts,
        members: Vec<PeerId>,
        config: &Config,
        stop: CancellationToken,
    ) -> Result<Self, WalletError> {
        let Parts { net, store, private, wallet, pool, keypair, price, interledger } = parts;
        let regions = config.regions.iter().map(ToString::to_string).collect();
        let shared = Shared::new(net, store, private, pool, keypair, regions, stop);
        let spending = DailySpending::new(config.max_spend_per_day, wallet.spent_by_hour(this_hour())?);
        let payments =
            PaymentState::new(shared, Arc::new(WalletPayments::new(wallet)), interledger, spending);
        // Limits copies for one stranger to a quarter of the capacity per day.
        let quota = ByteCount::new(config.capacity.get() / 4);
        let trade = Self::with_payments(payments, OfferState::new(price, unix_seconds()), quota, members);
        trade.shared.set_access(config.peer_access);
        Ok(trade)
    }

    /// Creates the state of all sides. Blocks the thread.
    fn with_payments(
        payments: Arc<PaymentState>,
        offers: OfferState,
        quota: ByteCount,
        members: Vec<PeerId>,
    ) -> Self {
        let (client, provider) =
            (ClientState::new(Arc::clone(&payments)), ProviderState::new(&payments, offers));
        let swarms = Swarms::new(&provider);
        let replication = ReplicationState::new(&client, &provider, quota);
        let follows = Follows::new(&provider, &swarms, Leases::new(&replication));
        let cluster = Arc::new(SharedCache::new(&client, &provider, members));
        Self {
            shared: Arc::clone(&payments.shared),
            payments,
            client,
            provider,
            swarms,
            replication,
            follows,
            cluster,
        }
    }

    /// Returns the names that this node follows or has invited to.
    pub fn follows(&self) -> Follows {
        self.follows.clone()
    }

    /// Returns the prices at which this node sells.
    pub fn prices(&self) -> RootPrices {
        self.provider.prices()
    }

    /// Changes the spending limit for 24 hours. Running deals keep what they have reserved.
    pub fn set_spending_limit(&self, limit: Option<pop_units::AttoFil>) {
        *self.payments.spending.limit.lock() = limit;
    }

    /// Changes which peers get content and disk space, from their next request on. The named peers may have changed too.
    pub fn set_peer_access(&self, access: PeerAccess) {
        self.shared.set_access(access);
        self.on_peer_named();
    }

    /// Returns the number of stored copies that were not sent by a member or a named node. Blocks the thread.
    ///
    /// # Errors
    /// The store returns an error.
    pub fn count_copies_of_strangers(&self) -> Result<usize, pop_store::Error> {
        let local = self.shared.net.local_peer_id();
        let is_trusted = |sender: &[u8]| {
            PeerId::from_bytes(sender).is_ok_and(|peer| peer == local || self.shared.is_trusted(&peer))
        };
        let copies = self.shared.store.list_annotations(COPY_ANNOTATION)?;
        let is_closed = |root: &Cid| !self.shared.store.is_public(root);
        Ok(copies.iter().filter(|(root, sender)| !is_trusted(sender) && is_closed(root)).count())
    }

    /// Returns a router with the protocols for content. The caller can register others, and then passes it to [`Self::run`].
    pub fn router(&self) -> Router {
        let mut router = Router::new(&self.shared);
        self.cluster.register(&mut router);
        self.client.register(&mut router);
        self.provider.register(&mut router);
        self.swarms.register(&mut router);
        self.replication.register(&mut router);
        self.follows.register(&mut router);
        routing::register(&self.client, &self.provider, &mut router);
        router
    }

    /// Returns the task that serves peers until the node stops or `events` ends, and then waits for the end of all others.
    pub fn run(
        &self,
        router: Router,
        events: mpsc::Receiver<NetEvent>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let Self { shared, replication, follows, .. } = self.clone();
        async move {
            shared.spawn_background(discard_expired(Arc::clone(&shared)));
            shared.spawn_background(provider_records::publish_to_dht(Arc::clone(&shared)));
            shared.spawn_background(region_peers::maintain(Arc::clone(&shared)));
            shared.spawn_background(maintenance::run_maintenance(Arc::clone(&replication)));
            shared.spawn_background(audience::follow_senders(Arc::clone(&replication)));
            shared.spawn_background(leases::watch::run(Arc::clone(&replication)));
            follows.start();
            router.run(events).await;
            shared.draining.cancel();
            shared.tasks.close();
            shared.tasks.wait().await;
            // The holders of a root that was just removed are told after the next start.
            leases::watch::sweep(&replication).await;
            replication.background.pool.close().await;
        }
    }

    /// Returns a retriever that asks the members of the cluster, if there is one, and other nodes.
    pub fn retriever(&self) -> Retriever {
        let peers: Arc<dyn ContentSource> =
            Arc::new(PeerSource(Arc::clone(&self.client), Arc::<SharedCache>::clone(&self.cluster)));
        Retriever::new(self.client.stagings.clone())
            .with_sources([Arc::new(MemberSource(Arc::clone(&self.cluster))), peers])
    }

    /// Starts to fetch popular content with `retriever`, if that is configured.
    pub fn start_popular_fetches(&self, retriever: Retriever, config: &Config) {
        let settings = InterestSettings {
            interval: config.replicate_interval.as_duration(),
            budget: config.replicate_budget,
            max_price: config.replicate_max_price,
        };
        if !settings.interval.is_zero() {
            let fetches = popular::run_popular_fetches(Arc::clone(&self.replication), retriever, settings);
            self.shared.spawn_background(fetches);
        }
    }

    /// Returns the accounts with other nodes, or `None` if the chain has never responded.
    pub fn interledger(&self) -> Option<&Interledger> {
        self.payments.interledger.as_ref()
    }

    /// Returns the limit for payments that settle debts with other nodes. It is the same as for deals.
    pub fn settlement_budget(&self) -> Arc<dyn Budget> {
        Arc::new(SettlementBudget(Arc::clone(&self.payments)))
    }

    /// Returns the part of this node in the shared cache of its cluster, if it belongs to one.
    pub fn cluster(&self) -> Option<&SharedCache> {
        Some(&*self.cluster).filter(|cache| cache.has_members())
    }

    /// Returns the ordinals and IDs of the connected members of the cluster, including this node.
    pub fn members(&self) -> Vec<(u64, PeerId)> {
        self.cluster().map(SharedCache::connected).unwrap_or_default()
    }

    /// Returns the statistics of a member of the cluster, or `None` if it does not answer in time.
    pub async fn member_stats(&self, member: PeerId) -> Option<MemberStats> {
        self.cluster()?.ask_stats(member).await
    }

    /// Returns the size of a DAG, or `None` if any of its blocks is missing or only for members. Does not read leaves.
    /// Blocks the thread.
    pub fn size_if_complete(&self, root: &Cid) -> Option<ByteCount> {
        offers::complete_size(&self.shared.store.view(Audience::NamedNodes, *root), root, &Scope::all())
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
        options.recipients.store(&self.shared, root).await?;
        dispatch::dispatch_root(&self.replication, root, size, options, progress).await
    }

    /// Returns the recorded copies of one root or of all roots. Waits up to two seconds for holders that are not connected.
    pub async fn replicas(&self, root: Option<Cid>) -> Vec<RootReplicas> {
        check::list_current(&self.replication, root).await
    }

    /// Asks the holders of one root or of all roots for new proofs, and other peers for the copies that are not proved. In the
    /// result, all other copies count as missing. If the future is dropped, the results so far stay.
    pub async fn check_replicas(&self, root: Option<Cid>, progress: &Reporter) -> Vec<RootReplicas> {
        check::check_replicas(&self.replication, root, progress).await
    }

    /// Tells the holders of a root its current price. Those that cannot be reached learn it when they are back. Cancel safe.
    ///
    /// # Errors
    /// The notices cannot be stored.
    pub async fn send_price(&self, root: Cid) -> Result<(), replication::leases::LeaseError> {
        replication::leases::notices::send_price(&self.replication, root).await
    }

    /// Returns the holders of a root with their stored addresses, those with proven copies first. Connects to none.
    pub async fn holders(&self, root: Cid) -> Vec<(PeerId, Vec<pop_net::Multiaddr>)> {
        check::list_holders(&self.replication, root).await
    }

    /// Returns the copies that this node keeps for publishers.
    pub fn leases(&self) -> Leases {
        Leases::new(&self.replication)
    }

    /// Asks for missing copies soon, because the operator has named a peer that may get them.
    pub fn on_peer_named(&self) {
        self.replication.new_peer.notify_one();
    }

    /// Ends the leases for the copies of a root at other peers, except at followers.
    ///
    /// # Errors
    /// The store returns an error.
    pub async fn forget_replicas(&self, root: Cid) -> Result<(), pop_store::Error> {
        replicas::remove_root(&self.replication, root).await
    }

    /// Stores the notices for the ended copies of a root now, so that a crash does not leave them at their holders.
    pub async fn cancel_copies(&self, root: Cid) {
        leases::watch::sweep_root(&self.replication, root).await;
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
        self.provider.debts.table.lock().total_unpaid()
    }

    /// Returns the price of the content that the client of a payment channel can leave unpaid, in ended and running deals.
    pub fn exposure_to(&self, channel: &Address) -> AttoFil {
        self.provider.debts.table.lock().exposure(channel).cost
    }

    /// Returns the amount that this node owes to a provider for content of ended deals.
    pub fn debt_to(&self, payee: &Address) -> AttoFil {
        self.payments.own_debts.owed_to(payee)
    }

    /// Returns the running transfers with other nodes, oldest first.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.shared.active_deals.list(Instant::now())
    }

    /// Returns the number of deals in which this node is currently the provider.
    pub fn deals_served(&self) -> u64 {
        let deals = self.provider.free_deals.len().saturating_add(self.provider.paid_deals.len());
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

/// Discards interrupted retrievals that have expired, at intervals.
async fn discard_expired(shared: Arc<Shared>) {
    loop {
        let (store, private) = (shared.store.clone(), shared.private.clone());
        let expired = shared.pool.run(move || {
            let mut stores = [Some(&store), private.store()].into_iter().flatten();
            stores.try_for_each(|store| staging::discard_expired(store, unix_seconds()))
        });
        if let Ok(Err(error)) = expired.await {
            tracing::warn!(error = %error_chain(&error), "cannot discard expired retrievals");
        }
        tokio::time::sleep(EXPIRY_CHECK).await;
    }
}
