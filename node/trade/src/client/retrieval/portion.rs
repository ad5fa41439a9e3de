//! A portion of divided content, which one of several providers sends in a deal of its own.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use pop_dag::Cid;
use pop_exchange::deal::TransferError;
use pop_retrieval::FetchObserver;
use pop_store::Staging;
use pop_units::{AttoFil, ByteCount};
use pop_wire::offer::SignedOffer;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::RunningRetrieval;
use super::attempt::AttemptOutcome;
use super::join::ScopeLock;
use crate::client::deal::DealTotals;
use crate::client::quote::Quote;
use crate::payments::spending::SpendingReservation;
use crate::shared::error::{DealError, FetchError};

/// What differs in a deal for a part of the content from a deal for all of it.
#[derive(Default)]
pub(super) struct PortionTerms {
    /// The expected price of the portions that the same provider sends later.
    pub(super) later_cost: AttoFil,
    /// Whether this retrieval already had a deal with the provider.
    pub(super) is_continued: bool,
    /// What the current deal spends. If the deal is dropped while a deposit is sent, the fee was paid nevertheless.
    spending: OnceLock<Arc<SpendingReservation>>,
}

impl PortionTerms {
    /// Stores the reservation of money for a deal that begins, so that it can be recorded later.
    pub(super) fn set_spending(&self, spending: &Arc<SpendingReservation>) {
        self.spending.get_or_init(|| Arc::clone(spending));
    }
}

/// A portion of a divided retrieval: consecutive leaf blocks that one provider sends, and how much of them has been
/// received.
pub(super) struct Portion {
    /// The missing leaves of all portions.
    leaves: Arc<[Cid]>,
    blocks: Range<usize>,
    /// The size of the rest of the content, which the deal reports as stored.
    other: ByteCount,
    received: AtomicU64,
    /// Whether the provider may have received the request. Before that, the deal can be dropped.
    is_open: AtomicBool,
    /// Notified when blocks have been received.
    changed: Arc<Notify>,
}

impl Portion {
    /// Creates a portion with these of the `leaves`. `total` is the size of the content, and `size` that of the portion.
    pub(super) fn new(
        leaves: &Arc<[Cid]>,
        blocks: Range<usize>,
        (size, total): (ByteCount, ByteCount),
        changed: &Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leaves: Arc::clone(leaves),
            blocks,
            other: total.saturating_sub(size),
            received: AtomicU64::new(0),
            is_open: AtomicBool::new(false),
            changed: Arc::clone(changed),
        })
    }

    /// Returns how many bytes of the portion have been received.
    pub(super) fn received(&self) -> ByteCount {
        ByteCount::new(self.received.load(Ordering::Relaxed))
    }

    /// Returns whether the provider may have received the request for the portion.
    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Returns which blocks of the portion are stored. Blocks the thread.
    fn find_received(&self, staging: &Staging) -> Result<HashSet<usize>, pop_store::Error> {
        let mut received = HashSet::new();
        for block in self.blocks.clone() {
            if staging.has(&self.leaves[block])? {
                received.insert(block);
            }
        }
        Ok(received)
    }
}

impl FetchObserver for Portion {
    fn on_staging(&self, _: &Staging) {}

    fn on_progress(&self, stored: ByteCount, _: Option<ByteCount>) {
        self.is_open.store(true, Ordering::Relaxed);
        self.received.store(stored.saturating_sub(self.other).get(), Ordering::Relaxed);
        self.changed.notify_one();
    }
}

/// The deal for a portion (consecutive blocks that one provider sends) that is under way.
pub(super) struct RunningPortion {
    pub(super) portion: Arc<Portion>,
    /// Cancelled to end the deal early.
    pub(super) stop: CancellationToken,
    /// The maximum cost of the deal.
    pub(super) budget: AttoFil,
}

/// The result of the deal for a portion (consecutive blocks that one provider sends).
pub(super) struct EndedPortion<'a> {
    pub(super) contributor: Contributor<'a>,
    /// The blocks that are stored, or the reason why the whole retrieval fails.
    pub(super) received: Result<HashSet<usize>, FetchError>,
}

/// One of several providers among which the missing blocks of a retrieval are divided.
pub(super) struct Contributor<'a> {
    pub(super) signed: SignedOffer,
    /// The state of the deals with this provider.
    retrieval: RunningRetrieval<'a>,
    /// Fees may take up to this part of the price, as a divisor.
    fee_part: u128,
    can_continue: bool,
}

impl<'a> Contributor<'a> {
    /// Creates a contributor to the retrieval `whole`.
    pub(super) fn new(whole: &RunningRetrieval<'a>, signed: SignedOffer, fee_part: u128) -> Self {
        let stores = (whole.store.clone(), whole.staging.clone());
        let watchers = (whole.progress.notes_only(), None);
        let mut retrieval = RunningRetrieval::new(whole.shared, whole.request.clone(), stores, watchers);
        retrieval.portion = Some(PortionTerms::default());
        Self { signed, retrieval, fee_part, can_continue: true }
    }

