//! The handler of a zone: sends requests through the cache or past it, and reports what it has done.

mod admission;
mod comparison;
mod dictionary;
mod hit;
mod invalidation;
mod outage_page;
mod purge_request;
mod relay;
mod stream_compression;
mod upgrade;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, OptionFuture};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Body as _;
use pop_server::dictionary::StoredDictionary;
use pop_server::hosts::Body;
use pop_server::{ForwardReason, HandlerContext, HitSource, HostHandler, LoginChallenge, MissCause};

use self::relay::ClientEncoding;
use crate::access::login;
use crate::cache::Cache;
use crate::cache::lookup::Lookup;
use crate::cache::trace::{Staleness, Trace, rule_path};
use crate::failure::{Failure, OpenEnd};
use crate::mirror::handler as mirror;
use crate::mirror::handler::reads::MirrorReads;
use crate::protection::BudgetPermit;
use crate::request::{MEMBER_HEADER, WEB_SOCKET, ZoneRequest, ask_for_upgrade};
use crate::upstream::holders::{PASS_HEADER, PassKind, UNSENT};
use crate::upstream::reply::Reply;
use crate::upstream::{FAILED, HIT, OPEN_END, PASSED, STALE, STORED, Upgraded};
use crate::zone::ActiveZone;
use crate::zone::policy::PathRule;

/// A zone with the cache that serves it.
pub(crate) struct Handler {
    pub(crate) cache: Arc<Cache>,
    pub(crate) zone: Arc<ActiveZone>,
}

impl Handler {
    /// Answers the `GET` or `HEAD` of a member. A response without [`MEMBER_HEADER`] makes it try elsewhere.
    pub(crate) async fn respond_to_member(self: &Arc<Self>, request: Request<()>) -> Response<Body> {
        let (result, trace) = match ZoneRequest::from_member(
            Arc::clone(&self.zone),
            request.into_parts().0,
            &self.cache.name,
        ) {
            // The member has another policy.
            Ok(request) if request.is_bypass => return Failure::Busy.to_response(),
            Ok(request) => match self.zone.source.as_mirror() {
                Some(mirror) => {
                    let headers = request.conditions.clone();
                    let reads = MirrorReads::new(self, mirror, &headers, None);
                    Box::pin(mirror::hub_access::send_for_member(&reads, request)).await
                }
                None => self.read(request).await,
            },
            Err(failure) => (Err(failure), Trace::default()),
        };
        to_member_response(
            result.map(|response| relay::buffer_download(&self.cache, &self.zone, response)),
            trace,
        )
    }

