//! The filter that asks for a password (RFC 7617).

use base64::Engine;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use pop_serving::internal::PasswordHash;

use super::{Filter, FilterState, Verdict};
use crate::error::{ErrorCaching, HttpError};
use crate::request::visitor::Visitor;

const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"site\", charset=\"UTF-8\"");

/// A filter that passes requests with this password and any user name.
pub(super) struct Password(pub(super) PasswordHash);

impl Filter for Password {
    fn on_request<'a>(&'a self, _: &'a FilterState, _: &'a Visitor, head: &'a mut Parts) -> Verdict<'a> {
        if sent_password(&head.headers).is_some_and(|sent| self.0.matches(&sent)) {
            // The password is meant for this node. No target needs it, and an origin must not learn it.
            head.headers.remove(header::AUTHORIZATION);
            return Verdict::Pass;
        }
        let error = HttpError::new(StatusCode::UNAUTHORIZED, "this site needs a password");
        Verdict::Refuse(
            error.with_header(header::WWW_AUTHENTICATE, CHALLENGE).with_caching(ErrorCaching::Never),
        )
    }
}

fn sent_password(headers: &HeaderMap) -> Option<String> {
    let (scheme, login) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let login = base64::prelude::BASE64_STANDARD.decode(login.trim()).ok()?;
    let (_user, password) = str::from_utf8(&login).ok()?.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| password.to_owned())
}
