//! The results of the methods for the prices of roots.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidText;

results! {
    /// The price of a root or block. Prices are written like `0.01 FIL/GiB`.
    pub struct PricedRoot {
        /// The root or block.
        pub root: CidText,
        /// The price at which this node sells it; absent while the exchange rate for that is unknown.
        pub price: Option<String>,
        /// The price that the owner has set for exactly this root.
        pub own: Option<String>,
        /// The lowest price that the publisher of this copy allows.
        pub floor: Option<String>,
        /// Whether it is stored. A price outlasts an eviction.
        pub stored: bool,
        /// Up to 20 other roots of the owner that have some of its data at a lower price. Absent in a list.
        pub cheaper: Option<Vec<CidText>>,
    }
}
