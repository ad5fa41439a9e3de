//! The URLs of webhooks.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use reqwest::Url;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The URL of a webhook: `https`, or `http` on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookUrl(Url);

/// The reason why a string is not a valid URL for a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WebhookUrlError {
    /// The text is not a URL with a host.
    #[error("a webhook needs a URL like https://example.com/events")]
    Syntax,
    /// The connection would not be encrypted.
    #[error("the URL of a webhook on another machine must begin with https")]
    Plain,
    /// The URL contains a user name or a password.
    #[error("the URL of a webhook cannot contain a user name or a password")]
    Credentials,
}

impl WebhookUrl {
    /// Returns the URL.
    pub(crate) const fn url(&self) -> &Url {
        &self.0
    }

    /// Returns whether the host is an IP address or this machine, so that no name has to be resolved.
    pub(crate) fn is_address(&self) -> bool {
        is_loopback(&self.0) || host(&self.0).parse::<IpAddr>().is_ok()
    }
}

impl FromStr for WebhookUrl {
    type Err = WebhookUrlError;

    fn from_str(text: &str) -> Result<Self, WebhookUrlError> {
        let url = Url::parse(text).map_err(|_| WebhookUrlError::Syntax)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(WebhookUrlError::Credentials);
        }
        match url.scheme() {
            "https" => Ok(Self(url)),
            "http" if is_loopback(&url) => Ok(Self(url)),
            "http" => Err(WebhookUrlError::Plain),
            _ => Err(WebhookUrlError::Syntax),
        }
    }
}

impl fmt::Display for WebhookUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for WebhookUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.as_str())
    }
}

impl<'de> Deserialize<'de> for WebhookUrl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Returns the host of a URL, without the brackets of an IPv6 address.
fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Returns whether a URL names this machine.
pub(crate) fn is_loopback(url: &Url) -> bool {
    match host(url).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host(url) == "localhost",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_encrypted_or_on_this_machine() {
        for (text, expected) in [
            ("https://example.com/events?shop=1", Ok(false)),
            ("https://10.0.0.7/events", Ok(true)),
            ("http://localhost:8080/", Ok(true)),
            ("http://127.0.0.1:8080/", Ok(true)),
            ("http://[::1]:8080/", Ok(true)),
            ("http://example.com/", Err(WebhookUrlError::Plain)),
            ("http://10.0.0.7/", Err(WebhookUrlError::Plain)),
            ("http://localhost.example.com/", Err(WebhookUrlError::Plain)),
            ("https://bob:secret@example.com/", Err(WebhookUrlError::Credentials)),
            ("file:///etc/passwd", Err(WebhookUrlError::Syntax)),
            ("example.com", Err(WebhookUrlError::Syntax)),
        ] {
            let found = text.parse::<WebhookUrl>().map(|url| url.is_address());
            assert_eq!(found, expected, "{text}");
        }
    }
}
