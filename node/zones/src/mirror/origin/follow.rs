//! A request of a mirror, with the redirects and the token that its origin asks for.
//!
//! The URL of a redirect is usually signed, so it is neither kept nor logged.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use url::Url;

use crate::mirror::protocol::oci;
use crate::mirror::text;
use crate::origin::OriginClient;
use crate::origin::RequestBody;
use crate::origin::connection::Reach;
use crate::origin::exchange::{NoResponse, exchange_at_url};
use crate::origin::pool::PoolKey;
use crate::request::CDN_LOOP;
use crate::zone::ActiveZone;

/// The number of repositories with a token. Beyond it, rarely used ones get a new one each time.
pub(crate) const MAX_TOKENS: usize = 1024;
const MAX_REDIRECTS: usize = 5;
/// The size of the answer with a token.
const MAX_TOKEN_SIZE: usize = 32 << 10;
/// The seconds for which a token is used if it states no lifetime, and at most.
const TOKEN_SECONDS: [u64; 2] = [60, 3600];

/// The values for `Authorization` with their expiry, by server, repository and login.
pub(crate) type Tokens =
    quick_cache::sync::Cache<(url::Origin, String, Option<HeaderValue>), (HeaderValue, Instant)>;

/// A request that can be sent several times.
#[derive(Clone)]
pub(super) struct MirrorRequest {
    pub(super) origins: Arc<OriginClient>,
    pub(super) zone: Arc<ActiveZone>,
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    /// The repository, if the origin is a registry.
    pub(super) repository: Option<String>,
    /// The value for `Authorization` at the origin, or at the service that it names for tokens.
    pub(super) login: Option<HeaderValue>,
    pub(super) body: Bytes,
    pub(super) silence: Duration,
}

/// The response at the end of the redirects.
pub(super) struct Followed {
    pub(super) response: Response<Body>,
    pub(super) url: Url,
    /// The addresses to which this server may send the mirror: none that is more private than its own.
    reach: Reach,
    /// The URLs to which redirects have led, in their order.
    pub(super) steps: Vec<Url>,
}

impl Followed {
    fn is_redirected(&self) -> bool {
        !self.steps.is_empty()
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.response.status().as_u16(), 401 | 403)
    }
}

impl MirrorRequest {
    /// Sends the request. Cancel safe.
    pub(super) async fn send(&self) -> Result<Followed, NoResponse> {
        let mut followed = self.send_with_token().await?;
        // The signature has expired, or is only for `GET`.
        let is_refused = |followed: &Followed| {
            let has_reason = followed.response.headers().contains_key("x-error-code");
            followed.is_redirected()
                && !has_reason
                && matches!(followed.response.status().as_u16(), 400 | 403 | 410)
        };
        let headers = followed.response.headers();
        let lacks_size = followed.response.status() == StatusCode::OK
            && !(headers.contains_key(header::CONTENT_LENGTH) || headers.contains_key(oci::DIGEST));
        // Amazon's public registry refuses every `HEAD` of a blob.
        let needs_get = lacks_size
            || matches!(followed.response.status().as_u16(), 405 | 501)
            || (followed.is_refused() && self.repository.is_some() && self.url.path().contains("/blobs/"));
        if (is_refused(&followed) && self.method.is_safe()) || (self.method == Method::HEAD && needs_get) {
            followed = Self { method: Method::GET, ..self.clone() }.send_with_token().await?;
        }
        if is_refused(&followed) {
            let (host, status) = (followed.url.host_str().unwrap_or_default(), followed.response.status());
            return Err(NoResponse::of_mirror(format!("the origin leads to {host}, which answers {status}")));
        }
        Ok(followed)
    }