    /// Sends the request of a member past the cache, to the origin that this node holds.
    pub(crate) async fn pass_for_member(self: Arc<Self>, request: Request<Body>) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        if self.zone.policy.accept_purge && head.method == "PURGE" {
            return to_member_response(Err(purge_request::member_refusal()), Trace::default());
        }
        let kind = head.headers.remove(PASS_HEADER).map_or(PassKind::Plain, |value| PassKind::parse(&value));
        let length = head.headers.get(header::CONTENT_LENGTH).cloned();
        let behaviour = self.zone.behaviour;
        let mut request = match ZoneRequest::from_member(Arc::clone(&self.zone), head, &self.cache.name) {
            Ok(request) => ZoneRequest { is_bypass: true, ..request },
            Err(failure) => return to_member_response(Err(failure), Trace::default()),
        };
        let pass = async {
            match &kind {
                PassKind::Upgrade(protocol)
                    if behaviour.passes_upgrades
                        || (*protocol == WEB_SOCKET && self.zone.source.is_http()) =>
                {
                    ask_for_upgrade(&mut request.headers, protocol.clone());
                    let response = self.pass_if_admitted(&mut request, Body::empty()).await?;
                    return upgrade::join_with_member(&self.cache, response, body, kind.clone()).await;
                }
                PassKind::ReadWithBody if behaviour.is_proxy => {
                    request.is_read_with_body = true;
                    request.headers.extend(length.map(|length| (header::CONTENT_LENGTH, length)));
                }
                PassKind::Uncached(id) => request.uncached_at = self.cache.upstream.holders.number(id),
                PassKind::Plain | PassKind::ReadWithBody | PassKind::Upgrade(_) => {}
            }
            let method = request.method.clone();
            let mut response = self.pass_if_admitted(&mut request, body).await?;
            relay::declare_empty(&method, &mut response);
            Ok(relay::buffer_download(&self.cache, &self.zone, response))
        };
        let mut response = to_member_response(pass.await, Trace::default());
        if !request.was_sent.into_inner()
            && response.headers().get(MEMBER_HEADER).is_some_and(|kind| kind == FAILED)
        {
            response.headers_mut().append(MEMBER_HEADER, HeaderValue::from_static(UNSENT));
        }
        admission::with_cookies(response, request.auth_cookies.into_inner().unwrap_or_default())
    }

    /// Answers a client, from the cache or past it.
    async fn respond_to_client(
        self: &Arc<Self>,
        mut request: ZoneRequest,
        body: Body,
        encoding: ClientEncoding,
    ) -> Response<Body> {
        let passed = if request.uses_cache() {
            self.prepare_read(&mut request).await
        } else {
            Some(self.send_past_cache(&mut request, body).await)
        };
        let has_failed = passed.as_ref().is_some_and(|(result, _)| result.is_err());
        let cookies = request.auth_cookies.take().filter(|_| has_failed).unwrap_or_default();
        let request = Arc::new(request);
        let (mut result, trace) = match passed {
            Some(passed) => passed,
            None => self.look_up(&request).await,
        };
        let target = &request.target;
        let has_cookie = request.traits.has_cookie;
        if let Ok(response) = &mut result
            && request.login.is_some()
            && login::is_challenge(response)
        {
            response.extensions_mut().insert(LoginChallenge);
        }
        let result = result.map(|response| {
            let response = relay::buffer_download(&self.cache, &self.zone, response);
            let response = comparison::observe(&request, &trace, response);
            encoding.on_response(&self.cache, response)
        });
        let cause = |trace: &Trace, status| trace.cause(status, target.query().is_some(), has_cookie);
        let is_outage =
            result.as_ref().is_err_and(|failure| outage_page::is_wanted(failure, &request.headers));
        let mut response = self.report(result, trace, &request.rule, target.path(), cause);
        if is_outage {
            outage_page::insert(&mut response);
        }
        admission::with_cookies(response, cookies)
    }

    pub(crate) async fn send(
        self: &Arc<Self>,
        mut request: ZoneRequest,
        body: Body,
    ) -> (Result<Response<Body>, Failure>, Trace) {
        if request.uses_cache() {
            return self.read(request).await;
        }
        self.send_past_cache(&mut request, body).await
    }

    async fn send_past_cache(
        self: &Arc<Self>,
        request: &mut ZoneRequest,
        body: Body,
    ) -> (Result<Response<Body>, Failure>, Trace) {
        let reason = match request.method.as_str() {
            "GET" | "HEAD" if request.is_bypass => ForwardReason::Bypass,
            "GET" | "HEAD" => ForwardReason::Request,
            _ => ForwardReason::Method,
        };
        let trace = Trace::forwarded(reason);
        (Box::pin(self.pass_if_admitted(request, body)).await, trace)
    }

    /// Returns the response for a client, which says how it was made, and counts the cause of a miss.
    pub(crate) fn report(
        &self,
        result: Result<Response<Body>, Failure>,
        trace: Trace,
        rule: &PathRule,
        path: &str,
        cause: impl FnOnce(&Trace, StatusCode) -> MissCause,
    ) -> Response<Body> {
        let (mut response, trace) = match result {
            Ok(mut response) => {
                rule.for_client(response.status(), response.headers_mut(), trace.is_stored());
                (response, trace)
            }
            // A security policy of the zone would stop the script of the challenge.
            Err(failure @ Failure::OverBudget { is_for_page }) => {
                let mut response = failure.to_response();
                if !is_for_page {
                    rule.change_headers(response.headers_mut());
                }
                return response;
            }
            Err(failure) => {
                let is_rejected = matches!(failure, Failure::Busy | Failure::Silent | Failure::TrafficCap);
                self.zone.tally.rejected.fetch_add(is_rejected.into(), Ordering::Relaxed);
                let mut response = failure.to_response();
                rule.change_headers(response.headers_mut());
                let Some(reason) = trace.forward else { return response };
                (response, Trace::forwarded(reason))
            }
        };
        trace.cache_status().apply(&mut response);
        if let Some(storable) = trace.storable().filter(|_| self.offers_dictionaries()) {
            response.extensions_mut().insert(storable);
        }
        if !trace.has_spared_origin() {
            let cause = cause(&trace, response.status());
            self.zone.counters.count_cause(cause, &rule_path(self.zone.config.path(), path));
        }
        response
    }

    async fn read(&self, mut request: ZoneRequest) -> (Result<Response<Body>, Failure>, Trace) {
        match self.prepare_read(&mut request).await {
            Some(passed) => passed,
            None => self.look_up(&Arc::new(request)).await,
        }
    }

    /// Makes a read ready for its lookup, unless it is answered without the cache.
    async fn prepare_read(
        &self,
        request: &mut ZoneRequest,
    ) -> Option<(Result<Response<Body>, Failure>, Trace)> {
        if !self.cache.records.is_caught_up() {
            if let Some(response) = Box::pin(self.read_while_catching_up(request)).await {
                return Some((Ok(response), Trace::forwarded(ForwardReason::Request)));
            }
            self.cache.records.caught_up().await;
        }
        relay::restore_stored_tag(&self.cache, request).await;
        request.traits.is_stale_with_s_maxage = self.cache.is_stale_with_s_maxage.load(Ordering::Relaxed);
        None
    }

    async fn look_up(&self, request: &Arc<ZoneRequest>) -> (Result<Response<Body>, Failure>, Trace) {
        let mut lookup = Lookup::new(&self.cache, request);
        (lookup.respond().await, lookup.trace)
    }

    /// Asks this node's own application if no member reports the missed purges soon. Only stored responses need them, and a home
    /// can be off for days. Returns `None` if the cache must answer.
    async fn read_while_catching_up(&self, request: &ZoneRequest) -> Option<Response<Body>> {
        if !self.zone.behaviour.expects_personal_pages || self.zone.is_remote() || request.is_from_member() {
            return None;
        }
        tokio::time::timeout(self.cache.limits.hang / 4, self.cache.records.caught_up()).await.err()?;
        let _budget = request.spend_budget().await.ok()?;
        let reply = self.cache.upstream.relay(request, Body::empty()).await.ok()?;
        (!reply.status.is_server_error()).then(|| reply.into_response())
    }

    /// Streams a request to the origin. A change that succeeds invalidates its URLs before the client learns of it (§4.4).
    async fn pass(
        self: Arc<Self>,
        request: &mut ZoneRequest,
        body: Body,
        budget: Option<BudgetPermit>,
    ) -> Result<Response<Body>, Failure> {
        relay::restore_stored_tag(&self.cache, request).await;
        let body = relay::buffer_upload(&self.cache, request, body).await?;
        let is_change = !request.method.is_safe() && self.zone.source.as_mirror().is_none();
        request.is_uncached_change =
            is_change && self.zone.is_remote() && !self.cache.entries.contains(&request.key);
        let reply = if request.headers.contains_key(header::UPGRADE) {
            match Box::pin(upgrade::open(&self.cache, request, body)).await? {
                Upgraded::Yes(response) => return Ok(response),
                Upgraded::No(reply) => *reply,
            }
        } else {
            Reply::paid_with(budget, pin!(self.cache.upstream.relay(request, body))).await?
        };
        if is_change && reply.status.as_u16() < 400 {
            OptionFuture::from(self.invalidate_after(request, &reply)).await;
        }
        Ok(reply.into_response())
    }
}

