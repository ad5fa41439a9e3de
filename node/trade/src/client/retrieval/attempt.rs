//! A deal with one provider, as a part of a retrieval.

use std::time::Instant;

use pop_dag::Cid;
use pop_exchange::deal::client::DealTerms;
use pop_exchange::deal::{Client, MissingBlocks, TransferError};
use pop_net::{PeerId, Stream};
use pop_retrieval::Purchase;
use pop_rpc::Progress;
use pop_task::error_chain;
use pop_units::{AttoFil, ByteCount};
use pop_wire::offer::SignedOffer;
use pop_wire::transfer::{RefusalCode, Wanted};
use pop_wire::{DealId, TRANSFER};

use super::join::ScopeLock;
use super::{MIN_PROGRESS, RunningRetrieval, STREAM_LIFETIME};
use crate::client::deal::{DealTotals, PurchaseParams, run_client};
use crate::client::quote::Quote;
use crate::provider::debts::OwnDebt;
use crate::shared::TradeState;
use crate::shared::access::authorize;
use crate::shared::active_deals::DealLabel;
use crate::shared::error::DealError;

/// The outcome of trying to buy content with one offer.
pub(super) enum AttemptOutcome {
    /// All blocks have been received. Contains the CID of the block that the path resolves to.
    Whole(Cid),
    /// The requested blocks have been received, but others are missing.
    Part,
    /// One level of the DAG has been received. The same offer is used for the next level.
    Level(Box<SignedOffer>),
    /// The deal was ended early, because other providers can send blocks at the same time.
    Joined(Box<SignedOffer>),
    Failed,
}

