//! Unpaid content: the exposure of this node to its clients, and its own debts to providers.
//!
//! An exposure is stored on disk before blocks are sent for it, so that debts survive a crash.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use pop_exchange::deal::{DEBT_EXPIRY, DebtRefusal, Debts, Exposure, Funds, Provider, Unpaid};
use pop_keys::Address;
use pop_store::{Batch, KeyValueError, KeyValueStore};
use pop_task::{PoolClosed, error_chain, unix_seconds};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use tokio::time::sleep;

use crate::shared::TradeState;

/// The name of the table with the debt of each payment channel.
const TABLE: &str = "trade-debts";
/// The length of a row: size, cost and time.
const ROW: usize = 8 + 16 + 8;
/// How long the stored debt of a client stays too high after a deal. Most purchases of a web page follow each other faster.
const LOWERING_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of providers to which this node can have debts.
const OWN_DEBTS: usize = 4096;

/// A guard for the exposure of a deal in which this node is the provider: the amount that the client can leave unpaid.
/// Dropping it releases the exposure.
pub(crate) struct DebtGuard {
    shared: Arc<TradeState>,
    /// The payment channel of the client, or `None` for a free deal.
    channel: Option<Address>,
    exposure: Mutex<Option<Exposure>>,
}

impl DebtGuard {
    /// Reserves the exposure of a deal in which the client can leave up to `size` bytes unpaid. Fails if the client
    /// could leave too much unpaid, or if its channel cannot pay. Does nothing for a free deal.
    pub(crate) fn reserve_exposure(
        shared: &Arc<TradeState>,
        channel: Option<Address>,
        (size, price): (ByteCount, PricePerByte),
    ) -> Result<Self, DebtRefusal> {
        let exposure = channel.as_ref().map(|channel| {
            let funds = channel_funds(shared, channel);
            shared.tables().debts.open_deal(channel, (size, price), funds, Instant::now())
        });
        Ok(Self { shared: Arc::clone(shared), channel, exposure: Mutex::new(exposure.transpose()?) })
    }

