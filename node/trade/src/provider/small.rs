//! The provider's side of requests for small content, which it sends at once if it is free and public.

use std::sync::Arc;

use bytes::Bytes as Buf;
use pop_exchange::deal::{SILENCE, TransferError};
use pop_exchange::small::read_response;
use pop_exchange::wire::BlockHeader;
use pop_exchange::wire::small::{SmallMessage, SmallRequest};
use pop_net::{PeerId, Stream};
use pop_units::{AttoFil, ByteCount};
use tokio::time::timeout;

use super::ProviderState;
use super::deal::record_delivery;
use super::offers::QUEUE_TIMEOUT;
use crate::shared::{ANSWER_TIMEOUT, RemotePeer, Writer, send_last, split_stream};

/// Answers the request on a [`SMALL`](pop_exchange::wire::SMALL) substream.
pub(super) async fn serve(state: Arc<ProviderState>, peer: RemotePeer, stream: Stream) {
    let (mut reader, mut writer) = split_stream(stream);
    let Ok(SmallMessage::Get(request)) = reader.read_message(ANSWER_TIMEOUT).await else { return };
    let root = request.root;
    let Some(blocks) = read_blocks(&state, peer.id, *request).await else {
        send_last(reader, writer, &SmallMessage::Declined).await;
        return;
    };
    state.shared.net.prioritize_briefly(peer.id);
    let sent =
        blocks.iter().map(|(_, data)| ByteCount::of(data)).fold(ByteCount::ZERO, ByteCount::saturating_add);
    // A client that has asked several nodes confirms only the blocks that it uses.
    if let Ok(Ok(())) = timeout(SILENCE, send_blocks(&mut writer, blocks)).await
        && let Ok(SmallMessage::Received) = reader.read_message(SILENCE).await
    {
        tracing::debug!(peer = %peer.id, %root, %sent, "small content sent");
        // Fails only if the node is stopping.
        let _ = record_delivery(&state, state.shared.store.clone(), peer.id, root, sent, AttoFil::ZERO).await;
    }
}

/// Returns the blocks for a request, if they are small and this node would offer them to the peer for free.
async fn read_blocks(
    state: &ProviderState,
    peer: PeerId,
    request: SmallRequest,
) -> Option<Vec<(BlockHeader, Buf)>> {
    let shared = &state.shared;
    let prices = state.prices();
    if !prices.may_be_free() || shared.draining.is_cancelled() || shared.net.is_traffic_cap_reached() {
        return None;
    }
    let _permit = timeout(QUEUE_TIMEOUT, state.offers.answers.acquire(peer)).await.ok()?;
    let view = shared.view_for(&peer, request.root)?;
    let read = shared.pool.run(move || {
        view.size(&request.root)?;
        if view.store().is_unlisted(&request.root).ok()?
            || !prices.is_free_at(&request.root, &request.scope.path)
        {
            return None;
        }
        read_response(&request, &view, |cid| view.size(cid))
    });
    read.await.ok()?
}

/// Sends a response with its blocks, and closes the sending half. The caller must limit the time.
async fn send_blocks(writer: &mut Writer, blocks: Vec<(BlockHeader, Buf)>) -> Result<(), TransferError> {
    writer.queue(&SmallMessage::Blocks { count: u8::try_from(blocks.len()).unwrap_or(u8::MAX) })?;
    for (header, data) in blocks {
        writer.write(&header.encode()).await?;
        writer.write(&data).await?;
    }
    writer.close().await
}
