//! The secrets with which webhook requests are signed.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The prefix of secrets.
const PREFIX: &str = "whsec_";

/// The secret with which the requests to a webhook are signed: 24 to 64 bytes.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WebhookSecret(Vec<u8>);

/// The error for a webhook secret in a wrong format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a webhook secret must be {PREFIX} and 24 to 64 bytes in base64")]
pub struct InvalidSecret;

impl WebhookSecret {
    /// Returns a new random secret.
    pub fn random() -> Self {
        Self(rand::random::<[u8; 32]>().to_vec())
    }

    /// Returns the secret as a string in the format of the Standard Webhooks libraries.
    pub fn expose(&self) -> String {
        format!("{PREFIX}{}", STANDARD.encode(&self.0))
    }

    /// Returns the value of the header `webhook-signature`. `sent_at` is that of `webhook-timestamp`, in seconds.
    pub fn sign(&self, id: &str, sent_at: u64, body: &str) -> String {
        let key = hmac::Key::new(HMAC_SHA256, &self.0);
        let signature = hmac::sign(&key, format!("{id}.{sent_at}.{body}").as_bytes());
        format!("v1,{}", STANDARD.encode(signature))
    }
}

impl FromStr for WebhookSecret {
    type Err = InvalidSecret;

    fn from_str(text: &str) -> Result<Self, InvalidSecret> {
        let secret = text.strip_prefix(PREFIX).and_then(|text| STANDARD.decode(text).ok());
        secret.filter(|secret| (24..=64).contains(&secret.len())).map(Self).ok_or(InvalidSecret)
    }
}

/// Does not print the secret.
impl fmt::Debug for WebhookSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WebhookSecret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_the_reference_implementations() {
        let text = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let secret: WebhookSecret = text.parse().unwrap();
        assert_eq!(secret.expose(), text);
        let signature = secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        for text in ["", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_AAAA", "whsec_!"] {
            assert!(text.parse::<WebhookSecret>().is_err(), "{text}");
        }
    }
}
