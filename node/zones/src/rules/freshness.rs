//! Which responses are stored (§3), and when they are reused (§4.2, RFC 5861).
//!
//! No header of a response proves that it is public: frameworks and servers write `public` without knowing of the login in
//! front of them. So the response to a credential is stored only for requests with that credential, if `Vary` names it.
//!
//! Summaries keep the result. A change that stores less, or for a shorter time, needs a new `summary::VERSION`.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderName, StatusCode, header};
use pop_server::{RareField, RequestFacts};
use serde::{Deserialize, Serialize};

use super::directives::{Directives, seconds};
use super::terms::{Terms, is_asset, is_live};
use super::{credentials, fields, vary};

/// The limit of a lifetime that is estimated from `Last-Modified`.
const MAX_HEURISTIC: Duration = Duration::from_secs(24 * 3600);
/// How far the arrival of a response may lie in the future. Beyond it, the clock was set back, and the age is unknown.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(2);
/// The statuses that may be stored without an explicit lifetime (RFC 9110 §15.1).
const HEURISTIC_STATUSES: [u16; 11] = [200, 203, 204, 300, 301, 308, 404, 405, 410, 414, 501];
/// The statuses that answer a condition or a range of one request.
const REQUEST_STATUSES: [u16; 4] = [206, 304, 412, 416];

/// The properties of a request that the rules depend on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestTraits {
    has_authorization: bool,
    pub(crate) has_cookie: bool,
    /// Whether it has one of these, or another header that may identify the client.
    pub(crate) has_credential: bool,
    /// Whether `Vary` names all of them. See [`Self::varying_by`].
    is_covered: bool,
    /// Whether `stale-while-revalidate` and `stale-if-error` apply in spite of `s-maxage`.
    pub(crate) is_stale_with_s_maxage: bool,
    no_store: bool,
    /// The age from which the client wants a validation.
    max_age: Option<Duration>,
}

/// The times of one exchange with the origin, by this node's clock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ExchangeTimes {
    pub(crate) requested: SystemTime,
    pub(crate) received: SystemTime,
}

/// The reason why a response is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the response has `no-store`")]
    NoStore,
    #[error("the response has `private`")]
    Private,
    #[error("the response has `Set-Cookie`")]
    SetCookie,
    #[error("the response has `Vary: *`, which is also added to a head that had to be repaired")]
    VaryStar,
    #[error(
        "the request had `Authorization`, and the response lacks `public`, `s-maxage` and `must-revalidate`"
    )]
    Authorization,
    #[error(
        "the request had `Cookie`, and the origin has not marked the response as fresh for all clients, as with `public, max-age=600`"
    )]
    Cookie,
    #[error(
        "the origin has not marked the response as fresh for all clients, and the request may have had a credential"
    )]
    Credential,
    #[error(
        "the zone is an application, and the response lacks `public`, `s-maxage` and `CDN-Cache-Control`"
    )]
    NotPublic,
    #[error("the origin has given the response to a request with a credential, but to none without")]
    Unconfirmed,
    #[error("the request had `no-store`")]
    Request,
    #[error("the response has the status {0}, and no lifetime that applies to it")]
    Status(u16),
    #[error("the response has the status 206, and the request had no `Range`")]
    UnrequestedPart,
    #[error("the body has no length and no chunks, and no `close_notify` of TLS has confirmed its end")]
    UnconfirmedEnd,
    #[error("the response has no lifetime, and neither `ETag` nor `Last-Modified`")]
    NoLifetime,
    #[error("the body is too large for the space in the store")]
    TooLarge,
    #[error("the store or its disk is full")]
    NoSpace,
    #[error("the last request for it has timed out")]
    TimedOut,
    #[error("the same bytes are denied, private, or were removed with `pop rm`")]
    Withheld,
}

/// What the origin and the zone have said about storing a response.
pub(crate) struct StatedRules {
    directives: Directives,
    /// Whether the directives are those of `CDN-Cache-Control`.
    is_targeted: bool,
    terms: Terms,
}

