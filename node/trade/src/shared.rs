//! The state shared by all tasks of this module: handles, limits, and tables behind a lock that is never held across
//! an `await`.

pub(crate) mod access;
pub(crate) mod active_deals;
pub(crate) mod background;
pub(crate) mod error;
pub(crate) mod fair_semaphore;
pub(crate) mod frames;
pub(crate) mod legacy;
pub(crate) mod peer_limits;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use pop_content::private::PrivateContent;
use pop_exchange::deal::{Debts, Unpaid};
use pop_exchange::offer::OfferRejection;
use pop_exchange::replicate::{CopyQuotas, PullTokens, ReplicaMonitor};
use pop_exchange::route::{OpenQueries, ReceivedQueries};
use pop_interledger::Interledger;
use pop_keys::Address;
use pop_money::price::CurrentPrice;
use pop_net::{Keypair, NetHandle, PeerId};
use pop_retrieval::staging::Stagings;
use pop_store::Store;
use pop_task::{NameLocks, Pool, error_chain};
use pop_units::{AttoFil, ByteCount};
use pop_wallet::Hour;
use pop_wire::RequestId;
use pop_wire::offer::{Offer, SignedOffer};
use pop_wire::summary::SignedSummary;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::active_deals::ActiveDeals;
use self::background::Background;
use self::fair_semaphore::FairSemaphore;
use self::peer_limits::{GossipSource, PeerLimits};
use crate::client::scope_lock::ScopeLocks;
use crate::cluster::SharedCache;
use crate::payments::Payments;
use crate::payments::forwarding::AdvanceRecords;
use crate::payments::spending::DailySpending;
use crate::provider::deal_pool::DealPool;
use crate::provider::debts;
use crate::replication::replicas;
use crate::replication::summary::PeerFreeSpace;

/// Maximum number of free deals served concurrently. Each has two batches of blocks in memory, 128 MiB in total. Half of
/// them are enough for all [`BUYS`] of a single client.
pub(crate) const FREE_DEALS: usize = 32;
/// Maximum number of deals served concurrently to clients that pay, and to peers that keep copies for this node.
const PAID_DEALS: usize = 16;
/// Maximum number of payment channels of unknown payers that are looked up concurrently.
const CHANNEL_CHECKS: usize = 4;
/// Maximum number of direct queries answered concurrently, and the same for gossip. Each may traverse a DAG in the index.
pub(crate) const ANSWERS: usize = 4;
/// Maximum number of offers delivered concurrently to nodes that are not neighbours.
const DELIVERIES: usize = 48;
/// Maximum number of offers delivered concurrently because of queries that one neighbour has forwarded.
const DELIVERIES_PER_NEIGHBOUR: usize = 4;
/// Maximum number of concurrent proofs for peers. Each reads a whole DAG, and deals also need the disk.
pub(crate) const PROOFS: usize = 2;
/// Maximum number of concurrent deals in which this node is the client. Further deals wait. Each may have a credit
/// window of blocks in memory, 256 MiB in total.
pub(crate) const BUYS: usize = 16;
/// Maximum number of these deals with a credit window of 32 MiB, which use another 32 MiB in total. So the provider does not
/// have to wait for short delays of the disk, of other work on the processors, or of a long distance.
const LARGE_WINDOWS: usize = 2;
/// Maximum number of concurrent copies for peers.
pub(crate) const PULLS: usize = 4;
/// Maximum number of concurrent copies for one peer.
const PULLS_PER_PEER: u32 = 2;
/// The number of times in 24 hours that a peer can make this node read its copies for proofs.
pub(crate) const PROOFS_PER_COPY: u64 = 4;
/// How long after a paid deal copies and proofs are still slow. The next purchase begins before its deal.
const SALE_PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of peers with a record of their deals, and of clients that are known to pay.
const RECORDS: usize = 4096;

/// The operator's limits and prices for deals.
#[derive(Clone, Debug)]
pub(crate) struct TradePolicy {
    /// The regions in which this node sends and answers queries.
    pub(crate) regions: Vec<String>,
    /// The price of content from this node.
    pub(crate) price: CurrentPrice,
    /// The maximum amount to spend in 24 hours.
    pub(crate) max_spend_per_day: Option<AttoFil>,
    /// Maximum size of new copies for one peer in 24 hours.
    pub(crate) quota: ByteCount,
}

