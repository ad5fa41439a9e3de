//! The hash of a site's password.
//!
//! Its kind is in the salt, because a member of an earlier release copies only these two fields. For such a member, no password
//! matches a slow hash or [`PasswordHash::NO_PASSWORD`].

use argon2::{Algorithm, Argon2, Params, Version};
use serde::{Deserialize, Serialize};

use crate::body_key::BodyKey;

/// The start of the salt of a slow hash.
const SLOW: &[u8; 8] = b"argon2id";
/// The memory of a slow hash in KiB. With its passes, this is the smallest of the costs that OWASP recommends.
const MEMORY: u32 = 7 * 1024;
const PASSES: u32 = 5;

/// A salted hash of the password of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PasswordHash {
    salt: BodyKey,
    hash: BodyKey,
}

impl PasswordHash {
    /// The value for encrypted files that only access entries protect.
    pub const NO_PASSWORD: Self = Self { salt: BodyKey([0; 32]), hash: BodyKey([0; 32]) };

    /// Hashes a password with a new salt, fast enough for each request.
    pub fn new(password: &str) -> Self {
        Self::with_salt(BodyKey::random(), password)
    }

    /// The same with Argon2id. This and [`Self::matches`] then block the thread for about 20 ms.
    pub fn new_slow(password: &str) -> Self {
        let mut salt = BodyKey::random();
        salt.0[..SLOW.len()].copy_from_slice(SLOW);
        Self::with_salt(salt, password)
    }

    /// Returns whether it is from [`Self::new_slow`].
    pub fn is_slow(&self) -> bool {
        self.salt.0.starts_with(SLOW)
    }

    /// Returns whether this is the hash of a password. The salt is secret, so the time of the comparison reveals nothing.
    pub fn matches(&self, password: &str) -> bool {
        Self::with_salt(self.salt, password) == *self
    }

    fn with_salt(salt: BodyKey, password: &str) -> Self {
        let fast = salt.for_file(password).1;
        let mut hash = fast;
        if salt.0.starts_with(SLOW) {
            let costs = Params::new(MEMORY, PASSES, 1, None).expect("the costs are valid");
            let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, costs);
            argon2.hash_password_into(&fast.0, &salt.0, &mut hash.0).expect("all lengths are valid");
        }
        Self { salt, hash }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_matches_only_its_password_and_a_slow_one_has_no_fast_form() {
        let slow = PasswordHash::new_slow("right");
        for hash in [PasswordHash::new("right"), slow] {
            assert!(hash.matches("right") && !hash.matches("Right") && hash.is_slow() == (hash == slow));
        }
        assert_ne!(slow.salt.for_file("right").1, slow.hash);
        assert!(!PasswordHash::NO_PASSWORD.matches(""));
    }
}