    /// Returns a whole body of at most `limit` bytes. Cancel safe.
    pub(super) async fn read_body(&self, body: Body, limit: usize) -> Result<Bytes, NoResponse> {
        match timeout(self.silence, Limited::new(body, limit).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) => {
                Err(NoResponse::of_mirror(format!("the origin sent no complete list or token: {error}")))
            }
            Err(_) => {
                let message = format!("no complete response within {} s", self.silence.as_secs());
                Err(NoResponse::new(OriginCause::Unreachable, message))
            }
        }
    }

    /// Returns a request for another URL, without a range, a condition or a body.
    pub(super) fn to(&self, method: Method, url: Url) -> Self {
        let kept = self
            .headers
            .iter()
            .filter(|(name, _)| [header::USER_AGENT, header::ACCEPT, CDN_LOOP].contains(name));
        let headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        Self { method, url, headers, body: Bytes::new(), ..self.clone() }
    }

    async fn send_with_token(&self) -> Result<Followed, NoResponse> {
        let reach = Reach::of(&self.zone);
        let Some(repository) = &self.repository else { return self.follow(reach, self.login.clone()).await };
        let key = (self.url.origin(), repository.clone(), self.login.clone());
        let known = self.origins.tokens.get(&key).filter(|(_, expiry)| Instant::now() < *expiry);
        let lacks_login = known.is_none() && self.login.is_some();
        let first = self.follow(reach, known.map(|(token, _)| token)).await?;
        let refused = match first.response.status().as_u16() {
            401 => first,
            // Some registries offer their login only at `/v2/`.
            403 | 404 | 429 if lacks_login => Box::pin(self.ask_for_challenge(reach)).await.unwrap_or(first),
            _ => return Ok(first),
        };
        // A registry can redirect to another one, which gets only its own anonymous token.
        let is_own = refused.url.origin() == key.0;
        let login = self.login.clone().filter(|_| is_own);
        let (token, lifetime) =
            match (oci::token_url(&refused.url, refused.response.headers(), repository), login) {
                (None, None) => return Ok(refused),
                (None, Some(login)) => (login, Duration::from_secs(TOKEN_SECONDS[0])),
                (Some(url), login) => {
                    check_step(&refused.url, &url)?;
                    let mut request = self.to(Method::GET, url);
                    request.headers.remove(header::ACCEPT);
                    let answer = request
                        .follow(refused.reach, login)
                        .await
                        .map_err(|error| at_host(&request.url, error))?;
                    if answer.response.status().as_u16() >= 400 {
                        return Ok(answer);
                    }
                    let body = self.read_body(answer.response.into_body(), MAX_TOKEN_SIZE).await?;
                    parse_token(&body)
                        .ok_or_else(|| NoResponse::of_mirror("the origin sent an invalid token"))?
                }
            };
        if !is_own {
            return Self { url: refused.url, ..self.clone() }.follow(refused.reach, Some(token)).await;
        }
        self.origins.tokens.insert(key, (token.clone(), Instant::now() + lifetime));
        self.follow(reach, Some(token)).await
    }

    async fn ask_for_challenge(&self, reach: Reach) -> Option<Followed> {
        let url = format!("{}/v2/", self.zone.config.origin()).parse().ok()?;
        let answer = self.to(Method::GET, url).follow(reach, None).await.ok()?;
        (answer.response.status() == StatusCode::UNAUTHORIZED && !answer.is_redirected()).then_some(answer)
    }

    async fn follow(&self, mut reach: Reach, token: Option<HeaderValue>) -> Result<Followed, NoResponse> {
        let (mut head, mut url) = (Request::new(()), self.url.clone());
        *head.method_mut() = self.method.clone();
        *head.headers_mut() = self.headers.clone();
        head.headers_mut().extend(token.map(|token| (header::AUTHORIZATION, token)));
        // A hub describes a file in its redirect.
        let mut described = HeaderMap::new();
        let mut steps = Vec::new();
        while steps.len() <= MAX_REDIRECTS {
            *head.uri_mut() =
                url.as_str().parse().map_err(|_| NoResponse::of_mirror("the origin sent an invalid URL"))?;
            let client = self
                .origins
                .client(PoolKey::plain(reach))
                .await
                .map_err(|failure| NoResponse::new(OriginCause::Other, failure.to_string()))?;
            let sent = exchange_at_url(
                &client,
                &head,
                &RequestBody::new(self.body.clone().into()),
                self.body.is_empty(),
                self.silence,
            )
            .await;
            let mut response =
                sent.map_err(|error| if steps.is_empty() { error } else { at_host(&url, error) })?;
            reach = reach.min(response.extensions().get().copied().unwrap_or(Reach::Public));
            response.headers_mut().extend(std::mem::take(&mut described));
            let (status, headers) = (response.status().as_u16(), response.headers());
            let is_enough = self.method == Method::HEAD && headers.contains_key("x-linked-size");
            if is_enough || !matches!(status, 301..=303 | 307 | 308) {
                return Ok(Followed { response, url, reach, steps });
            }
            let next = text(headers, header::LOCATION).and_then(|location| url.join(location).ok());
            let next =
                next.ok_or_else(|| NoResponse::of_mirror("the origin sent a redirect without a valid URL"))?;
            check_step(&url, &next)?;
            if next.origin() != url.origin() {
                head.headers_mut().remove(header::AUTHORIZATION);
            }
            let own = headers.iter().filter(|(name, _)| name.as_str().starts_with("x-"));
            described.extend(own.map(|(name, value)| (name.clone(), value.clone())));
            steps.push(next.clone());
            url = next;
        }
        Err(NoResponse::of_mirror(format!("the origin redirects more than {MAX_REDIRECTS} times")))
    }
}

/// Checks that a server may send the mirror to a URL. Its address is checked when it is resolved.
fn check_step(from: &Url, to: &Url) -> Result<(), NoResponse> {
    if to.scheme() == "https" || to.scheme() == from.scheme() {
        return Ok(());
    }
    Err(NoResponse::of_mirror(format!("the origin leads from {} to {}", from.scheme(), to.scheme())))
}

fn at_host(url: &Url, error: NoResponse) -> NoResponse {
    let message = format!("the origin leads to {}: {}", url.host_str().unwrap_or_default(), error.message);
    // The operator of this node can add an authority, but cannot repair a server that the origin has chosen.
    let is_untrusted = error.cause == OriginCause::UntrustedCertificate;
    let cause = if is_untrusted { error.cause } else { OriginCause::MirrorOrigin };
    NoResponse { cause, message, ..error }
}

/// Returns the value for `Authorization`, and its lifetime.
fn parse_token(body: &[u8]) -> Option<(HeaderValue, Duration)> {
    let answer: Value = serde_json::from_slice(body).ok()?;
    let token = answer["token"].as_str().or(answer["access_token"].as_str())?;
    let [usual, longest] = TOKEN_SECONDS;
    let lifetime = Duration::from_secs(answer["expires_in"].as_u64().unwrap_or(usual).min(longest));
    Some((format!("Bearer {token}").try_into().ok()?, lifetime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_never_drops_encryption() {
        for (from, to, is_allowed) in [
            ("http", "http", true),
            ("http", "https", true),
            ("https", "http", false),
            ("http", "ftp", false),
        ] {
            let [from, to] = [from, to].map(|scheme| format!("{scheme}://a.example").parse().unwrap());
            assert_eq!(check_step(&from, &to).is_ok(), is_allowed, "{from} {to}");
        }
    }
}
