//! A deal with one provider, as a part of a retrieval.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use pop_dag::Cid;
use pop_exchange::deal::client::DealTerms;
use pop_exchange::deal::{Client, MissingBlocks, SILENCE, TransferError};
use pop_exchange::wire::offer::{Offer, SignedOffer};
use pop_exchange::wire::transfer::{RefusalCode, Wanted};
use pop_exchange::wire::{DealId, SPARSE, TRANSFER};
use pop_net::{PeerId, Stream};
use pop_rpc::{EventCause, Progress};
use pop_task::error_chain;
use pop_units::{AttoFil, ByteCount};
use tokio_util::sync::CancellationToken;

use super::budget::DealBudget;
use super::context::RetrievalContext;
use super::failure::Failures;
use super::join::ScopeLock;
use super::payment::PaymentPlan;
use super::retry::{Retries, Retry};
use super::totals::RetrievalTotals;
use crate::client::deal::{DealTotals, PurchaseParams, run_client};
use crate::client::error::deal_cause;
use crate::payments::{DealError, SpendingReservation};
use crate::shared::{DealLabel, authorize};

/// How long an idle substream can be used. The provider waits slightly longer for the first message.
const STREAM_LIFETIME: Duration = Duration::from_secs(5);
/// How long a paid deal waits for its provider to name its protocols, which takes one round trip after connecting.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long two deals with a frozen provider take, with the opening of the second. With less time, the retriever does the retries.
const TWO_SILENCES: Duration = SILENCE.saturating_mul(2).saturating_add(Duration::from_secs(10));

/// The outcome of trying to buy content with one offer.
pub(super) enum AttemptOutcome {
    /// All blocks have been received. Contains the CID of the block that the path resolves to.
    Whole(Cid),
    /// The requested blocks have been received, but others are missing.
    Part,
    /// One level of the DAG has been received. The same offer is used for the next level.
    Level,
    /// The deal has failed, or was stopped so that other providers can help.
    Failed(Retry),
}

/// What differs in a deal for a part of the content from a deal for all of it.
#[derive(Default)]
pub(super) struct PortionTerms {
    /// The expected price of the portions that the same provider sends later.
    pub(super) later_cost: AttoFil,
    /// Whether this retrieval already had a deal with the provider.
    pub(super) is_continued: bool,
    /// What the current deal spends. If the deal is dropped while a deposit is sent, the fee was paid nevertheless.
    pub(super) spending: OnceLock<Arc<SpendingReservation>>,
}

/// The deals of a retrieval, or those with one of several providers, which run one after the other.
pub(super) struct Buyer<'a> {
    pub(super) context: RetrievalContext<'a>,
    pub(super) totals: RetrievalTotals,
    pub(super) failures: Failures,
    retries: Retries,
    /// Set if this is the part of a retrieval that one of several providers sends.
    pub(super) portion: Option<PortionTerms>,
}

impl<'a> Buyer<'a> {
    pub(super) fn new(context: RetrievalContext<'a>, portion: Option<PortionTerms>) -> Self {
        let (totals, failures, retries) = Default::default();
        Self { context, totals, failures, retries, portion }
    }

    /// Returns what the next deal may spend.
    pub(super) fn budget(&self) -> DealBudget {
        let DealTotals { spent, fees, .. } = self.totals.bought;
        let later_cost = self.portion.as_ref().map_or(AttoFil::ZERO, |portion| portion.later_cost);
        DealBudget { max_spend: self.context.request.max_spend, spent, fees, later_cost }
    }

