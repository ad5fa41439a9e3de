//! The users of hosts, and the other knowledge of the node that access entries need.

use std::sync::Arc;

use base64::Engine;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use pop_web_rules::geo::GeoSource;
use pop_web_rules::{cookies, remove_cookie};
use tokio_util::sync::CancellationToken;

use crate::request::facts::{LOGIN_COOKIE, RareField, RequestFacts};

/// The page that turns a token into a cookie, on each host with a login.
pub const LOGIN_PATH: &str = "/.pop/login";
/// The header with the token.
pub const TOKEN_HEADER: HeaderName = HeaderName::from_static("pop-token");

/// A user. As an extension of a request, in an `Arc`, it means that the path has needed the login.
#[derive(Debug)]
pub struct AccessUser {
    /// The name of the site or zone.
    pub host: String,
    /// The name of the user.
    pub name: HeaderValue,
    /// The end of the token, in seconds since 1970.
    pub expires_s: u64,
    /// Whether this node or its seed has added the user.
    pub is_own: bool,
    /// Whether it counts only for the zones that its own node or seed has not published.
    pub is_local: bool,
    /// Cancelled when the user is removed or expires.
    pub revoked: CancellationToken,
}

/// The node's table of users.
pub trait UserDirectory: Send + Sync + 'static {
    /// Returns the user with a token, unless that has expired. Must not wait for I/O.
    fn find(&self, token: &[u8]) -> Option<Arc<AccessUser>>;

    /// Returns a future if the node may still learn of removals that it has missed while it was off.
    fn catching_up(&self) -> Option<BoxFuture<'_, ()>>;
}

/// The users and the countries. With the default, there are none.
#[derive(Clone, Default)]
pub struct AccessSources {
    /// The users.
    pub users: Option<Arc<dyn UserDirectory>>,
    /// The countries of addresses.
    pub geo: Option<Arc<GeoSource>>,
}

impl AccessSources {
    /// Keeps a user's token from an origin, also on a route without a login. Any other token can be for a node behind this one.
    pub fn hide_tokens(&self, headers: &mut HeaderMap, facts: RequestFacts) {
        if (facts.may_have(RareField::LoginCookie) || headers.contains_key(TOKEN_HEADER))
            && self
                .users
                .as_ref()
                .is_some_and(|users| sent_tokens(headers).any(|token| users.find(token).is_some()))
        {
            remove_cookie(headers, LOGIN_COOKIE);
            headers.remove(TOKEN_HEADER);
        }
    }
}

/// Returns the token in the header, and then that in the cookie.
pub(crate) fn sent_tokens(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let cookie = cookies(headers).filter(|cookie| cookie.name == LOGIN_COOKIE.as_bytes()).take(1);
    headers.get(TOKEN_HEADER).map(HeaderValue::as_bytes).into_iter().chain(cookie.map(|cookie| cookie.value))
}

/// Returns the password of a basic login.
pub(crate) fn sent_password(headers: &HeaderMap) -> Option<String> {
    let (scheme, login) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let login = base64::prelude::BASE64_STANDARD.decode(login.trim()).ok()?;
    let (_user, password) = str::from_utf8(&login).ok()?.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| password.to_owned())
}
