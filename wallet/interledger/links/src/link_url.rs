//! URLs of links.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use reqwest::Url;

/// The URL of another Interledger node's server. It uses TLS, unless the server is on this machine.
#[derive(Clone, PartialEq, Eq)]
pub struct LinkUrl(Url);

/// The reason why a string is not a [`LinkUrl`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkUrlError {
    /// The text is not a URL.
    #[error("invalid URL of a link")]
    Syntax,
    /// The URL has another scheme.
    #[error("a link has a URL with https or wss, not {0}")]
    Scheme(String),
    /// The URL has no TLS and refers to another machine.
    #[error("a link to another machine needs TLS: use https or wss")]
    TlsRequired,
    /// The URL contains a name or a password.
    #[error("the token of a link does not belong in its URL")]
    Credentials,
}

impl LinkUrl {
    /// Returns the URL with the scheme `http` or `https`.
    pub(crate) fn http(&self) -> Url {
        self.0.clone()
    }

    /// Returns the target of a redirect from this URL. Returns `None` if it is invalid, gives up TLS, or leads from another
    /// machine to this one.
    pub(crate) fn redirect(&self, location: &str) -> Option<Self> {
        let url =
            self.0.join(location).ok().filter(|url| ["https", self.0.scheme()].contains(&url.scheme()))?;
        url.as_str().parse().ok().filter(|_| is_loopback(&self.0) || !is_loopback(&url))
    }
}

impl FromStr for LinkUrl {
    type Err = LinkUrlError;

    /// Parses a URL like `https://host/ilp`, `wss://host/btp` or `btp+wss://host/btp`.
    fn from_str(text: &str) -> Result<Self, LinkUrlError> {
        let text = text.strip_prefix("btp+").unwrap_or(text);
        let (scheme, rest) = text.split_once("://").ok_or(LinkUrlError::Syntax)?;
        let (scheme, has_tls) = match scheme {
            "https" | "wss" => ("https", true),
            "http" | "ws" => ("http", false),
            other => return Err(LinkUrlError::Scheme(other.to_owned())),
        };
        let url = Url::parse(&format!("{scheme}://{rest}")).map_err(|_| LinkUrlError::Syntax)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(LinkUrlError::Credentials);
        }
        if has_tls || is_loopback(&url) { Ok(Self(url)) } else { Err(LinkUrlError::TlsRequired) }
    }
}

impl fmt::Display for LinkUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for LinkUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_str().fmt(f)
    }
}

/// Returns whether a URL refers to this machine.
fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_keep_tls_and_do_not_lead_to_this_machine() {
        for (from, location, expected) in [
            ("https://a.example/x/y", "bob", Some("https://a.example/x/bob")),
            ("https://a.example", "https://b.example/bob", Some("https://b.example/bob")),
            ("http://127.0.0.1:1", "//127.0.0.1:2/bob", Some("http://127.0.0.1:2/bob")),
            ("http://127.0.0.1:1", "http://b.example", None),
            ("https://localhost", "http://localhost", None),
            ("https://a.example", "https://127.0.0.1", None),
            ("https://a.example", "wss://b.example", None),
            ("https://a.example", "https://user@b.example", None),
        ] {
            let found = from.parse::<LinkUrl>().unwrap().redirect(location).map(|url| url.to_string());
            assert_eq!(found.as_deref(), expected, "{from} {location}");
        }
    }

    #[test]
    fn other_machines_need_tls() {
        let table = [
            ("https://a.example/ilp", Ok("https://a.example/ilp")),
            ("btp+wss://a.example:7/btp", Ok("https://a.example:7/btp")),
            ("ws://127.0.0.1:7768", Ok("http://127.0.0.1:7768/")),
            ("http://[::1]:1/x", Ok("http://[::1]:1/x")),
            ("btp+ws://localhost:1", Ok("http://localhost:1/")),
            ("ws://a.example", Err(LinkUrlError::TlsRequired)),
            ("http://127.0.0.1.example", Err(LinkUrlError::TlsRequired)),
            ("ftp://a.example", Err(LinkUrlError::Scheme("ftp".to_owned()))),
            ("a.example", Err(LinkUrlError::Syntax)),
            ("https://", Err(LinkUrlError::Syntax)),
            ("wss://:token@a.example", Err(LinkUrlError::Credentials)),
        ];
        for (text, expected) in table {
            let found = text.parse().map(|url: LinkUrl| url.to_string());
            assert_eq!(found, expected.map(str::to_owned), "{text}");
        }
    }
}