    /// Tries to buy the missing blocks with one offer. `stop` ends the deal early. If the blocks are one level of the DAG, up to
    /// `later_levels` deals follow.
    pub(super) async fn try_offer(
        &mut self,
        signed: &SignedOffer,
        missing: MissingBlocks,
        lock: &ScopeLock,
        stop: CancellationToken,
        later_levels: u32,
    ) -> AttemptOutcome {
        let (begun, provider) = (Instant::now(), signed.offer.provider);
        let is_level = missing.held.wanted == Wanted::ListedBlocks;
        // Each deal rounds up. Without this reserve, the payment channel might have to be topped up.
        let rounding = AttoFil::new(if is_level { later_levels.into() } else { 0 });
        let ran = self.run_deal(signed, missing, lock, stop, rounding).await;
        let (bought, result) = ran.unwrap_or_else(|error| (DealTotals::default(), Err(error)));
        self.totals.transfer = self.totals.transfer.saturating_add(begun.elapsed());
        self.totals.record_purchase(provider, &bought);
        let progress = &self.context.progress;
        let DealTotals { earlier, unrecorded, .. } = &bought;
        if !earlier.is_zero() {
            let note = format!("paid {earlier} for an earlier transfer from {provider}");
            progress.note_with_cause("transfer", note, EventCause::Payment);
        }
        if !unrecorded.is_zero() {
            let why = "this node's payment records were older, and were brought up to date";
            let note = format!("counted {unrecorded} of earlier payments to {provider} as spent: {why}");
            progress.note_with_cause("transfer", note, EventCause::Payment);
        }
        self.record_result(provider, bought.bytes, result.as_ref().err());
        if let Err(error) = result {
            tracing::debug!(%provider, error = %error_chain(&error), "offer failed");
            self.context.progress.note_with_cause(
                "transfer",
                format!("{provider}: {error}"),
                deal_cause(&error),
            );
            return self.fail(&signed.offer, error, bought.bytes, is_level);
        }
        (self.totals.provider, self.totals.bought.transport) = (Some(provider), bought.transport);
        bought.target.map_or(
            if is_level { AttemptOutcome::Level } else { AttemptOutcome::Part },
            AttemptOutcome::Whole,
        )
    }

    /// Records the error of a deal in which `received` bytes were staged, and decides how to continue.
    pub(super) fn fail(
        &mut self,
        offer: &Offer,
        error: DealError,
        received: ByteCount,
        is_level: bool,
    ) -> AttemptOutcome {
        let retry = self.retries.on_failure(offer.provider, &error, received, is_level);
        let is_too_late = matches!(error, DealError::Peer(TransferError::Silence { .. }))
            && self.context.request.timeout < TWO_SILENCES;
        self.failures.record(offer, error);
        AttemptOutcome::Failed(if is_too_late { Retry::NextOffer } else { retry })
    }

    /// Records whether a deal has succeeded in the history of its provider, on which the selection of offers depends.
    fn record_result(&mut self, provider: PeerId, received: ByteCount, error: Option<&DealError>) {
        let is_peer_at_fault = match error {
            // A larger deposit or more time is enough.
            Some(DealError::Peer(
                TransferError::Refused { code: RefusalCode::Funds, .. } | TransferError::TooSlow { .. },
            )) => false,
            // The content itself states the sizes of the blocks in a portion.
            Some(DealError::Peer(TransferError::Oversize { .. } | TransferError::Budget { .. })) => {
                self.portion.is_none()
            }
            error => matches!(error, Some(DealError::Peer(_) | DealError::Unreachable(_))),
        };
        let is_continued =
            self.portion.as_mut().is_some_and(|portion| std::mem::replace(&mut portion.is_continued, true));
        if is_continued && !is_peer_at_fault {
            self.context.state.shared.record_received(&provider, received)
        } else {
            self.context.state.shared.record_deal(provider, received, is_peer_at_fault)
        }
    }

