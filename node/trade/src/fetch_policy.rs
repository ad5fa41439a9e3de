//! The conditions under which the gateway fetches content from peers, and the conversion of fetch errors for HTTP.

use std::time::Duration;

use pop_config::{Config, FetchChoice};
use pop_exchange::offer::OfferStrategy;
use pop_gateway::{ContentOffer, RetrievalError};
use pop_retrieval::FetchRequest;
use pop_task::error_chain;
use pop_units::{AttoFil, PricePerByte};
use pop_wire::cluster::RetrievalTerms;

use crate::{FetchError, PaymentError, Quote};

/// The time between the end of the search for offers and the timeout of the request, so that the response can still
/// report what was tried.
const REPORT_MARGIN: Duration = Duration::from_secs(1);

/// The rules for content that the gateway retrieves for HTTP requests: from where, and for how much money and time.
#[derive(Clone, Debug)]
pub struct FetchPolicy {
    choice: FetchChoice,
    pub(super) max_price: PricePerByte,
    /// The spending limit for one retrieval.
    pub(super) max_spend: AttoFil,
    pub(super) strategy: OfferStrategy,
    /// The time limit of the search for offers.
    pub(super) timeout: Duration,
}

impl FetchPolicy {
    /// Creates the policy from the configuration.
    pub fn from_config(config: &Config) -> Self {
        let timeout = config.gateway_timeout.as_duration();
        let (max_price, max_spend, strategy) = match config.gateway_fetch {
            FetchChoice::Off | FetchChoice::Upstream | FetchChoice::Free => {
                (PricePerByte::FREE, AttoFil::ZERO, OfferStrategy::First)
            }
            FetchChoice::Paid => (config.max_price, config.gateway_fetch_spend, OfferStrategy::Cheapest),
        };
        let timeout = timeout.saturating_sub(REPORT_MARGIN.min(timeout / 10));
        Self { choice: config.gateway_fetch, max_price, max_spend, strategy, timeout }
    }

    /// Creates the policy for content that another member of the cluster needs.
    pub(super) fn for_member(terms: &RetrievalTerms) -> Self {
        let (choice, strategy) = match (terms.from_peers, terms.max_price.is_free()) {
            (false, _) => (FetchChoice::Upstream, OfferStrategy::First),
            (true, true) => (FetchChoice::Free, OfferStrategy::First),
            (true, false) => (FetchChoice::Paid, OfferStrategy::Cheapest),
        };
        let RetrievalTerms { max_price, max_spend, timeout_s, .. } = *terms;
        Self { choice, max_price, max_spend, strategy, timeout: Duration::from_secs(timeout_s.into()) }
    }

    /// Returns the terms on which another member of the cluster may fetch content for this node.
    pub(super) fn terms_for_member(&self, request: &FetchRequest) -> RetrievalTerms {
        RetrievalTerms { from_peers: self.allows_peers(), ..request.terms_for_member() }
    }

    /// Returns whether the gateway may retrieve missing content at all.
    pub(super) fn allows_fetching(&self) -> bool {
        self.choice != FetchChoice::Off
    }

    /// Returns whether the gateway may fetch content from peers.
    pub(super) fn allows_peers(&self) -> bool {
        matches!(self.choice, FetchChoice::Free | FetchChoice::Paid)
    }
}

/// Converts the error of a failed fetch to the error that the waiting HTTP requests receive.
pub(super) fn retrieval_error(error: FetchError, timeout: Duration) -> RetrievalError {
    let why = error_chain(&error);
    match error {
        FetchError::Isolated(_) => RetrievalError::TimedOut {
            tried: format!("this node found no peer to ask within {}", format_seconds(timeout)),
        },
        FetchError::NotFound { asked } => RetrievalError::NotFound { tried: asked_peers_text(asked) },
        FetchError::NoPath(_) => RetrievalError::PathNotFound { why },
        FetchError::TimedOut(tried) => RetrievalError::TimedOut { tried },
        FetchError::Refused { quote: Some(quote), .. } => {
            RetrievalError::PaymentRequired(Box::new(to_content_offer(*quote)))
        }
        FetchError::Payments(PaymentError::CannotPay { .. }) => {
            RetrievalError::Rejected { why: "this node's wallet does not cover the price".to_owned() }
        }
        FetchError::Refused { quote: None, .. }
        | FetchError::BadData { .. }
        | FetchError::Broken { .. }
        | FetchError::Unreachable { .. }
        | FetchError::TooOld { .. }
        | FetchError::Forwarding { .. }
        | FetchError::Payments(_) => RetrievalError::Rejected { why },
        FetchError::Store(_) => RetrievalError::StoreFull { why },
        FetchError::Stopped => RetrievalError::Stopped,
    }
}

/// Converts the price for which content is available to the gateway's type.
fn to_content_offer(quote: Quote) -> ContentOffer {
    ContentOffer {
        root: quote.root,
        size: quote.size,
        price: quote.price,
        cost: quote.cost,
        providers: quote.providers.iter().map(ToString::to_string).collect(),
        payee: quote.payee.map(|payee| payee.to_string()),
        chain: Some(quote.chain),
        expires: Some(quote.expiry),
    }
}

/// Returns `1 peer was asked` or `N peers were asked`.
fn asked_peers_text(peers: usize) -> String {
    if peers == 1 { "1 peer was asked".to_owned() } else { format!("{peers} peers were asked") }
}

/// Formats a duration in seconds.
fn format_seconds(time: Duration) -> String {
    format!("{} s", time.as_secs_f32())
}