/// What a stored response permits over time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freshness {
    pub(crate) times: ExchangeTimes,
    pub(crate) lifetime: Duration,
    /// Whether the lifetime is a guess, because neither the origin nor a rule states one.
    pub(crate) is_heuristic: bool,
    /// Whether it also answers requests with credentials that `Vary` does not name. An error, a redirect or a page without a
    /// mark may be what only strangers get.
    pub(crate) is_for_users: bool,
    pub(crate) initial_age: Duration,
    /// How long after the lifetime it is served during a revalidation.
    while_revalidating: Duration,
    /// The same for an origin that answers with an error.
    if_error: Duration,
    /// The same for an origin that does not answer.
    if_unreachable: Duration,
    /// Whether it applies to requests with `Authorization`.
    pub(crate) is_public: bool,
    /// Whether the origin has stated its lifetime and its variants, and it was fresh on arrival.
    pub(crate) is_explicit: bool,
    /// Whether these times count only with [`RequestTraits::is_stale_with_s_maxage`].
    has_s_maxage: bool,
    /// See [`Terms::outlasts_outages`].
    pub(crate) outlasts_outages: bool,
    /// Whether a rule of the zone allows stale responses, which then also replace 429.
    has_stale_rule: bool,
}

/// How a stored response can answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reuse {
    Fresh,
    /// It is served, and revalidated in the background.
    WhileRevalidating,
    /// It is stale, and must be validated first.
    Stale,
    /// The client wants it validated first.
    Demanded,
}

impl RequestTraits {
    /// Reads a request. The caller has removed the `Cache-Control` of clients that are not trusted.
    pub(crate) fn of(headers: &HeaderMap, facts: RequestFacts) -> Self {
        let directives = if facts.may_have(RareField::Delivery) {
            Directives::parse(headers)
        } else {
            Directives::default()
        };
        Self {
            has_authorization: facts.may_have(RareField::Authorization)
                && headers.contains_key(header::AUTHORIZATION),
            has_cookie: headers.contains_key(header::COOKIE),
            has_credential: credentials::find(headers).is_some(),
            is_covered: false,
            is_stale_with_s_maxage: false,
            no_store: directives.no_store,
            max_age: if directives.no_cache { Some(Duration::ZERO) } else { directives.max_age },
        }
    }

    /// Returns the traits of a request with these headers for a response that varies by `names`.
    pub(crate) fn varying_by(self, names: &[HeaderName], headers: &HeaderMap) -> Self {
        Self {
            is_covered: self.has_credential && credentials::uncovered(headers, names).next().is_none(),
            ..self
        }
    }

    /// Returns the traits for a response that a member has stored, and so has found to be for all clients.
    pub(crate) fn for_all_clients(self) -> Self {
        Self { is_stale_with_s_maxage: self.is_stale_with_s_maxage, ..Self::default() }
    }
}

impl StatedRules {
    /// Reads a response, or fails if it forbids storing, whatever its request was. Nearly every call of an application does.
    pub(crate) fn of(status: StatusCode, headers: &HeaderMap) -> Result<Self, Refusal> {
        let targeted = Directives::parse_targeted(headers);
        let directives = targeted.unwrap_or_else(|| Directives::parse(headers));
        let directives = directives.with_restrictions(headers, header::CDN_CACHE_CONTROL);
        let terms = Terms::of(headers).for_response(status, headers);
        if directives.no_store && !directives.must_understand && !terms.shares_private {
            return Err(Refusal::NoStore);
        } else if directives.private && !terms.shares_private {
            return Err(Refusal::Private);
        }
        Ok(Self { directives, is_targeted: targeted.is_some(), terms })
    }
}