    /// Reserves disk space and money, and runs a deal for the missing blocks. The outer error means that the deal could
    /// not be started.
    async fn run_deal(
        &self,
        signed: &SignedOffer,
        missing: MissingBlocks,
        lock: &ScopeLock,
        stop: CancellationToken,
        rounding: AttoFil,
    ) -> Result<(DealTotals, Result<(), DealError>), DealError> {
        let (context, state, offer) = (&self.context, self.context.state, &signed.offer);
        if let Some(max) = context.request.max_size.filter(|max| offer.size > *max) {
            return Err(DealError::TooLarge { size: offer.size, max });
        }
        let _permit = state.buys.acquire().await.map_err(|_| DealError::Stopped)?;
        let (stored, size) = (self.totals.stored, offer.size.saturating_sub(self.totals.stored));
        let plan = PaymentPlan::new(context, offer, size, self.budget())?;
        // This comes first, so that content that does not fit in the store costs nothing. Divided content has its space already.
        let _space = if self.portion.is_none() { Some(context.reserve_space(size).await?) } else { None };
        let spending = plan.reserve_spending(&state.payments)?;
        if let Some(portion) = &self.portion {
            portion.spending.get_or_init(|| Arc::clone(&spending));
        }
        let (deal, budget) =
            (DealId::new(rand::random()), self.budget().remaining(plan.owed())?.saturating_sub(plan.owed()));
        // This comes before money is deposited, because a payment channel to an unreachable provider would be useless. Until a
        // provider has named its protocols, a stream opens also for one that it lacks.
        if !offer.price.is_free() {
            let _ = tokio::time::timeout(IDENTIFY_TIMEOUT, state.shared.net.identity(offer.provider)).await;
        }
        let mut stream = open_stream(context, offer.provider, size).await?;
        let _priority = state.shared.net.prioritize(offer.provider);
        let reserve = async {
            let (begun, covers_unpaid) = (Instant::now(), self.retries.covers_unpaid);
            let reserved =
                plan.reserve_payment(context, signed, deal, rounding, covers_unpaid, &spending).await?;
            spending.release_unused_fees();
            context.report_progress(stored, None);
            if begun.elapsed() > STREAM_LIFETIME {
                stream = open_stream(context, offer.provider, size).await?;
            }
            Ok(reserved)
        };
        let (reserved, fees) = (reserve.await, spending.paid_fees());
        let (payment, lane) = match reserved {
            Ok(reserved) => reserved,
            Err(error) => return Ok((DealTotals::from_fees(fees), Err(error))),
        };
        let is_size_known = self.portion.is_some() || missing.held.wanted == Wanted::All;
        let purchase = PurchaseParams {
            terms: DealTerms { size, ..DealTerms::new(offer, deal, budget.saturating_sub(fees)) },
            grant: authorize(&state.shared, deal, signed.clone(), context.access_key()),
            payment,
            staging: context.staging.clone(),
            missing,
            stop,
            background: None,
            sparse: context.sparse.clone(),
            // A provider that is paid can wait for the chain.
            timeout: offer.price.is_free().then_some(context.request.timeout),
            observer: context.observer.clone(),
            label: DealLabel::receive(offer.root, offer.provider, &stream, is_size_known.then_some(size)),
        };
        let mut on_progress = |client: &Client| {
            (context.on_data)();
            lock.on_progress(client.count_resolved_segments(), client.staged_bytes());
            let done = stored.saturating_add(client.staged_bytes());
            context
                .progress
                .report_transfer(|| self.transfer_state(done.get(), offer.size.max(done).get(), fees));
            context.report_progress(done, Some(offer.size));
        };
        Ok(match (run_client(state, stream, purchase, &mut on_progress).await, lane) {
            ((bought, Err(error)), Some(lane)) => (bought, Err(lane.explain(error).await)),
            (ended, _) => ended,
        })
    }

    /// Returns a progress report with the providers and the cost of the running deals. `fees` were paid for them.
    pub(super) fn transfer_state(&self, done: u64, total: u64, fees: AttoFil) -> Progress {
        let (providers, paid) =
            self.context.state.shared.active_deals.providers_of(&self.context.request.root);
        let spent = AttoFil::checked_sum([self.totals.bought.spent, fees, paid]).unwrap_or(paid);
        Progress { done, total: Some(total), providers, spent_atto: Some(spent), ..Progress::default() }
    }
}

/// Opens a substream to a provider for a deal of this size.
async fn open_stream(
    context: &RetrievalContext<'_>,
    provider: PeerId,
    size: ByteCount,
) -> Result<Stream, DealError> {
    let protocol = if context.sparse.is_some() { SPARSE } else { TRANSFER };
    let stream = context.state.shared.net.open_transfer(provider, protocol, size).await;
    stream.map_err(|e| DealError::Unreachable(e.to_string()))
}
