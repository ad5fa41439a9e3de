//! The sources of responses: the members that come before this node for a key, the origin or the holders that reach it,
//! and then a later member.

mod ask_holders;
mod ask_member;
pub(crate) mod download;
pub(crate) mod endless;
pub(crate) mod holders;
mod relay;
pub(crate) mod reply;
pub(crate) mod screen;
pub(crate) mod tunnel;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use parking_lot::RwLock;
use pop_server::hosts::Body;
use pop_server::{DenialScreen, Sender};
use pop_store::Store;

use self::download::{BodyEnd, BodySender, Download};
use self::holders::Holders;
use self::reply::Reply;
use crate::buffer::held::HeldSpace;
use crate::cluster::members::{MemberOrder, Members};
use crate::failure::{Failure, OpenEnd};
use crate::key::Key;
use crate::limits::Limits;
use crate::limits::burst_queue::MAX_BURST;
use crate::limits::fair_limiter::{FairLimiter, PermitGuard};
use crate::limits::waiting_misses::WaitingMisses;
use crate::migrate::entries::GracePeriod;
use crate::origin::{OriginClient, RequestBody};
use crate::request::{MEMBER_HEADER, ZoneRequest};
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
/// How long an open stream may be quiet.
const STREAM_SILENCE: Duration = Duration::from_secs(3600);
/// The number of requests of all zones that depend on an origin or a member, unless the node sets another.
const MAX_REQUESTS: usize = 1536;

/// The way to the members and the origins.
pub(crate) struct Upstream {
    pub(crate) members: RwLock<Option<Arc<dyn Members>>>,
    pub(crate) holders: Holders,
    /// The ID by which the members know this node.
    pub(crate) own_id: OnceLock<Arc<str>>,
    /// The requests that wait for a response from here, or store one.
    pub(crate) requests: FairLimiter,
    /// The number of misses of a zone that begin at once.
    pub(crate) burst: AtomicUsize,
    pub(crate) waiting_misses: WaitingMisses,
    pub(crate) origin: Arc<OriginClient>,
    pub(crate) grace: GracePeriod,
    pub(crate) screen: DenialScreen,
    held: HeldSpace,
    store: Store,
    limits: Limits,
}

/// The origin's answer to a request for an upgrade.
pub(crate) enum Upgraded {
    /// A response with status 101 and an [`OriginSocket`](pop_server::OriginSocket).
    Yes(Response<Body>),
    No(Box<Reply>),
}

impl Upstream {
    pub(crate) fn new(limits: Limits, grace: GracePeriod, store: &Store, held: HeldSpace) -> Self {
        let list = store.clone();
        let requests = FairLimiter::new(MAX_REQUESTS);
        Self {
            members: RwLock::default(),
            holders: Holders::default(),
            own_id: OnceLock::new(),
            origin: Arc::new(OriginClient::new(requests.clone())),
            waiting_misses: WaitingMisses::new(requests.clone()),
            requests,
            burst: AtomicUsize::new(MAX_BURST),
            grace,
            screen: DenialScreen::new(move |block| list.check_not_denied(block).is_err()),
            held,
            store: store.clone(),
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
        let head = request.head(Method::HEAD, &HeaderMap::new());
        let response =
            self.origin.send(request, head, &RequestBody::default(), self.silence(&request.zone)).await;
        if response.is_ok_and(|response| !response.status().is_server_error()) {
            request.zone.pause_member(member);
        }
    }

    /// Asks the origin for an upgrade. An upgraded connection counts as a connection of the gateway, not as a request.
    pub(crate) async fn upgrade(&self, request: &ZoneRequest, body: Body) -> Result<Upgraded, Failure> {
        let _permit = self.admit(request)?;
        let body = relay::body_of(request, body);
        let response =
            self.origin.send(request, request.own_head(), &body, self.silence(&request.zone)).await?;
        Ok(if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            Upgraded::Yes(response)
        } else {
            Upgraded::No(Box::new(self.reply(request, &request.method, response, None)))
        })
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
