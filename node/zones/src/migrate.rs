//! The readers of what earlier releases have stored.
//!
//! The node runs the steps once before it opens the zones. [`old_entries`] and the private readers apply to each read:
//! converting all responses would read the whole cache at the start, and only its holder changes the record of a zone.

pub(crate) mod entries;
pub(crate) mod keys;
pub(crate) mod publication;
pub(crate) mod purge_slots;
pub(crate) mod records;

pub use self::entries::convert_entries;
pub use self::keys::keep_keys;
pub use self::records::{old_entries, settle_restrictions};
