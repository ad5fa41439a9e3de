//! Replies to content queries: signed offers for content that is stored locally.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::{Cid, Scope, Walk, is_leaf};
use pop_exchange::deal::TransferError;
use pop_exchange::offer::OfferRejection;
use pop_exchange::route::{QueryAction, QuerySource};
use pop_net::{MessageId, PeerId, ValidationResult};
use pop_store::Store;
use pop_units::ByteCount;
use pop_wire::access::AccessRequest;
use pop_wire::legacy::LegacyOffer;
use pop_wire::offer::{Offer, OfferMessage, SignedOffer};
use pop_wire::query::Query;
use pop_wire::{AccessKey, AccessProof, OFFER, WireError, limit};
use tokio::time::timeout;

use super::offer_delivery::{ClientRoute, deliver_offer, handle_forwarded_offer};
use crate::shared::access::{direct_query_message, readable_store};
use crate::shared::frames::{ANSWER_TIMEOUT, FrameReader, FrameWriter, PeerStream, split_stream};
use crate::shared::legacy::{Received, is_legacy, read_either};
use crate::shared::peer_limits::GossipSource;
use crate::shared::{OfferReply, TradeState};

/// How long an offer is valid, in seconds. The client may first have to open a payment channel on a slow chain.
pub(crate) const OFFER_LIFE: u32 = 600;
/// The initial payment interval for clients that have paid before. Each payment takes several disk syncs on both sides.
const PAYER_INTERVAL: ByteCount = limit::INTERVAL_MIN.saturating_mul(4);
/// Maximum number of blocks to visit for one query, which is enough for a file of 2 TiB. Each takes an index lookup,
/// so very large DAGs take seconds. [`ANSWERS`](super::shared::ANSWERS) limits the number of queries that are answered
/// concurrently.
const MAX_MEASURED_BLOCKS: u64 = 1 << 21;
/// How long a query may wait for other queries. The client waits for the reply to a direct one for [`ANSWER_TIMEOUT`].
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a direct query has no usable reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("the peer has sent an offer in the form of the first release")]
    TooOld,
    #[error(transparent)]
    Open(#[from] pop_net::OpenError),
    #[error(transparent)]
    Reply(#[from] TransferError),
}

/// A gossip message from another node, with its author and the neighbour that has forwarded it.
pub(crate) struct GossipMessage {
    pub(crate) author: PeerId,
    pub(crate) source: PeerId,
    pub(crate) region: String,
    pub(crate) data: Vec<u8>,
    pub(crate) id: MessageId,
}

/// Answers a query that was received by gossip with an offer, if all of the content is stored on this node.
pub(crate) async fn answer_gossip_query(shared: Arc<TradeState>, gossip: GossipMessage) {
    let GossipMessage { author, source, region, data, id } = gossip;
    let received = Query::from_gossip(&data).map(|query| {
        let delivery = QuerySource { client: author, source, region: &region };
        let receipt = shared.tables().received_queries.record_query(&query, delivery, Instant::now());
        (query, receipt)
    });
    let acceptance = match &received {
        Ok((_, QueryAction::New | QueryAction::OtherRegion)) => ValidationResult::Accept,
        Ok((_, QueryAction::Duplicate)) => ValidationResult::Ignore,
        Err(_) => ValidationResult::Reject,
    };
    if shared.net.report_validation(id, source, acceptance).await.is_err()
        || author == shared.net.local_peer_id()
    {
        return;
    }
    let query = match received {
        Ok((query, QueryAction::New)) => query,
        Ok(_) => return,
        Err(error) => {
            tracing::debug!(%author, %source, %error, "invalid query in gossip");
            return;
        }
    };
    if shared.draining.is_cancelled() {
        return;
    }
    // The offer is sent even if its price exceeds the client's maximum. The client then learns the price, instead of
    // concluding that no peer has the content.
    let signed = if shared.has_paid(&author) {
        let _permit = shared.payer_answers.acquire(author).await;
        make_offer(&shared, &shared.store, &query, PAYER_INTERVAL).await
    } else {
        // If this node is busy, it does not reply, because other peers probably will.
        let permit = shared.gossip_answers.acquire(GossipSource::new(source, author));
        let Ok(_permit) = timeout(QUEUE_TIMEOUT, permit).await else { return };
        make_background_offer(&shared, &shared.store, &query).await
    };
    if let Some(signed) = signed {
        let route = ClientRoute { client: author, source, addresses: query.reply_addrs.clone() };
        let delivered = deliver_offer(&shared, route, signed).await;
        tracing::debug!(%author, root = %query.root, delivered, "offer sent");
    }
}

/// Handles a substream of the [`OFFER`] protocol. It contains a direct query, an offer for a query of this node, or an
/// offer to forward.
pub(crate) async fn on_stream<S: PeerStream>(shared: Arc<TradeState>, peer: PeerId, stream: S) {
    let (mut reader, mut writer) = split_stream(stream);
    let mut forwarded = None;
    match read_either::<_, LegacyOffer>(&mut reader).await {
        Ok(Received::Current(OfferMessage::Ask(query))) => {
            answer_direct_query(&shared, peer, (&query, None), &mut writer).await
        }
        Ok(Received::Current(OfferMessage::AskPrivate { query, proof })) => {
            answer_direct_query(&shared, peer, (&query, Some(proof)), &mut writer).await;
        }
        Ok(Received::Current(OfferMessage::Offer(signed))) => handle_offer(&shared, peer, *signed),
        Ok(Received::Current(OfferMessage::Forward(message))) => forwarded = Some(message),
        Ok(Received::Current(OfferMessage::NotHere { .. })) => {}
        Ok(Received::Legacy(offer)) => {
            if let Some(sender) = shared.tables().reply_senders.get(&offer.query()) {
                // A full queue already contains more offers than will be tried.
                let _ = sender.try_send(OfferReply::TooOld(peer));
            }
        }
        Err(fault) => tracing::debug!(%peer, %fault, "invalid message on an offer stream"),
    }
    let closed = async {
        if writer.close().await.is_ok() {
            reader.wait_until_closed(ANSWER_TIMEOUT).await;
        }
    };
    match forwarded {
        // The neighbour does not have to wait until the offer has been passed on.
        Some(forwarded) => {
            tokio::join!(closed, handle_forwarded_offer(&shared, peer, *forwarded));
        }
        None => closed.await,
    }
}

/// Answers a query that a peer has sent directly with an offer. `proof` gives access to private content.
async fn answer_direct_query<W: futures::AsyncWrite + Unpin>(
    shared: &TradeState,
    peer: PeerId,
    (query, proof): (&Query, Option<AccessProof>),
    writer: &mut FrameWriter<W>,
) {
    let is_valid = query.check().is_ok() && !shared.draining.is_cancelled();
    let proven = proof.map(|proof| (AccessRequest::Query(query.req_id), proof));
    let Ok(store) = readable_store(shared, peer, query.root, proven).await else { return };
    let found = if !is_valid {
        None
    } else if shared.has_paid(&peer) {
        let _permit = shared.payer_answers.acquire(peer).await;
        make_offer(shared, &store, query, PAYER_INTERVAL).await
    } else {
        // Without a permit, close the substream without a reply, because `NotHere` would be wrong.
        let Ok(_permit) = timeout(QUEUE_TIMEOUT, shared.answers.acquire(peer)).await else { return };
        make_background_offer(shared, &store, query).await
    };
    // The first release knows no proofs, so those clients need not be identified first.
    let is_legacy = found.is_some() && proof.is_none() && is_legacy(shared, peer).await;
    // The client may have disconnected.
    let _ = match found {
        Some(signed) if is_legacy => {
            let Ok(offer) = LegacyOffer::sign_without_price(signed.offer, &shared.key) else { return };
            writer.send(&offer).await
        }
        Some(signed) => writer.send(&OfferMessage::Offer(Box::new(signed))).await,
        None => writer.send(&OfferMessage::NotHere { req_id: query.req_id }).await,
    };
}

/// Passes a received offer to the search of this node that published the query.
pub(crate) fn handle_offer(shared: &TradeState, peer: PeerId, signed: SignedOffer) {
    let tables = shared.tables();
    let id = signed.offer.req_id;
    let result = tables.open_queries.match_offer(&signed, &peer, Instant::now());
    let reply = match result {
        Ok(_) => OfferReply::Offer(Box::new(signed)),
        Err(OfferRejection::NoQuery | OfferRejection::Enough) => return,
        Err(rejection) => OfferReply::rejected(peer, rejection, signed),
    };
    if let Some(sender) = tables.reply_senders.get(&id) {
        // A full queue already contains more offers than will be tried.
        let _ = sender.try_send(reply);
    }
}

/// Sends a query to a peer and returns its offer, or `None` if the peer does not have the content. `key` is the access
/// key of private content.
///
/// # Errors
/// The peer is not connected, or its reply is invalid or too late.
pub(crate) async fn query_peer(
    shared: &TradeState,
    peer: PeerId,
    query: &Query,
    key: Option<&AccessKey>,
) -> Result<Option<SignedOffer>, QueryError> {
    let stream = shared.net.open_stream(peer, OFFER).await?;
    let (mut reader, mut writer) = split_stream(stream);
    writer.send(&direct_query_message(shared, peer, query, key)).await?;
    let reply = read_reply(&mut reader, query).await;
    let _ = writer.close().await;
    reply
}

/// Reads the offer with which a peer answers a direct query, with a timeout.
async fn read_reply<R: futures::AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    query: &Query,
) -> Result<Option<SignedOffer>, QueryError> {
    let Received::Current(message) = read_either::<_, LegacyOffer>(reader).await? else {
        return Err(QueryError::TooOld);
    };
    match message {
        OfferMessage::Offer(signed) => Ok(Some(*signed)),
        OfferMessage::NotHere { req_id } if req_id == query.req_id => Ok(None),
        OfferMessage::NotHere { .. }
        | OfferMessage::Ask(_)
        | OfferMessage::AskPrivate { .. }
        | OfferMessage::Forward(_) => {
            Err(TransferError::from(WireError::Invalid("a reply to another query")).into())
        }
    }
}

