//! The interface between deals and the wallet.

pub(crate) mod forwarding;
pub(crate) mod lane;
pub(crate) mod settlement_budget;
pub(crate) mod spending;

use std::sync::Arc;

use async_trait::async_trait;
use pop_exchange::deal::PaymentSchedule;
use pop_keys::{Address, Signature};
use pop_payments::payee::{VoucherRejection, VoucherTerms};
use pop_payments::payer::PayError;
use pop_payments::{ChainError, Voucher};
use pop_task::{Cancel, Pool, unix_seconds};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use pop_wallet::{ChannelHold, Hour, LaneReservation, Reconciliation, Wallet, WalletError};
use pop_wire::transfer::DealPayer;
use pop_wire::{DealId, limit};
use tokio::runtime::Handle;

use self::spending::SpendingReservation;

/// The reason why a payment failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PaymentError {
    /// The wallet has no key, too little money, no free lane to the payee, or too many payment channels.
    #[error("the wallet cannot pay {amount}")]
    CannotPay {
        /// The required amount.
        amount: AttoFil,
        /// The error from the wallet.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The fee for a deposit into a payment channel exceeds the limit.
    #[error("the fee for a payment channel to {payee} is {fee}, but at most {max} is allowed")]
    Fee {
        /// The provider's address.
        payee: Box<Address>,
        /// The fee.
        fee: AttoFil,
        /// The maximum fee.
        max: AttoFil,
    },
    /// The peer's payment channel or voucher is not acceptable.
    #[error("not acceptable")]
    Unacceptable(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Many payment channels to this node are in use, so it accepts no new one.
    #[error(
        "the provider already has its maximum of {0} payment channels: try again later, or use another provider"
    )]
    TooManyPayers(usize),
    /// A voucher that should be from this wallet was not signed by it.
    #[error("the voucher was not signed by this wallet")]
    ForeignVoucher,
    /// The wallet failed, or its chain did not respond.
    #[error("wallet failed")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The size of the content that is unpaid in a deal when a voucher is received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnpaidBytes {
    /// The number of bytes that have been sent but not paid for.
    pub(crate) size: ByteCount,
    /// The price per byte.
    pub(crate) price: PricePerByte,
}

