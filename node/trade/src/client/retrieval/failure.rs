//! The error of a retrieval that found no usable offer.

use pop_exchange::deal::TransferError;
use pop_net::PeerId;
use pop_wire::transfer::RefusalCode;

use super::RunningRetrieval;
use crate::client::offer_search::OfferSearch;
use crate::client::quote::Quote;
use crate::shared::error::{DealError, FetchError};

impl RunningRetrieval<'_> {
    /// Returns the reason for the failure of a retrieval: the error of the last deal, the reason why offers were
    /// rejected, or that there were no offers.
    pub(super) async fn failure(&mut self, search: &mut OfferSearch) -> FetchError {
        let cheapest = match (self.cheapest_rejected.take(), search.take_cheapest_rejected()) {
            (Some(one), Some(other)) => Some(Quote::cheaper_offer(Some(one), other)),
            (one, other) => one.or(other),
        };
        let age = self.routing.saturating_add(self.transfer);
        let Some((peer, error)) = self.last_error.take() else {
            if let Some((peer, why)) = search.take_unreachable() {
                return FetchError::Unreachable { peer, why };
            }
            return match search.last_rejection() {
                Some(rejection) => FetchError::Refused {
                    why: rejection.to_string(),
                    quote: Quote::from_offer(self.shared, cheapest, age).await,
                },
                None if let Some(peer) = search.too_old() => FetchError::TooOld { peer },
                None if search.queried_peers() == 0 => match search.isolation_reason().await {
                    Ok(isolation) => FetchError::Isolated(isolation),
                    Err(stopped) => stopped,
                },
                None => FetchError::NotFound { asked: search.queried_peers() },
            };
        };
        match error {
            DealError::Peer(fault) => convert_deal_error(peer, fault),
            DealError::TooExpensive { .. } | DealError::Fee { .. } => FetchError::Refused {
                why: error.to_string(),
                quote: Quote::from_offer(self.shared, cheapest, age).await,
            },
            DealError::OutdatedRecords { .. } | DealError::TooLarge { .. } => {
                FetchError::Refused { why: error.to_string(), quote: None }
            }
            DealError::Forwarding { .. } => FetchError::Forwarding { why: error.to_string() },
            DealError::Unreachable(why) => FetchError::Unreachable { peer, why },
            DealError::Store(error) => FetchError::Store(error),
            DealError::Payments(error) => FetchError::Payments(error),
            DealError::Stopped => FetchError::Stopped,
        }
    }
}

/// Converts an error that the peer has caused in a deal to that of the retrieval.
fn convert_deal_error(peer: PeerId, fault: TransferError) -> FetchError {
    match fault {
        TransferError::Refused { code: RefusalCode::NotHere | RefusalCode::Internal, .. }
        | TransferError::Closed
        | TransferError::Cancelled { .. }
        | TransferError::Silence { .. } => FetchError::Broken { peer, fault: Box::new(fault) },
        TransferError::Refused { why, .. } => FetchError::Refused { why: why.to_string(), quote: None },
        TransferError::Budget { .. } | TransferError::Price => {
            FetchError::Refused { why: fault.to_string(), quote: None }
        }
        _ => FetchError::BadData { peer, fault: Box::new(fault) },
    }
}
