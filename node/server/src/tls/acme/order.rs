//! A certificate order up to its finalization, with its challenges.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationState, AuthorizationStatus, CertificateIdentifier, ChallengeType, Identifier,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use pop_http::server::TlsError;
use pop_os::text::error_chain;
use tracing::warn;

use super::cache::AcmeCache;
use super::challenges::{Answers, Challenges};
use super::config::AcmeConfig;
use super::renewal_time::Backoff;

/// The policy for polling the validation of challenges. The first visitor waits for it. The delay doubles after each poll.
const POLL_POLICY: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(25)).timeout(Duration::from_secs(120));
/// The profile that Let's Encrypt requires for IP addresses.
const ADDRESS_PROFILE: &str = "shortlived";
const DNS_PORT: u16 = 53;

/// An error from ordering a certificate with ACME.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("request to the authority failed")]
    Request(#[from] instant_acme::Error),
    #[error("validation of {domain} failed on port {port}: {reason}")]
    Validation { domain: String, port: u16, reason: String, has_alternative: bool, is_unreachable: bool },
    #[error("validation of {domain} failed because of its DNS records: {reason}")]
    Records { domain: String, reason: String },
    #[error("the authorization for {domain} is {}", status_name(.status))]
    Authorization { domain: String, status: AuthorizationStatus },
    #[error("the authority offers no challenge for {domain} that this node can answer")]
    NoChallenge { domain: String },
    #[error("{0}")]
    NameServers(String),
    #[error("the authority has no profile {name:?}; it has {offered:?}: change acme_profile")]
    Profile { name: String, offered: Vec<String> },
    #[error("the authority requires an external account: set acme_eab_id and acme_eab_key_file")]
    ExternalAccount,
    #[error("the order is {}", status_name(.status))]
    Status { status: OrderStatus },
    #[error("the authority has not issued the certificate yet")]
    Processing { pause: Duration },
    #[error("cannot create a key or a certificate request")]
    Key(#[from] rcgen::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot set up TLS to the authority")]
    Setup(#[from] std::io::Error),
    #[error("cannot serialize the account")]
    Credentials(#[from] serde_json::Error),
}

impl OrderError {
    /// Returns whether the authority wants no further request now.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self, Self::Request(error) if is_busy(error))
    }

    /// Returns whether the authority has named a limit on one of these names, on their domain, or on this set of them. Other
    /// names are then not affected. Each name of that domain learns of the limit by an order of its own, which costs nothing.
    pub(super) fn is_limit_on(&self, names: &[String]) -> bool {
        let Self::Request(error @ instant_acme::Error::Api(problem)) = self else { return false };
        let detail = problem.detail.as_deref().unwrap_or_default();
        let is_own =
            |quoted: &str| names.iter().any(|name| format!(".{name}").ends_with(&format!(".{quoted}")));
        has_type(error, "rateLimited") && (detail.contains("exact set") || detail.split('"').any(is_own))
    }

    /// Returns the message with its causes, and what a failed validation needs.
    pub(super) fn reason(&self) -> String {
        let hint = if matches!(self, Self::Validation { port: DNS_PORT, .. }) {
            "; each NS record must name a member that is connected to this node and lets port 53 in; delete those of removed members"
        } else if matches!(self, Self::Validation { .. }) {
            "; port 443 or 80 of the name must lead to this node. Nodes that share a name need a cluster, or one folder as acme_storage"
        } else {
            ""
        };
        error_chain(self) + hint
    }
}

/// Returns the name of an ACME status as written in RFC 8555.
fn status_name(status: &impl fmt::Debug) -> String {
    format!("{status:?}").to_ascii_lowercase()
}

/// Returns a validated order for a certificate, which `replaces` an earlier one. `prefers_http` selects
/// the challenge if the authority offers both. If the future is dropped, the order is not cancelled, but expires at the certificate authority.
pub(super) async fn validated_order(
    config: &AcmeConfig,
    account: &Account,
    challenges: &Challenges,
    replaces: Option<CertificateIdentifier<'static>>,
    prefers_http: bool,
) -> Result<Order, OrderError> {
    let mut order = create_order(config, account, replaces).await?;
    complete_challenges(&mut order, &config.domains, challenges, prefers_http).await?;
    Ok(order)
}

/// Creates an order for the configured names and profile.
async fn create_order(
    config: &AcmeConfig,
    account: &Account,
    replaces: Option<CertificateIdentifier<'static>>,
) -> Result<Order, OrderError> {
    let identifier =
        |name: &String| name.parse::<IpAddr>().map_or_else(|_| Identifier::Dns(name.clone()), Identifier::Ip);
    let names: Vec<Identifier> = config.domains.iter().map(identifier).collect();
    let mut offered: Vec<String> = account.profiles().map(|profile| profile.name.to_owned()).collect();
    offered.sort();
    let is_offered = |name: &str| offered.iter().any(|offered| offered == name);
    let has_address = names.iter().any(|name| matches!(name, Identifier::Ip(_)));
    let profile = match config.options.profile.as_deref() {
        Some(name) if !is_offered(name) => {
            return Err(OrderError::Profile { name: name.to_owned(), offered });
        }
        None if has_address && is_offered(ADDRESS_PROFILE) => Some(ADDRESS_PROFILE),
        profile => profile,
    };
    let new = || profile.map_or_else(|| NewOrder::new(&names), |name| NewOrder::new(&names).profile(name));
    if let Some(replaced) = replaces {
        // The authority may not support replacements, or not accept this one: another account can have ordered the
        // certificate, or an interrupted order has replaced it.
        match account.new_order(&new().replaces(replaced)).await {
            Err(error) if !is_busy(&error) => {}
            order => return Ok(order?),
        }
    }
    Ok(account.new_order(&new()).await?)
}

/// Returns the types of the offered challenges that the gateway can answer, the preferred one first.
fn usable_challenges(authorization: &AuthorizationState, prefers_http: bool) -> Vec<ChallengeType> {
    let mut types = vec![ChallengeType::TlsAlpn01, ChallengeType::Http01];
    types.rotate_left(prefers_http.into());
    if authorization.wildcard {
        types = vec![ChallengeType::Dns01];
    }
    types.retain(|kind| authorization.challenges.iter().any(|offered| offered.r#type == *kind));
    types
}

/// Completes the challenges for all names that the authority has not validated yet.
async fn complete_challenges(
    order: &mut Order,
    names: &[String],
    challenges: &Challenges,
    prefers_http: bool,
) -> Result<(), OrderError> {
    let mut answers = Answers::default();
    let mut is_pending = false;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let domain = authorization.identifier().to_string().to_ascii_lowercase();
        match authorization.status {
            AuthorizationStatus::Valid => continue,
            AuthorizationStatus::Pending => {}
            status => return Err(OrderError::Authorization { domain, status }),
        }
        let kind = usable_challenges(&authorization, prefers_http).into_iter().next();
        let Some(kind) = kind else { return Err(OrderError::NoChallenge { domain }) };
        let Some(challenge) = authorization.challenge(kind) else { continue };
        let answer = challenge.key_authorization();
        is_pending = true;
        if challenge.r#type == ChallengeType::Dns01 {
            challenges
                .sharing
                .open_dns_challenge(answer.dns_value())
                .await
                .map_err(OrderError::NameServers)?;
        } else if challenge.r#type == ChallengeType::Http01 {
            answers.tokens.insert(challenge.token.clone(), answer.as_str().to_owned());
        } else {
            let digest = answer.digest().as_ref().try_into().expect("a SHA-256 digest has 32 bytes");
            answers.digests.insert(domain, digest);
        }
    }
    if !is_pending {
        return Ok(());
    }
    challenges.sharing.open_challenges(names, answers.clone()).await;
    let (_guard, mut has_alternative) = (challenges.open(answers), false);
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let mut types = usable_challenges(&authorization, prefers_http).into_iter();
        if authorization.status == AuthorizationStatus::Pending
            && let Some(kind) = types.next()
            && let Some(mut challenge) = authorization.challenge(kind)
        {
            has_alternative |= types.next().is_some();
            challenge.set_ready().await?;
        }
    }
    let status = order.poll_ready(&POLL_POLICY).await;
    if matches!(status, Ok(OrderStatus::Ready | OrderStatus::Valid)) {
        return Ok(());
    }
    // Only the challenges contain the reason for a failure.
    if let Some(error) = find_failed_challenge(order, has_alternative).await {
        return Err(error);
    }
    Err(status.map_or_else(OrderError::from, |status| OrderError::Status { status }))
}