/// An event in the search for offers after this node has published a query.
pub(crate) enum OfferReply {
    /// An acceptable offer.
    Offer(Box<SignedOffer>),
    /// A task has started that may find offers. [`Self::Done`] follows.
    Pending,
    /// Such a task has ended.
    Done,
    /// A provider whose acceptable offer arrived through other nodes, and the reason this node cannot connect to it.
    Unreachable(PeerId, String),
    /// A provider that has the content, but runs the first release.
    TooOld(PeerId),
    /// A rejected offer: its provider, the reason, and the offer itself if only its price was too high.
    Rejected(PeerId, OfferRejection, Option<Box<Offer>>),
    /// All of the specified peers have replied.
    AllAnswered,
}

impl OfferReply {
    /// Creates the reply for a rejected offer. The offer is included only if its price was too high and its signature
    /// is valid.
    pub(crate) fn rejected(peer: PeerId, reason: OfferRejection, signed: SignedOffer) -> Self {
        let is_too_expensive =
            matches!(reason, OfferRejection::TooExpensive { .. }) && signed.verify().is_ok();
        Self::Rejected(peer, reason, is_too_expensive.then(|| Box::new(signed.offer)))
    }
}

/// The state that all transfers, queries and replications share.
pub(crate) struct TradeState {
    pub(crate) net: NetHandle,
    pub(crate) store: Store,
    /// Read only for peers that [`readable_store`](super::access::readable_store) admits.
    pub(crate) private: PrivateContent,
    pub(crate) pool: Pool,
    pub(crate) background: Background,
    pub(crate) payments: Arc<dyn Payments>,
    pub(crate) key: Keypair,
    pub(crate) policy: TradePolicy,
    /// The shared cache, if this node belongs to a cluster.
    pub(crate) cluster: Option<SharedCache>,
    /// The accounts with other nodes.
    pub(crate) interledger: Option<Interledger>,
    pub(crate) stop: CancellationToken,
    /// Cancelled when the shutdown begins. No new work is then accepted.
    pub(crate) draining: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) limits: PeerLimits,
    /// The running deals in both directions.
    pub(crate) active_deals: Arc<ActiveDeals>,
    pub(crate) free_deals: Arc<DealPool>,
    pub(crate) paid_deals: Arc<DealPool>,
    pub(crate) channel_checks: FairSemaphore<PeerId>,
    pub(crate) answers: FairSemaphore<PeerId>,
    pub(crate) gossip_answers: FairSemaphore<GossipSource>,
    /// For the queries of clients that have paid, so that they do not wait for others.
    pub(crate) payer_answers: FairSemaphore<PeerId>,
    pub(crate) deliveries: FairSemaphore<PeerId>,
    pub(crate) proofs: FairSemaphore<PeerId>,
    pub(crate) buys: Semaphore,
    pub(crate) large_windows: Semaphore,
    pub(crate) pulls: Semaphore,
    /// The clock for the expiry of this node's offers.
    pub(crate) offer_clock: OfferClock,
    /// Changes when a peer has subscribed to a topic.
    pub(crate) peer_subscribed: watch::Sender<()>,
    tables: Mutex<TradeTables>,
    pub(crate) stagings: Stagings,
    /// Locks on the staging areas of copies, and on debts and offers.
    pub(crate) names: NameLocks,
    /// Notified when a lock on a scope has been released.
    pub(crate) freed: Notify,
    /// Notified when a paid deal has ended, so that other deals of its client can use the money of the channel.
    pub(crate) exposure_released: Notify,
}

/// The tables of a [`TradeState`], protected by a single lock.
pub(crate) struct TradeTables {
    pub(crate) open_queries: OpenQueries,
    pub(crate) reply_senders: HashMap<RequestId, mpsc::Sender<OfferReply>>,
    pub(crate) received_queries: ReceivedQueries,
    /// The debts of clients, by payment channel.
    pub(crate) debts: Debts<Address>,
    /// The debts of this node, by the address of the provider.
    pub(crate) own_debts: HashMap<Address, Unpaid>,
    /// The providers with which payments in advance have failed.
    pub(crate) advances: AdvanceRecords,
    pub(crate) pull_tokens: PullTokens,
    /// Bytes of copies made for each peer.
    pub(crate) quota: CopyQuotas,
    /// Bytes read for proofs for each peer.
    pub(crate) proof_quota: CopyQuotas,
    /// The copies of this node's content at other peers.
    pub(crate) replicas: ReplicaMonitor,
    /// What other peers have said about their free space.
    pub(crate) free_space: PeerFreeSpace,
    /// The last summary with roots that this node has signed.
    pub(crate) own_summary: Option<(Instant, SignedSummary)>,
    pub(crate) scopes: ScopeLocks,
    records: HashMap<PeerId, PeerRecord>,
    /// The clients that have paid this node, with the time of their last deal.
    payers: HashMap<PeerId, Instant>,
    pub(crate) spending: DailySpending,
}

