//! Nodes of the first release, whose messages differ: they can fetch free content, and are told to update for the rest.

use std::time::Duration;

use pop_exchange::deal::TransferError;
use pop_net::PeerId;
use pop_wire::legacy::is_legacy_node;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::Shared;
use super::frames::{ANSWER_TIMEOUT, Reader, decode_message};

/// How long to wait for a new peer to identify itself. It takes one round trip.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// A message in the present form, or in that of the first release.
pub(crate) enum Received<T, L> {
    Current(T),
    Legacy(L),
}

/// Returns whether a connected peer is a node of the first release. Cancel safe.
pub(crate) async fn is_legacy(shared: &Shared, peer: PeerId) -> bool {
    let Ok(Some(identity)) = timeout(IDENTIFY_TIMEOUT, shared.net.identity(peer)).await else { return false };
    is_legacy_node(identity.agent(), |protocol| identity.supports(protocol))
}

/// Reads a message that can have either form. The error is that for the present form.
pub(crate) async fn read_either<T: DeserializeOwned, L: DeserializeOwned>(
    reader: &mut Reader,
) -> Result<Received<T, L>, TransferError> {
    let frame = reader.read_frame_within(ANSWER_TIMEOUT).await?;
    let legacy = |error| decode_message(&frame).map(Received::Legacy).map_err(|_| error);
    Ok(decode_message(&frame).map(Received::Current).or_else(legacy)?)
}
