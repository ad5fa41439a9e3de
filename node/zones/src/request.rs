//! A request for a zone, with the headers that the origin gets.

mod as_sent;
mod forwarded;
pub(crate) mod head;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use http::request::Parts;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use pop_server::{
    AccessUser, FileSource, HandlerContext, PrivateName, RareField, RequestFacts, UpgradeOffer, Visitor,
    WebSocketRequest,
};

use self::as_sent::AsSent;
pub(crate) use self::forwarded::{ForwardedHost, is_replaced, reduced_encodings};
use self::forwarded::{describe_visitor, is_replaced_in_any_spelling, reduce_encodings, with_hyphens};
use self::head::Head;
use crate::access::challenge::CHALLENGE_COOKIE;
use crate::access::login::Login;
use crate::access::{REMOTE_USER, identify_client, login};
use crate::failure::Failure;
use crate::key::Key;
use crate::limits::burst_queue::BurstPermit;
use crate::limits::fair_limiter::FairPermit;
use crate::protection::{BudgetPermit, BudgetShare};
use crate::rules::fields::FORWARDED_HOST;
use crate::rules::freshness::RequestTraits;
use crate::rules::range::has_several_ranges;
use crate::rules::{credentials, fields, signature, validation, vary};
use crate::zone::policy::PathRule;
use crate::zone::{ActiveZone, Role};

/// The header between members. In a request it has the ID of the zone, and in a response how that was made.
pub(crate) const MEMBER_HEADER: HeaderName = HeaderName::from_static("pop-zone");
/// The text between the ID of the zone and that of a login.
pub(crate) const LOGIN_PARAMETER: &str = ";login=";
/// A further value of that header in a request: the member knows that the host is private, and has checked its visitor.
pub(crate) const PRIVATE_HOST: &str = "private";
/// Another one: the member leaves the forward auth for the request to the holder.
pub(crate) const AUTH_NEEDED: &str = "auth";
pub(crate) const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
pub(crate) const WEB_SOCKET: HeaderValue = HeaderValue::from_static("websocket");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// The headers that the cache evaluates itself.
pub(crate) const CONDITIONS: [HeaderName; 4] =
    [header::RANGE, header::IF_RANGE, header::IF_NONE_MATCH, header::IF_MODIFIED_SINCE];
/// The number of caches that a request may have passed.
const MAX_HOPS: usize = 16;

/// A request of a client or a member.
pub(crate) struct ZoneRequest {
    pub(crate) zone: Arc<ActiveZone>,
    pub(crate) rule: Arc<PathRule>,
    /// Whether the rule sends it past the cache, it asks for an upgrade, it is a read with a body, or it belongs to a login of
    /// its connection.
    pub(crate) is_bypass: bool,
    /// Whether it is a `GET` or `HEAD` whose body is forwarded.
    pub(crate) is_read_with_body: bool,
    /// Whether it is a change for a holder, and this node had nothing stored for its URL.
    pub(crate) is_uncached_change: bool,
    /// The member that has sent it as such a change.
    pub(crate) uncached_at: Option<u32>,
    pub(crate) login: Option<Login>,
    /// Whether its name has a protection that the zone lacks, as below a wildcard. Its body is then never published.
    pub(crate) has_private_name: bool,
    pub(crate) method: Method,
    /// See [`ActiveZone::alias`].
    pub(crate) alias: String,
    pub(crate) target: PathAndQuery,
    pub(crate) key: Key,
    pub(crate) is_https: bool,
    /// The headers for the origin, without `conditions`.
    pub(crate) headers: HeaderMap,
    /// The range and the conditions of the client.
    pub(crate) conditions: HeaderMap,
    pub(crate) as_sent: AsSent,
    /// The rare fields among its headers and conditions.
    pub(crate) facts: RequestFacts,
    pub(crate) traits: RequestTraits,
    /// The gateway's access to stored files; `None` for the request of a member.
    pub(crate) files: Option<Arc<dyn FileSource>>,
    /// Whether a mirror makes it for itself. It then has no `files` either.
    pub(crate) is_internal: bool,
    /// Whether it waits for a slow origin of a mirror, although a stale response is stored.
    pub(crate) awaits_origin: bool,
    /// The time after which the origin of a mirror must have been asked for an entry that can change.
    pub(crate) validated_after: Option<std::time::SystemTime>,
    /// The address of the client, which a member reports for its own.
    pub(crate) client: Option<IpAddr>,
    /// Its place in the zone's share, which counts while it waits for the origin or one of its fetches runs.
    pub(crate) permit: OnceLock<Arc<FairPermit>>,
    /// Its place in a burst of misses, which the body of its response keeps.
    pub(crate) burst_permit: OnceLock<Arc<BurstPermit>>,
    /// The budget that it spends at the origin, if the zone is protected.
    pub(crate) budget: Option<BudgetShare>,
    /// Whether an origin of this node may have got any of it.
    pub(crate) was_sent: AtomicBool,
    /// The lines of `Set-Cookie` from forward auth, if it has failed after that. The visitor needs a renewed session anyway.
    pub(crate) auth_cookies: OnceLock<Vec<HeaderValue>>,
}

