//! The wallet's keys: Filecoin addresses, secp256k1 signatures, and encrypted key files.
//!
//! All other crates sign and verify through this crate. It does not access a chain and never logs secrets.

mod address;
mod chain_id;
mod encryption;
mod key_text;
mod keystore;
mod phrase;
mod secret;

pub use crate::address::{Address, AddressError, Protocol};
pub use crate::chain_id::{ChainId, ParseChainIdError};
pub use crate::encryption::{EncryptionError, decrypt, encrypt};
pub use crate::key_text::KeyTextError;
pub use crate::keystore::{KeyProtection, Keystore, KeystoreError, ReencryptedKeys};
pub use crate::phrase::PhraseError;
pub use crate::secret::{PublicKey, SecretKey, Signature, SignatureError, blake2b_256};

pub use zeroize::Zeroizing;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::keystore::damage::{
        damaged_file, find_damage, find_lost_keys, next_step, restore_default,
    };
}
