//! Requests between neighbours, like those of ILDCP and CCP: ILP packets without money and with a known fulfillment.

use crate::address::IlpAddress;
use crate::amount::Amount;
use crate::condition::Fulfillment;
use crate::field_error::{FieldError, Problem};
use crate::packet::Fulfill;
use crate::prepare::{Prepare, PrepareFields};
use crate::timestamp::Timestamp;

/// The fulfillment of all requests between neighbours. It is public, so they must not carry money.
pub const PEER_FULFILLMENT: Fulfillment = Fulfillment::new([0; 32]);

/// Encodes a request to a neighbour. `destination` begins with `peer.`: connectors do not forward such packets.
///
/// # Errors
/// The destination is not an address, or the data is too long.
pub fn peer_request(destination: &str, expires_at: Timestamp, data: &[u8]) -> Result<Prepare, FieldError> {
    let destination = IlpAddress::new(destination).map_err(|e| Problem::from(e).in_field("destination"))?;
    let condition = PEER_FULFILLMENT.condition();
    Prepare::new(&PrepareFields { amount: Amount::ZERO, expires_at, condition, destination, data })
}

/// Returns whether a packet has the amount and the condition of a [`peer_request`]. Neighbours must reject others: the
/// fulfillment is public, so nobody could say who has earned the money.
pub fn is_peer_request(prepare: &Prepare) -> bool {
    prepare.amount() == Amount::ZERO && prepare.condition() == PEER_FULFILLMENT.condition()
}

/// Returns the data of a response from a neighbour.
///
/// # Errors
/// The fulfillment is not [`PEER_FULFILLMENT`].
pub fn peer_response(fulfill: &Fulfill) -> Result<&[u8], FieldError> {
    let is_expected = *fulfill.fulfillment() == PEER_FULFILLMENT;
    is_expected.then(|| fulfill.data()).ok_or(Problem::Fixed.in_field("fulfillment"))
}
