//! Authentication of uploads by token. If no tokens are configured, only programs on this machine may upload.

use std::net::IpAddr;
use std::sync::Arc;

use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, StatusCode, header};
use pop_http_server::internal::bearer_token;

use crate::admission::tokens::{Grant, UploadTokens, Uploader};
use crate::error::HttpError;
use crate::request::client;

/// Authenticates an upload request and returns its uploader.
///
/// # Errors
/// The request is not allowed to upload.
pub(crate) async fn authenticate(
    tokens: Option<&Arc<UploadTokens>>,
    parts: &Parts,
    peer: IpAddr,
) -> Result<Uploader, HttpError> {
    match tokens {
        Some(tokens) => {
            let uploader = authenticate_by_token(tokens, parts, "uploads need a token").await?;
            let forbidden =
                || HttpError::new(StatusCode::FORBIDDEN, "this token is only for deploys or purges");
            uploader.may_upload().then_some(uploader).ok_or_else(forbidden)
        }
        None => check_local(parts, peer).map(|()| Uploader::local()),
    }
}

/// Returns the owner of the token in a request for a deploy or a purge.
///
/// # Errors
/// The request has no token with this grant.
pub(super) async fn authorize(
    tokens: &Arc<UploadTokens>,
    parts: &Parts,
    grant: &Grant,
) -> Result<Uploader, HttpError> {
    let client = authenticate_by_token(tokens, parts, "deploys and purges need a token").await?;
    if client.has_grant(grant) {
        return Ok(client);
    }
    let error = HttpError::new(StatusCode::FORBIDDEN, format!("this token does not have the grant {grant}"));
    Err(error.with_hint(format!(
        "the owner of this node can add a line `NAME:TOKEN {grant}` to upload_token_file"
    )))
}

/// Returns the owner of the token in the request. `missing` is the message for a request without one.
async fn authenticate_by_token(
    tokens: &Arc<UploadTokens>,
    parts: &Parts,
    missing: &str,
) -> Result<Uploader, HttpError> {
    let Some(token) = bearer_token(&parts.headers) else {
        return Err(unauthorized_error(missing, "Bearer realm=\"pop\""));
    };
    let (tokens, token) = (Arc::clone(tokens), token.to_owned());
    let found = tokio::task::spawn_blocking(move || tokens.find_uploader(token.as_bytes())).await;
    match found {
        Ok(Some(uploader)) => Ok(uploader),
        Ok(None) => Err(unauthorized_error("unknown token", "Bearer realm=\"pop\", error=\"invalid_token\"")),
        Err(_) => Err(HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "cannot read the tokens")),
    }
}

/// Returns the error for a missing or unknown token (401).
fn unauthorized_error(message: &str, challenge: &'static str) -> HttpError {
    let error = HttpError::new(StatusCode::UNAUTHORIZED, message);
    let error =
        error.with_hint("send `Authorization: Bearer TOKEN` with a token from the owner of this node");
    error.with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
}

/// Checks that a request comes from a program on this machine, and not from another website or through a proxy, not
/// even a trusted one.
fn check_local(parts: &Parts, peer: IpAddr) -> Result<(), HttpError> {
    let reject = |why: &str| {
        let error = HttpError::new(StatusCode::FORBIDDEN, why.to_owned());
        Err(error.with_hint("without configured tokens only programs on the node's own machine can upload"))
    };
    if !peer.to_canonical().is_loopback() {
        return reject("uploads from other machines need a token");
    }
    if client::came_through_proxy(&parts.headers) {
        return reject("uploads through a proxy need a token");
    }
    let Some(host) = request_authority(parts).filter(|host| client::is_loopback_host(host.host())) else {
        return reject("uploads without a token need localhost or a loopback address as Host");
    };
    if client::is_cross_origin(&parts.headers, host.as_str()) {
        return reject("uploads from web pages of other origins need a token");
    }
    if client::is_cross_site(&parts.headers) {
        return reject("uploads from web pages of other sites need a token");
    }
    Ok(())
}