/// A trait for the payment operations that deals need, as the client and as the provider.
#[async_trait]
pub(crate) trait Payments: Send + Sync + 'static {
    /// Returns the ID of the blockchain that the wallet uses.
    fn chain_id(&self) -> String;

    /// Returns whether the state of the chain is recent enough to accept vouchers for new deals.
    fn is_chain_current(&self) -> bool;

    /// Returns the address that clients must pay for content from this node. Blocks the thread.
    ///
    /// # Errors
    /// The wallet has no key.
    fn payee_address(&self) -> Result<Address, PaymentError>;

    /// Reserves a lane of a payment channel for payments of up to `amount` to `payee`. This may create or top up a
    /// channel on-chain, which takes minutes. The fee for this is part of `spending`.
    ///
    /// # Errors
    /// The balance of the wallet is too low, `spending` does not cover the fee, or the chain does not respond.
    async fn reserve_lane(
        &self,
        payee: &Address,
        deal: DealId,
        amount: AttoFil,
        spending: Arc<SpendingReservation>,
    ) -> Result<LaneReservation, PaymentError>;

    /// Returns the additional fees that the chain has required for pending deposits since the last call, except those
    /// that [`Self::reserve_lane`] has already included.
    fn take_raised_fees(&self) -> AttoFil;

    /// Signs a voucher that pays an additional `amount` for `bytes`, and records it on disk. Blocks the thread.
    ///
    /// # Errors
    /// The reservation does not cover the amount, or the storage failed.
    fn sign_voucher(
        &self,
        reservation: &LaneReservation,
        amount: AttoFil,
        bytes: ByteCount,
    ) -> Result<Vec<u8>, PaymentError>;

    /// Compares the records of the lane's channel with the vouchers that the payee has from this wallet. Records those
    /// that are newer, and returns those that the payee lacks. Blocks the thread.
    ///
    /// # Errors
    /// A voucher was not signed by this wallet, or the storage failed.
    fn reconcile(
        &self,
        reservation: &LaneReservation,
        payee_vouchers: &[Vec<u8>],
    ) -> Result<Reconciliation, PaymentError>;

    /// Returns whether a payment channel to `payee` can pay `amount` without a message to the chain.
    fn has_funded_channel(&self, payee: &Address, amount: AttoFil) -> bool;

    /// Records a payment through other nodes before it is sent, and returns the hour in which it counts. Blocks the thread.
    ///
    /// # Errors
    /// The storage failed.
    fn record_forwarded_spending(&self, amount: AttoFil) -> Result<Hour, PaymentError>;

    /// Removes the part of a recorded payment that was not sent. Blocks the thread.
    fn remove_forwarded_spending(&self, unused: AttoFil, recorded: Hour);

    /// Records a payment that this node has received through others. Blocks the thread.
    fn record_forwarded_sale(&self, amount: AttoFil);

    /// Returns the best accepted voucher of each lane of a payment channel.
    fn accepted_vouchers(&self, channel: &Address) -> Vec<Vec<u8>>;

    /// Releases a reserved lane of a payment channel.
    fn release_lane(&self, reservation: &LaneReservation);

    /// Signs a message with the key that owns the channel of a reserved lane, and returns the address of this key and the
    /// signature. Blocks the thread.
    ///
    /// # Errors
    /// The key is not available.
    fn sign_as_payer(
        &self,
        lane: &LaneReservation,
        message: &[u8],
    ) -> Result<(Address, Signature), PaymentError>;

    /// Returns the payer of a channel that has paid this node before.
    fn known_payer(&self, channel: &Address) -> Option<Address>;

    /// Returns whether a channel that has paid this node before can pay `amount`, if that is known without a request to the
    /// chain.
    fn can_pay(&self, channel: &Address, amount: AttoFil) -> bool;

    /// Checks that a payment channel belongs to the payer, pays this node, is open and not settling, and that the payer
    /// has named its canonical address. Returns the amount that it can still pay.
    ///
    /// # Errors
    /// One of these conditions is not met, too many channels are in use, or the chain does not respond.
    async fn check_channel(&self, payer: &DealPayer) -> Result<AttoFil, PaymentError>;

    /// Keeps a client's payment channel in the list of known channels until the result is dropped. Without this, that
    /// of a new client could replace it.
    fn hold_channel(&self, channel: &Address) -> Option<ChannelHold>;

    /// Returns the confirmed balance of a payment channel minus the value of its vouchers, as of the last read of the
    /// chain.
    fn available_balance(&self, channel: &Address) -> AttoFil;

    /// Adds `size` bytes that were sent to the payer of a payment channel to the sales statistics of the day. Blocks
    /// the thread.
    fn record_served(&self, channel: &Address, size: ByteCount);

    /// Validates a voucher and records it on disk. Returns the amount that it adds. Blocks the thread.
    ///
    /// # Errors
    /// The voucher is not acceptable, or the storage failed.
    fn accept_voucher(
        &self,
        channel: &Address,
        voucher: &[u8],
        unpaid: UnpaidBytes,
    ) -> Result<AttoFil, PaymentError>;
}

/// The implementation of [`Payments`] with the node's wallet.
pub(crate) struct WalletPayments {
    wallet: Wallet,
    /// A separate pool for deposits, which wait for minutes until the chain confirms them.
    deposit_pool: Pool,
    /// A separate pool for checks of clients' channels, so that neither deposits nor disk operations delay them.
    check_pool: Pool,
}

impl WalletPayments {
    pub(crate) fn new(wallet: Wallet) -> Self {
        Self { wallet, deposit_pool: Pool::new(), check_pool: Pool::new() }
    }
}

impl WalletPayments {
    /// Returns the number of bytes that a voucher pays for, as recorded in the ledger. Returns zero for an invalid
    /// voucher.
    fn bytes_paid_by(&self, channel: &Address, voucher: &[u8], unpaid: UnpaidBytes) -> ByteCount {
        let Ok(voucher) = Voucher::decode(voucher) else { return ByteCount::ZERO };
        let before =
            self.wallet.best_voucher(channel, voucher.lane).map_or(AttoFil::ZERO, |best| best.amount);
        let added = voucher.amount.saturating_sub(before);
        let schedule = PaymentSchedule::new(unpaid.price, limit::INTERVAL_MIN, limit::INTERVAL_MAX);
        schedule.bytes_paid_by(added).min(unpaid.size)
    }
}

