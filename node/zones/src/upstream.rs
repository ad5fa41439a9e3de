//! The sources of responses: the members that come before this node for a key, the origin or the holders that reach it,
//! and then a later member.

mod ask_holders;
mod ask_member;
pub(crate) mod download;
pub(crate) mod endless;
pub(crate) mod holders;
pub(crate) mod reply;
pub(crate) mod tunnel;
mod upload;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use parking_lot::RwLock;
use pop_server::hosts::Body;
use pop_server::{OriginSocket, Sender};
use tokio::time::timeout;

use self::download::{BodyEnd, BodySender, Download};
use self::holders::Holders;
use self::reply::Reply;
use crate::cluster::members::{MemberOrder, Members};
use crate::failure::{Failure, OpenEnd};
use crate::key::Key;
use crate::limits::Limits;
use crate::limits::burst_queue::MAX_BURST;
use crate::limits::fair_limiter::{FairLimiter, PermitGuard};
use crate::limits::waiting_misses::WaitingMisses;
use crate::migrate::entries::GracePeriod;
use crate::origin::{OriginClient, RequestBody};
use crate::request::{MEMBER_HEADER, MakeHead, ZoneRequest};
use crate::rules::range::content_length;
use crate::rules::terms::is_open_stream;
use crate::zone::{ActiveZone, Role};

/// The value of [`MEMBER_HEADER`] in a response that the member has stored.
pub(crate) const STORED: &str = "stored";
/// The same for a response that it has not stored.
pub(crate) const PASSED: &str = "passed";
/// The same for a stale response that it sends because its origin has failed.
pub(crate) const STALE: &str = "stale";
/// The same if its origin has failed.
pub(crate) const FAILED: &str = "failed";
/// A second value of that header: the member needed no fetch.
pub(crate) const HIT: &str = "hit";
/// A further value: the member cannot tell yet whether the body is whole, so no copy is stored.
pub(crate) const OPEN_END: &str = "open-end";
/// The number of members that are tried for a read.
const MAX_TRIED: usize = 2;
/// After the origin was silent for a member, each further source gets one in this many parts of the usual time.
const SECOND_TRY_DIVISOR: u32 = 6;
/// How long an open stream may be quiet.
const STREAM_SILENCE: Duration = Duration::from_secs(3600);
/// The number of requests of all zones that depend on an origin or a member, unless the node sets another.
const MAX_REQUESTS: usize = 1536;

/// The way to the members and the origins.
pub(crate) struct Upstream {
    pub(crate) members: RwLock<Option<Arc<dyn Members>>>,
    pub(crate) holders: Holders,
    /// The requests that wait for a response from here, or store one.
    pub(crate) requests: FairLimiter,
    /// The number of misses of a zone that begin at once.
    pub(crate) burst: AtomicUsize,
    pub(crate) waiting_misses: WaitingMisses,
    pub(crate) origin: Arc<OriginClient>,
    pub(crate) grace: GracePeriod,
    limits: Limits,
}

/// The origin's answer to a request for an upgrade.
pub(crate) enum Upgraded {
    /// A response with status 101 and an [`OriginSocket`].
    Yes(Response<Body>),
    No(Box<Reply>),
}

/// A read on its way from one source to the next.
struct Attempt<'a> {
    request: &'a ZoneRequest,
    method: Method,
    head: MakeHead<'a>,
    /// The members that got no response from the origin.
    failed: Vec<u32>,
    /// The time for each further source, once the origin was silent for one.
    shorter: Option<Duration>,
}

impl<'a> Attempt<'a> {
    fn new(request: &'a ZoneRequest, method: Method, head: MakeHead<'a>) -> Self {
        Self { request, method, head, failed: Vec::new(), shorter: None }
    }

    /// Returns the reply. If it shows that the origin works, the members that have failed are avoided.
    fn finish(self, reply: Reply, is_verbatim: bool) -> Reply {
        if !reply.status.is_server_error() && reply.stale_from.is_none() {
            self.failed.into_iter().for_each(|member| self.request.zone.pause_member(member));
        }
        Reply { is_verbatim, ..reply }
    }
}

impl Upstream {
    pub(crate) fn new(limits: Limits, grace: GracePeriod) -> Self {
        let requests = FairLimiter::new(MAX_REQUESTS);
        Self {
            members: RwLock::default(),
            holders: Holders::default(),
            origin: Arc::new(OriginClient::new(requests.clone())),
            waiting_misses: WaitingMisses::new(requests.clone()),
            requests,
            burst: AtomicUsize::new(MAX_BURST),
            grace,
            limits,
        }
    }

