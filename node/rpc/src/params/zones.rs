//! The parameters of the methods for zones.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    /// The parameters of `pop_zonePurge`.
    pub struct ZonePurgeParams {
        /// The name of the zone.
        pub zone: String,
        /// The responses to remove.
        pub what: PurgeTarget,
    }

    /// The responses of a zone that a purge removes.
    #[serde(rename_all = "snake_case")]
    pub enum PurgeTarget {
        /// Those for a path with its query, as clients send it.
        Path(String),
        /// Those for any of up to 10,000 paths.
        Paths(Vec<String>),
        /// Those whose path begins with this text.
        Prefix(String),
        /// Those with this name in `Cache-Groups`.
        Group(String),
        /// All.
        All,
    }

    /// The parameters of `pop_zoneExplain`.
    pub struct ZoneExplainParams {
        /// The URL, as a client requests it.
        pub url: String,
    }

    /// The parameters of `pop_zoneTestBucket`.
    pub struct BucketTestParams {
        /// The name of the zone, with its path unless that is `/`.
        pub zone: String,
    }
}

impl BucketTestParams {
    /// Creates a value from its members.
    pub const fn new(zone: String) -> Self {
        Self { zone }
    }
}
