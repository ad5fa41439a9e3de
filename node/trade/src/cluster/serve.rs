//! Deals with other members of the cluster, which get content free of charge and while it arrives.

use std::sync::Arc;
use std::time::Instant;

use futures::io::{ReadHalf, WriteHalf};
use pop_dag::Walk;
use pop_exchange::deal::{PaymentSchedule, Provider};
use pop_gateway::{RetrievalRequest, SharedBlocks};
use pop_units::{ByteCount, PricePerByte};
use pop_wire::cluster::RetrievalTerms;
use pop_wire::transfer::{DealRequest, ProviderMessage, RefusalCode};

use super::SharedCache;
use crate::provider::admission::DealAborted;
use crate::provider::block_reader::{ArrivingContent, BlockReader, walk_missing};
use crate::provider::deal::{ServedDeal, record_delivery};
use crate::provider::debts::DebtGuard;
use crate::routing::queries::complete_size;
use crate::shared::TradeState;
use crate::shared::active_deals::DealLabel;
use crate::shared::frames::{FrameReader, FrameWriter, PeerStream};
use crate::shared::peer_limits::RemotePeer;

/// Serves a deal with another member. `terms` allow this node to retrieve what it has not stored.
pub(crate) async fn serve_member<S: PeerStream>(
    shared: &Arc<TradeState>,
    peer: &RemotePeer,
    (open, terms): (&DealRequest, Option<&RetrievalTerms>),
    (reader, writer): (&mut FrameReader<ReadHalf<S>>, &mut FrameWriter<WriteHalf<S>>),
) -> Result<(), DealAborted> {
    let is_member = |cache: &&SharedCache| cache.members().is_member(&peer.id);
    let Some(cache) = shared.cluster.as_ref().filter(is_member) else {
        return Err(DealAborted::new(RefusalCode::Token, "this node is not in your cluster"));
    };
    let permit = cache.permits(terms.is_some()).served.acquire(*peer).await;
    let permit = permit.map_err(|error| DealAborted::new(RefusalCode::Busy, error))?;
    let mut priority = shared.net.prioritize(peer.id);
    priority.keep();
    let (store, root, scope) = (shared.store.clone(), open.root, open.scope.clone());
    let private = shared.private.clone();
    let found = shared.pool.run(move || {
        (store.protect(&root), complete_size(&store, &root, &scope), private.is_withheld(&root, &store))
    });
    let (_guard, size, is_withheld) = found.await?;
    // A retrieval would fetch all levels, although the client needs only some of them.
    let terms = terms.filter(|_| open.scope.depth.is_none() && !is_withheld);
    let (blocks, mut arriving): (SharedBlocks, _) = match (size, terms) {
        (Some(_), _) => (Arc::new(shared.store.clone()), None),
        (None, None) => return Err(DealAborted::new(RefusalCode::NotHere, "not stored here")),
        (None, Some(terms)) => {
            let (blocks, arriving) = retrieve(cache, open, terms)?;
            (blocks, Some(arriving))
        }
    };
    // This comes before the content has arrived, so that the client knows that this node works on it.
    writer.send(&ProviderMessage::Accept { deal: open.deal, vouchers: Vec::new() }).await?;
    let debt = DebtGuard::reserve_exposure(shared, None, (ByteCount::ZERO, PricePerByte::FREE))?;
    let provider = Provider::new(PaymentSchedule::free(), open.credit, Instant::now());
    let active = shared.active_deals.begin(DealLabel::send(open.root, peer, size), Instant::now());
    let served = ServedDeal::new(shared, (&debt, None), (permit, active), provider);
    let sending = async {
        let walk = walk_arriving(&served, (&blocks, open), &mut arriving, writer).await?;
        served.send(writer, BlockReader::new(blocks, walk, arriving)).await
    };
    let result = served.run(reader, sending).await;
    let provider = served.into_provider();
    tracing::debug!(peer = %peer.id, root = %open.root, sent = %provider.sent(), "deal with a member ended");
    result?;
    record_delivery(shared, shared.store.clone(), (peer.id, open.root), &provider).await
}

/// Starts the retrieval of the content that another member of the cluster has requested, or joins a running one.
fn retrieve(
    cache: &SharedCache,
    open: &DealRequest,
    terms: &RetrievalTerms,
) -> Result<(SharedBlocks, ArrivingContent), DealAborted> {
    let busy = || DealAborted::new(RefusalCode::Busy, "the node is starting or stopping");
    let wanted = RetrievalRequest {
        root: open.root,
        path: open.scope.path.clone(),
        what: open.scope.what,
        bytes: open.scope.bytes,
        cdn_loop: terms.cdn_loop.clone(),
        only_backing_store: false,
    };
    let retrieval = cache.host().ok_or_else(busy)?.retrieve(wanted, terms.clone());
    Ok(ArrivingContent::new(retrieval.map_err(|error| DealAborted::new(RefusalCode::Busy, error))?))
}

/// Returns the traversal of the blocks that the client does not have. Waits for blocks that are still being retrieved
/// if the traversal needs them.
async fn walk_arriving<W: futures::AsyncWrite + Unpin>(
    served: &ServedDeal<'_>,
    (blocks, open): (&SharedBlocks, &DealRequest),
    arriving: &mut Option<ArrivingContent>,
    writer: &mut FrameWriter<W>,
) -> Result<Walk, DealAborted> {
    loop {
        // Checked before the blocks are read, so that none that arrives in between is missed.
        let is_running = arriving.as_mut().map_or(Ok(false), ArrivingContent::is_running);
        let refused = match walk_missing(served.shared(), blocks, open).await {
            Err(refused) if refused.code == RefusalCode::NotHere => refused,
            walked => return walked,
        };
        let Some(arriving) = arriving.as_mut().filter(|_| matches!(is_running, Ok(true))) else {
            // The error of the retrieval is more helpful.
            return Err(is_running.err().unwrap_or(refused));
        };
        served.wait_for_blocks(writer, arriving).await?;
    }
}