impl PaymentError {
    /// Returns whether the chain's node could not be reached.
    pub(crate) fn is_chain_down(&self) -> bool {
        let Self::Failed(source) = self else { return false };
        let wallet = source.downcast_ref::<WalletError>();
        wallet.is_some_and(|error| matches!(error, WalletError::Chain(ChainError::Unreachable(_))))
    }

    /// Returns [`Self::Failed`] with `error` as its source.
    fn from_error(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Failed(Box::new(error))
    }

    /// Converts an error of the wallet that occurred during a payment of `amount`.
    fn from_wallet(error: WalletError, amount: AttoFil) -> Self {
        match &error {
            WalletError::NotOurVoucher => Self::ForeignVoucher,
            WalletError::Funds { .. }
            | WalletError::NoKey
            | WalletError::TooManyChannels(_)
            | WalletError::Pay(PayError::Shortfall { .. } | PayError::LanesBusy) => {
                Self::CannotPay { amount, source: Box::new(error) }
            }
            WalletError::UnknownChannel(_)
            | WalletError::ForeignChannel(_)
            | WalletError::OtherPayer(_)
            | WalletError::NoRobustAddress(_)
            | WalletError::Phase { .. } => Self::Unacceptable(Box::new(error)),
            _ => Self::Failed(Box::new(error)),
        }
    }
}

#[async_trait]
impl Payments for WalletPayments {
    fn chain_id(&self) -> String {
        self.wallet.chain_id().to_string()
    }

    fn is_chain_current(&self) -> bool {
        self.wallet.is_chain_current(Hour::from_unix_seconds(unix_seconds()))
    }

    fn payee_address(&self) -> Result<Address, PaymentError> {
        self.wallet.default_address().map_err(PaymentError::from_error)
    }

    async fn reserve_lane(
        &self,
        payee: &Address,
        deal: DealId,
        amount: AttoFil,
        spending: Arc<SpendingReservation>,
    ) -> Result<LaneReservation, PaymentError> {
        let (wallet, payee, cancel) = (self.wallet.clone(), *payee, Cancel::default());
        let _guard = cancel.cancel_on_drop();
        let result = self.deposit_pool.run(move || {
            let approve_fee = |fee| {
                spending.record_fee(fee).map_err(|max| WalletError::Fee { fee, max })?;
                wallet.record_fee(fee, Hour::from_unix_seconds(unix_seconds()))
            };
            let reserving = wallet.reserve_lane(&payee, *deal.as_bytes(), amount, &approve_fee);
            let reserved = Handle::current().block_on(reserving);
            if let (Ok(reservation), true) = (&reserved, cancel.is_cancelled()) {
                wallet.release_lane(reservation);
            }
            spending.record_raised_fees(wallet.take_raised_fees());
            reserved
        });
        result.await.map_err(PaymentError::from_error)?.map_err(|error| match error {
            WalletError::Fee { fee, max } => PaymentError::Fee { payee: Box::new(payee), fee, max },
            error => PaymentError::from_wallet(error, amount),
        })
    }

    fn take_raised_fees(&self) -> AttoFil {
        self.wallet.take_raised_fees()
    }

    fn sign_voucher(
        &self,
        reservation: &LaneReservation,
        amount: AttoFil,
        bytes: ByteCount,
    ) -> Result<Vec<u8>, PaymentError> {
        let voucher =
            self.wallet.sign_voucher(reservation, amount, bytes, Hour::from_unix_seconds(unix_seconds()));
        voucher.map(|voucher| voucher.encode()).map_err(|error| PaymentError::from_wallet(error, amount))
    }

    fn reconcile(
        &self,
        reservation: &LaneReservation,
        payee_vouchers: &[Vec<u8>],
    ) -> Result<Reconciliation, PaymentError> {
        let payee_vouchers: Result<Vec<Voucher>, _> =
            payee_vouchers.iter().map(|bytes| Voucher::decode(bytes)).collect();
        let payee_vouchers = payee_vouchers.map_err(|_| PaymentError::ForeignVoucher)?;
        let now = Hour::from_unix_seconds(unix_seconds());
        self.wallet
            .reconcile(reservation, &payee_vouchers, now)
            .map_err(|error| PaymentError::from_wallet(error, AttoFil::ZERO))
    }

    fn has_funded_channel(&self, payee: &Address, amount: AttoFil) -> bool {
        self.wallet.has_funded_channel(payee, amount)
    }

