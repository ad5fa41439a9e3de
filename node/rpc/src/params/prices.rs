//! The parameters of the methods for the prices of roots.

use pop_units::PricePerByte;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidText;
use crate::text::with_unit;

params! {
    /// A root and its new price.
    pub struct PriceSetParams {
        /// The root.
        pub root: CidText,
        /// Its price instead of the node's, such as `0.01 FIL/GiB`, or `0` to give it away.
        #[serde(with = "with_unit")]
        #[schemars(with = "String")]
        pub price: PricePerByte,
        /// Further roots that get the same price, such as other versions with the same files.
        #[serde(default)]
        pub also: Vec<CidText>,
    }
}