impl HostHandler for Handler {
    fn hits(&self) -> Option<&dyn HitSource> {
        self.zone.source.as_mirror().is_none().then_some(self)
    }

    fn offers_dictionaries(&self) -> bool {
        self.zone.behaviour.compresses && self.zone.source.as_mirror().is_none()
    }

    fn withholds(&self, block: &pop_dag::Cid) -> bool {
        self.cache.store.is_withheld(block)
    }

    fn stored_dictionary(
        &self,
        head: Parts,
        context: HandlerContext,
    ) -> BoxFuture<'_, Option<StoredDictionary>> {
        Box::pin(dictionary::find(self, head, context))
    }

    fn forwards_web_sockets(&self) -> bool {
        self.zone.source.as_mirror().is_none()
    }

    fn set_owner_headers(&self, path: &str, headers: &mut http::HeaderMap) {
        self.zone.rules.find(path).change_headers(headers);
    }

    fn refusal(&self, _: &str, _: &Parts, status: StatusCode, message: &str) -> Option<Response<Body>> {
        self.zone.source.as_mirror().map(|_| mirror::refusal(status, message))
    }

    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        context: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        let (mut head, body) = request.into_parts();
        Box::pin(async move {
            if let Some(mirror) = self.zone.source.as_mirror() {
                return Box::pin(mirror::respond(&self, mirror, &head, body, &context)).await;
            }
            if self.zone.policy.accept_purge && head.method == "PURGE" {
                return Box::pin(purge_request::respond(&self, &head, &context.visitor)).await;
            }
            let encoding = ClientEncoding::on_request(&self.zone, &mut head);
            let has_body = !body.is_end_stream();
            match ZoneRequest::from_client(Arc::clone(&self.zone), head, has_body, context, &self.cache.name)
            {
                Ok(request) => self.respond_to_client(request, body, encoding).await,
                Err(failure) => failure.to_response(),
            }
        })
    }
}

/// Returns the response for a member, which says how it was made.
fn to_member_response(result: Result<Response<Body>, Failure>, trace: Trace) -> Response<Body> {
    let (mut response, kind) = match result {
        Ok(response) if trace.staleness == Staleness::OriginFailed => (response, STALE),
        Ok(response) => (response, if trace.is_stored() { STORED } else { PASSED }),
        Err(failure @ (Failure::Busy | Failure::TrafficCap)) => return failure.to_response(),
        Err(failure @ (Failure::Loop | Failure::Path | Failure::Denied { .. })) => {
            (failure.to_response(), PASSED)
        }
        Err(failure) => (failure.to_response(), FAILED),
    };
    response.headers_mut().insert(MEMBER_HEADER, HeaderValue::from_static(kind));
    if (kind == STORED || kind == STALE) && trace.has_spared_origin() {
        response.headers_mut().append(MEMBER_HEADER, HeaderValue::from_static(HIT));
    }
    if response.extensions().get::<OpenEnd>().is_some() {
        response.headers_mut().append(MEMBER_HEADER, HeaderValue::from_static(OPEN_END));
    }
    response
}