/// Returns the host of a request; an absolute URL takes precedence over the header (RFC 9112, section 3.2.2).
fn request_authority(parts: &Parts) -> Option<Authority> {
    if let Some(authority) = parts.uri.authority() {
        return Some(authority.clone());
    }
    let mut values = parts.headers.get_all(header::HOST).iter();
    let (value, more) = (values.next()?, values.next());
    let host: Authority = value.to_str().ok()?.parse().ok()?;
    more.is_none().then_some(host)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use axum::body::Body;
    use http::Request;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    type Headers<'a> = &'a [(&'a str, &'a str)];

    fn status(peer: IpAddr, headers: Headers<'_>) -> Result<(), StatusCode> {
        let mut request = Request::post("/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, _) = request.body(Body::empty()).unwrap().into_parts();
        check_local(&parts, peer).map_err(|error| error.status)
    }

    #[test]
    fn local_programs_need_no_token() {
        let refused = Err(StatusCode::FORBIDDEN);
        let mapped: IpAddr = "::ffff:127.0.0.1".parse().unwrap();
        let rows: &[(IpAddr, Headers<'_>, Result<(), StatusCode>)] = &[
            (HERE, &[("host", "localhost:8080")], Ok(())),
            (HERE, &[("host", "LOCALHOST")], Ok(())),
            (HERE, &[("host", "127.0.0.1:8080")], Ok(())),
            (HERE, &[("host", "127.9.9.9")], Ok(())),
            (IpAddr::V6(Ipv6Addr::LOCALHOST), &[("host", "[::1]:8080")], Ok(())),
            (mapped, &[("host", "localhost")], Ok(())),
            (HERE, &[("host", "localhost:1"), ("origin", "http://localhost:1")], Ok(())),
            (HERE, &[("host", "localhost:1"), ("sec-fetch-site", "same-origin")], Ok(())),
            (HERE, &[("host", "localhost:1"), ("sec-fetch-site", "none")], Ok(())),
            // From other machines.
            ("192.0.2.1".parse().unwrap(), &[("host", "localhost")], refused),
            ("::2".parse().unwrap(), &[("host", "localhost")], refused),
            // Host names that an attacker controls.
            (HERE, &[], refused),
            (HERE, &[("host", "evil.example")], refused),
            (HERE, &[("host", "localhost.evil.example")], refused),
            (HERE, &[("host", "bafy.ipfs.localhost")], refused),
            (HERE, &[("host", "127.0.0.1.evil.example")], refused),
            (HERE, &[("host", "10.0.0.1")], refused),
            (HERE, &[("host", "localhost"), ("host", "localhost")], refused),
            // Web pages.
            (HERE, &[("host", "localhost:1"), ("origin", "https://evil.example")], refused),
            (HERE, &[("host", "localhost:1"), ("origin", "null")], refused),
            (HERE, &[("host", "localhost:1"), ("origin", "http://localhost:2")], refused),
            (HERE, &[("host", "localhost:1"), ("origin", "http://x.ipfs.localhost:1")], refused),
            (HERE, &[("host", "localhost:1"), ("origin", "http://localhost:1"), ("origin", "null")], refused),
            (HERE, &[("host", "localhost:1"), ("sec-fetch-site", "cross-site")], refused),
            (HERE, &[("host", "localhost:1"), ("sec-fetch-site", "same-site")], refused),
            // Proxies.
            (HERE, &[("host", "localhost"), ("x-forwarded-for", "192.0.2.1")], refused),
            (HERE, &[("host", "localhost"), ("x-forwarded-for", "127.0.0.1")], refused),
            (HERE, &[("host", "localhost"), ("forwarded", "for=192.0.2.1")], refused),
            (HERE, &[("host", "localhost"), ("via", "1.1 cache")], refused),
        ];
        for (peer, headers, expected) in rows {
            assert_eq!(status(*peer, headers), *expected, "{peer} {headers:?}");
        }
    }

    #[test]
    fn the_host_of_an_absolute_url_takes_precedence() {
        let request = Request::post("http://evil.example/").header("host", "localhost");
        let (parts, _) = request.body(Body::empty()).unwrap().into_parts();
        assert_eq!(check_local(&parts, HERE).unwrap_err().status, StatusCode::FORBIDDEN);
    }

    #[tokio::test]
    async fn with_configured_tokens_only_a_valid_token_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        std::fs::write(&path, "ann:aaaaaaaaaaaaaaaaaaaa\nbbbbbbbbbbbbbbbbbbbbbbb\n").unwrap();
        let tokens = Arc::new(UploadTokens::new(&path));
        let rows: &[(&[&str], Result<&str, &str>)] = &[
            (&["Bearer aaaaaaaaaaaaaaaaaaaa"], Ok("ann")),
            (&["bEARER  bbbbbbbbbbbbbbbbbbbbbbb "], Ok("token 2")),
            (&[], Err("Bearer realm=\"pop\"")),
            (&["Basic aaaaaaaaaaaaaaaaaaaa"], Err("Bearer realm=\"pop\"")),
            (&["Bearer"], Err("Bearer realm=\"pop\"")),
            (&["Bearer aaaaaaaaaaaaaaaaaaaa", "Bearer x"], Err("Bearer realm=\"pop\"")),
            (&["Bearer "], Err("Bearer realm=\"pop\", error=\"invalid_token\"")),
            (&["Bearer ann:aaaaaaaaaaaaaaaaaaaa"], Err("Bearer realm=\"pop\", error=\"invalid_token\"")),
            (&["Bearer aaaaaaaaaaaaaaaaaaaA"], Err("Bearer realm=\"pop\", error=\"invalid_token\"")),
        ];
        for (token, expected) in rows {
            let mut request = Request::post("/").header("host", "localhost");
            for value in *token {
                request = request.header("authorization", *value);
            }
            let (parts, _) = request.body(Body::empty()).unwrap().into_parts();
            let found = authenticate(Some(&tokens), &parts, HERE).await;
            match (found, expected) {
                (Ok(uploader), Ok(name)) => assert_eq!(uploader.name(), *name),
                (Err(error), Err(challenge)) => {
                    assert_eq!(error.status, StatusCode::UNAUTHORIZED);
                    assert_eq!(error.headers["www-authenticate"], *challenge);
                }
                (found, expected) => panic!("{token:?}: {found:?} instead of {expected:?}"),
            }
        }
    }
}