/// What this node remembers of its deals with a peer: their number, the number of those that failed because of the
/// peer, and the bytes received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerRecord {
    pub(crate) deals: u32,
    pub(crate) received: ByteCount,
    pub(crate) faults: u32,
}

/// The handles from which a [`TradeState`] is created.
pub(crate) struct Handles {
    pub(crate) net: NetHandle,
    pub(crate) store: Store,
    pub(crate) private: PrivateContent,
    pub(crate) pool: Pool,
    pub(crate) payments: Arc<dyn Payments>,
    pub(crate) key: Keypair,
    /// The amounts spent in each of the 24 hours before the start.
    pub(crate) spent: BTreeMap<Hour, AttoFil>,
    /// The clock for the expiry of this node's offers.
    pub(crate) offer_clock: OfferClock,
    /// The shared cache, if this node belongs to a cluster.
    pub(crate) cluster: Option<SharedCache>,
    /// The accounts with other nodes.
    pub(crate) interledger: Option<Interledger>,
}

/// The clock for the times in this node's offers: it counts seconds from a given start. Changes of the system clock do
/// not affect it.
#[derive(Debug)]
pub(crate) struct OfferClock {
    start: u64,
    started: Instant,
}

impl OfferClock {
    /// Creates a clock that starts at `start`. If this is a Unix timestamp, offers remain valid after a restart of the
    /// node.
    pub(crate) fn starting_at(start: u64) -> Self {
        Self { start, started: Instant::now() }
    }

    /// Returns the current time of this clock in seconds.
    pub(crate) fn seconds(&self) -> u64 {
        self.start.saturating_add(self.started.elapsed().as_secs())
    }
}

impl TradeTables {
    /// Returns what this node remembers of its deals with a peer.
    pub(crate) fn peer_record(&self, peer: &PeerId) -> PeerRecord {
        self.records.get(peer).copied().unwrap_or_default()
    }
}

impl TradeState {
    pub(crate) fn new(handles: Handles, policy: TradePolicy, stop: CancellationToken) -> Arc<Self> {
        let Handles { net, store, private, pool, payments, key, spent, offer_clock, cluster, interledger } =
            handles;
        let debts = debts::load(&store.state()).unwrap_or_else(|error| {
            tracing::warn!(error = %error_chain(&error), "cannot read the debts of clients");
            Debts::default()
        });
        let replicas = replicas::load_monitor(&store).unwrap_or_else(|error| {
            tracing::warn!(error = %error_chain(&error), "cannot read the records of copies");
            ReplicaMonitor::new(rand::random())
        });
        let tables = TradeTables {
            open_queries: OpenQueries::default(),
            reply_senders: HashMap::new(),
            received_queries: ReceivedQueries::default(),
            debts,
            own_debts: HashMap::new(),
            advances: AdvanceRecords::default(),
            pull_tokens: PullTokens::default(),
            quota: CopyQuotas::new(policy.quota, PULLS_PER_PEER),
            proof_quota: CopyQuotas::new(policy.quota.saturating_mul(PROOFS_PER_COPY), PULLS_PER_PEER),
            replicas,
            free_space: PeerFreeSpace::default(),
            own_summary: None,
            scopes: ScopeLocks::default(),
            records: HashMap::new(),
            payers: HashMap::new(),
            spending: DailySpending::new(spent),
        };
        Arc::new(Self {
            stagings: Stagings::new(&store, &pool),
            net,
            store,
            private,
            pool,
            // Two threads remain for short operations while all others are slowed down.
            background: Background::new(PROOFS + PULLS + 2),
            payments,
            key,
            policy,
            cluster,
            interledger,
            stop,
            draining: CancellationToken::new(),
            tasks: TaskTracker::new(),
            limits: PeerLimits::new(),
            active_deals: Arc::default(),
            free_deals: DealPool::new(FREE_DEALS),
            paid_deals: DealPool::new(PAID_DEALS),
            channel_checks: FairSemaphore::new(CHANNEL_CHECKS, 1),
            answers: FairSemaphore::new(ANSWERS, 1),
            gossip_answers: FairSemaphore::new(ANSWERS, 1),
            payer_answers: FairSemaphore::new(ANSWERS, 1),
            deliveries: FairSemaphore::new(DELIVERIES, DELIVERIES_PER_NEIGHBOUR),
            proofs: FairSemaphore::new(PROOFS, 1),
            buys: Semaphore::new(BUYS),
            large_windows: Semaphore::new(LARGE_WINDOWS),
            pulls: Semaphore::new(PULLS),
            offer_clock,
            peer_subscribed: watch::Sender::new(()),
            tables: Mutex::new(tables),
            names: NameLocks::default(),
            freed: Notify::new(),
            exposure_released: Notify::new(),
        })
    }

