//! The parameters of the methods for the statistics of sites and zones, and for the logs.

use pop_units::HumanDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    growing:

    /// The parameters of `pop_websites`.
    #[derive(Default)]
    pub struct WebsitesParams {
        ..default()
        /// The site or zone whose rows, paths and causes of misses are returned. By default, the rows are the sums of all.
        pub name: Option<String>,
        /// The length of the period that ends now, such as `1h` or `30d`. By default, a day.
        #[schemars(with = "Option<String>")]
        pub since: Option<HumanDuration>,
        /// Whether the members of the cluster are summed.
        pub cluster: Option<bool>,
        /// The place whose members are summed.
        pub place: Option<String>,
        /// As in `pop_history`. It has no effect on sums of members.
        pub fine: Option<bool>,
    }

    /// The parameters of `pop_logs`.
    #[derive(Default)]
    pub struct LogsParams {
        ..default()
        /// The member `next` of the previous result. By default, all lines that the node keeps are returned.
        pub after: Option<u64>,
    }

    /// The parameters of `pop_requests`.
    #[derive(Default)]
    pub struct RequestsParams {
        ..default()
        /// The member `next` of the previous result. Without it, the result has no requests.
        pub after: Option<u64>,
        /// Only requests for this host name, or for an alias of it.
        pub host: Option<String>,
        /// Only responses with this status, like `404`, or of this class, like `5xx`.
        pub status: Option<String>,
        /// Only responses with this result: `hit`, `miss` or `none`.
        pub cache: Option<String>,
        /// Only requests whose path, query or client address contains this text.
        pub search: Option<String>,
        /// Only this many of the latest requests that match.
        pub limit: Option<u16>,
    }
}