impl ZoneRequest {
    /// Prepares the request of a client. `node` is this node's name in `CDN-Loop`.
    pub(crate) fn from_client(
        zone: Arc<ActiveZone>,
        mut head: Parts,
        has_body: bool,
        HandlerContext { visitor, files }: HandlerContext,
        node: &HeaderValue,
    ) -> Result<Self, Failure> {
        check_method(&zone, &head.method)?;
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        let has_body =
            has_body && head.headers.get(header::CONTENT_LENGTH).is_none_or(|length| length != "0");
        let facts = visitor.facts;
        let upgrade = upgrade_of(&zone, &head, has_body);
        let is_read_with_body = is_read && has_body && zone.behaviour.is_proxy && upgrade.is_none();
        let as_sent = as_sent(&zone, &head.headers, facts);
        let rule = Arc::clone(zone.rules.find(head.uri.path()));
        let budget =
            take_budget(&zone, &mut head, &visitor).filter(|_| !rule.config.unprotected && upgrade.is_none());
        let headers = &mut head.headers;
        fields::remove_hop_by_hop(headers, |name| match name {
            _ if zone.source.drops_header(name) => true,
            "content-length" => is_read && !is_read_with_body,
            "cache-control" | "pragma" => is_read && !visitor.is_trusted,
            _ => is_replaced_in_any_spelling(name) && (is_read || !name.contains("-method")),
        });
        if is_read {
            reduce_encodings(&zone, headers, head.uri.query());
        }
        // HTTP/2 has a line for each cookie.
        if facts.may_have(RareField::FurtherCookie)
            && headers.get_all(header::COOKIE).iter().nth(1).is_some()
            && let Ok(cookies) = HeaderValue::try_from(fields::joined(headers, header::COOKIE, b"; "))
        {
            headers.insert(header::COOKIE, cookies);
        }
        describe_visitor(&zone, &visitor, headers);
        if zone.behaviour.is_proxy {
            identify_client(&zone.guards.host, &mut head);
        }
        let login = Login::of_client(zone.id, &head, &visitor);
        let headers = &mut head.headers;
        let is_bypass = upgrade.is_some()
            || zone.needs_forward_auth(head.uri.path())
            || zone.is_contested
            || is_read_with_body
            || login.is_some()
            || needs_origin(&zone, headers, facts)
            || rule.bypasses(head.uri.path(), headers);
        if let Some(protocol) = upgrade {
            ask_for_upgrade(headers, protocol);
        } else if is_read && !is_bypass {
            if rule.config.ignore_cookies {
                headers.remove(header::COOKIE);
                if zone.guards.host.has_login() || head.extensions.get::<Arc<AccessUser>>().is_some() {
                    headers.remove(REMOTE_USER);
                }
            }
            if let Some(target) =
                head.uri.path_and_query().and_then(|target| rule.reduce_query(target.as_str()))
            {
                head.uri = target.parse().map_err(|_| Failure::Path)?;
            }
        }
        let request = Self::new(zone, rule, head, facts, node)?;
        let client = Some(visitor.client);
        Ok(Self {
            files: Some(files),
            budget,
            client,
            is_bypass,
            is_read_with_body,
            login,
            as_sent,
            ..request
        })
    }