    fn record_forwarded_spending(&self, amount: AttoFil) -> Result<Hour, PaymentError> {
        let now = Hour::from_unix_seconds(unix_seconds());
        let recorded = self.wallet.record_forwarded_spending(amount, now);
        recorded.map(|()| now).map_err(|error| PaymentError::from_wallet(error, amount))
    }

    fn remove_forwarded_spending(&self, unused: AttoFil, recorded: Hour) {
        if let Err(error) = self.wallet.remove_forwarded_spending(unused, recorded) {
            tracing::warn!(%unused, %error, "cannot correct the record of a payment through other nodes");
        }
    }

    fn record_forwarded_sale(&self, amount: AttoFil) {
        let now = Hour::from_unix_seconds(unix_seconds());
        if let Err(error) = self.wallet.record_forwarded_sale(amount, now) {
            tracing::warn!(%amount, %error, "cannot record a payment that came through other nodes");
        }
    }

    fn accepted_vouchers(&self, channel: &Address) -> Vec<Vec<u8>> {
        self.wallet.accepted_vouchers(channel)
    }

    fn release_lane(&self, reservation: &LaneReservation) {
        self.wallet.release_lane(reservation);
    }

    fn sign_as_payer(
        &self,
        lane: &LaneReservation,
        message: &[u8],
    ) -> Result<(Address, Signature), PaymentError> {
        self.wallet
            .sign_as_payer(lane, message)
            .map_err(|error| PaymentError::from_wallet(error, AttoFil::ZERO))
    }

    fn known_payer(&self, channel: &Address) -> Option<Address> {
        self.wallet.payer_of(channel)
    }

    fn can_pay(&self, channel: &Address, amount: AttoFil) -> bool {
        self.wallet.can_pay(channel, amount)
    }

    async fn check_channel(&self, payer: &DealPayer) -> Result<AttoFil, PaymentError> {
        let (wallet, channel, from) = (self.wallet.clone(), payer.channel, payer.address);
        let result = self
            .check_pool
            .run(move || Handle::current().block_on(wallet.load_inbound_channel(&channel, Some(&from))));
        let view = result.await.map_err(PaymentError::from_error)?;
        let view = view.map_err(|error| match error {
            WalletError::TooManyChannels(max) => PaymentError::TooManyPayers(max),
            error => PaymentError::from_wallet(error, AttoFil::ZERO),
        })?;
        // Debts are recorded by channel address, so a channel with a second address could avoid them.
        if view.channel != channel {
            let why = format!("channel {channel} must be called by its address {}", view.channel);
            return Err(PaymentError::Unacceptable(why.into()));
        }
        if !view.exists {
            return Err(PaymentError::Unacceptable(Box::new(VoucherRejection::Closed)));
        }
        if view.settling_at.get() != 0 {
            return Err(PaymentError::Unacceptable(Box::new(VoucherRejection::Settling {
                at: view.settling_at,
            })));
        }
        Ok(self.wallet.available_balance(&channel))
    }

    fn hold_channel(&self, channel: &Address) -> Option<ChannelHold> {
        self.wallet.hold_channel(channel)
    }

    fn available_balance(&self, channel: &Address) -> AttoFil {
        self.wallet.available_balance(channel)
    }

    fn record_served(&self, channel: &Address, size: ByteCount) {
        if let Err(error) = self.wallet.record_served(channel, size, Hour::from_unix_seconds(unix_seconds()))
        {
            tracing::warn!(%channel, %error, "cannot record the bytes served");
        }
    }

    fn accept_voucher(
        &self,
        channel: &Address,
        voucher: &[u8],
        unpaid: UnpaidBytes,
    ) -> Result<AttoFil, PaymentError> {
        let bytes = self.bytes_paid_by(channel, voucher, unpaid);
        // Any amount is accepted here. The deal compares the total to the amount due.
        let expect = VoucherTerms::new(AttoFil::new(1), bytes);
        match self.wallet.accept_voucher(voucher, channel, &expect, Hour::from_unix_seconds(unix_seconds())) {
            Ok(accepted) => Ok(accepted.delta),
            Err(storage @ VoucherRejection::Storage(_)) => Err(PaymentError::from_error(storage)),
            Err(rejection) => {
                tracing::debug!(%channel, code = rejection.code(), "voucher rejected");
                Err(PaymentError::Unacceptable(Box::new(rejection)))
            }
        }
    }
}
