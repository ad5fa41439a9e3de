//! Simulated payments, for tests that need no wallet and no chain.

use super::*;

/// Simulated payments. Channels are created immediately, and a voucher is its cumulative amount in plain text.
#[derive(Default)]
pub(crate) struct Bank {
    /// The amounts paid by the payer and accepted by the payee, by channel and lane.
    pub(super) lanes: Mutex<HashMap<(Address, Lane), (AttoFil, AttoFil)>>,
    pub(super) next: Mutex<u64>,
    /// The number of payment channels that were looked up.
    pub(super) checks: AtomicU32,
    /// The fees that were added to pending deposits.
    pub(super) raised_fees: Mutex<AttoFil>,
    pub(super) is_chain_stuck: AtomicBool,
    /// The number of the first lookups of channels that the rate limit of the chain refuses.
    pub(super) limited_checks: AtomicU32,
    /// The amounts that were spent and earned through other nodes.
    pub(super) forwarded: Mutex<(AttoFil, AttoFil)>,
    /// Whether the chain confirms only deposits for the first payee.
    pub(super) has_one_payee: AtomicBool,
    pub(super) first_payee: OnceLock<Address>,
    /// Whether the next voucher cannot be signed.
    pub(super) fails_once: AtomicBool,
    /// If set, the next call that signs a voucher reports this, and then waits until the test drops the other sender.
    pub(super) pause: Mutex<Option<(oneshot::Sender<()>, std::sync::mpsc::Receiver<()>)>>,
}

impl Bank {
    /// Returns the number of lanes that were reserved.
    pub(super) fn reserved_lanes(&self) -> u64 {
        *self.next.lock().unwrap()
    }

    pub(crate) fn accepted(&self) -> AttoFil {
        AttoFil::checked_sum(self.lanes.lock().unwrap().values().map(|(_, taken)| *taken)).unwrap()
    }

    pub(super) fn promised(&self) -> AttoFil {
        AttoFil::checked_sum(self.lanes.lock().unwrap().values().map(|(promised, _)| *promised)).unwrap()
    }
}

pub(super) struct FakePayments {
    pub(super) bank: Arc<Bank>,
    pub(super) chain: String,
    pub(super) funds: AttoFil,
    /// The fee for each lane.
    pub(super) fee: AttoFil,
    /// The address of this node.
    pub(super) payee: Address,
}

/// The key that owns the channel of all clients.
fn payer_key() -> SecretKey {
    SecretKey::from_bytes(&[7; 32]).unwrap()
}

/// Signs for a deal as the owner of a channel does.
pub(super) fn sign_deal(deal: DealId, channel: u64, offer: &SignedOffer) -> DealPayer {
    let (key, channel) = (payer_key(), address(channel));
    let signature = key.sign(&DealPayer::signed_bytes(deal, channel, offer).unwrap());
    DealPayer { channel, address: key.address(), signature }
}

pub(super) fn address(n: u64) -> Address {
    format!("f0{n}").parse().unwrap()
}

#[async_trait]
impl Payments for FakePayments {
    fn chain_id(&self) -> String {
        self.chain.clone()
    }

    fn can_collect(&self, _: &Address) -> bool {
        !self.bank.is_chain_stuck.load(Ordering::Relaxed)
    }

    fn payee_address(&self) -> Result<Address, PaymentError> {
        Ok(self.payee)
    }

    async fn reserve_lane(
        &self,
        to: &Address,
        deal: DealId,
        amount: AttoFil,
        spending: Arc<SpendingReservation>,
    ) -> Result<LaneReservation, PaymentError> {
        if amount > self.funds {
            return Err(PaymentError::CannotPay { amount, source: "insufficient funds".into() });
        }
        let payee = Box::new(address(7));
        spending.record_fee(self.fee).map_err(|max| PaymentError::Fee { payee, fee: self.fee, max })?;
        let lane = {
            let mut next = self.bank.next.lock().unwrap();
            *next += 1;
            Lane::new(*next)
        };
        let is_first = self.bank.first_payee.get_or_init(|| *to) == to;
        if !is_first && self.bank.has_one_payee.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        let reservation = LaneReservation {
            channel: address(1000),
            lane,
            deal: *deal.as_bytes(),
            min_settle: ChainEpoch::new(0),
        };
        Ok(reservation)
    }

    fn take_raised_fees(&self) -> AttoFil {
        std::mem::take(&mut self.bank.raised_fees.lock().unwrap())
    }