    /// Prepares the request of a member, which has prepared the headers of its client.
    pub(crate) fn from_member(
        zone: Arc<ActiveZone>,
        mut head: Parts,
        node: &HeaderValue,
    ) -> Result<Self, Failure> {
        let facts = RequestFacts::of(&head.headers);
        let as_sent = as_sent(&zone, &head.headers, facts);
        // The member may be stolen, and the origin may serve other hosts too.
        if zone.source.as_mirror().is_some() {
            check_method(&zone, &head.method)?;
        } else if zone.is_for_cluster() {
            check_method(&zone, &head.method)?;
            let is_unwanted = |name: &str| match &*with_hyphens(name) {
                "x-forwarded-for" | "x-forwarded-host" | "x-forwarded-proto" => name.contains('_'),
                plain if plain != CDN_LOOP && zone.source.drops_header(name) => true,
                "content-length" => matches!(head.method, Method::GET | Method::HEAD),
                plain => is_replaced(plain) && !name.contains("-method"),
            };
            fields::remove_hop_by_hop(&mut head.headers, is_unwanted);
            let hosts: Vec<_> =
                head.headers.get_all(FORWARDED_HOST).iter().map(HeaderValue::as_bytes).collect();
            let host = if let [host] = hosts[..] { Authority::try_from(host).ok() } else { None };
            host.filter(|host| zone.has_host(host.host()) && !host.as_str().contains('@'))
                .ok_or(Failure::Path)?;
        }
        if zone.behaviour.is_proxy {
            // The member's request can be its client's own.
            head.headers.remove(header::TE);
            head.headers.remove(header::TRAILER);
            if matches!(head.method, Method::GET | Method::HEAD) {
                reduce_encodings(&zone, &mut head.headers, head.uri.query());
            }
        }
        let rule = Arc::clone(zone.rules.find(head.uri.path()));
        let login = head.extensions.remove::<Login>();
        let is_bypass = login.is_some()
            || rule.bypasses(head.uri.path(), &head.headers)
            || zone.needs_forward_auth(head.uri.path());
        let client = head.headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Self { client, is_bypass, login, as_sent, ..Self::new(zone, rule, head, facts, node)? })
    }

    /// Creates a request whose headers are prepared.
    pub(crate) fn new(
        zone: Arc<ActiveZone>,
        rule: Arc<PathRule>,
        head: Parts,
        facts: RequestFacts,
        node: &HeaderValue,
    ) -> Result<Self, Failure> {
        let Parts { method, uri, mut headers, extensions, .. } = head;
        if facts.may_have(RareField::Loop) && is_loop(&headers, node) {
            return Err(Failure::Loop);
        }
        headers.append(CDN_LOOP, node.clone());
        let mut conditions = HeaderMap::new();
        for name in CONDITIONS {
            if facts.may_have(RareField::Condition) && headers.contains_key(&name) {
                conditions.extend(headers.get_all(&name).iter().map(|line| (name.clone(), line.clone())));
                headers.remove(name);
            }
        }
        let target = uri.into_parts().path_and_query.ok_or(Failure::Path)?;
        let alias = alias_of(&zone, &headers).to_owned();
        Ok(Self {
            key: zone.key_with(&rule, &alias, target.as_str()),
            alias,
            is_https: headers.get(FORWARDED_PROTO).is_some_and(|scheme| scheme == "https"),
            facts,
            traits: RequestTraits::of(&headers, facts),
            budget: None,
            files: None,
            is_internal: false,
            awaits_origin: false,
            validated_after: None,
            client: None,
            as_sent: AsSent::default(),
            is_read_with_body: false,
            is_uncached_change: false,
            uncached_at: None,
            permit: OnceLock::new(),
            burst_permit: OnceLock::new(),
            was_sent: AtomicBool::new(false),
            auth_cookies: OnceLock::new(),
            is_bypass: false,
            login: None,
            has_private_name: extensions.get::<PrivateName>().is_some(),
            zone,
            rule,
            method,
            target,
            headers,
            conditions,
        })
    }

    /// Returns a `GET` for the same URL without preconditions, and without the credentials that are not in `vary`.
    pub(crate) fn anonymous(&self, vary: &[HeaderName]) -> Self {
        let mut headers = self.headers.clone();
        let preconditions = [header::IF_MATCH, header::IF_UNMODIFIED_SINCE];
        for name in credentials::uncovered(&self.headers, vary).chain(&preconditions) {
            headers.remove(name);
        }
        let mut traits = RequestTraits::of(&headers, self.facts);
        traits.is_stale_with_s_maxage = self.traits.is_stale_with_s_maxage;
        Self {
            zone: Arc::clone(&self.zone),
            rule: Arc::clone(&self.rule),
            login: None,
            method: Method::GET,
            alias: self.alias.clone(),
            target: self.target.clone(),
            headers,
            conditions: HeaderMap::new(),
            as_sent: AsSent::default(),
            traits,
            files: self.files.clone(),
            permit: self.permit.clone(),
            burst_permit: self.burst_permit.clone(),
            budget: None,
            was_sent: AtomicBool::new(false),
            auth_cookies: OnceLock::new(),
            ..*self
        }
    }

    /// Returns whether the cache can answer the request. Only the origin knows ranges of other units than bytes.
    pub(crate) fn uses_cache(&self) -> bool {
        let is_bytes = |range: &HeaderValue| {
            range.as_bytes().get(..6).is_some_and(|unit| unit.eq_ignore_ascii_case(b"bytes="))
        };
        matches!(self.method, Method::GET | Method::HEAD)
            && !self.is_bypass
            && self.conditions.get(header::RANGE).is_none_or(is_bytes)
    }

    /// Returns whether a response meets the request's `If-Match` or `If-Unmodified-Since`, if it has any. Only the origin
    /// can tell that one fails (§4.3.2).
    pub(crate) fn accepts(&self, response: impl FnOnce() -> HeaderMap) -> bool {
        let has_any = [header::IF_MATCH, header::IF_UNMODIFIED_SINCE]
            .iter()
            .any(|name| self.headers.contains_key(name));
        !has_any || validation::meets_preconditions(&self.headers, &response())
    }

    /// Returns whether the client has signed its headers, as S3 clients do. The origin would refuse any change of them.
    pub(crate) fn is_signed(&self) -> bool {
        let query = self.target.query();
        self.zone.behaviour.is_proxy
            && (query.is_some() || self.facts.may_have(RareField::Authorization))
            && signature::is_signed(&self.headers, query)
    }

    /// Returns whether the request goes past the cache or has a credential, so that it does not depend on the fate of others.
    pub(crate) fn is_personal(&self) -> bool {
        self.zone.behaviour.is_proxy && (self.traits.has_credential || !self.uses_cache())
    }

    /// Returns whether the origin may hold the response until an event, if none is stored for the URL.
    pub(crate) fn may_be_long_poll(&self) -> bool {
        self.zone.behaviour.expects_personal_pages
            && self.rule.config.ttl.is_none()
            && self.rule.config.force_ttl.is_none()
    }

    pub(crate) fn is_s3_request(&self) -> bool {
        signature::is_from_s3_client(&self.headers, self.target.query())
    }

    pub(crate) fn has_signed_range(&self) -> bool {
        self.conditions.contains_key(header::RANGE) && self.is_signed()
    }

    /// Returns whether the origin gets a body, even an empty one. Such a request is never repeated.
    pub(crate) fn sends_body(&self) -> bool {
        self.is_read_with_body || !matches!(self.method, Method::GET | Method::HEAD)
    }

    /// Returns the head for the origin or a member, with further headers.
    pub(crate) fn head(&self, method: Method, extra: &HeaderMap) -> Head<'_> {
        let mut head = Head::new(method, &self.headers);
        head.set_all(extra);
        head
    }

    /// Returns the head as the client has sent it.
    pub(crate) fn own_head(&self) -> Head<'_> {
        let mut head = self.head(self.method.clone(), &self.conditions);
        self.as_sent.restore(&mut head);
        head
    }

    /// Returns the copy of one of its heads that a member gets.
    pub(crate) fn for_member(&self, head: &Head<'_>) -> Request<()> {
        let mut request = head.to_request(self.target.clone().into());
        if let Some(login) = &self.login {
            request.extensions_mut().insert(login.clone());
        }
        if self.has_private_name {
            request.extensions_mut().insert(PrivateName { has_users: false });
        }
        request
    }

    /// Returns whether the body of a response with this selector may be offered to other nodes.
    pub(crate) fn may_share(&self, selector: &vary::Selector) -> bool {
        self.zone.behaviour_for(self.target.as_str()).shares_bodies
            && !self.has_private_name
            && !selector.is_personal()
    }

    /// Returns the host that the origin knows the request by, unless the zone applies to every host.
    pub(crate) fn host(&self) -> Option<&str> {
        if self.alias.is_empty() { self.zone.config.host() } else { Some(&self.alias) }
    }

    /// Returns whether another holder may get a request that has failed at the origins of this one. A member asks that itself.
    pub(crate) fn may_ask_other_holder(&self) -> bool {
        self.zone.role == Role::Holder && !self.is_from_member() && !self.was_sent.load(Ordering::Relaxed)
    }

    /// Waits for the turn of the request in its budget, if it has one. Cancel safe.
    pub(crate) async fn spend_budget(&self) -> Result<Option<BudgetPermit>, Failure> {
        futures::future::OptionFuture::from(self.budget.as_ref().map(BudgetShare::acquire)).await.transpose()
    }

    pub(crate) fn is_from_member(&self) -> bool {
        self.files.is_none() && !self.is_internal
    }
}

