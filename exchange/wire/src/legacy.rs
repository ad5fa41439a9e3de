//! The messages of the first release, where they differ from those that have the same protocol IDs now.
//!
//! An offer has `expiry` instead of `life_s` and `made`, `Open` has `skip` and `channel` instead of `held` and `payer`, and
//! `Accept` has no vouchers. Only free deals are translated, as such a client cannot prove that it owns a channel.

use libp2p_identity::{Keypair, PeerId};
use pop_dag::{Cid, Scope};
use pop_keys::Address;
use pop_units::{ByteCount, PricePerByte};
use serde::{Deserialize, Serialize};

use crate::offer::{Offer, SignedOffer};
use crate::transfer::{DealRequest, Grant};
use crate::{DISPATCH, DealId, OFFER, PullToken, RequestId, SUMMARY, SignatureError, TRANSFER, signature};

/// The prefix of the signed bytes of an offer. The fields differ, so a signature is valid for only one form.
const DOMAIN: &[u8] = b"/pop/offer/1.0.0 signature\n";

/// Returns whether a peer with this agent string and these protocols is a node of the first release. Its queries do not show
/// that, and later releases have the same agent string.
pub fn is_legacy_node(agent: &str, supports: impl Fn(&str) -> bool) -> bool {
    agent == "pop/0.1.0" && [TRANSFER, OFFER, DISPATCH].into_iter().all(&supports) && !supports(SUMMARY)
}

/// The message of the [`OFFER`] protocol that carries an offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LegacyOffer {
    offer: SignedTerms,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignedTerms {
    offer: Terms,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Terms {
    req_id: RequestId,
    root: Cid,
    scope: Scope,
    size: ByteCount,
    price: PricePerByte,
    interval: ByteCount,
    interval_max: ByteCount,
    payee: Option<Address>,
    chain: String,
    #[serde(with = "crate::id::peer")]
    provider: PeerId,
    /// The Unix time in seconds at which the offer expires.
    expiry: u64,
}

impl LegacyOffer {
    /// Signs `offer` without its price.
    ///
    /// A client that saw the price would deposit money before it learns that it cannot buy. So the provider must refuse the
    /// deal instead, unless its content is free.
    ///
    /// # Errors
    /// The key does not belong to the provider.
    pub fn sign_without_price(offer: Offer, key: &Keypair) -> Result<Self, SignatureError> {
        let Offer { req_id, root, scope, size, interval, interval_max, chain, provider, .. } = offer;
        let (price, payee) = (PricePerByte::FREE, None);
        let expiry = offer.made.saturating_add(offer.life_s.into());
        let offer = Terms {
            req_id,
            root,
            scope,
            size,
            price,
            interval,
            interval_max,
            payee,
            chain,
            provider,
            expiry,
        };
        let signature = signature::sign(DOMAIN, &offer, provider, key)?;
        Ok(Self { offer: SignedTerms { offer, signature } })
    }

    /// Returns the ID of the query that the offer answers.
    pub const fn query(&self) -> RequestId {
        self.offer.offer.req_id
    }
}

/// The first message of a deal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LegacyOpen {
    open: Opening,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Opening {
    deal: DealId,
    grant: LegacyGrant,
    root: Cid,
    scope: Scope,
    skip: u64,
    channel: Option<Address>,
    credit: ByteCount,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum LegacyGrant {
    Offer(Box<SignedTerms>),
    Token(PullToken),
}

impl LegacyOpen {
    /// Returns the number of blocks at the start of the traversal that the client has. It is also the sequence number of the
    /// first block that is sent.
    pub const fn skipped(&self) -> u64 {
        self.open.skip
    }

    /// Returns whether the provider may send the blocks without a payment: for a pull token, or for an offer without a
    /// price if its content really is free.
    pub fn is_free(&self, is_content_free: bool) -> bool {
        match &self.open.grant {
            LegacyGrant::Offer(signed) => is_content_free && signed.offer.price.is_free(),
            LegacyGrant::Token(_) => true,
        }
    }

    /// Converts the message to a request in the present form. `life_s` is the lifetime of the offers that `key` signs.
    ///
    /// # Errors
    /// The offer is invalid, or was not signed with `key`.
    pub fn into_request(self, life_s: u32, key: &Keypair) -> Result<DealRequest, SignatureError> {
        let Opening { deal, grant, root, scope, skip, credit, channel: _ } = self.open;
        let grant = match grant {
            LegacyGrant::Token(token) => Grant::Token(token),
            LegacyGrant::Offer(signed) => {
                signature::verify(DOMAIN, &signed.offer, signed.offer.provider, &signed.signature)?;
                let Terms {
                    req_id,
                    root,
                    scope,
                    size,
                    price,
                    interval,
                    interval_max,
                    payee,
                    chain,
                    provider,
                    expiry,
                } = signed.offer;
                let made = expiry.saturating_sub(life_s.into());
                let offer = Offer {
                    req_id,
                    root,
                    scope,
                    size,
                    price,
                    interval,
                    interval_max,
                    payee,
                    chain,
                    provider,
                    life_s,
                    made,
                };
                Grant::Offer(Box::new(SignedOffer::sign(offer, key)?))
            }
        };
        let held = [(true, skip)].into_iter().collect();
        Ok(DealRequest { deal, grant, root, scope, held, payer: None, credit })
    }
}

/// The message that accepts a deal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LegacyAccept {
    accept: Acceptance,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Acceptance {
    deal: DealId,
}

impl LegacyAccept {
    /// Returns the message that accepts `deal`.
    pub const fn new(deal: DealId) -> Self {
        Self { accept: Acceptance { deal } }
    }
}
