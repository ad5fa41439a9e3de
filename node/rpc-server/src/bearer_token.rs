//! The token of the control API.

use std::sync::Arc;

use http::HeaderValue;
use subtle::ConstantTimeEq;

/// The token that clients of the control API must send over TCP.
#[derive(Clone)]
pub(super) struct BearerToken(Arc<str>);

impl BearerToken {
    pub(super) fn new(secret: String) -> Self {
        Self(secret.into())
    }

    /// Returns whether an `Authorization` header contains this token.
    pub(super) fn matches_header(&self, header: Option<&HeaderValue>) -> bool {
        let parts = header.and_then(|value| value.to_str().ok()).and_then(|value| value.split_once(' '));
        parts.is_some_and(|(scheme, shown)| {
            scheme.eq_ignore_ascii_case("bearer") && self.matches(shown.trim())
        })
    }

    /// Returns whether `shown` equals this token. Compares in constant time.
    pub(super) fn matches(&self, shown: &str) -> bool {
        // An empty token would provide no protection.
        !self.0.is_empty() && shown.as_bytes().ct_eq(self.0.as_bytes()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_matters_in_the_token_but_not_in_the_scheme() {
        let token = BearerToken::new("secret".to_owned());
        for (header, expected) in [
            ("Bearer secret", true),
            ("bEARER  secret", true),
            ("Bearer Secret", false),
            ("Basic secret", false),
        ] {
            assert_eq!(token.matches_header(Some(&HeaderValue::from_static(header))), expected, "{header}");
        }
    }
}