/// Returns whether a request has passed this node, or too many caches.
pub(crate) fn is_loop(headers: &HeaderMap, node: &HeaderValue) -> bool {
    fields::items(headers, CDN_LOOP).enumerate().any(|(hop, name)| name == node.as_bytes() || hop >= MAX_HOPS)
}

/// Returns the alias in the headers that a node has prepared.
pub(crate) fn alias_of<'a>(zone: &ActiveZone, headers: &'a HeaderMap) -> &'a str {
    let authority = headers.get(FORWARDED_HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    // The colons of an IPv6 address are in brackets.
    let with_port = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    zone.alias(with_port.map_or(authority, |(host, _)| host))
}

/// Names the zone in a request for a member, with what this node knows of the protection of its host.
pub(crate) fn address_to_member(request: &mut Request<()>, zone: &ActiveZone, id: HeaderValue) {
    let needs_auth = zone.has_auth_entry(request.uri().path());
    let is_private = zone.is_private || request.extensions().get::<PrivateName>().is_some();
    let headers = request.headers_mut();
    headers.insert(MEMBER_HEADER, id);
    for word in [is_private.then_some(PRIVATE_HOST), needs_auth.then_some(AUTH_NEEDED)].into_iter().flatten()
    {
        headers.append(MEMBER_HEADER, HeaderValue::from_static(word));
    }
}