    /// Returns whether this is the provider of the selected offer. The other providers only help it.
    pub(super) const fn is_first(&self) -> bool {
        self.fee_part == 1
    }

    /// Returns the maximum cost of a deal in addition to the price of its content: a deposit for this and later deals
    /// has a fee, and earlier transfers may be unpaid.
    pub(super) fn max_extra_cost(&self, cost: AttoFil, later_cost: AttoFil) -> AttoFil {
        let payee = self.signed.offer.payee;
        let unpaid = payee.and_then(|payee| self.retrieval.shared.tables().own_debts.get(&payee).copied());
        let covered = cost.checked_add(later_cost).unwrap_or(cost);
        let max_fee = AttoFil::new(covered.get() / self.fee_part.max(1));
        max_fee.checked_add(unpaid.unwrap_or_default().cost).unwrap_or(max_fee)
    }

    /// Sets the maximum cost of the next deal, and the expected cost of later ones.
    pub(super) fn set_limits(&mut self, budget: AttoFil, later_cost: AttoFil) {
        self.retrieval.request.max_spend = Some(budget);
        if let Some(terms) = &mut self.retrieval.portion {
            terms.later_cost = later_cost;
        }
    }

    /// Sets the token that ends the next deal early when it is cancelled.
    pub(super) fn set_stop(&mut self, stop: CancellationToken) {
        self.retrieval.stop = stop;
    }

    /// Buys a portion (consecutive blocks) from this provider.
    pub(super) async fn buy(mut self, portion: Arc<Portion>, lock: &ScopeLock) -> EndedPortion<'a> {
        let received = self.try_portion(&portion, lock).await;
        EndedPortion { contributor: self, received }
    }

    /// Runs the deal for a portion (consecutive blocks), and returns which of its blocks are stored.
    async fn try_portion(
        &mut self,
        portion: &Arc<Portion>,
        lock: &ScopeLock,
    ) -> Result<HashSet<usize>, FetchError> {
        let selected = portion.leaves[portion.blocks.clone()].iter().copied().collect();
        let missing = self.retrieval.select_blocks(selected).await?;
        self.retrieval.stored = portion.other;
        let observer: Arc<dyn FetchObserver> = portion.clone();
        self.retrieval.observer = Some(observer);
        let stop = self.retrieval.stop.clone();
        let unopened = async {
            stop.cancelled().await;
            if portion.is_open() {
                std::future::pending::<()>().await;
            }
        };
        self.can_continue = tokio::select! {
            outcome = self.retrieval.try_offer(self.signed.clone(), missing, lock) => match outcome {
                AttemptOutcome::Failed => {
                    self.retrieval.reused_offer.take().is_some() && !self.has_missed_stop_deadline()
                }
                AttemptOutcome::Whole(_)
                | AttemptOutcome::Part
                | AttemptOutcome::Level(_)
                | AttemptOutcome::Joined(_) => true,
            },
            // The provider cannot be reached, or the chain has not confirmed a deposit yet. The money remains in the channel.
            () = unopened => {
                self.record_fees();
                false
            }
        };
        // The unused part of the spending limit is available again.
        self.take_spending();
        let (portion, staging) = (Arc::clone(portion), self.retrieval.staging.clone());
        Ok(self.retrieval.shared.pool.run(move || portion.find_received(&staging)).await??)
    }

    /// Records the fees that were paid for a deal that was dropped before it began. No further fees can arise for it.
    fn record_fees(&mut self) {
        if let Some(spending) = self.take_spending() {
            spending.release_unused_fees();
            let fees = DealTotals::from_fees(spending.paid_fees());
            self.retrieval.record_purchase(self.signed.offer.provider, &fees);
        }
    }

    /// Removes and returns the reservation of money for the last deal, if its cost has not been recorded yet.
    fn take_spending(&mut self) -> Option<Arc<SpendingReservation>> {
        self.retrieval.portion.as_mut()?.spending.take()
    }

    /// Returns whether the last deal was stopped but did not end in time.
    fn has_missed_stop_deadline(&self) -> bool {
        matches!(&self.retrieval.last_error, Some((_, DealError::Peer(TransferError::TooSlow { .. }))))
    }

    /// Adds the results of the last deal to the retrieval `whole`. Returns whether the provider can send another portion.
    pub(super) fn add_results_to(&mut self, whole: &mut RunningRetrieval<'a>) -> bool {
        let (provider, part) = (self.signed.offer.provider, &mut self.retrieval);
        let bought = std::mem::take(&mut part.bought);
        whole.record_purchase(provider, &bought);
        if !bought.bytes.is_zero() {
            (whole.provider, whole.bought.transport) = (Some(provider), bought.transport);
            whole.stored = whole.stored.saturating_add(bought.bytes);
        }
        whole.last_error = part.last_error.take().or(whole.last_error.take());
        if let Some(rejected) = part.cheapest_rejected.take() {
            whole.cheapest_rejected = Some(Quote::cheaper_offer(whole.cheapest_rejected.take(), rejected));
        }
        self.can_continue
    }
}