    /// Returns how long the origins of a zone may be silent.
    pub(crate) fn silence(&self, zone: &ActiveZone) -> Duration {
        zone.timeout.unwrap_or(self.limits.silence)
    }

    /// Gives a request its place in the share of its zone, until the last guard is dropped. A request that had a place is
    /// never refused, because its response may have begun.
    pub(crate) fn admit(&self, request: &ZoneRequest) -> Result<PermitGuard, Failure> {
        if let Some(permit) = request.permit.get() {
            return Ok(PermitGuard::new(permit));
        }
        let permit = self.requests.try_acquire_for(request.zone.id, request.client).ok_or(Failure::Busy)?;
        self.waiting_misses.on_admission();
        Ok(PermitGuard::new(request.permit.get_or_init(|| Arc::new(permit))))
    }

    /// Gives a miss its place in a burst, once. Returns whether it had to wait, so that the cache may have changed. Cancel safe.
    ///
    /// # Errors
    /// Too many misses wait.
    pub(crate) async fn queue(&self, request: &ZoneRequest) -> Result<bool, Failure> {
        if request.burst_permit.get().is_some() {
            return Ok(false);
        }
        let queue = &request.zone.state.burst;
        let limit = self.burst.load(Ordering::Relaxed);
        let admit = || self.admit(request).is_ok();
        let at_once = queue.try_acquire(limit, request.client, admit);
        let has_waited = at_once.is_none();
        let permit = match at_once {
            Some(permit) => permit,
            None => {
                let turn = queue.acquire(limit, request.client, admit);
                Box::pin(self.waiting_misses.wait(turn)).await.ok_or(Failure::Busy)?
            }
        };
        request.burst_permit.get_or_init(|| Arc::new(permit));
        Ok(has_waited)
    }

    /// Returns the order of the other members of this place that serve a zone, for a key.
    pub(crate) fn order(&self, zone: &ActiveZone, key: &Key) -> MemberOrder {
        if zone.is_for_cluster() {
            return self.holders.0.read().as_ref().map(|links| links.order(key)).unwrap_or_default();
        }
        self.members.read().as_ref().map(|members| members.order(key)).unwrap_or_default()
    }

    /// Returns the members that are asked for a request before and after the origin or its holders.
    pub(crate) fn route(&self, zone: &ActiveZone, key: &Key) -> MemberOrder {
        match zone.role {
            Role::Alone => self.order(zone, key),
            Role::Remote => MemberOrder { before: self.order(zone, key).before, after: Vec::new() },
            // The owner would ask this node, and wait for the same fetch.
            Role::Holder => MemberOrder { before: Vec::new(), after: self.holders.reachable(zone) },
        }
    }

    /// Sends a `GET` or `HEAD` with further headers. The request of a member goes only to the origin or its holders.
    pub(crate) async fn read(
        &self,
        request: &ZoneRequest,
        method: Method,
        extra: HeaderMap,
    ) -> Result<Reply, Failure> {
        let is_verbatim = extra == request.conditions;
        let head = || request.head(method.clone(), &extra);
        self.read_in_order(Attempt::new(request, method.clone(), &head), self.route_of(request), is_verbatim)
            .await
    }

    /// Sends a client's own `GET` or `HEAD` as it is. Other members only stand in if this node does not reach the origin: a
    /// response that nobody stores would depend on them for nothing.
    pub(crate) async fn read_own(&self, request: &ZoneRequest) -> Result<Reply, Failure> {
        let MemberOrder { before, after } =
            if request.zone.is_remote() { MemberOrder::default() } else { self.route_of(request) };
        let order = MemberOrder { before: Vec::new(), after: [before, after].concat() };
        self.read_in_order(Attempt::new(request, request.method.clone(), &|| request.own_head()), order, true)
            .await
    }

    fn route_of(&self, request: &ZoneRequest) -> MemberOrder {
        if request.is_from_member() {
            MemberOrder::default()
        } else {
            self.route(&request.zone, &request.key)
        }
    }