impl Freshness {
    /// Decides whether the response to a `GET` is stored. For a part of a file, `status` is that of the whole.
    pub(crate) fn admit(
        request: RequestTraits,
        status: StatusCode,
        headers: &HeaderMap,
        times: ExchangeTimes,
    ) -> Result<Self, Refusal> {
        let StatedRules { directives, is_targeted, terms } = StatedRules::of(status, headers)?;
        let date = fields::date(headers, header::DATE).unwrap_or(times.received);
        let has_expires = !is_targeted && headers.contains_key(header::EXPIRES);
        let expires =
            has_expires.then(|| between(date, fields::date(headers, header::EXPIRES).unwrap_or(date)));
        let explicit = directives.s_maxage.or(directives.max_age).or(expires);
        let modified = fields::date(headers, header::LAST_MODIFIED);
        let is_strict = directives.must_revalidate || directives.s_maxage.is_some();
        let may_be_stale =
            !(directives.must_revalidate || directives.no_cache || directives.proxy_revalidate);
        let window = |window: Option<Duration>| window.filter(|_| may_be_stale).unwrap_or_default();
        let stated = if directives.no_cache { Some(Duration::ZERO) } else { explicit };
        let given = terms.force_ttl.or(stated).or(terms.ttl);
        let lifetime = given.unwrap_or_else(|| heuristic_lifetime(headers, modified, date));
        let stale_if_error =
            directives.stale_if_error.or(terms.stale_if_error.filter(|_| !lifetime.is_zero()));
        // Without a lifetime, only a validation shows that a response is meant for the next client too.
        let unasked = (!lifetime.is_zero() && !is_strict).then_some(Duration::MAX);
        let initial_age = initial_age(headers, date, times);
        let is_marked = directives.public || is_targeted || directives.s_maxage.is_some();
        let is_meant_for_all = is_marked || terms.ttl.or(terms.force_ttl).is_some();
        let freshness = Self {
            is_explicit: stated.is_some_and(|stated| initial_age < stated)
                && terms.force_ttl.is_none()
                && !terms.has_own_vary,
            times,
            lifetime,
            is_heuristic: given.is_none(),
            is_for_users: status.is_success()
                && (is_meant_for_all || is_asset(headers))
                && !terms.differs_for_users,
            initial_age,
            while_revalidating: window(directives.stale_while_revalidate),
            if_error: window(stale_if_error),
            if_unreachable: window(directives.stale_if_error.or(unasked).or(stale_if_error)),
            is_public: is_strict || directives.public,
            outlasts_outages: terms.outlasts_outages,
            has_stale_rule: terms.stale_if_error.is_some(),
            has_s_maxage: directives.s_maxage.is_some(),
        };
        let code = status.as_u16();
        let is_unknown = directives.must_understand && status.canonical_reason().is_none();
        let has_lifetime = explicit.is_some() || directives.public || HEURISTIC_STATUSES.contains(&code);
        let has_validator = modified.is_some() || headers.contains_key(header::ETAG);
        let is_useless = (!has_validator || is_live(headers))
            && freshness.is_always_validated(request)
            && freshness.window(freshness.if_error, request).is_zero();
        let refusals = [
            (headers.contains_key(header::SET_COOKIE), Refusal::SetCookie),
            (vary::names(headers).any(|name| name == "*"), Refusal::VaryStar),
            (is_unknown || !has_lifetime || REQUEST_STATUSES.contains(&code), Refusal::Status(code)),
            (terms.is_app && !is_meant_for_all, Refusal::NotPublic),
            (is_useless, Refusal::NoLifetime),
            (request.no_store, Refusal::Request),
        ];
        let refusal = refusals.into_iter().find(|(applies, _)| *applies).map(|(_, refusal)| refusal);
        refusal.or_else(|| freshness.refuse_credential(request)).map_or(Ok(freshness), Err)
    }

    /// Returns why the credentials of its request keep a response from being stored.
    fn refuse_credential(&self, request: RequestTraits) -> Option<Refusal> {
        let could_be_hit = || {
            self.is_for_users && self.reuse(request.for_all_clients(), self.times.received) != Reuse::Stale
        };
        if request.has_authorization && !self.is_public {
            Some(Refusal::Authorization)
        } else if !request.has_credential || (request.is_covered && self.is_explicit) {
            None
        } else if !request.is_covered && could_be_hit() {
            Some(Refusal::Unconfirmed)
        } else if request.has_cookie {
            Some(Refusal::Cookie)
        } else {
            Some(Refusal::Credential)
        }
    }

