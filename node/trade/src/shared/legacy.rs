//! Nodes of the first release, whose messages differ: they can fetch free content, and are told to update for the rest.

use std::time::{Duration, Instant};

use futures::AsyncRead;
use pop_exchange::deal::TransferError;
use pop_net::PeerId;
use pop_wire::legacy::{LegacyOpen, is_legacy_node};
use pop_wire::transfer::{ClientMessage, RefusalCode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::TradeState;
use super::frames::{ANSWER_TIMEOUT, FrameReader, decode_message};
use crate::provider::admission::DealAborted;
use crate::routing::queries::OFFER_LIFE;

/// How long to wait for a new peer to identify itself. It takes one round trip.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// A message in the present form, or in that of the first release.
pub(crate) enum Received<T, L> {
    Current(T),
    Legacy(L),
}

/// Returns whether a connected peer is a node of the first release. Cancel safe.
pub(crate) async fn is_legacy(shared: &TradeState, peer: PeerId) -> bool {
    let Ok(Some(identity)) = timeout(IDENTIFY_TIMEOUT, shared.net.identity(peer)).await else { return false };
    is_legacy_node(identity.agent(), |protocol| identity.supports(protocol))
}

/// Reads a message that can have either form. The error is that for the present form.
pub(crate) async fn read_either<T: DeserializeOwned, L: DeserializeOwned>(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
) -> Result<Received<T, L>, TransferError> {
    let frame = reader.read_frame_within(ANSWER_TIMEOUT).await?;
    let legacy = |error| decode_message(&frame).map(Received::Legacy).map_err(|_| error);
    Ok(decode_message(&frame).map(Received::Current).or_else(legacy)?)
}

/// Converts the first message of a deal to the present form, or refuses the deal if it has a price.
pub(crate) fn translate_open(shared: &TradeState, open: LegacyOpen) -> Result<ClientMessage, DealAborted> {
    let is_free = shared.policy.price.in_fil(Instant::now()).is_some_and(|price| price.is_free());
    if !open.is_free(is_free) {
        let why = "your node is too old to pay for this content: install a newer pop and try again";
        return Err(DealAborted::new(RefusalCode::Offer, why));
    }
    let request = open.into_request(OFFER_LIFE, &shared.key);
    Ok(ClientMessage::Open(Box::new(request.map_err(|error| DealAborted::new(RefusalCode::Offer, error))?)))
}