    fn sign_voucher(
        &self,
        reservation: &LaneReservation,
        add: AttoFil,
        _: ByteCount,
    ) -> Result<Vec<u8>, PaymentError> {
        let pause = self.bank.pause.lock().unwrap().take();
        if let Some((begun, resumed)) = pause {
            begun.send(()).unwrap();
            let _ = resumed.recv();
        }
        if self.bank.fails_once.swap(false, Ordering::Relaxed) {
            return Err(PaymentError::CannotPay { amount: add, source: "the disk fails".into() });
        }
        let mut lanes = self.bank.lanes.lock().unwrap();
        let (promised, _) = lanes.entry((reservation.channel, reservation.lane)).or_default();
        *promised = promised.checked_add(add).unwrap();
        Ok([&reservation.lane.get().to_be_bytes()[..], &promised.get().to_be_bytes()[..]].concat())
    }

    fn reconcile(&self, _: &LaneReservation, _: &[Vec<u8>]) -> Result<Reconciliation, PaymentError> {
        Ok(Reconciliation::default())
    }

    fn has_funded_channel(&self, _: &Address, amount: AttoFil) -> bool {
        self.bank.reserved_lanes() > 0 && amount <= self.funds
    }

    fn record_forwarded_spending(&self, amount: AttoFil) -> Result<Hour, PaymentError> {
        let spent = &mut self.bank.forwarded.lock().unwrap().0;
        *spent = spent.checked_add(amount).unwrap();
        Ok(Hour::from_unix_seconds(unix_seconds()))
    }

    fn remove_forwarded_spending(&self, unused: AttoFil, _: Hour) {
        let spent = &mut self.bank.forwarded.lock().unwrap().0;
        *spent = spent.checked_sub(unused).unwrap();
    }

    fn record_forwarded_sale(&self, _: &SaleDetails, _: ByteCount, amount: AttoFil) {
        let earned = &mut self.bank.forwarded.lock().unwrap().1;
        *earned = earned.checked_add(amount).unwrap();
    }

    fn accepted_vouchers(&self, _: &Address) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn release_lane(&self, _: &LaneReservation) {}

    async fn has_channel_ended(&self, _: &LaneReservation) -> bool {
        false
    }

    fn record_served(&self, _: Option<&Address>, _: ByteCount) {}

    fn sign_as_payer(
        &self,
        _: &LaneReservation,
        message: &[u8],
    ) -> Result<(Address, Signature), PaymentError> {
        let key = payer_key();
        Ok((key.address(), key.sign(message)))
    }

    fn known_payer(&self, _: &Address) -> Option<Address> {
        (!self.bank.accepted().is_zero()).then(|| payer_key().address())
    }

    fn can_pay(&self, _: &Address, _: AttoFil) -> bool {
        false
    }

    async fn check_channel(&self, payer: &DealPayer) -> Result<AttoFil, PaymentError> {
        if self.bank.checks.fetch_add(1, Ordering::Relaxed) < self.bank.limited_checks.load(Ordering::Relaxed)
        {
            let limited = pop_payments::ChainError::Unreachable("status 429".to_owned());
            return Err(PaymentError::Failed(Box::new(pop_wallet::WalletError::Chain(limited))));
        }
        match payer.channel == address(1000) && payer.address == payer_key().address() {
            true => Ok(self.funds),
            false => Err(PaymentError::Unacceptable("no such channel".into())),
        }
    }

    fn hold_channel(&self, _: &Address) -> Option<ChannelHold> {
        None
    }

    fn available_balance(&self, _: &Address) -> AttoFil {
        self.funds.saturating_sub(self.bank.accepted())
    }

    fn accept_voucher(
        &self,
        channel: &Address,
        voucher: &[u8],
        _: UnpaidBytes,
        _: Option<SaleDetails>,
    ) -> Result<AttoFil, PaymentError> {
        let malformed = || PaymentError::Unacceptable("malformed".into());
        let (lane, amount) = voucher.split_at_checked(8).ok_or_else(malformed)?;
        let lane = Lane::new(u64::from_be_bytes(lane.try_into().map_err(|_| malformed())?));
        let amount = AttoFil::new(u128::from_be_bytes(amount.try_into().map_err(|_| malformed())?));
        let mut lanes = self.bank.lanes.lock().unwrap();
        let (_, taken) = lanes.entry((*channel, lane)).or_default();
        let delta = amount.saturating_sub(*taken);
        if delta.is_zero() {
            return Err(PaymentError::Unacceptable("adds nothing".into()));
        }
        *taken = amount;
        Ok(delta)
    }
}
