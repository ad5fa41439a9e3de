//! The provider's side of sparse deals, which are free and can leave out blocks.

use std::sync::Arc;

use pop_net::Stream;
use pop_wire::transfer::{Grant, RefusalCode};

use super::ProviderState;
use super::aborted::DealAborted;
use super::deal::{close_deal, read_request, run_deal};
use crate::shared::{ANSWER_TIMEOUT, RemotePeer, split_stream};

/// Runs the provider's side of a deal on a [`SPARSE`](pop_wire::internal::SPARSE) substream.
pub(super) async fn serve(state: Arc<ProviderState>, peer: RemotePeer, stream: Stream) {
    let (mut reader, mut writer) = split_stream(stream);
    let served = async {
        let sparse = reader.read_message(ANSWER_TIMEOUT).await?;
        let (open, _) = read_request(&state, &mut reader).await?;
        if !matches!(&open.grant, Grant::Offer(signed) | Grant::PrivateOffer { offer: signed, .. } if signed.offer.price.is_free())
        {
            return Err(DealAborted::new(RefusalCode::Offer, "a sparse deal needs a free offer"));
        }
        run_deal(&state, &peer, &open, None, Some(sparse), &mut reader, &mut writer).await
    };
    let result = served.await;
    close_deal(result, &peer, reader, writer).await;
}