    async fn read_in_order(
        &self,
        mut attempt: Attempt<'_>,
        MemberOrder { before, after }: MemberOrder,
        is_verbatim: bool,
    ) -> Result<Reply, Failure> {
        let request = attempt.request;
        let _permit = self.admit(request)?;
        let zone = &request.zone;
        let usable =
            |members: Vec<u32>| members.into_iter().filter(|member| !zone.state.is_member_paused(*member));
        let mut tried = 0;
        for member in usable(before).take(MAX_TRIED) {
            tried += 1;
            if let Some(reply) = Box::pin(self.read_from_member(&mut attempt, member)).await {
                return Ok(attempt.finish(reply, is_verbatim));
            }
        }
        let silence = attempt.shorter.unwrap_or(self.silence(zone));
        if zone.is_remote() {
            match Box::pin(self.ask_holders(request, attempt.head, &RequestBody::new(Body::empty()), silence))
                .await
            {
                Ok((holder, response)) => {
                    let reply = self.member_reply(request, &attempt.method, response, holder);
                    return Ok(attempt.finish(reply, is_verbatim));
                }
                Err(failure) if zone.origins.is_empty() => {
                    return Err(failure.unwrap_or(Failure::Unreachable));
                }
                Err(_) => {}
            }
        }
        let failure = match self.origin.send(request, attempt.head, None, silence).await {
            Ok(response) => {
                let reply = self.reply(request, &attempt.method, response, None);
                return Ok(attempt.finish(reply, is_verbatim));
            }
            Err(failure @ (Failure::Unreachable | Failure::TimedOut | Failure::Silent)) => failure,
            Err(failure) => return Err(failure),
        };
        // The fault may be that of this node's network.
        if failure != Failure::Unreachable {
            attempt.shorter = Some(self.silence(zone) / SECOND_TRY_DIVISOR);
        }
        for member in usable(after).take(usize::from(tried < MAX_TRIED)) {
            if let Some(reply) = Box::pin(self.read_from_member(&mut attempt, member)).await {
                return Ok(attempt.finish(reply, is_verbatim));
            }
        }
        // A holder with other options answers only past its cache.
        if zone.role == Role::Holder && !zone.differing.is_empty() && !request.is_from_member() {
            let body = RequestBody::new(Body::empty());
            let silence = attempt.shorter.unwrap_or(silence);
            if let Ok((holder, response)) =
                Box::pin(self.ask_holders(request, attempt.head, &body, silence)).await
            {
                let reply = self.member_reply(request, &attempt.method, response, holder);
                return Ok(attempt.finish(reply, is_verbatim));
            }
        }
        Err(failure)
    }

    /// Returns the response of a member, or `None` if the next source must be asked.
    async fn read_from_member(&self, attempt: &mut Attempt<'_>, member: u32) -> Option<Reply> {
        let request = attempt.request;
        let asked = self.ask_while_alive(member, &request.zone, (attempt.head)());
        let response = timeout(attempt.shorter.unwrap_or(Duration::MAX), asked).await.ok()??;
        if response.headers().get(MEMBER_HEADER)? == FAILED {
            // The fault may be that of the member's network.
            attempt.failed.push(member);
            if matches!(response.status().as_u16(), 503 | 504) {
                attempt.shorter = Some(self.silence(&request.zone) / SECOND_TRY_DIVISOR);
            }
            return None;
        }
        Some(self.member_reply(request, &attempt.method, response, member))
    }

    /// Returns the reply for a response that has [`MEMBER_HEADER`].
    pub(crate) fn member_reply(
        &self,
        request: &ZoneRequest,
        method: &Method,
        mut response: Response<Body>,
        member: u32,
    ) -> Reply {
        let says = |word: &str| response.headers().get_all(MEMBER_HEADER).iter().any(|value| value == word);
        let is_hit = says(HIT);
        if says(OPEN_END) {
            response.extensions_mut().insert(OpenEnd);
        }
        let kind = response.headers_mut().remove(MEMBER_HEADER).unwrap_or(HeaderValue::from_static(PASSED));
        let traits = if kind == PASSED { request.traits } else { request.traits.for_all_clients() };
        Reply {
            traits,
            sender: if is_hit { Sender::MemberCache } else { Sender::Member },
            stale_from: (kind == STALE).then_some(member),
            ..self.reply(request, method, response, Some(member))
        }
    }

