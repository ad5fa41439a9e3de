//! Signed offers for content that is stored on this node.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use futures::future::Either;
use pop_billing::money::price::CurrentPrice;
use pop_dag::{Cid, Scope, Walk, is_leaf};
use pop_exchange::wire::limit;
use pop_exchange::wire::offer::{Offer, SignedOffer};
use pop_exchange::wire::query::Query;
use pop_net::PeerId;
use pop_store::StoreView;
use pop_task::limiter::RateLimiter;
use pop_units::ByteCount;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::{ProviderState, Result};
use crate::shared::{FairSemaphore, GossipSource, wait_for_rate};

/// How long an offer is valid, in seconds. The client may first have to open a payment channel on a slow chain.
const OFFER_LIFE: u32 = 600;
/// The initial payment interval for clients that have paid before. Each payment takes several disk syncs on both sides.
const PAYER_INTERVAL: ByteCount = limit::INTERVAL_MIN.saturating_mul(4);
/// Maximum number of blocks to visit for one query, which is enough for a file of 2 TiB. Each takes an index lookup,
/// so very large DAGs take seconds. [`ANSWERS`] limits the number of queries that are answered
/// concurrently.
const MAX_MEASURED_BLOCKS: u64 = 1 << 21;
/// How long a query may wait for other queries. The client waits for the reply to a direct one for [`ANSWER_TIMEOUT`].
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of direct queries answered concurrently, and the same for gossip. Each may traverse a DAG in the index.
pub(crate) const ANSWERS: usize = 4;
/// Maximum number of queries per second from peers that have not paid, while this node serves clients that pay. Further
/// ones wait.
const FREE_ANSWER_RATE: NonZeroU32 = NonZeroU32::new(256).expect("not zero");

/// The price and the clock of this node's offers, and the limits on the work for them.
pub(crate) struct OfferState {
    pub(crate) price: CurrentPrice,
    /// The time of the offer clock at `started`. Changes of the system clock do not affect it.
    start: u64,
    started: Instant,
    pub(crate) answers: FairSemaphore<PeerId>,
    gossip_answers: FairSemaphore<GossipSource>,
    /// For the queries of clients that have paid, so that they do not wait for others.
    payer_answers: FairSemaphore<PeerId>,
    free_answer_rate: RateLimiter<()>,
}

impl OfferState {
    /// Creates the state with a clock that starts at `start`. If this is a Unix timestamp, offers remain valid after a restart.
    pub(crate) fn new(price: CurrentPrice, start: u64) -> Self {
        Self {
            price,
            start,
            started: Instant::now(),
            answers: FairSemaphore::new(ANSWERS, 1),
            gossip_answers: FairSemaphore::new(ANSWERS, 1),
            payer_answers: FairSemaphore::new(ANSWERS, 1),
            // Without a burst, no more than a part of the processor is used at any time.
            free_answer_rate: RateLimiter::new(FREE_ANSWER_RATE, Duration::ZERO),
        }
    }

    /// Returns the current time of the offer clock in seconds.
    pub(super) fn seconds(&self) -> u64 {
        self.start.saturating_add(self.started.elapsed().as_secs())
    }
}

/// Waits for a permit and creates the offer for a query of `client`, which has arrived directly or by `gossip`. Clients that have not
/// paid yet get their offers more slowly while others pay. `view` has the blocks that the client may get.
///
/// # Errors
/// This node is too busy.
pub(crate) async fn answer_query(
    state: &ProviderState,
    view: StoreView,
    query: &Query,
    client: PeerId,
    gossip: Option<GossipSource>,
) -> Result<Option<SignedOffer>, Elapsed> {
    let offers = &state.offers;
    if state.has_paid(&client) {
        let _permit = offers.payer_answers.acquire(client).await;
        return Ok(make_offer(state, view, query, PAYER_INTERVAL).await);
    }
    let _permit = match gossip {
        Some(source) => Either::Left(timeout(QUEUE_TIMEOUT, offers.gossip_answers.acquire(source)).await?),
        None => Either::Right(timeout(QUEUE_TIMEOUT, offers.answers.acquire(client)).await?),
    };
    if state.has_paying_clients() {
        wait_for_rate(&offers.free_answer_rate, ()).await;
    }
    Ok(make_offer(state, view, query, limit::INTERVAL_MIN).await)
}

/// Creates a signed offer for the content of a query. `interval` is the initial payment interval. Returns `None` if the
/// content is unlisted or not complete in `view`, or if the traffic cap of this node is reached.
pub(crate) async fn make_offer(
    state: &ProviderState,
    view: StoreView,
    query: &Query,
    interval: ByteCount,
) -> Option<SignedOffer> {
    if state.shared.net.is_traffic_cap_reached() {
        return None;
    }
    let root = query.root;
    let scope = query.scope.clone();
    let prices = state.prices();
    let measure = move || {
        view.size(&root)?;
        if view.store().is_unlisted(&root).ok()? {
            return None;
        }
        // Nothing is offered while the price is unknown.
        Some((complete_size(&view, &root, &scope)?, prices.price_at(&root, &scope.path)?))
    };
    let (size, price) = state.shared.pool.run(measure).await.ok().flatten()?;
    let payee = if price.is_free() {
        None
    } else {
        Some(state.payments.with_wallet(move |wallet| wallet.payee_address()).await.ok()?.ok()?)
    };
    if payee.is_some_and(|payee| !state.payments.wallet.can_collect(&payee)) {
        tracing::debug!(root = %query.root, "no offer: the money could not be collected");
        return None;
    }
    let offer = Offer {
        req_id: query.req_id,
        root: query.root,
        scope: query.scope.clone(),
        size,
        price,
        interval,
        interval_max: limit::INTERVAL_MAX,
        payee,
        chain: state.payments.wallet.chain_id(),
        provider: state.shared.net.local_peer_id(),
        life_s: OFFER_LIFE,
        made: state.offers.seconds(),
    };
    SignedOffer::sign(offer, &state.shared.key).ok()
}

/// Returns the total size of the blocks in scope, or `None` if any of them is missing. Does not read leaves. Blocks
/// the thread.
pub(crate) fn complete_size(view: &StoreView, root: &Cid, scope: &Scope) -> Option<ByteCount> {
    let known = view.store().ref_meta(root).ok().flatten();
    if let Some(known) = known.filter(|known| known.complete && *scope == Scope::all() && view.is_whole()) {
        return Some(known.size);
    }
    measure(view, Walk::new(*root, scope).ok()?)
}

/// Returns the total size of the blocks that a walk visits, or `None` if any of them is missing. Does not read leaves. Blocks
/// the thread.
pub(super) fn measure(view: &StoreView, mut walk: Walk) -> Option<ByteCount> {
    let mut sum = ByteCount::ZERO;
    for _ in 0..MAX_MEASURED_BLOCKS {
        let Some(cid) = walk.want().copied() else { return Some(sum) };
        let size = if is_leaf(&cid) && walk.on_leaf_skipped().is_ok() {
            view.size(&cid)?
        } else {
            match view.get(&cid) {
                // A block in a file has no links. The deal tells the client about the change.
                Err(pop_store::Error::FileChanged { .. }) => {
                    walk.on_block(&[]).ok()?;
                    view.size(&cid)?
                }
                read => {
                    let data = read.ok().flatten()?;
                    walk.on_block(&data).ok()?;
                    ByteCount::of(&data)
                }
            }
        };
        sum = sum.saturating_add(size);
    }
    None
}
