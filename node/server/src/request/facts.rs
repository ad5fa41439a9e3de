//! What one pass finds among the headers of a request, so that the filters, the cache and the relay need not search them.

use http::{HeaderMap, HeaderName, header};

/// The cookie with the token. Its prefix keeps other hosts and plain HTTP from setting it.
pub const LOGIN_COOKIE: &str = "__Host-pop-login";

/// A kind of header that most requests lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RareField {
    /// One that proxies add.
    Forwarding,
    /// `Upgrade`.
    Upgrade,
    /// `Available-Dictionary`.
    Dictionary,
    /// `Authorization`, `Proxy-Authorization` or `Signature`.
    Authorization,
    /// `Range`, or one that begins with `If-`.
    Condition,
    /// `Cache-Control`, `Pragma`, `Connection`, `Content-Length`, `TE` or `Trailer`.
    Delivery,
    /// `CDN-Loop`.
    Loop,
    /// A second line of `Cookie`.
    FurtherCookie,
    /// A line of `Cookie` that contains the name of [`LOGIN_COOKIE`].
    LoginCookie,
}

/// The rare fields that a request may have. It stays right while headers are removed; code that adds one must read them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestFacts(u16);

impl RequestFacts {
    /// The facts of a request that was not read.
    pub const UNKNOWN: Self = Self(u16::MAX);

    /// Reads the headers of a request.
    pub fn of(headers: &HeaderMap) -> Self {
        let mut bits = 0;
        let mut has_cookie = false;
        for (name, line) in headers {
            if name != header::COOKIE {
                bits |= RareField::of(name).map_or(0, RareField::bit);
                continue;
            }
            if std::mem::replace(&mut has_cookie, true) {
                bits |= RareField::FurtherCookie.bit();
            }
            if memchr::memmem::find(line.as_bytes(), LOGIN_COOKIE.as_bytes()).is_some() {
                bits |= RareField::LoginCookie.bit();
            }
        }
        Self(bits)
    }

    /// Returns false if the request certainly has no such field.
    pub const fn may_have(self, field: RareField) -> bool {
        self.0 & field.bit() != 0
    }
}

impl RareField {
    /// Returns the kind of a header that is no cookie.
    pub(crate) fn of(name: &HeaderName) -> Option<Self> {
        Some(match name.as_str() {
            "forwarded" | "via" | "x-forwarded-for" | "x-forwarded-host" | "x-forwarded-proto"
            | "x-real-ip" => Self::Forwarding,
            "upgrade" => Self::Upgrade,
            "available-dictionary" => Self::Dictionary,
            "authorization" | "proxy-authorization" | "signature" => Self::Authorization,
            "cache-control" | "connection" | "content-length" | "pragma" | "te" | "trailer" => Self::Delivery,
            "cdn-loop" => Self::Loop,
            other if other == "range" || other.starts_with("if-") => Self::Condition,
            _ => return None,
        })
    }

    const fn bit(self) -> u16 {
        match self {
            Self::Forwarding => 1,
            Self::Upgrade => 1 << 1,
            Self::Dictionary => 1 << 2,
            Self::Authorization => 1 << 3,
            Self::Condition => 1 << 4,
            Self::Delivery => 1 << 5,
            Self::Loop => 1 << 6,
            Self::FurtherCookie => 1 << 7,
            Self::LoginCookie => 1 << 8,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rare_field_is_found_alone() {
        let login = format!("cookie: a=H; {LOGIN_COOKIE}=x");
        for (lines, expected) in [
            ("accept: */* | cookie: Host=1 | upgrade-insecure-requests: 1", None),
            ("via: x", Some(RareField::Forwarding)),
            ("upgrade: x", Some(RareField::Upgrade)),
            ("available-dictionary: x", Some(RareField::Dictionary)),
            ("signature: x", Some(RareField::Authorization)),
            ("if-unmodified-since: x", Some(RareField::Condition)),
            ("te: trailers", Some(RareField::Delivery)),
            ("cdn-loop: x", Some(RareField::Loop)),
            ("cookie: a=1 | cookie: b=2", Some(RareField::FurtherCookie)),
            (&login, Some(RareField::LoginCookie)),
        ] {
            let parse = |(name, value): (&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
            let headers = lines.split(" | ").filter_map(|line| line.split_once(": ")).map(parse).collect();
            assert_eq!(
                RequestFacts::of(&headers),
                RequestFacts(expected.map_or(0, RareField::bit)),
                "{lines}"
            );
        }
    }
}