/// Adds the headers that ask for an upgrade to a protocol.
pub(crate) fn ask_for_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// Returns whether a credential, or an option of the zone, sends a request with these headers past the cache.
fn needs_origin(zone: &ActiveZone, headers: &HeaderMap, facts: RequestFacts) -> bool {
    let is_s3_client = || zone.behaviour.passes_s3_clients && signature::has_s3_authorization(headers);
    (facts.may_have(RareField::Authorization) && (login::has_credential(headers) || is_s3_client()))
        || (zone.policy.forward_multi_range && has_several_ranges(headers))
}

/// Returns the protocol of an upgrade that the client asks for, if the zone passes it on.
fn upgrade_of(zone: &ActiveZone, head: &Parts, has_body: bool) -> Option<HeaderValue> {
    if head.extensions.get::<WebSocketRequest>().is_some() {
        return zone.source.is_http().then_some(WEB_SOCKET);
    }
    // On the way to a holder, the body of the request carries the connection.
    let is_possible = !has_body || (!zone.is_remote() && !matches!(head.method, Method::GET | Method::HEAD));
    let offer = head.extensions.get::<UpgradeOffer>()?;
    (zone.behaviour.passes_upgrades && is_possible).then(|| offer.0.clone())
}

/// Returns the budget of a request, and removes the cookie of the challenge, which would count as a credential.
fn take_budget(zone: &ActiveZone, head: &mut Parts, visitor: &Visitor) -> Option<BudgetShare> {
    let share = zone.protection.as_ref()?.share_of(head, visitor, &zone.counters);
    zone.guards.host.note_address(visitor.client);
    pop_web_rules::remove_cookie(&mut head.headers, CHALLENGE_COOKIE);
    share
}

fn as_sent(zone: &ActiveZone, headers: &HeaderMap, facts: RequestFacts) -> AsSent {
    if zone.behaviour.is_proxy { AsSent::of(headers, facts) } else { AsSent::default() }
}

fn check_method(zone: &ActiveZone, method: &Method) -> Result<(), Failure> {
    if zone.allows(method) && method != Method::CONNECT {
        return Ok(());
    }
    let why = "this zone does not forward this method".to_owned();
    Err(Failure::Denied { status: StatusCode::METHOD_NOT_ALLOWED, why })
}
