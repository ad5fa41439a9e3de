//! The results of the methods for the deny list.

use pop_units::ByteCount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidText;

results! {
    /// An entry of the deny list.
    pub struct DenyEntry {
        /// The denied file or directory.
        pub cid: CidText,
        /// When it was denied, in seconds since 1970.
        pub since_s: u64,
    }

    /// What a denial has deleted.
    pub struct DenyResult {
        /// The denied file or directory.
        pub cid: CidText,
        /// The number of its blocks that the node knows, and refuses.
        pub blocks: u64,
        /// The total size of those that were stored.
        #[schemars(with = "u64")]
        pub deleted: ByteCount,
        /// The roots that contained it. They keep their other files, and are partial now.
        pub partial: Vec<CidText>,
        /// The roots that were removed, because they were the content or a part of it.
        pub removed: Vec<CidText>,
        /// The number of compressed responses that zones have dropped.
        pub responses: u64,
        /// Where the content may remain, and what the owner must do.
        pub warnings: Vec<String>,
    }
}