/// Returns the error of the first challenge that the authority has rejected.
async fn find_failed_challenge(order: &mut Order, has_alternative: bool) -> Option<OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.ok()?;
        let domain = authorization.identifier().to_string();
        let state = authorization.refresh().await.ok()?;
        for challenge in &state.challenges {
            let Some(problem) = &challenge.error else { continue };
            let port = match challenge.r#type {
                ChallengeType::Http01 => 80,
                ChallengeType::Dns01 => DNS_PORT,
                _ => 443,
            };
            let reason = problem.detail.clone().unwrap_or_else(|| problem.to_string());
            // Pebble reports this with the type `unauthorized`.
            let is_unreachable = is_problem(problem, "connection") || reason.starts_with("Failed to connect");
            // The other challenge would fail alike, and the ports are not the cause.
            if ["caa", "dns"].iter().any(|name| is_problem(problem, name)) && port != DNS_PORT {
                return Some(OrderError::Records { domain, reason });
            }
            return Some(OrderError::Validation { domain, port, reason, has_alternative, is_unreachable });
        }
    }
    None
}

/// Removes the stored account if an error says that the authority does not know it, so that the next order creates one.
/// Returns whether it was removed.
pub(super) fn forget_unknown_account(error: &OrderError, cache: &AcmeCache) -> bool {
    let report = |error: &TlsError| {
        warn!(error = error_chain(error), "cannot remove an account that the authority does not know");
    };
    matches!(error, OrderError::Request(error) if has_type(error, "accountDoesNotExist"))
        && cache.remove_account().inspect_err(report).is_ok()
}

/// Returns whether the authority wants no further request now.
fn is_busy(error: &instant_acme::Error) -> bool {
    has_type(error, "rateLimited")
        || matches!(error, instant_acme::Error::Api(problem) if matches!(problem.status, Some(429 | 503)))
}

pub(super) fn store_backoff(cache: &AcmeCache, backoff: &Backoff) {
    let json = serde_json::to_vec(backoff).unwrap_or_default();
    if let Err(error) = cache.store_backoff(&json) {
        warn!(error = error_chain(&error), "cannot record the order; a restart would repeat it at once");
    }
}

/// Returns whether an error is a problem of this type (RFC 8555, section 6.7).
pub(super) fn has_type(error: &instant_acme::Error, name: &str) -> bool {
    matches!(error, instant_acme::Error::Api(problem) if is_problem(problem, name))
}

fn is_problem(problem: &instant_acme::Problem, name: &str) -> bool {
    problem.r#type.as_deref().and_then(|name| name.strip_prefix("urn:ietf:params:acme:error:")) == Some(name)
}
