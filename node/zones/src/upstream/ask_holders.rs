//! Sends a request to one holder after the other, as long as none can have passed it to its origin.

use std::sync::Arc;
use std::time::Duration;

use http::{Response, StatusCode, header};
use pop_server::hosts::Body;

use super::{FAILED, Upstream};
use crate::failure::Failure;
use crate::origin::RequestBody;
use crate::request::head::Head;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::upstream::holders::{MAX_TRIED, PASS_HEADER, PassKind, Rewound};

impl Upstream {
    /// Returns the response of the first holder that has one. A request with a body reaches at most one origin.
    ///
    /// # Errors
    /// The failure of the last holder, or `None` if none can be reached.
    pub(crate) async fn ask_holders(
        &self,
        request: &ZoneRequest,
        mut head: Head<'_>,
        body: &RequestBody,
        silence: Duration,
    ) -> Result<(u32, Response<Body>), Option<Failure>> {
        let zone = &request.zone;
        let mut failure = None;
        let mut asked = 0;
        let is_repeatable = !request.sends_body();
        if !request.uses_cache() {
            let kind = match self.own_id.get() {
                _ if request.is_read_with_body => PassKind::ReadWithBody,
                Some(id) if request.is_uncached_change => PassKind::Uncached(Arc::clone(id)),
                Some(_) | None => PassKind::Plain,
            };
            head.set(PASS_HEADER, Some(kind.to_value()));
        }
        loop {
            let mut may_repeat = true;
            for holder in self.holders.find_ways(zone).await {
                let copy = request.for_member(&head);
                let sent = self.holders.send(holder, zone, copy, body, silence, self.limits.member).await;
                if sent.is_ok() {
                    *zone.state.holders_missing.lock() = None;
                }
                let is_unsent = sent.as_ref().is_err_and(|failed| failed.is_unsent);
                if is_unsent && !zone.origins.is_empty() {
                    // As if the holder were not connected, so that the caller asks the origin.
                    zone.pause_member(holder);
                    continue;
                }
                asked += usize::from(!is_unsent);
                let sent = sent.map_err(|failed| failed.failure);
                let is_whole = is_unsent
                    || sent.as_ref().is_ok_and(|response| response.extensions().get::<Rewound>().is_some());
                // A holder may have passed the request on before its connection ended.
                may_repeat &= is_unsent || (is_repeatable && matches!(sent, Err(Failure::Unreachable)));
                failure = Some(match sent {
                    Ok(mut response)
                        if response.headers().get(MEMBER_HEADER).is_some_and(|kind| kind != FAILED) =>
                    {
                        *zone.state.last_error.lock() = None;
                        if request.uses_cache() && self.holders.differing(zone, holder).is_some() {
                            request.rule.on_response(
                                response.status(),
                                response.headers_mut(),
                                &request.headers,
                            );
                        }
                        return Ok((holder, response));
                    }
                    Ok(response) => read_failure(request, &response),
                    Err(failure @ Failure::Denied { .. }) => return Err(Some(failure)),
                    Err(failure) => failure,
                });
                zone.pause_member(holder);
                if request.sends_body() && !is_whole {
                    break;
                }
            }
            if !may_repeat || asked >= MAX_TRIED || !self.holders.wait_for_restart(zone).await {
                break;
            }
        }
        if zone.origins.is_empty() {
            self.holders.report_failure(zone, asked > 0);
            zone.counters.count_origin(|counts| counts.origin_errors += 1);
        }
        Err(failure)
    }

    /// Sends a client's own request to a holder. See [`Self::ask_holders`].
    pub(crate) async fn pass_to_holder(
        &self,
        request: &ZoneRequest,
        body: &RequestBody,
    ) -> Result<(u32, Response<Body>), Option<Failure>> {
        let mut head = request.own_head();
        self.limit_codings(request, &mut head);
        self.ask_holders(request, head, body, self.silence(&request.zone)).await
    }
}

/// Returns the failure that a holder reports, and keeps the cookies of its auth server for the visitor.
fn read_failure(request: &ZoneRequest, response: &Response<Body>) -> Failure {
    let headers = response.headers();
    if headers.contains_key(header::SET_COOKIE) {
        request.auth_cookies.get_or_init(|| headers.get_all(header::SET_COOKIE).iter().cloned().collect());
    }
    match response.status() {
        StatusCode::GATEWAY_TIMEOUT => Failure::TimedOut,
        StatusCode::SERVICE_UNAVAILABLE => Failure::Silent,
        _ => Failure::Unreachable,
    }
}
