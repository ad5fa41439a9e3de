//! Retrieval of content: finds offers, buys the missing blocks, tries other offers after a failure, and commits the
//! blocks.

mod attempt;
mod budget;
mod divide;
mod failure;
mod join;
mod payment;
mod portion;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::{Cid, Scope};
use pop_net::PeerId;
use pop_retrieval::staging::StagedRetrieval;
use pop_retrieval::{FetchObserver, FetchRequest, Fetched, Purchase};
use pop_rpc::Reporter;
use pop_store::{Staging, Store};
use pop_units::ByteCount;
use pop_wire::AccessKey;
use pop_wire::offer::{Offer, SignedOffer};
use tokio_util::sync::CancellationToken;

use self::attempt::AttemptOutcome;
use self::join::{PATIENCE, ScopeLock};
use self::portion::PortionTerms;
use super::deal::DealTotals;
use super::offer_search::{OfferRequest, OfferSearch};
use crate::shared::TradeState;
use crate::shared::error::{DealError, FetchError};

/// A retrieval fails after this many offers that do not fit in the store. The size in a single offer may be wrong.
const FULL_STORE_LIMIT: u32 = 2;
/// Maximum disk space to free based on the unverified size in an offer. Further content is evicted only as blocks
/// arrive.
const RESERVE_STEP: ByteCount = ByteCount::MIB.saturating_mul(64);
/// How long an idle substream can be used. The provider waits slightly longer for the first message.
const STREAM_LIFETIME: Duration = Duration::from_secs(5);

/// A provider that has sent this much before the connection broke off is asked again at once. Relays end connections after a
/// limit.
const MIN_PROGRESS: ByteCount = ByteCount::MIB;

/// Retrieves content and commits it. If the future is dropped, verified blocks stay staged, and later retrievals of
/// the same root use them.
pub(crate) async fn fetch(
    shared: &Arc<TradeState>,
    request: FetchRequest,
    progress: Reporter,
    observer: Option<Arc<dyn FetchObserver>>,
) -> Result<Fetched, FetchError> {
    if request.private.is_some() && request.peers.is_empty() {
        // A query to all peers would tell them about the content.
        return Err(FetchError::NotFound { asked: 0 });
    }
    let staged = shared.stagings.open(&request, progress, observer).await?;
    let (fetched, result) = buy(shared, &staged, request, &|| ()).await;
    match result {
        Ok(target) => Ok(staged.commit(target).await.map(|()| fetched)?),
        Err(error) => {
            staged.abandon(matches!(error, FetchError::NoPath(_))).await;
            Err(error)
        }
    }
}

/// Buys the missing blocks, and calls `on_offer` for each offer that it uses. Returns what it has received and paid, even
/// after an error, and the block that the path resolves to.
pub(crate) async fn buy(
    shared: &Arc<TradeState>,
    staged: &StagedRetrieval,
    request: FetchRequest,
    on_offer: &(dyn Fn() + Sync),
) -> (Fetched, Result<Option<Cid>, FetchError>) {
    let (stores, root) = ((staged.store.clone(), staged.staging.clone()), request.root);
    let mut retrieval =
        RunningRetrieval::new(shared, request, stores, (staged.progress.clone(), staged.observer.clone()));
    let result = retrieval.fetch_missing(on_offer).await;
    let totals = retrieval.totals();
    if let (Ok(_), Fetched { routing, transfer, vouchers, .. }) = (&result, &totals) {
        tracing::debug!(%root, ?routing, ?transfer, vouchers, "content retrieved");
    }
    (totals, result)
}

/// The state of a retrieval that is running.
struct RunningRetrieval<'a> {
    shared: &'a Arc<TradeState>,
    request: FetchRequest,
    progress: Reporter,
    observer: Option<Arc<dyn FetchObserver>>,
    scope: Scope,
    /// The store for the content.
    store: Store,
    staging: Staging,
    /// The totals of all deals.
    bought: DealTotals,
    /// The same for each provider.
    purchases: Vec<Purchase>,
    /// The total size of the blocks in scope that are stored locally.
    stored: ByteCount,
    provider: Option<PeerId>,
    offers: u64,
    routing: Duration,
    transfer: Duration,
    /// The provider of the last failed deal, and its error.
    last_error: Option<(PeerId, DealError)>,
    /// The cheapest offer that exceeds the spending limit.
    cheapest_rejected: Option<Box<Offer>>,
    /// The number of offers that did not fit in the store.
    full_store_errors: u32,
    /// An offer to use again: for the next level, after an interruption, or because the wallet's records were updated.
    reused_offer: Option<SignedOffer>,
    /// Whether a provider has asked for a larger deposit, because it counts content of earlier deals as unpaid.
    covers_unpaid: bool,
    /// The lock from the last level, unless another retrieval has asked this one to yield.
    lock: Option<ScopeLock>,
    /// The missing blocks according to the last survey.
    missing: Arc<HashSet<Cid>>,
    /// The number of local blocks expected after the last level if none of the blocks below it are stored yet.
    expected: Option<u64>,
    /// The number of levels that were bought separately.
    levels: u32,
    /// Cancelled to end the current deal early.
    stop: CancellationToken,
    /// The average size of blocks with links, after some of those in the current level were bought.
    branch_size: Option<ByteCount>,
    /// Whether the content can be divided among several providers.
    is_divisible: bool,
    /// Set if this is the part of a retrieval that one of several providers sends.
    portion: Option<PortionTerms>,
}