/// Like [`make_offer`], for a peer that has not paid yet. While this node serves paying clients, it creates these
/// offers more slowly.
async fn make_background_offer(shared: &TradeState, store: &Store, query: &Query) -> Option<SignedOffer> {
    if shared.has_paying_clients() {
        shared.limits.wait_for_free_answer_rate().await;
    }
    make_offer(shared, store, query, limit::INTERVAL_MIN).await
}

/// Creates a signed offer for the content of a query. `interval` is the initial payment interval. Returns `None` if the
/// content is not complete in `store`, or if the traffic cap of this node is reached.
pub(crate) async fn make_offer(
    shared: &TradeState,
    store: &Store,
    query: &Query,
    interval: ByteCount,
) -> Option<SignedOffer> {
    if shared.net.is_traffic_cap_reached() {
        return None;
    }
    let (store, root, scope) = (store.clone(), query.root, query.scope.clone());
    let size = shared.pool.run(move || complete_size(&store, &root, &scope)).await;
    let size = size.ok().flatten()?;
    // Nothing is offered while the exchange rate is out of date.
    let price = shared.policy.price.in_fil(Instant::now())?;
    let payee = if price.is_free() {
        None
    } else if !shared.payments.is_chain_current() {
        tracing::debug!(root = %query.root, "no offer: the chain has had no new epoch for hours");
        return None;
    } else {
        let payments = Arc::clone(&shared.payments);
        Some(shared.pool.run(move || payments.payee_address()).await.ok()?.ok()?)
    };
    let offer = Offer {
        req_id: query.req_id,
        root: query.root,
        scope: query.scope.clone(),
        size,
        price,
        interval,
        interval_max: limit::INTERVAL_MAX,
        payee,
        chain: shared.payments.chain_id(),
        provider: shared.net.local_peer_id(),
        life_s: OFFER_LIFE,
        made: shared.offer_clock.seconds(),
    };
    SignedOffer::sign(offer, &shared.key).ok()
}

/// Returns the total size of the blocks in scope, or `None` if any of them is missing. Does not read leaves. Blocks
/// the thread.
pub(crate) fn complete_size(store: &Store, root: &Cid, scope: &Scope) -> Option<ByteCount> {
    let known = store.ref_meta(root).ok().flatten();
    if let Some(known) = known.filter(|known| known.complete && *scope == Scope::all()) {
        return Some(known.size);
    }
    measure(store, Walk::new(*root, scope).ok()?)
}

/// Returns the total size of the blocks that a walk visits, or `None` if any of them is missing. Does not read leaves. Blocks
/// the thread.
pub(crate) fn measure(store: &Store, mut walk: Walk) -> Option<ByteCount> {
    let mut sum = ByteCount::ZERO;
    for _ in 0..MAX_MEASURED_BLOCKS {
        let Some(cid) = walk.want().copied() else { return Some(sum) };
        let size = if is_leaf(&cid) && walk.on_leaf_skipped().is_ok() {
            store.size(&cid).ok().flatten()?
        } else {
            let data = store.get(&cid).ok().flatten()?;
            walk.on_block(&data).ok()?;
            ByteCount::of(&data)
        };
        sum = sum.saturating_add(size);
    }
    None
}