    /// Avoids a member whose origin has failed, if the origin answers this node.
    pub(crate) async fn check_member(&self, request: &ZoneRequest, member: u32) {
        let head = || request.head(Method::HEAD, &HeaderMap::new());
        let response = self.origin.send(request, &head, None, self.silence(&request.zone)).await;
        if response.is_ok_and(|response| !response.status().is_server_error()) {
            request.zone.pause_member(member);
        }
    }

    /// Sends a request to the origin as the client has made it.
    pub(crate) async fn pass(&self, request: &ZoneRequest, body: Body) -> Result<Reply, Failure> {
        let _permit = self.admit(request)?;
        let mut body = request.sends_body().then(|| upload::suspending(body, request.permit.get()));
        let zone = &request.zone;
        let shared = (body.is_some() || !zone.holders.is_empty())
            .then(|| RequestBody::new(body.as_mut().map(std::mem::take).unwrap_or_default()));
        if let Some(shared) = &shared {
            body = body.map(|_| Body::new(shared.clone()));
        }
        let for_holders = shared.as_ref().filter(|_| !zone.holders.is_empty());
        let ask_holder = async |shared| {
            let (holder, response) = Box::pin(self.pass_to_holder(request, shared)).await?;
            Ok::<_, Option<Failure>>(self.member_reply(request, &request.method, response, holder))
        };
        if let Some(shared) = for_holders.filter(|_| zone.is_remote()) {
            match ask_holder(shared).await {
                Ok(reply) => return Ok(reply),
                Err(Some(failure)) => return Err(failure),
                Err(None) => {}
            }
        }
        if let Some(shared) = &shared {
            shared.read_ahead_if_small(&request.headers).await;
        }
        match (self.send_own(request, body).await, for_holders) {
            (Ok(response), _) => Ok(self.reply(request, &request.method, response, None)),
            (Err(failure), Some(shared)) if request.may_ask_other_holder() => {
                ask_holder(shared).await.map_err(|other| other.unwrap_or(failure))
            }
            (Err(failure), _) => Err(failure),
        }
    }

    /// Sends a request to the origins of this node as the client has made it.
    async fn send_own(&self, request: &ZoneRequest, body: Option<Body>) -> Result<Response<Body>, Failure> {
        self.origin.send(request, &|| request.own_head(), body, self.silence(&request.zone)).await
    }

    /// Asks the origin for an upgrade. An upgraded connection counts as a connection of the gateway, not as a request.
    pub(crate) async fn upgrade(&self, request: &ZoneRequest, body: Body) -> Result<Upgraded, Failure> {
        let _permit = self.admit(request)?;
        let body = request.sends_body().then(|| upload::suspending(body, request.permit.get()));
        let mut response = self.send_own(request, body).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(Upgraded::No(Box::new(self.reply(request, &request.method, response, None))));
        }
        let origin = OriginSocket::Upgrade(hyper::upgrade::on(&mut response));
        response.extensions_mut().clear();
        response.extensions_mut().insert(origin);
        Ok(Upgraded::Yes(response.map(|_| Body::empty())))
    }

    fn reply(
        &self,
        request: &ZoneRequest,
        method: &Method,
        response: Response<Body>,
        member: Option<u32>,
    ) -> Reply {
        let (head, body) = response.into_parts();
        self.grace.end();
        let is_empty = method == Method::HEAD || matches!(head.status.as_u16(), 204 | 304);
        let expected = if is_empty { Some(0) } else { content_length(&head.headers) };
        let permit = request.permit.get().map(PermitGuard::new);
        let burst_permit = request.burst_permit.get().cloned();
        let body_sender = BodySender { zone: Arc::clone(&request.zone), member, permit, burst_permit };
        let is_from_member = member.is_some();
        // A member reports a silent origin itself.
        let is_stream = is_open_stream(&head.headers);
        let silence = if is_stream { STREAM_SILENCE } else { self.silence(&request.zone) };
        let silence = silence + if is_from_member { self.limits.member } else { Duration::ZERO };
        let mut body = Download::new(body, expected, silence, is_stream, body_sender);
        // The client of a mirror or a bucket would keep a part as the whole file.
        if request.zone.behaviour.is_proxy && head.extensions.get::<OpenEnd>().is_some() {
            body.end = BodyEnd::Open;
        }
        Reply {
            status: head.status,
            headers: head.headers,
            body,
            received: SystemTime::now(),
            sender: if is_from_member { Sender::Member } else { Sender::Origin },
            refusal: None,
            stale_from: None,
            is_verbatim: true,
            traits: request.traits,
        }
    }
}
