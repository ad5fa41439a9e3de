//! The times of the steps of a deal, for the log.

use std::time::{Duration, Instant};

/// The times at which the steps of a deal took place, for the log.
#[derive(Debug)]
pub(crate) struct DealTimes {
    started: Instant,
    first_block: Option<Duration>,
    last_block: Option<Duration>,
    /// When the payment in progress began.
    paying_since: Option<Instant>,
    /// The total duration of all payments: syncing blocks, signing vouchers and sending them.
    payments: Duration,
}

impl DealTimes {
    pub(crate) const fn new(started: Instant) -> Self {
        Self { started, first_block: None, last_block: None, paying_since: None, payments: Duration::ZERO }
    }

    /// Records the arrival of a block.
    pub(crate) fn on_block(&mut self, now: Instant) {
        let time = now.saturating_duration_since(self.started);
        self.first_block.get_or_insert(time);
        self.last_block = Some(time);
    }

    /// Records that a payment has started.
    pub(crate) const fn on_paying(&mut self, now: Instant) {
        self.paying_since = Some(now);
    }

    /// Records that the voucher of a payment was sent.
    pub(crate) fn on_paid(&mut self, now: Instant) {
        let since = self.paying_since.take().unwrap_or(now);
        self.payments = self.payments.saturating_add(now.saturating_duration_since(since));
    }

    /// Logs when the steps of an ended deal took place.
    pub(crate) fn log(&self, now: Instant) {
        let Self { started, first_block, last_block, payments, .. } = self;
        let end = now.saturating_duration_since(*started);
        tracing::debug!(?first_block, ?last_block, ?payments, ?end, "deal ended");
    }
}
