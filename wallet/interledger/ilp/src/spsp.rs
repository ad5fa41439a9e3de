//! The Simple Payment Setup Protocol (IL-RFC-9): how a sender learns the address and the secret of a receiver. The
//! messages are JSON and are exchanged over HTTPS.

use data_encoding::{BASE64, BASE64URL, BASE64URL_NOPAD};
use serde::{Deserialize, Serialize};

use crate::address::{IlpAddress, IlpAddressError};
use crate::stream::SharedSecret;

/// The content type of the answers, and of what a sender accepts.
pub const SPSP_CONTENT_TYPE: &str = "application/spsp4+json";

/// The details of a payment receiver (SPSP): the address and the secret that a sender needs to open a STREAM
/// connection.
#[derive(Clone, Debug)]
pub struct ReceiverDetails {
    /// The address of the receiver.
    pub destination: IlpAddress<'static>,
    /// The secret of the connection. Each answer has another one.
    pub shared_secret: SharedSecret,
}

/// The reason why the details of a payment receiver cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiverDetailsError {
    /// The answer is not JSON, or a field is missing.
    #[error("invalid SPSP answer")]
    Json(#[from] serde_json::Error),
    /// The address is invalid.
    #[error("invalid destination_account in an SPSP answer")]
    Address(#[from] IlpAddressError),
    /// The secret is invalid.
    #[error("invalid shared_secret in an SPSP answer: expected 32 bytes in base64")]
    Secret,
}

/// The JSON object with the details of a payment receiver. Other fields are ignored.
#[derive(Serialize, Deserialize)]
struct Fields {
    destination_account: String,
    shared_secret: String,
}

impl ReceiverDetails {
    /// Encodes the details as JSON, for the response to a sender.
    pub fn encode(&self) -> String {
        let fields = Fields {
            destination_account: self.destination.to_string(),
            shared_secret: BASE64.encode(self.shared_secret.as_bytes()),
        };
        serde_json::json!(fields).to_string()
    }

    /// Decodes the JSON response of a receiver's server.
    ///
    /// # Errors
    /// It is not an SPSP answer, or a field is invalid.
    pub fn decode(json: &[u8]) -> Result<Self, ReceiverDetailsError> {
        let fields: Fields = serde_json::from_slice(json)?;
        let destination = IlpAddress::new(fields.destination_account)?;
        // Receivers should write base64, but senders have to accept base64url as well.
        let secret = [BASE64, BASE64URL, BASE64URL_NOPAD]
            .iter()
            .find_map(|encoding| encoding.decode(fields.shared_secret.as_bytes()).ok())
            .and_then(|secret| secret.try_into().ok())
            .ok_or(ReceiverDetailsError::Secret)?;
        Ok(Self { destination, shared_secret: SharedSecret::new(secret) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_answer_is_decoded() {
        let secret = "6jR5iNIVRvqeasJeCty6C+YB5X9FhSOUPCL/5nha5Vs=";
        for secret in [
            secret,
            &secret.replace('+', "-").replace('/', "_"),
            "6jR5iNIVRvqeasJeCty6C-YB5X9FhSOUPCL_5nha5Vs",
        ] {
            let json = format!(
                r#"{{"destination_account": "example.ilpdemo.red.bob", "shared_secret": "{secret}", "more": 1}}"#
            );
            let answer = ReceiverDetails::decode(json.as_bytes()).unwrap();
            assert_eq!(answer.destination.as_str(), "example.ilpdemo.red.bob");
            assert_eq!(answer.shared_secret.as_bytes()[..2], [0xea, 0x34]);
            let copy = ReceiverDetails::decode(answer.encode().as_bytes()).unwrap();
            assert_eq!(copy.shared_secret.as_bytes(), answer.shared_secret.as_bytes());
        }
    }

    #[test]
    fn invalid_answers_are_explained() {
        let secret = BASE64.encode(&[1; 32]);
        for (json, expected) in [
            ("{}".to_owned(), "invalid SPSP answer"),
            (
                format!(r#"{{"destination_account":"x","shared_secret":"{secret}"}}"#),
                "invalid destination_account",
            ),
            (r#"{"destination_account":"g.a","shared_secret":"AAAA"}"#.to_owned(), "invalid shared_secret"),
        ] {
            let error = ReceiverDetails::decode(json.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn secret_is_not_printed() {
        let answer = ReceiverDetails {
            destination: IlpAddress::new("g.a").unwrap(),
            shared_secret: SharedSecret::new([1; 32]),
        };
        assert!(format!("{answer:?}").contains("SharedSecret(…)"));
    }
}