impl RunningRetrieval<'_> {
    /// Tries to buy the missing blocks with one offer.
    pub(super) async fn try_offer(
        &mut self,
        signed: SignedOffer,
        missing: MissingBlocks,
        lock: &ScopeLock,
    ) -> AttemptOutcome {
        let begun = Instant::now();
        let provider = signed.offer.provider;
        let offer = Box::new(signed.offer.clone());
        let is_second =
            matches!(&self.last_error, Some((peer, DealError::OutdatedRecords { .. })) if *peer == provider);
        let is_level = missing.held.wanted == Wanted::ListedBlocks;
        let reusable = (is_level || !is_second).then(|| signed.clone());
        let (bought, result) = match self.run_deal(signed, missing, lock).await {
            Ok(done) => done,
            Err(error) => (DealTotals::default(), Err(error)),
        };
        self.transfer = self.transfer.saturating_add(begun.elapsed());
        self.record_purchase(provider, &bought);
        if !bought.earlier.is_zero() {
            let paid = bought.earlier;
            self.progress.note("transfer", format!("paid {paid} for an earlier transfer from {provider}"));
        }
        if result.is_ok() || !bought.bytes.is_zero() {
            (self.provider, self.bought.transport) = (Some(provider), bought.transport);
            self.stored = self.stored.saturating_add(bought.bytes);
        }
        if !bought.unrecorded.is_zero() {
            let unrecorded = bought.unrecorded;
            let why = "this node's payment records were older, and were brought up to date";
            self.progress.note(
                "transfer",
                format!("counted {unrecorded} of earlier payments to {provider} as spent: {why}"),
            );
        }
        let needs_deposit =
            matches!(&result, Err(DealError::Peer(TransferError::Refused { code: RefusalCode::Funds, .. })));
        self.record_result(provider, bought.bytes, result.as_ref().err());
        if let Err(error) = result {
            tracing::debug!(%provider, error = %error_chain(&error), "offer failed");
            self.progress.note("transfer", format!("{provider}: {error}"));
            let has_updated_records = matches!(error, DealError::OutdatedRecords { .. }) && !is_second;
            let is_interrupted =
                matches!(error, DealError::Peer(TransferError::Closed | TransferError::Silence { .. }));
            let can_deposit = needs_deposit && !std::mem::replace(&mut self.covers_unpaid, true);
            if has_updated_records
                || can_deposit
                || (is_interrupted && bought.bytes >= MIN_PROGRESS)
                || matches!(error, DealError::Peer(TransferError::TooSlow { .. }))
                || matches!(error, DealError::Forwarding { .. })
            {
                self.reused_offer = reusable;
            }
            if matches!(error, DealError::TooExpensive { .. } | DealError::Fee { .. }) {
                self.cheapest_rejected = Some(Quote::cheaper_offer(self.cheapest_rejected.take(), offer));
            }
            self.last_error = Some((provider, error));
            return AttemptOutcome::Failed;
        }
        match (bought.target, reusable) {
            (Some(target), _) => AttemptOutcome::Whole(target),
            (None, Some(signed)) if is_level => AttemptOutcome::Level(Box::new(signed)),
            (None, _) => AttemptOutcome::Part,
        }
    }

    /// Records whether a deal has succeeded in the history of its provider, on which the selection of offers depends.
    pub(super) fn record_result(&mut self, provider: PeerId, received: ByteCount, error: Option<&DealError>) {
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
        match is_continued && !is_peer_at_fault {
            true => self.shared.record_received(&provider, received),
            false => self.shared.record_deal(provider, received, is_peer_at_fault),
        }
    }

    /// Adds the received bytes and payments of a deal to what the retrieval has bought from the provider.
    pub(super) fn record_purchase(&mut self, provider: PeerId, bought: &DealTotals) {
        let add = |sum: AttoFil, amount: AttoFil| sum.checked_add(amount).unwrap_or(sum);
        let total = &mut self.bought;
        total.bytes = total.bytes.saturating_add(bought.bytes);
        total.vouchers = total.vouchers.saturating_add(bought.vouchers);
        (total.spent, total.fees) = (add(total.spent, bought.spent), add(total.fees, bought.fees));
        total.paid_through = bought.paid_through.clone().or(total.paid_through.take());
        if bought.bytes.is_zero() && bought.spent.is_zero() {
            return;
        }
        match self.purchases.iter_mut().find(|purchase| purchase.provider == provider) {
            Some(known) => {
                (known.size, known.spent) =
                    (known.size.saturating_add(bought.bytes), add(known.spent, bought.spent));
            }
            None => {
                let (size, spent) = (bought.bytes, bought.spent);
                self.purchases.push(Purchase { provider, size, spent });
            }
        }
    }

    /// Reserves disk space and money, and runs a deal for the missing blocks. The outer error means that the deal could
    /// not be started.
    async fn run_deal(
        &self,
        signed: SignedOffer,
        missing: MissingBlocks,
        lock: &ScopeLock,
    ) -> Result<(DealTotals, Result<(), DealError>), DealError> {
        let (shared, offer) = (self.shared, &signed.offer);
        if let Some(max) = self.request.max_size.filter(|max| offer.size > *max) {
            return Err(DealError::TooLarge { size: offer.size, max });
        }
        let _permit = shared.buys.acquire().await.map_err(|_| DealError::Stopped)?;
        let size = offer.size.saturating_sub(self.stored);
        let debt = offer
            .payee
            .filter(|_| !offer.price.is_free())
            .map(|payee| OwnDebt::take_from_table(shared, payee));
        let owed = debt.as_ref().map(|debt| debt.unpaid().cost).unwrap_or_default();
        let cost = offer.price.cost_of(size).and_then(|cost| cost.checked_add(owed));
        let cost = cost.map_err(TransferError::from)?;
        let budget = self.remaining_budget(cost)?;
        let plan = self.plan_payment(offer, (size, cost, owed), budget);
        // This comes first, so that content that does not fit in the store costs nothing.
        let _space = self.reserve_space(size).await?;
        let spending = self.reserve_spending(&plan)?;
        let deal = DealId::new(rand::random());
        // This comes before money is deposited, because a payment channel to an unreachable provider would be useless.
        let mut stream = open_stream(shared, offer.provider, size).await?;
        let _priority = shared.net.prioritize(offer.provider);
        let begun = Instant::now();
        let need = cost.checked_add(self.rounding_reserve(&missing)).unwrap_or(cost);
        let payment = match self.reserve_payment(&signed, (deal, need), plan, &spending).await {
            Ok(reserved) => reserved,
            Err(error) => {
                let error = self.add_price_to_error(error, cost, self.max_fees(cost));
                return Ok((DealTotals::from_fees(spending.paid_fees()), Err(error)));
            }
        };
        spending.release_unused_fees();
        self.report_progress(self.stored, None);
        if begun.elapsed() > STREAM_LIFETIME {
            stream = match open_stream(shared, offer.provider, size).await {
                Ok(stream) => stream,
                Err(error) => return Ok((DealTotals::from_fees(spending.paid_fees()), Err(error))),
            };
        }
        let budget = budget.saturating_sub(spending.paid_fees()).saturating_sub(owed);
        let terms = DealTerms { size, ..DealTerms::new(offer, deal, budget) };
        let total = offer.size.get();
        let is_size_known = self.portion.is_some() || missing.held.wanted == Wanted::All;
        let expected = is_size_known.then_some(size);
        let label = DealLabel::receive(offer.root, offer.provider, &stream, expected);
        let fees = spending.paid_fees();
        let purchase = PurchaseParams {
            terms,
            lane: payment.lane.as_ref().map(|lane| lane.reservation.clone()),
            payer: payment.payer,
            forwarded: payment.forwarded,
            debt,
            spending: Some(spending),
            staging: self.staging.clone(),
            missing,
            stop: self.stop.clone(),
            is_background: false,
            grant: authorize(shared, deal, signed, self.access_key()),
            active: shared.active_deals.begin(label, Instant::now()),
        };
        let before = self.stored;
        let mut on_progress = |client: &Client| {
            lock.on_progress(client.count_resolved_segments(), client.staged_bytes());
            let done = before.saturating_add(client.staged_bytes()).get();
            self.progress.report_transfer(|| self.transfer_state(done, total.max(done), fees));
            self.report_progress(ByteCount::new(done), Some(ByteCount::new(total)));
        };
        Ok(run_client(shared, stream, purchase, &mut on_progress).await)
    }

    /// Returns a progress report with the providers and the cost of the running deals. `fees` were paid for them.
    pub(super) fn transfer_state(&self, done: u64, total: u64, fees: AttoFil) -> Progress {
        let (providers, paid) = self.shared.active_deals.providers_of(&self.request.root);
        let spent = AttoFil::checked_sum([self.bought.spent, fees, paid]).unwrap_or(paid);
        Progress { done, total: Some(total), providers, spent_atto: Some(spent), ..Progress::default() }
    }
}

/// Opens a substream to a provider for a deal of this size.
async fn open_stream(shared: &TradeState, provider: PeerId, size: ByteCount) -> Result<Stream, DealError> {
    let stream = shared.net.open_transfer(provider, TRANSFER, size).await;
    stream.map_err(|e| DealError::Unreachable(e.to_string()))
}
