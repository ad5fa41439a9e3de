//! The way of a request from one source to the next. Nearly every one ends at the first origin, so the rest is boxed.

use std::time::Duration;

use http::{HeaderMap, Method, Response, header};
use pop_server::DenialScreen;
use pop_server::hosts::Body;
use tokio::time::timeout;

use super::reply::Reply;
use super::screen::{chunk_at, sent_part};
use super::{FAILED, Upstream};
use crate::cluster::members::MemberOrder;
use crate::failure::Failure;
use crate::origin::RequestBody;
use crate::request::head::Head;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::range::{ContentRange, WantedRange};
use crate::zone::Role;

/// The number of members that are tried for a read.
const MAX_TRIED: usize = 2;
/// After the origin was silent for a member, each further source gets one in this many parts of the usual time.
const SECOND_TRY_DIVISOR: u32 = 6;
/// The smallest range with which a chunk is read in pieces.
const MIN_PIECE: u64 = 16 << 10;

/// A request that waits for the head of its response.
struct Exchange<'a> {
    upstream: &'a Upstream,
    request: &'a ZoneRequest,
    method: Method,
    /// The further headers of a read for the cache; `None` for a client's own request.
    extra: Option<&'a HeaderMap>,
    body: RequestBody,
    /// The number of members that it has asked.
    tried: usize,
    /// Those that got no response from the origin.
    failed: Vec<u32>,
    /// The time for each further source, once the origin was silent for one.
    shorter: Option<Duration>,
    /// The range that replaces that of the request.
    wider: Option<WantedRange>,
}

impl Upstream {
    /// Sends a request as its client has made it. Other members only stand in if this node does not reach the origin: a response
    /// that nobody stores would depend on them for nothing.
    pub(crate) async fn relay(&self, request: &ZoneRequest, body: Body) -> Result<Reply, Failure> {
        let _permit = self.admit(request)?;
        let mut exchange = Exchange::new(self, request, request.method.clone(), None, body_of(request, body));
        if self.screens() { Box::pin(exchange.fetch_screened()).await } else { exchange.run().await }
    }

    /// Sends a `GET` or `HEAD` with further headers, first to the members that may have stored its response.
    pub(crate) async fn read(
        &self,
        request: &ZoneRequest,
        method: Method,
        extra: HeaderMap,
    ) -> Result<Reply, Failure> {
        let _permit = self.admit(request)?;
        let mut exchange = Exchange::new(self, request, method, Some(&extra), RequestBody::default());
        if self.screens() { Box::pin(exchange.fetch_screened()).await } else { exchange.fetch().await }
    }
}

impl<'a> Exchange<'a> {
    const fn new(
        upstream: &'a Upstream,
        request: &'a ZoneRequest,
        method: Method,
        extra: Option<&'a HeaderMap>,
        body: RequestBody,
    ) -> Self {
        Self {
            upstream,
            request,
            method,
            extra,
            body,
            tried: 0,
            failed: Vec::new(),
            shorter: None,
            wider: None,
        }
    }

    /// Asks the members that may have stored the response to a read, and then the holders or the origins.
    async fn fetch(&mut self) -> Result<Reply, Failure> {
        self.tried = 0;
        let owners = if self.extra.is_some() { self.members().before } else { Vec::new() };
        match Box::pin(self.ask_members(owners, MAX_TRIED)).await {
            Some(reply) => Ok(reply),
            None => Box::pin(self.run()).await,
        }
    }

    /// Like [`Self::fetch`], with only the bytes that have passed the deny list. It asks for the whole chunks around a range, and
    /// again for the range alone if the origin does not send them.
    async fn fetch_screened(&mut self) -> Result<Reply, Failure> {
        let Self { upstream, request, .. } = *self;
        let wanted = WantedRange::parse(self.extra.unwrap_or(&request.conditions))
            .filter(|_| self.method == Method::GET && !request.sends_body());
        self.wider = wanted.and_then(|wanted| upstream.to_whole_chunks(request, wanted));
        let mut reply = self.fetch().await?;
        if self.wider.take().is_some() {
            let part = wanted.zip(sent_part(&reply)).and_then(|(wanted, sent)| {
                let range = wanted.within(sent.size).filter(|range| sent.range.contains(&range.start))?;
                let chunk_end = chunk_at(range.start, sent.size).end;
                (sent.range.end >= chunk_end).then(|| range.start..range.end.min(sent.range.end))
            });
            if part.is_some() {
                return upstream.screen_part(request, reply, part).await;
            }
            if matches!(reply.status.as_u16(), 206 | 400 | 403 | 413 | 416) {
                drop(reply);
                reply = self.fetch().await?;
            }
        }
        if let Some(sent) = sent_part(&reply).filter(|_| wanted.is_some() && !request.is_signed()) {
            self.screen_in_pieces(&sent).await?;
        }
        upstream.screen(request, reply).await
    }

    /// Lets the screen see the first chunk of a part that lacks some of it, because the origin limits its ranges.
    async fn screen_in_pieces(&mut self, part: &ContentRange) -> Result<(), Failure> {
        let chunk = chunk_at(part.range.start, part.size);
        let has_start =
            part.range.start == chunk.start || self.upstream.can_resume(self.request, part.range.start);
        if has_start && part.range.end >= chunk.end {
            return Ok(());
        }
        let mut start = chunk.start;
        let length = (part.range.end - part.range.start).max(MIN_PIECE);
        for _ in 0..DenialScreen::CHUNK / MIN_PIECE {
            self.wider = Some(WantedRange::Between(start, chunk.end.min(start + length)));
            let Ok(reply) = self.fetch().await else { break };
            let Some(piece) = sent_part(&reply).filter(|piece| piece.range.start == start) else { break };
            let mut body = self.upstream.screen(self.request, reply).await?.body;
            loop {
                match body.next(u64::MAX).await {
                    Ok(Some(_)) => {}
                    Err(denied @ Failure::Denied { .. }) => return Err(denied),
                    Ok(None) | Err(_) => break,
                }
            }
            start = piece.range.end;
            if start >= chunk.end {
                break;
            }
        }
        Ok(())
    }

