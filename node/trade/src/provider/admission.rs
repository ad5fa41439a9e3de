//! The conditions for serving a deal: a valid offer or pull token, a payer whose channel has money, and a permit.
//!
//! They are checked in the order of their cost: first the signatures, then the chain, last the permit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::Scope;
use pop_exchange::deal::PaymentSchedule;
use pop_exchange::wire::access::AccessRequest;
use pop_exchange::wire::limit;
use pop_exchange::wire::offer::SignedOffer;
use pop_exchange::wire::transfer::{DealPayer, DealRequest, Grant, RefusalCode};
use pop_payments::keys::Address;
use pop_store::StoreView;
use pop_task::error_chain;
use pop_units::{AttoFil, ByteCount, PricePerByte};
use pop_wallet::ChannelHold;
use tokio::time::timeout;

use super::aborted::DealAborted;
use super::deal_pool::DealPermit;
use super::{ProviderState, Result};
use crate::payments::PaymentError;
use crate::shared::{RemotePeer, readable_view, wait_for_rate};

/// The time limit for checking a channel on the chain. The client's own time limit is
/// [`SILENCE`](pop_exchange::deal::SILENCE).
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(15);

/// The terms and reservations of a deal that may start.
pub(crate) struct AdmittedDeal {
    pub(crate) schedule: PaymentSchedule,
    /// The blocks that this client may get. An offer does not name its client, and outlasts a change of the settings.
    pub(crate) view: StoreView,
    /// The channel that pays; `None` if the deal is free or paid in advance.
    pub(crate) channel: Option<Address>,
    /// Keeps the channel in the wallet until the deal has ended.
    pub(crate) hold: Option<ChannelHold>,
    /// Whether the client pays in advance, through other nodes.
    pub(crate) is_paid_in_advance: bool,
    /// The size of the content.
    pub(crate) size: ByteCount,
    pub(crate) permit: DealPermit,
}

/// Checks a client's request for a deal, and waits for a permit.
pub(super) async fn admit(
    state: &Arc<ProviderState>,
    peer: RemotePeer,
    open: &DealRequest,
) -> Result<AdmittedDeal> {
    let (schedule, channel, size, pool) = match &open.grant {
        Grant::Token(token) => {
            if open.scope != Scope::all() {
                let why = "a pull token is valid only for the whole DAG";
                return Err(DealAborted::new(RefusalCode::Token, why));
            }
            let redeemed = state.pull_tokens.lock().redeem(token, &open.root, &peer.id, Instant::now());
            if let Err(refusal) = redeemed {
                tracing::debug!(peer = %peer.id, root = %open.root, reason = %refusal, "pull token refused");
                return Err(DealAborted::new(RefusalCode::Token, "invalid pull token"));
            }
            let free = PaymentSchedule::new(PricePerByte::FREE, limit::INTERVAL_MIN, limit::INTERVAL_MAX);
            (free, None, ByteCount::new(u64::MAX), &state.paid_deals)
        }
        // The requests of members have a protocol of their own.
        Grant::Member { .. } => {
            return Err(DealAborted::new(
                RefusalCode::Token,
                "this node is not in your cluster, or has another version",
            ));
        }
        Grant::Offer(signed) | Grant::PrivateOffer { offer: signed, .. } => {
            check_offer(state, signed, open)?;
            let offer = &signed.offer;
            let schedule = PaymentSchedule::new(offer.price, offer.interval, offer.interval_max);
            if offer.price.is_free() {
                check_still_free(state, open).await?;
                (schedule, None, offer.size, &state.free_deals)
            } else if open.payer.is_none() && state.payments.interledger.is_some() {
                // A client that has never paid must not take the place of one that has.
                let pool = if state.has_paid(&peer.id) { &state.paid_deals } else { &state.free_deals };
                (schedule, None, offer.size, pool)
            } else {
                let payer = check_payer(signed, open)?;
                let price = offer.price.cost_of(offer.size).unwrap_or(AttoFil::new(u128::MAX));
                check_channel(state, peer, payer, price).await?;
                (schedule, Some(payer.channel), offer.size, &state.paid_deals)
            }
        }
    };
    let hold = channel.and_then(|channel| state.payments.wallet.hold_channel(&channel));
    let view = match &open.grant {
        Grant::Token(_) | Grant::Member { .. } => state.shared.view_for(&peer.id, open.root),
        Grant::Offer(_) => readable_view(&state.shared, peer.id, open.root, None).await?,
        Grant::PrivateOffer { proof, .. } => {
            let proven = (AccessRequest::Deal(open.deal), *proof);
            readable_view(&state.shared, peer.id, open.root, Some(proven)).await?
        }
    };
    let view =
        view.ok_or_else(|| DealAborted::new(RefusalCode::Offer, "the offer is not valid for this client"))?;
    let permit = pool.acquire(peer).await.map_err(|error| DealAborted::new(RefusalCode::Busy, error))?;
    let is_paid_in_advance = channel.is_none() && !schedule.price().is_free();
    Ok(AdmittedDeal { schedule, view, channel, hold, is_paid_in_advance, size, permit })
}

