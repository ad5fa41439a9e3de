//! Requests between neighbours, which carry no money.

use pop_ilp::{Fulfill, IlpErrorCode, PEER_FULFILLMENT, Reject, is_peer_request};

use crate::service::{Incoming, NodeStore};

/// Responds to a [`peer_request`](pop_ilp::peer_request) of a neighbour. `answer` gets the data of the request, and
/// returns the data of the response or an error.
pub(crate) fn answer_peer_request<E: ToString>(
    node: &impl NodeStore,
    request: &Incoming,
    answer: impl FnOnce(&[u8]) -> Result<Vec<u8>, E>,
) -> Result<Fulfill, Reject> {
    let reject = |message: &str| node.reject(IlpErrorCode::BAD_REQUEST, message);
    check_peer_request(node, request)?;
    let data = answer(request.prepare.data()).map_err(|error| reject(&error.to_string()))?;
    Fulfill::new(&PEER_FULFILLMENT, &data).map_err(|_| reject("the response is too long"))
}

/// Checks that a request from a neighbour to this node carries no money. Otherwise, returns the packet that rejects it.
pub(crate) fn check_peer_request(node: &impl NodeStore, request: &Incoming) -> Result<(), Reject> {
    if !is_peer_request(&request.prepare) {
        let message = "a request between neighbours has no amount and a fixed condition";
        return Err(node.reject(IlpErrorCode::BAD_REQUEST, message));
    }
    Ok(())
}
