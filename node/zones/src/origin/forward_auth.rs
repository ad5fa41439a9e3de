//! Forward auth: the holder of a zone asks another server about each request, and keeps no verdict.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pop_config::AUTH_AT_HOLDER;
use pop_server::hosts::Body;
use pop_server::{Declined, RequestFacts};
use pop_web_rules::SpelledPath;

use super::connection::Reach;
use super::exchange::exchange_at_url;
use super::pool::PoolKey;
use super::{OriginClient, RequestBody, clean, set_client_address};
use crate::access::{is_identity_for, remove_identity};
use crate::failure::Failure;
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::fields;

/// The time for the whole answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of its body, such as a login page.
const MAX_BODY: usize = 1 << 20;

/// The decision of the auth servers.
pub(crate) enum AuthVerdict {
    /// The request goes on, and the visitor gets these lines of `Set-Cookie`.
    Admitted(Vec<HeaderValue>),
    /// The visitor gets this answer.
    Refused(Response<Body>),
}

impl OriginClient {
    /// Asks the servers for the path of a request, and gives it the identity that they name. Cancel safe.
    ///
    /// # Errors
    /// A server does not answer.
    pub(crate) async fn authorize(&self, request: &mut ZoneRequest) -> Result<AuthVerdict, Failure> {
        let zone = std::sync::Arc::clone(&request.zone);
        let guard = &zone.guards.host;
        if guard.rules.login_rule(&SpelledPath::new(request.target.path())).is_none() {
            remove_identity(guard, &mut request.headers);
        }
        let mut cookies = Vec::new();
        let mut authorization = None;
        for (index, url) in zone.auth_servers(request.target.path()) {
            let answer = tokio::time::timeout(TIMEOUT, self.ask(request, url)).await;
            let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs())));
            *zone.state.auth_error.lock() = answer.as_ref().err().cloned();
            let why = || "the server that checks logins does not answer".to_owned();
            let mut answer = answer
                .map_err(|_| Failure::Denied { status: StatusCode::SERVICE_UNAVAILABLE, why: why() })?;
            if !answer.status().is_success() {
                if !answer.status().is_server_error() {
                    guard.count_refusal(index);
                    answer.extensions_mut().insert(Declined::Access);
                }
                return Ok(AuthVerdict::Refused(answer.map(Body::from)));
            }
            let identity = answer.headers().iter().filter(|(name, _)| is_identity_for(guard, name));
            request
                .headers
                .extend(identity.map(|(name, value)| (name.clone(), value.clone())).collect::<HeaderMap>());
            let granted = answer.headers().get(header::AUTHORIZATION).filter(|value| !value.is_empty());
            authorization = granted.cloned().or(authorization);
            cookies.extend(answer.headers().get_all(header::SET_COOKIE).iter().cloned());
        }
        // Only now, because each server checks the visitor's own.
        if let Some(value) = authorization {
            request.headers.insert(header::AUTHORIZATION, value);
        }
        request.facts = RequestFacts::of(&request.headers);
        Ok(AuthVerdict::Admitted(cookies))
    }

    async fn ask(&self, request: &ZoneRequest, url: &str) -> Result<Response<Bytes>, String> {
        if url == AUTH_AT_HOLDER {
            return Err("only another holder of the zone has this entry".to_owned());
        }
        let mut head =
            Request::builder().method(Method::GET).uri(url).body(()).map_err(|error| error.to_string())?;
        let headers = head.headers_mut();
        headers.clone_from(&request.headers);
        fields::remove_hop_by_hop(headers, |name| name == "content-length" || name.starts_with("if-"));
        for (name, value) in
            [("x-forwarded-method", request.method.as_str()), ("x-forwarded-uri", request.target.as_str())]
        {
            headers
                .insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(|error| error.to_string())?);
        }
        let mut lines = Head::of(&head);
        set_client_address(&request.zone, &mut lines);
        let head = lines.to_request(head.uri().clone());
        let client = self
            .client(PoolKey::plain(Reach::of(&request.zone)))
            .await
            .map_err(|failure| failure.to_string())?;
        let answer = exchange_at_url(&client, &head, &RequestBody::default(), true, TIMEOUT).await;
        let (mut parts, body) = answer.map_err(|error| error.message)?.into_parts();
        let body = Limited::new(body, MAX_BODY).collect().await.map_err(|error| error.to_string())?;
        let mut response = Response::new(body.to_bytes());
        *response.status_mut() = parts.status;
        clean(parts.status, &mut parts.headers);
        *response.headers_mut() = parts.headers;
        Ok(response)
    }
}
