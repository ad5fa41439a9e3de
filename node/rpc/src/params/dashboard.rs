//! The parameters of the method for the dashboard.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    /// The parameters of `pop_dashboard`.
    #[derive(Default)]
    #[non_exhaustive]
    pub struct DashboardParams {
        /// Whether the login can change nothing.
        #[serde(default)]
        pub read_only: bool,
    }
}

impl DashboardParams {
    /// Creates the parameters.
    pub const fn new(read_only: bool) -> Self {
        Self { read_only }
    }
}