    /// Writes the client's debt to disk, including what it can leave unpaid in this deal, unless the stored debt is
    /// already high enough.
    pub(crate) async fn store(&self) -> Result<(), PoolClosed> {
        match self.channel {
            Some(channel) if !self.shared.tables().debts.is_stored(&channel) => {
                store_debt(&self.shared, channel).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Makes the state machine `provider` send no more unpaid bytes than were reserved for the deal.
    pub(crate) fn limit(&self, provider: &mut Provider) {
        if let Some(exposure) = &*self.lock_exposure() {
            provider.set_exposure(exposure);
        }
    }

    /// Records a payment for the deal, which lowers its exposure. Fails if the client has paid in advance with money that
    /// its other deals need.
    pub(crate) fn record_payment(&self, amount: AttoFil) -> Result<(), DebtRefusal> {
        let mut exposure = self.lock_exposure();
        let (Some(channel), Some(exposure)) = (&self.channel, exposure.as_mut()) else { return Ok(()) };
        self.shared.tables().debts.on_deal_payment(channel, exposure, amount)
    }

    /// Raises the amount that the client can leave unpaid to the price of `size` bytes, as far as the limit for the
    /// client and its payment channel allow. Returns true if it has changed and must be stored.
    pub(crate) fn raise_exposure(&self, size: ByteCount) -> bool {
        let Some(channel) = &self.channel else { return false };
        let funds = channel_funds(&self.shared, channel);
        let mut exposure = self.lock_exposure();
        let Some(exposure) = exposure.as_mut() else { return false };
        self.shared.tables().debts.raise_exposure(channel, exposure, size, funds)
    }

    /// Returns an error unless another deal of the client can release money that this deal needs.
    pub(crate) fn check_other_deals(&self) -> Result<(), DebtRefusal> {
        let exposure = self.lock_exposure();
        let (Some(channel), Some(exposure)) = (&self.channel, exposure.as_ref()) else { return Ok(()) };
        let free = channel_funds(&self.shared, channel).free;
        let debts = &self.shared.tables().debts;
        match debts.other_exposures(channel, exposure).is_zero() {
            true => Err(DebtRefusal::Funds { free, owed: debts.unpaid(channel).cost }),
            false => Ok(()),
        }
    }

    /// Records what the client of an ended deal has left unpaid.
    pub(crate) async fn close(self, provider: &Provider) -> Result<(), PoolClosed> {
        self.release(provider.unpaid_content());
        match self.channel {
            Some(channel) if !self.shared.tables().debts.is_stored(&channel) => {
                store_debt(&self.shared, channel).await?;
            }
            Some(channel) => store_debt_later(&self.shared, channel),
            None => {}
        }
        Ok(())
    }

    /// Releases what was reserved for the deal, and records the `unpaid` content, if this has not happened yet.
    fn release(&self, unpaid: Unpaid) {
        let exposure = self.lock_exposure().take();
        if let (Some(channel), Some(exposure)) = (&self.channel, exposure) {
            self.shared.tables().debts.close_deal(channel, exposure, unpaid, Instant::now());
            self.shared.exposure_released.notify_waiters();
        }
    }

    /// Locks the exposure, which is `None` after it was released.
    fn lock_exposure(&self) -> MutexGuard<'_, Option<Exposure>> {
        self.exposure.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DebtGuard {
    fn drop(&mut self) {
        self.release(Unpaid::default());
    }
}

/// Returns the money in a client's payment channel that is still available for payments.
fn channel_funds(shared: &TradeState, channel: &Address) -> Funds {
    let payments = shared.tables().debts.total_payments(channel);
    Funds { free: shared.payments.available_balance(channel), payments }
}

/// Writes the current debt of a client to disk. A failed write is only logged.
pub(crate) async fn store_debt(shared: &Arc<TradeState>, channel: Address) -> Result<(), PoolClosed> {
    // Without the lock, an older value could be written after a newer one.
    let _lock = shared.names.lock(&format!("debt of {channel}")).await;
    let unpaid = {
        let debts = &mut shared.tables().debts;
        let unpaid = debts.exposure(&channel);
        if debts.is_stored(&channel) {
            // The stored debt becomes lower, so a deal that begins in the meantime must store it again.
            debts.set_stored(&channel, unpaid);
        }
        unpaid
    };
    let state = shared.store.state();
    let stored = shared.pool.run(move || write_row(&state, &channel, unpaid)).await?;
    match stored {
        Ok(()) => shared.tables().debts.set_stored(&channel, unpaid),
        Err(error) => {
            tracing::warn!(%channel, error = %error_chain(&error), "cannot store the debt of a client");
        }
    }
    Ok(())
}

/// Lowers the stored debt of a client after [`LOWERING_DELAY`]. Until then, it also covers the next deal, which then does
/// not have to wait for the disk.
fn store_debt_later(shared: &Arc<TradeState>, channel: Address) {
    let Some(lock) = shared.names.try_lock(&format!("lower debt of {channel}")) else { return };
    let state = Arc::clone(shared);
    shared.spawn(async move {
        tokio::select! {
            () = sleep(LOWERING_DELAY) => {}
            () = state.draining.cancelled() => {}
        }
        // A deal that ends from now on starts a task of its own.
        drop(lock);
        // Fails only if the node is stopping. The stored debt is then too high, as after a crash.
        let _ = store_debt(&state, channel).await;
    });
}

/// Writes the debt of a client to the database, or deletes it if it is zero. Blocks the thread.
fn write_row(state: &KeyValueStore, channel: &Address, unpaid: Unpaid) -> Result<(), KeyValueError> {
    let key = channel.as_bytes();
    if unpaid == Unpaid::default() {
        return state.apply(Batch::new().delete(TABLE, key));
    }
    let size = unpaid.size.get().to_be_bytes();
    let row = [&size[..], &unpaid.cost.get().to_be_bytes(), &unix_seconds().to_be_bytes()].concat();
    state.apply(Batch::new().put(TABLE, key, row))
}

/// Loads the debts of all clients from the database, and deletes expired ones. Blocks the thread.
pub(crate) fn load(state: &KeyValueStore) -> Result<Debts<Address>, KeyValueError> {
    let (mut debts, mut expired) = (Debts::default(), Batch::new());
    let (now, time) = (Instant::now(), unix_seconds());
    for (key, row) in state.scan(TABLE, &[])? {
        let age = |stored: u64| Duration::from_secs(time.saturating_sub(stored));
        match (Address::from_bytes(&key), parse_row(&row)) {
            (Ok(channel), Some((unpaid, stored))) if age(stored) < DEBT_EXPIRY => {
                debts.restore(channel, unpaid, now.checked_sub(age(stored)).unwrap_or(now));
            }
            _ => expired = expired.delete(TABLE, key),
        }
    }
    state.apply(expired)?;
    Ok(debts)
}

/// Parses a database row into the debt of a client and the time at which it was stored.
fn parse_row(row: &[u8]) -> Option<(Unpaid, u64)> {
    let row: &[u8; ROW] = row.try_into().ok()?;
    let (size, rest) = row.split_first_chunk::<8>()?;
    let (cost, time) = rest.split_first_chunk::<16>()?;
    let unpaid = Unpaid {
        size: ByteCount::new(u64::from_be_bytes(*size)),
        cost: AttoFil::new(u128::from_be_bytes(*cost)),
    };
    Some((unpaid, u64::from_be_bytes(time.try_into().ok()?)))
}

/// The amount that this node owes to one provider. Dropping it puts the unpaid part back into the table of debts.
pub(crate) struct OwnDebt {
    shared: Arc<TradeState>,
    payee: Address,
    unpaid: Unpaid,
}

impl OwnDebt {
    /// Removes the debt to a provider from the table of debts, so that only one deal pays it.
    pub(crate) fn take_from_table(shared: &Arc<TradeState>, payee: Address) -> Self {
        let unpaid = shared.tables().own_debts.remove(&payee).unwrap_or_default();
        Self { shared: Arc::clone(shared), payee, unpaid }
    }

    /// Moves the debt into a new value for the task that pays it. That task can end after the deal.
    pub(crate) fn split_off(&mut self) -> Self {
        let unpaid = std::mem::take(&mut self.unpaid);
        Self { shared: Arc::clone(&self.shared), payee: self.payee, unpaid }
    }

    /// Returns the size and price of the content that this node owes for.
    pub(crate) const fn unpaid(&self) -> Unpaid {
        self.unpaid
    }

    /// Records that this node has paid its whole debt to the provider.
    pub(crate) fn record_paid(&mut self) {
        self.unpaid = Unpaid::default();
    }

    /// Adds content that was received in a deal but not paid for.
    pub(crate) fn add(&mut self, unpaid: Unpaid) {
        self.unpaid = self.unpaid.saturating_add(unpaid);
    }
}

impl Drop for OwnDebt {
    fn drop(&mut self) {
        if self.unpaid == Unpaid::default() {
            return;
        }
        let mut tables = self.shared.tables();
        // If deals with thousands of providers have failed, this debt is forgotten.
        if tables.own_debts.len() < OWN_DEBTS || tables.own_debts.contains_key(&self.payee) {
            let debt = tables.own_debts.entry(self.payee).or_default();
            *debt = debt.saturating_add(self.unpaid);
        }
    }
}
