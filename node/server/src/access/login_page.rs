//! The page that turns the token of a link into a cookie.
//!
//! The token is in the link's fragment, which no log and no preview of a chat program sees. The page sends it after a click.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use maud::{Html, html};
use pop_task::unix_seconds;

use super::users::{AccessUser, TOKEN_HEADER, sent_tokens};
use crate::error::HttpError;
use crate::media_ranges::accepts_html;
use crate::page;
use crate::request::client;
use crate::request::facts::LOGIN_COOKIE;
use crate::request::visitor::Visitor;

const SCRIPT: &str = include_str!("login.js");
const WORKER: &str = include_str!("login_worker.js");
const STYLE: &str = "main{max-width:26rem}input,button{display:block;width:100%;margin:.75rem 0;padding:.7rem;font:inherit;font-size:1rem}\
    [hidden]{display:none}";
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:; connect-src 'self'; \
     form-action 'none'; frame-ancestors 'none'",
);
const INVALID: &str = "this login is wrong, has expired, was removed or is for another server";

/// Returns the refusal of a request without a valid token. It is no redirect, which a service worker could not follow.
pub(super) fn login_needed(request: &HeaderMap) -> HttpError {
    let message = if sent_tokens(request).next().is_some() { INVALID } else { "this site needs a login" };
    let mut error = unauthorized(message);
    if !is_from_browser(request) {
        // Clients of calendars and feeds send a password only after this.
        error.headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="pop""#));
    }
    if accepts_html(request) { with_page(error, None, None) } else { error }
}

/// Returns whether a browser has sent a request. It would show a dialog for a password, and keep that after the logout. Node.js
/// sends `Sec-Fetch-Mode` too, so that does not count. WebSockets have only `Origin`, and older browsers the last header.
pub(crate) fn is_from_browser(request: &HeaderMap) -> bool {
    ["sec-fetch-site", "origin", "upgrade-insecure-requests"]
        .into_iter()
        .any(|name| request.contains_key(name))
}

/// Returns the answer for a browser without a login that updates a service worker. After a refusal it would keep the application's
/// worker, which can answer in place of this page.
pub(crate) fn replace_worker(head: &Parts) -> Option<HttpError> {
    // A proxy that asks another URL for forward auth would take the status for a login.
    let is_script = [".js", ".mjs"].iter().any(|ending| head.uri.path().ends_with(ending));
    if head.headers.get("service-worker")? != "script" || head.method != Method::GET || !is_script {
        return None;
    }
    let mut answer = HttpError::new(StatusCode::OK, "this site needs a login")
        .with_header(http::HeaderName::from_static("service-worker-allowed"), HeaderValue::from_static("/"));
    answer.script = Some(WORKER);
    Some(answer)
}

/// Answers a request for the page. `start` is the path to which it leads, and `find` returns the user with a token.
pub(crate) fn respond(
    head: &Parts,
    visitor: &Visitor,
    start: &str,
    find: impl Fn(&[u8]) -> Option<std::sync::Arc<AccessUser>>,
) -> HttpError {
    let done = |message| HttpError::new(StatusCode::OK, message);
    match head.method {
        Method::GET | Method::HEAD => with_page(
            done("this site needs a login"),
            Some(start),
            sent_tokens(&head.headers).find_map(find).as_deref(),
        ),
        Method::POST | Method::DELETE if is_from_other_origin(head, visitor) => {
            HttpError::new(StatusCode::FORBIDDEN, "only the login page of this site can log in or out")
        }
        Method::POST => {
            let token =
                head.headers.get(TOKEN_HEADER).and_then(|token| token.to_str().ok()).unwrap_or_default();
            match find(token.as_bytes()) {
                Some(user) => {
                    with_cookie(done("logged in"), token, user.expires_s.saturating_sub(unix_seconds()))
                }
                None => unauthorized(INVALID),
            }
        }
        Method::DELETE => {
            let cleared = HeaderValue::from_static("\"cache\"");
            with_cookie(done("logged out"), "", 0)
                .with_header(http::HeaderName::from_static("clear-site-data"), cleared)
        }
        _ => HttpError::method_not_allowed(HeaderValue::from_static("GET, HEAD, POST, DELETE")),
    }
}

/// A proxy can drop the port from `Host`, so `Origin` counts only for a browser without `Sec-Fetch-Site`.
fn is_from_other_origin(head: &Parts, visitor: &Visitor) -> bool {
    if head.headers.contains_key("sec-fetch-site") {
        return client::is_cross_site(&head.headers);
    }
    let port = visitor.port().map(|port| format!(":{port}")).unwrap_or_default();
    client::is_cross_origin(&head.headers, &format!("{}{port}", visitor.host_name()))
}

fn unauthorized(message: &str) -> HttpError {
    HttpError::new(StatusCode::UNAUTHORIZED, message)
        .with_hint("open the link that you have got from its owner, or send the token as a password or in the header Pop-Token")
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static("Pop-Token"))
}

fn with_cookie(mut answer: HttpError, token: &str, seconds: u64) -> HttpError {
    let cookie = format!("{LOGIN_COOKIE}={token}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax");
    answer.headers.extend(HeaderValue::try_from(cookie).ok().map(|cookie| (header::SET_COOKIE, cookie)));
    answer
}

/// Adds the page. Without `start`, it loads its own URL again after the login.
fn with_page(mut answer: HttpError, start: Option<&str>, user: Option<&AccessUser>) -> HttpError {
    let name = user.and_then(|user| user.name.to_str().ok());
    let content = html! {
        style { (Html::from_already_escaped_const(STYLE)) }
        h1 { "Log in" }
        p #message role="status" {
            @if let Some(name) = name { "You are logged in as " (name) "." } @else { (page::to_sentence(&answer.message)) }
        }
        form data-start=[start] {
            label { "Open the link that you have got from its owner, or paste it here:" input type="password" autocomplete="current-password"; }
            button { "Log in" }
        }
        @if name.is_some() { button #logout { "Log out" } }
        noscript { p { "The login needs JavaScript and cookies." } }
        script { (Html::from_already_escaped_const(SCRIPT)) }
    };
    answer.page = Some(page::layout("Log in", &content).into_string());
    answer.with_header(header::CONTENT_SECURITY_POLICY, POLICY)
}
