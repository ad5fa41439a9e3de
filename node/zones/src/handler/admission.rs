//! The checks before a request goes past the cache: its budget, and at the holder the login and the forward auth.

use std::sync::Arc;

use http::{HeaderValue, Response, StatusCode, header};
use pop_server::hosts::Body;
use pop_web_rules::SpelledPath;

use super::Handler;
use crate::access::REMOTE_USER;
use crate::failure::Failure;
use crate::origin::{AuthVerdict, RequestBody};
use crate::request::ZoneRequest;

impl Handler {
    /// Streams a request to the origin or its holder, if the checks admit it.
    pub(super) async fn pass_if_admitted(
        self: &Arc<Self>,
        request: &mut ZoneRequest,
        body: Body,
    ) -> Result<Response<Body>, Failure> {
        check_member_knows_login(request)?;
        let budget = request.spend_budget().await?;
        let mut cookies = Vec::new();
        if !self.zone.is_remote() && self.zone.needs_forward_auth(request.target.path()) {
            let _permit = self.cache.upstream.admit(request)?;
            match Box::pin(self.cache.upstream.origin.authorize(request)).await {
                Ok(AuthVerdict::Admitted(lines)) => cookies = lines,
                Ok(AuthVerdict::Refused(answer)) => return Ok(answer),
                Err(failure) if self.zone.holders.is_empty() => return Err(failure),
                // The member then asks the next holder, which has its own auth server.
                Err(_) if request.is_from_member() => return Err(Failure::Silent),
                Err(failure) if request.headers.contains_key(header::UPGRADE) => return Err(failure),
                Err(failure) => {
                    let upstream = &self.cache.upstream;
                    let body = RequestBody::new(body);
                    let passed = Box::pin(upstream.pass_to_holder(request, &body)).await;
                    let (holder, response) = passed.map_err(|_| failure)?;
                    let mut reply = upstream.member_reply(request, &request.method, response, holder);
                    reply.body.upload = body;
                    return Ok(Box::pin(upstream.screen(request, reply)).await?.into_response());
                }
            }
        }
        match Arc::clone(self).pass(request, body, budget).await {
            Ok(response) => Ok(with_cookies(response, cookies)),
            Err(failure) => {
                request.auth_cookies.get_or_init(|| cookies);
                Err(failure)
            }
        }
    }
}

pub(super) fn with_cookies(mut response: Response<Body>, cookies: Vec<HeaderValue>) -> Response<Body> {
    cookies.into_iter().for_each(|line| _ = response.headers_mut().append(header::SET_COOKIE, line));
    response
}

/// Refuses a change from a member that has not learned of the login for its path yet.
fn check_member_knows_login(request: &ZoneRequest) -> Result<(), Failure> {
    let is_anonymous =
        request.is_from_member() && !request.method.is_safe() && !request.headers.contains_key(REMOTE_USER);
    if is_anonymous
        && request.zone.guards.host.rules.login_rule(&SpelledPath::new(request.target.path())).is_some()
    {
        return Err(Failure::Denied {
            status: StatusCode::FORBIDDEN,
            why: "this site needs a login".to_owned(),
        });
    }
    Ok(())
}
