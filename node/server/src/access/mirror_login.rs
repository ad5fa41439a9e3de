//! The logins of the clients of mirrors, calendars and feeds, which can send a user's token only in `Authorization`.

use http::{HeaderMap, HeaderValue, StatusCode, header};

use super::guard::LoginScheme;
use super::users::{AccessSources, TOKEN_HEADER, sent_password};
use crate::error::HttpError;
use crate::request::visitor::Visitor;

/// The path at which the client of a registry gets its password back as a bearer token.
pub const REGISTRY_TOKEN_PATH: &str = "/v2/.pop/token";

/// Returns the password or the bearer token of a request. llama.cpp sends only tokens that begin with `hf_`.
pub fn sent_secret(headers: &HeaderMap) -> Option<String> {
    sent_password(headers).or_else(|| {
        let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().trim_start_matches("hf_").to_owned())
    })
}

/// Returns the token in `Authorization` if it is that of a user.
pub(crate) fn known_token(sources: &AccessSources, headers: &HeaderMap) -> Option<HeaderValue> {
    let token = sent_secret(headers)?;
    sources.users.as_ref()?.find(token.as_bytes())?;
    token.try_into().ok()
}

/// Moves such a token to its own header, so that no origin gets it.
pub(crate) fn move_token(sources: &AccessSources, headers: &mut HeaderMap) {
    if let Some(token) = known_token(sources, headers) {
        headers.remove(header::AUTHORIZATION);
        headers.insert(TOKEN_HEADER, token);
    }
}

/// Returns the refusal that makes a client send its login.
pub(crate) fn challenge(scheme: LoginScheme, visitor: &Visitor) -> HttpError {
    let value = if scheme == LoginScheme::Registry {
        let protocol = if visitor.is_https() { "https" } else { "http" };
        let port = visitor.port().map(|port| format!(":{port}")).unwrap_or_default();
        format!(
            r#"Bearer realm="{protocol}://{}{port}{REGISTRY_TOKEN_PATH}",service="pop""#,
            visitor.host_name()
        )
    } else {
        r#"Basic realm="pop""#.to_owned()
    };
    let mut error = HttpError::new(
        StatusCode::UNAUTHORIZED,
        "this mirror needs a login, with a valid token from `pop access user add` as the password",
    );
    error.headers.extend(value.try_into().ok().map(|value| (header::WWW_AUTHENTICATE, value)));
    error.is_declined = true;
    error
}