    /// Returns the same terms for a response that was validated at `now`.
    pub(crate) fn renewed(self, now: SystemTime) -> Self {
        Self { times: ExchangeTimes { requested: now, received: now }, initial_age: Duration::ZERO, ..self }
    }

    /// Returns whether the lifetime is guessed in spite of `Pragma: no-cache`, which has no defined meaning in a response (§5.4).
    pub(crate) fn ignores_pragma(&self, headers: &HeaderMap) -> bool {
        self.is_heuristic
            && !self.lifetime.is_zero()
            && Directives::default().with_restrictions(headers, header::PRAGMA).no_cache
    }

    /// Returns whether the response may be used for a request at all (§3.5).
    pub(crate) fn applies_to(&self, request: RequestTraits) -> bool {
        (self.is_for_users || !request.has_credential || request.is_covered)
            && (self.is_public || !request.has_authorization)
    }

    /// Returns whether every request needs its own validation.
    pub(crate) fn is_always_validated(&self, request: RequestTraits) -> bool {
        self.lifetime.is_zero() && self.window(self.while_revalidating, request).is_zero()
    }

    /// Returns whether `s-maxage` cancels a `stale-while-revalidate` or `stale-if-error` of the response.
    pub(crate) fn has_cancelled_window(&self, request: RequestTraits) -> bool {
        let longest = self.while_revalidating.max(self.if_error);
        self.window(longest, request) != longest
    }

    /// Returns the current age (§4.2.3).
    pub(crate) fn age(&self, now: SystemTime) -> Duration {
        self.initial_age.saturating_add(between(self.times.received, now))
    }

    /// Decides how the response can answer a request.
    pub(crate) fn reuse(&self, request: RequestTraits, now: SystemTime) -> Reuse {
        if request.max_age.is_some_and(|limit| self.age(now) >= limit) {
            Reuse::Demanded
        } else if self.times.received > now + CLOCK_TOLERANCE {
            Reuse::Stale
        } else if self.is_within(Duration::ZERO, now) {
            Reuse::Fresh
        } else if self.is_within(self.window(self.while_revalidating, request), now) {
            Reuse::WhileRevalidating
        } else {
            Reuse::Stale
        }
    }

    /// Returns whether the response is served in place of one with `status`, or of none at all (§4.2.4).
    pub(crate) fn replaces(
        &self,
        request: RequestTraits,
        status: Option<StatusCode>,
        now: SystemTime,
    ) -> bool {
        match status.map(|status| status.as_u16()) {
            None => self.is_within(self.window(self.if_unreachable, request), now),
            Some(500 | 502..=504) => self.is_within(self.window(self.if_error, request), now),
            Some(429) if self.has_stale_rule => self.is_within(self.window(self.if_error, request), now),
            Some(429 | 500..) => self.outlasts_outages,
            Some(_) => false,
        }
    }

    /// Returns a time after the lifetime, or zero if `s-maxage` forbids stale responses (§5.2.2.10).
    fn window(&self, window: Duration, request: RequestTraits) -> Duration {
        if self.has_s_maxage && !request.is_stale_with_s_maxage { Duration::ZERO } else { window }
    }

    fn is_within(&self, window: Duration, now: SystemTime) -> bool {
        self.age(now) < self.lifetime.saturating_add(window)
    }
}

/// Estimates a lifetime (§4.2.2), unless the response shows that it is not meant to be reused.
fn heuristic_lifetime(headers: &HeaderMap, modified: Option<SystemTime>, date: SystemTime) -> Duration {
    if is_live(headers) {
        return Duration::ZERO;
    }
    (between(modified.unwrap_or(date), date) / 10).min(MAX_HEURISTIC)
}

/// Returns the age of a response when it arrived. `Date` has no fractions, so those of the difference do not count.
fn initial_age(headers: &HeaderMap, date: SystemTime, times: ExchangeTimes) -> Duration {
    let stated = seconds(fields::items(headers, header::AGE).next().and_then(fields::number).unwrap_or(0));
    let apparent = seconds(between(date, times.received).as_secs());
    apparent.max(stated.saturating_add(between(times.requested, times.received)))
}

/// Returns the time from `start` to `end`, or zero if it is negative.
fn between(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}