    /// Asks the holders or the origins.
    async fn run(&mut self) -> Result<Reply, Failure> {
        let Self { upstream, request, .. } = *self;
        if request.zone.is_remote() {
            match Box::pin(self.ask_holders()).await {
                Ok(reply) => return Ok(reply),
                Err(Some(failure)) if !request.uses_cache() || request.zone.origins.is_empty() => {
                    return Err(failure);
                }
                Err(_) => {}
            }
        }
        self.body.read_ahead_if_small(&request.headers).await;
        match upstream.origin.send(request, self.head(), &self.body, self.silence()).await {
            Ok(response) => Ok(self.finish(upstream.reply(request, &self.method, response, None))),
            Err(failure) => Box::pin(self.stand_in(failure)).await,
        }
    }

    /// Asks others after a failure of the origins, because the fault may be that of this node's network.
    async fn stand_in(&mut self, failure: Failure) -> Result<Reply, Failure> {
        let request = self.request;
        let zone = &request.zone;
        if !request.uses_cache() {
            if zone.holders.is_empty() || !request.may_ask_other_holder() {
                return Err(failure);
            }
            return self.ask_holders().await.map_err(|other| other.unwrap_or(failure));
        }
        match failure {
            Failure::Unreachable => {}
            Failure::TimedOut | Failure::Silent => self.shorten(),
            _ => return Err(failure),
        }
        let MemberOrder { before, after } = self.members();
        let later = if self.extra.is_none() && !zone.is_remote() { [before, after].concat() } else { after };
        if let Some(reply) = self.ask_members(later, usize::from(self.tried < MAX_TRIED)).await {
            return Ok(reply);
        }
        // A holder with other options answers only past its cache.
        if zone.role == Role::Holder && !zone.differing.is_empty() && !request.is_from_member() {
            return self.ask_holders().await.map_err(|_| failure);
        }
        Err(failure)
    }

    async fn ask_holders(&mut self) -> Result<Reply, Option<Failure>> {
        let asked = self.upstream.ask_holders(self.request, self.head(), &self.body, self.silence());
        let (holder, response) = asked.await?;
        Ok(self.finish_at_member(response, holder))
    }

    /// Returns the first response of at most `count` members.
    async fn ask_members(&mut self, members: Vec<u32>, count: usize) -> Option<Reply> {
        let request = self.request;
        let zone = &request.zone;
        for member in members.into_iter().filter(|member| !zone.state.is_member_paused(*member)).take(count) {
            self.tried += 1;
            let asked = self.upstream.ask_while_alive(member, zone, request.for_member(&self.head()));
            let Ok(Some(response)) = timeout(self.shorter.unwrap_or(Duration::MAX), asked).await else {
                continue;
            };
            let Some(kind) = response.headers().get(MEMBER_HEADER) else { continue };
            if kind != FAILED {
                return Some(self.finish_at_member(response, member));
            }
            // The fault may be that of the member's network.
            self.failed.push(member);
            if matches!(response.status().as_u16(), 503 | 504) {
                self.shorten();
            }
        }
        None
    }

    /// Returns the members around this node. The request of a member goes only to the origin or its holders.
    fn members(&self) -> MemberOrder {
        let ZoneRequest { zone, key, .. } = self.request;
        if self.request.is_from_member() { MemberOrder::default() } else { self.upstream.route(zone, key) }
    }

    fn head(&self) -> Head<'a> {
        let request = self.request;
        let mut head =
            self.extra.map_or_else(|| request.own_head(), |extra| request.head(self.method.clone(), extra));
        self.upstream.limit_codings(request, &mut head);
        if let Some(range) = self.wider {
            head.set(header::RANGE, Some(range.to_value()));
        }
        head
    }

    fn silence(&self) -> Duration {
        self.shorter.unwrap_or(self.upstream.silence(&self.request.zone))
    }

    fn shorten(&mut self) {
        self.shorter = Some(self.upstream.silence(&self.request.zone) / SECOND_TRY_DIVISOR);
    }

    fn finish_at_member(&self, response: Response<Body>, member: u32) -> Reply {
        self.finish(self.upstream.member_reply(self.request, &self.method, response, member))
    }

    /// Returns the reply. If it shows that the origin works, the members that have failed are avoided.
    fn finish(&self, mut reply: Reply) -> Reply {
        if !reply.status.is_server_error() && reply.stale_from.is_none() {
            self.failed.iter().for_each(|member| self.request.zone.pause_member(*member));
        }
        reply.body.upload = self.body.clone();
        reply.is_verbatim = self.extra.is_none_or(|extra| *extra == self.request.conditions);
        reply
    }
}

/// Returns the body that the origin gets for a request that has been admitted.
pub(super) fn body_of(request: &ZoneRequest, body: Body) -> RequestBody {
    if request.sends_body() {
        RequestBody::with_permit(body, request.permit.get())
    } else {
        RequestBody::default()
    }
}