    /// Locks the tables. Each change is a single call, so a panic elsewhere cannot leave them inconsistent.
    pub(crate) fn tables(&self) -> MutexGuard<'_, TradeTables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Slows down work that peers do not pay for, while this node serves paying clients. `size` is the number of bytes
    /// processed since the last call. Blocks the thread.
    pub(crate) fn throttle_unpaid_work(&self, size: ByteCount) {
        if self.has_paying_clients() {
            std::thread::sleep(self.background.add_work(size, Instant::now()));
        }
    }

    /// Returns whether clients are paying this node at the moment, so that it must slow down its work for other peers.
    pub(crate) fn has_paying_clients(&self) -> bool {
        let now = Instant::now();
        self.paid_deals.was_used_since(now.checked_sub(SALE_PAUSE).unwrap_or(now))
    }

    /// Records that a client has paid. If there are too many clients, removes the one whose last payment is the oldest.
    pub(crate) fn record_payer(&self, peer: PeerId) {
        let payers = &mut self.tables().payers;
        if payers.len() >= RECORDS && !payers.contains_key(&peer) {
            let oldest = payers.iter().min_by_key(|(_, time)| **time).map(|(peer, _)| *peer);
            oldest.and_then(|oldest| payers.remove(&oldest));
        }
        payers.insert(peer, Instant::now());
    }

    /// Returns whether a client has paid this node since the start.
    pub(crate) fn has_paid(&self, peer: &PeerId) -> bool {
        self.tables().payers.contains_key(peer)
    }

    /// Records the result of a deal with a peer, and whether it failed because of the peer.
    pub(crate) fn record_deal(&self, peer: PeerId, received: ByteCount, is_peer_at_fault: bool) {
        let mut tables = self.tables();
        if tables.records.len() >= RECORDS && !tables.records.contains_key(&peer) {
            return;
        }
        let record = tables.records.entry(peer).or_default();
        record.deals = record.deals.saturating_add(1);
        record.received = record.received.saturating_add(received);
        record.faults = record.faults.saturating_add(u32::from(is_peer_at_fault));
    }

    /// Records that a peer has sent more blocks of content for which a deal has been recorded.
    pub(crate) fn record_received(&self, peer: &PeerId, received: ByteCount) {
        if let Some(record) = self.tables().records.get_mut(peer) {
            record.received = record.received.saturating_add(received);
        }
    }

    /// Returns what this node remembers of its deals with a peer.
    pub(crate) fn peer_record(&self, peer: &PeerId) -> PeerRecord {
        self.tables().peer_record(peer)
    }

    /// Spawns a task that does not end by itself. It is cancelled when the shutdown begins.
    pub(crate) fn spawn_background(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let draining = self.draining.clone();
        self.spawn(async move {
            let _ = draining.run_until_cancelled(task).await;
        });
    }

    /// Spawns a task that is cancelled when the node stops.
    pub(crate) fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        let task = async move {
            // Stopping a task early has the same effect as a crash, from which the next start recovers.
            let _ = stop.run_until_cancelled(task).await;
        };
        self.tasks.spawn(task.boxed());
    }
}