/// Checks the offer in a client's request for a deal: that this node signed it, that the offer is still valid, and that
/// it is for the requested content.
fn check_offer(state: &ProviderState, signed: &SignedOffer, open: &DealRequest) -> Result<()> {
    let refuse = |why: &str| Err(DealAborted::new(RefusalCode::Offer, why));
    let offer = &signed.offer;
    if offer.provider != state.shared.net.local_peer_id() {
        return refuse("offer is of another provider");
    }
    if offer.root != open.root || offer.scope != open.scope {
        return refuse("offer is for other content");
    }
    if !offer.is_valid_at(state.offers.seconds()) {
        return refuse("offer expired");
    }
    if !offer.price.is_free() && offer.chain != state.payments.wallet.chain_id() {
        return refuse("offer is for another chain");
    }
    signed.verify().map_err(|e| DealAborted::new(RefusalCode::Offer, e))
}

/// Checks that content has not got a price since a free offer for it was made.
async fn check_still_free(state: &ProviderState, open: &DealRequest) -> Result<()> {
    let prices = state.prices();
    let root = open.root;
    let path = open.scope.path.clone();
    if !state.shared.store.has_root_prices()
        || state.shared.pool.run(move || prices.is_free_at(&root, &path)).await?
    {
        return Ok(());
    }
    Err(DealAborted::new(RefusalCode::Offer, "the content has a price now"))
}

/// Checks that the payer has signed this deal and this offer.
fn check_payer<'a>(signed: &SignedOffer, open: &'a DealRequest) -> Result<&'a DealPayer> {
    let missing = || DealAborted::new(RefusalCode::Channel, "a price needs a payment channel");
    let payer = open.payer.as_ref().ok_or_else(missing)?;
    payer
        .verify(open.deal, signed)
        .map_err(|error| DealAborted::new(RefusalCode::Channel, error_chain(&error)))?;
    Ok(payer)
}

/// Checks that the payment channel exists on the chain and can pay `price`. Does not ask the chain if the channel has
/// paid before and is known to have enough money, including what earlier deals have left unpaid. Lookups of channels
/// that have never paid this node are limited, because any peer can name a channel.
async fn check_channel(
    state: &ProviderState,
    peer: RemotePeer,
    payer: &DealPayer,
    price: AttoFil,
) -> Result<()> {
    let has_paid = state.payments.wallet.known_payer(&payer.channel) == Some(payer.address);
    let owed = state.debts.table.lock().exposure(&payer.channel).cost;
    let needed = price.checked_add(owed).unwrap_or(price);
    if has_paid && state.payments.wallet.can_pay(&payer.channel, needed) {
        return Ok(());
    }
    let check = async {
        if has_paid {
            return state.payments.wallet.check_channel(payer).await;
        }
        wait_for_rate(&state.channel_rate, peer.network).await;
        let _permit = state.channel_checks.acquire(peer.id).await;
        state.payments.wallet.check_channel(payer).await
    };
    let late = |_| DealAborted::new(RefusalCode::Busy, "the provider's chain does not answer in time");
    let funds = timeout(CHANNEL_TIMEOUT, check).await.map_err(late)?;
    let funds = funds.map_err(|error| {
        let is_full = matches!(error, PaymentError::TooManyPayers(_));
        let code = if is_full || error.is_chain_down() { RefusalCode::Busy } else { RefusalCode::Channel };
        DealAborted::from_payment(code, &error)
    })?;
    // A client that has paid before learns from the vouchers that this node shows why its channel is empty.
    if funds.is_zero() && !has_paid {
        return Err(DealAborted::new(RefusalCode::Channel, "the channel has no money left"));
    }
    Ok(())
}
