//! Deals that the client pays in advance, through other nodes.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use pop_dag::Walk;
use pop_interledger::ExpectedPayments;
use pop_store::Store;
use pop_units::AttoFil;
use pop_wire::ReceiverSecret;
use pop_wire::transfer::{AdvanceTerms, ProviderMessage, RefusalCode};

use super::ServedDeal;
use crate::provider::aborted::DealAborted;
use crate::provider::offers::measure;
use crate::provider::{ProviderState, Result};

/// Opens a connection on which a client pays in advance, through other nodes, for the blocks of a walk, and returns the
/// message that tells the client. Does nothing unless the client pays in advance.
pub(super) async fn expect_payments(
    state: &ProviderState,
    is_paid_in_advance: bool,
    store: &Store,
    walk: &Walk,
) -> Result<Option<(ExpectedPayments, ProviderMessage)>> {
    if !is_paid_in_advance {
        return Ok(None);
    }
    let (store, walk) = (store.clone(), walk.clone());
    let size = state.shared.pool.run(move || measure(&store, walk)).await?;
    let size =
        size.ok_or_else(|| DealAborted::new(RefusalCode::NotHere, "some blocks are not stored here"))?;
    let payments =
        state.payments.interledger.as_ref().and_then(|interledger| interledger.expect_payments().ok());
    let payments =
        payments.ok_or_else(|| DealAborted::new(RefusalCode::Channel, "a price needs a payment channel"))?;
    let receiver = payments.details();
    let terms = AdvanceTerms {
        size,
        address: receiver.destination.as_str().to_owned(),
        secret: ReceiverSecret::new(*receiver.shared_secret.as_bytes()),
    };
    Ok(Some((payments, ProviderMessage::PayInAdvance(Box::new(terms)))))
}

impl ServedDeal<'_> {
    /// Waits for the first payment if the client pays in advance. Until then, no blocks are read into memory.
    pub(super) async fn wait_for_first_payment(&self) -> Result<()> {
        loop {
            let changed = self.changed.notified();
            self.check_running()?;
            if !self.provider.lock().awaits_first_payment(Instant::now()) {
                return Ok(());
            }
            self.wait_for_change(changed).await?;
        }
    }

    /// Runs the deal, and records the payments that arrive on the connection for payments in advance.
    pub(super) async fn run_with_payments(
        &self,
        running: impl Future<Output = Result<()>>,
        payments: Option<ExpectedPayments>,
    ) -> Result<()> {
        let Some(mut payments) = payments else { return running.await };
        tokio::pin!(running);
        let result = loop {
            tokio::select! {
                result = &mut running => break result,
                amount = payments.next() => self.record_payment(amount)?,
            }
        };
        payments.close();
        // A payment can have arrived for blocks that are not sent any more.
        self.record_payment(payments.take())?;
        result
    }

    /// Records that a payment in advance has arrived, so that more blocks can be sent.
    fn record_payment(&self, amount: AttoFil) -> Result<()> {
        if amount.is_zero() {
            return Ok(());
        }
        self.provider.lock().on_payment(amount, Instant::now())?;
        self.changed.notify_one();
        let payments = Arc::clone(&self.state.payments);
        // Fails only if the node is stopping.
        let record =
            async move { payments.with_wallet(move |wallet| wallet.record_forwarded_sale(amount)).await };
        self.state.shared.spawn(record.map(drop));
        Ok(())
    }
}