impl<'a> RunningRetrieval<'a> {
    fn new(
        shared: &'a Arc<TradeState>,
        request: FetchRequest,
        (store, staging): (Store, Staging),
        (progress, observer): (Reporter, Option<Arc<dyn FetchObserver>>),
    ) -> Self {
        Self {
            shared,
            progress,
            observer,
            scope: request.scope(),
            // A part of a file may be sent by a provider that only offers all of it.
            is_divisible: request.bytes.is_none(),
            request,
            store,
            staging,
            bought: DealTotals::default(),
            purchases: Vec::new(),
            stored: ByteCount::ZERO,
            provider: None,
            offers: 0,
            routing: Duration::ZERO,
            transfer: Duration::ZERO,
            last_error: None,
            cheapest_rejected: None,
            full_store_errors: 0,
            reused_offer: None,
            lock: None,
            missing: Arc::default(),
            expected: None,
            covers_unpaid: false,
            levels: 0,
            stop: CancellationToken::new(),
            branch_size: None,
            portion: None,
        }
    }

    /// Finds out which blocks are missing, searches for offers, and buys blocks until the content is complete.
    async fn fetch_missing(&mut self, on_offer: &(dyn Fn() + Sync)) -> Result<Option<Cid>, FetchError> {
        // A player that seeks must not wait for the rest of the file.
        let patience = if self.request.bytes.is_some() { Duration::ZERO } else { PATIENCE };
        let (mut search, mut patience) = (None::<OfferSearch>, Some(patience));
        loop {
            // Blocks that other retrievals are buying are reused without paying again.
            let survey = self.survey()?;
            let survey = self.join(survey, self.lock_id(), patience).await?;
            if survey.want().is_none() {
                return Ok(survey.walk().target().copied());
            }
            let begun = Instant::now();
            let offers = search.get_or_insert_with(|| {
                OfferSearch::new(self.shared, self.offer_request(), self.progress.clone())
            });
            self.progress.report("route", 0, None);
            let offer = match self.reused_offer.take() {
                Some(signed) => Some(signed),
                None => offers.next().await?,
            };
            self.routing = self.routing.saturating_add(begun.elapsed());
            self.offers = offers.offer_count();
            let Some(signed) = offer else {
                if patience.take().is_some() && self.is_joined() {
                    search = None;
                    continue;
                }
                return Err(self.failure(offers).await);
            };
            on_offer();
            if signed.offer.scope != self.scope {
                // This provider offers the whole file, or the next one only the requested part of it.
                self.scope = signed.offer.scope.clone();
                (self.reused_offer, self.lock) = (Some(signed), None);
                continue;
            }
            let Some((lock, survey)) = self.lock(survey).await? else {
                search = None;
                continue;
            };
            let outcome = if self.should_divide(&signed.offer, offers) {
                // Its state is much larger than that of a single deal.
                Box::pin(self.try_several_offers(signed, survey, (offers, &lock))).await?
            } else {
                let missing = self.select_missing(survey, &signed.offer, &lock)?;
                if missing.walk.want().is_none() {
                    return Ok(missing.walk.target().copied());
                }
                self.try_offer_alone(signed, missing, (offers, &lock)).await
            };
            match outcome {
                AttemptOutcome::Whole(target) => return Ok(Some(target)),
                AttemptOutcome::Joined(signed) => self.reused_offer = Some(*signed),
                AttemptOutcome::Part => search = None,
                AttemptOutcome::Level(signed) => {
                    self.reused_offer = Some(*signed);
                    self.lock = Some(lock).filter(|lock| !lock.is_yielding());
                }
                AttemptOutcome::Failed => {
                    let is_full =
                        matches!(&self.last_error, Some((_, DealError::Store(error))) if error.is_full());
                    self.full_store_errors = self.full_store_errors.saturating_add(u32::from(is_full));
                    if self.full_store_errors >= FULL_STORE_LIMIT {
                        return Err(self.failure(offers).await);
                    }
                }
            }
        }
    }

    /// Reports the progress to the observer, if there is one.
    fn report_progress(&self, stored: ByteCount, total: Option<ByteCount>) {
        if let Some(observer) = &self.observer {
            observer.on_progress(stored, total);
        }
    }

    /// Returns the access key if the content is private.
    fn access_key(&self) -> Option<&AccessKey> {
        self.request.private.as_ref()?.key.as_ref()
    }

    /// Returns the parameters for the search for offers.
    fn offer_request(&self) -> OfferRequest {
        OfferRequest {
            root: self.request.root,
            scope: self.request.scope(),
            max_price: self.request.max_price,
            peers: self.request.peers.clone(),
            key: self.access_key().copied(),
            strategy: self.request.strategy,
            deadline: Instant::now() + self.request.timeout,
        }
    }

    /// Returns what the retrieval has received and paid.
    fn totals(&self) -> Fetched {
        Fetched {
            size: self.stored,
            provider: self.provider,
            transport: self.bought.transport,
            purchases: self.purchases.clone(),
            offers: self.offers,
            spent: self.bought.spent,
            fees: self.bought.fees,
            paid_through: self.bought.paid_through.as_ref().map(ToString::to_string),
            vouchers: self.bought.vouchers,
            routing: self.routing,
            transfer: self.transfer,
        }
    }
}
