//! Keys derived from the secret that sender and receiver share.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac::{self, HMAC_SHA256};

use crate::condition::Fulfillment;
use crate::field_error::{FieldError, Problem};
use crate::packet::MAX_DATA;

/// The size of the nonce and the authentication tag, which precede the ciphertext.
const OVERHEAD: usize = NONCE_LEN + MAX_TAG_LEN;
/// The maximum size of a STREAM packet before it is encrypted, so that it fits into an ILP packet.
pub const MAX_PLAINTEXT: usize = MAX_DATA - OVERHEAD;

/// The secret of a STREAM connection.
#[derive(Clone)]
pub struct SharedSecret([u8; 32]);

impl SharedSecret {
    /// Creates a secret from its bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Does not print the secret.
impl fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedSecret(…)")
    }
}

/// The error for a STREAM packet that was changed, or encrypted with another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt a STREAM packet")]
pub struct DecryptError;

/// The keys of a STREAM connection, which are derived from its secret.
#[derive(Debug)]
pub struct StreamKeys {
    encryption: LessSafeKey,
    fulfillment: hmac::Key,
}

impl StreamKeys {
    /// Derives the keys from the shared secret.
    pub fn new(secret: &SharedSecret) -> Self {
        let secret = hmac::Key::new(HMAC_SHA256, secret.as_bytes());
        let encryption = hmac::sign(&secret, b"ilp_stream_encryption");
        let encryption = UnboundKey::new(&AES_256_GCM, encryption.as_ref());
        let fulfillment = hmac::sign(&secret, b"ilp_stream_fulfillment");
        Self {
            encryption: LessSafeKey::new(encryption.expect("an HMAC-SHA256 tag has the size of the key")),
            fulfillment: hmac::Key::new(HMAC_SHA256, fulfillment.as_ref()),
        }
    }

    /// Encrypts an encoded STREAM packet. The result is the data of the ILP packet.
    ///
    /// `nonce` must be random: using one twice with the same secret reveals both packets. Therefore, a connection must
    /// also be closed after 2^31 packets.
    ///
    /// # Errors
    /// The packet is longer than [`MAX_PLAINTEXT`].
    pub fn encrypt(&self, nonce: [u8; 12], packet: &[u8]) -> Result<Vec<u8>, FieldError> {
        let too_long = Problem::TooLong { maximum: MAX_PLAINTEXT }.in_field("STREAM packet");
        if packet.len() > MAX_PLAINTEXT {
            return Err(too_long);
        }
        let mut ciphertext = packet.to_vec();
        let nonce_bytes = nonce;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.encryption.seal_in_place_separate_tag(nonce, Aad::empty(), &mut ciphertext);
        let tag = tag.map_err(|_| too_long)?;
        Ok([&nonce_bytes[..], tag.as_ref(), &ciphertext].concat())
    }

    /// Decrypts the STREAM packet in the data of an ILP packet.
    ///
    /// # Errors
    /// The data was changed, or encrypted with another secret.
    pub fn decrypt(&self, data: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let (nonce, rest) = data.split_first_chunk::<NONCE_LEN>().ok_or(DecryptError)?;
        let (tag, ciphertext) = rest.split_at_checked(MAX_TAG_LEN).ok_or(DecryptError)?;
        // The library expects the tag at the end.
        let mut sealed = [ciphertext, tag].concat();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        self.encryption.open_in_place(nonce, Aad::empty(), &mut sealed).map_err(|_| DecryptError)?;
        sealed.truncate(ciphertext.len());
        Ok(sealed)
    }

    /// Returns the fulfillment for a packet with this encrypted data. Only sender and receiver can compute it.
    pub fn fulfillment(&self, data: &[u8]) -> Fulfillment {
        let mut fulfillment = [0; 32];
        fulfillment.copy_from_slice(hmac::sign(&self.fulfillment, data).as_ref());
        Fulfillment::new(fulfillment)
    }
}
