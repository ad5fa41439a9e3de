//! The results of the methods for the statistics of sites and zones, and for the logs.

use pop_units::ByteCount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CacheCounts;

results! {
    /// What the sites and zones of a node, a place or a cluster have done in a period.
    #[derive(Default)]
    pub struct Websites {
        /// The start of the first step of the period, in seconds since 1970.
        pub from_s: u64,
        /// The end of its last step, which is the current one.
        pub to_s: u64,
        /// The length of a row in seconds.
        pub step_s: u64,
        /// The rows, oldest first. A step in which no node ran has none.
        pub rows: Vec<WebsiteRow>,
        /// The sums of the rows.
        pub total: RequestCounts,
        /// The sites and zones, or the named one, with the most requests first.
        pub websites: Vec<WebsiteEntry>,
        /// In a sum of members, the totals of the places that have answered.
        pub places: Vec<PlaceCounts>,
        /// The members that a sum lacks, because they have not answered.
        pub missing: Vec<String>,
        /// Whether the numbers lack rows that cannot be read.
        pub damaged: bool,
        /// The paths of the named site or zone.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub top: Option<TopPaths>,
        /// The members with a gateway that do not report the zones with `partial`, because these are not for the cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub unreported: Option<Vec<String>>,
    }

    /// The requests of one step.
    #[derive(Copy)]
    pub struct WebsiteRow {
        /// The start, in seconds since 1970.
        pub start_s: u64,
        /// The counts.
        pub counts: RequestCounts,
    }

    /// A site or a zone with its requests.
    pub struct WebsiteEntry {
        /// The host name, with the path of a zone that has one.
        pub name: String,
        /// `site` or `zone`.
        pub kind: String,
        /// The counts.
        pub counts: RequestCounts,
        /// What `pop_doctor` has found for it: `origin`, `site` or `certificate`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub problem: Option<String>,
        /// For a site, who can read it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub access: Option<crate::SiteAccess>,
        /// True if the counts lack the members in `unreported`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub partial: Option<bool>,
    }

    /// The requests at the members of one place.
    pub struct PlaceCounts {
        /// The location of the members, or else the name of the first one.
        pub place: String,
        /// The counts.
        pub counts: RequestCounts,
    }

    /// The counts of HTTP requests.
    #[derive(Copy, Default, Eq)]
    pub struct RequestCounts {
        /// The number of requests of clients that got a response.
        pub requests: u64,
        /// The number of them that needed no fetch of their own. In a sum of members, this includes `member_hits`.
        pub hits: u64,
        /// The number of them that needed one. The gateway has refused the rest.
        pub misses: u64,
        /// The size of the bodies that were sent to clients.
        #[schemars(with = "u64")]
        pub served: ByteCount,
        /// The part of that size that belongs to hits.
        #[schemars(with = "u64")]
        pub saved: ByteCount,
        /// The number of responses with a status below 300.
        pub status_2xx: u64,
        /// The number of responses with a status from 300 to 399.
        pub status_3xx: u64,
        /// The number of responses with a status from 400 to 499.
        pub status_4xx: u64,
        /// The number of responses with a status from 500.
        pub status_5xx: u64,
        /// The number of requests for a zone that another member has answered.
        pub from_members: u64,
        /// The number of them that were hits there.
        pub member_hits: u64,
        /// The size of their bodies.
        #[schemars(with = "u64")]
        pub member_saved: ByteCount,
        /// The number of requests to the origin.
        pub origin_requests: u64,
        /// The number of them that failed, were cut off or had a status from 500.
        pub origin_errors: u64,
        /// The sum of the times until the origin's responses began, in microseconds.
        pub origin_time_us: u64,
        /// The size of the bodies that came from the origin.
        #[schemars(with = "u64")]
        pub fetched: ByteCount,
        /// The number of images, or of files of models and packages, that a mirror has sent without fetching them.
        #[serde(default)]
        pub saved_pulls: u64,
        /// The number of requests that an access entry has refused.
        #[serde(default)]
        pub access_refused: u64,
        /// The number of misses that got 503 because their budget was empty. They are not in `status_5xx`.
        #[serde(default)]
        pub budget_refused: u64,
        /// The number of new cookies of solved challenges.
        #[serde(default)]
        pub challenges_solved: u64,
        /// The bytes that differences have saved returning visitors.
        #[serde(default)]
        #[schemars(with = "u64")]
        pub difference_saved: ByteCount,
        /// The number of requests that got a whole script, because the one in the browser was not stored.
        #[serde(default)]
        pub dictionaries_missed: u64,
    }

    /// The most frequent paths of a site or a zone, without their queries. Among many rare paths, counts can be too low.
    #[derive(Default)]
    pub struct TopPaths {
        /// The start of the first day that the lists cover, in seconds since 1970.
        pub from_s: u64,
        /// The paths of all requests.
        pub requests: Vec<PathCount>,
        /// The paths of misses.
        pub misses: Vec<PathCount>,
        /// The paths of responses with a status from 400, each after its status.
        pub errors: Vec<PathCount>,
        /// The causes of the misses of a zone, the most frequent first.
        pub causes: Vec<MissCause>,
        /// True if a list may lack a path, because there were too many different ones.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub incomplete: Option<bool>,
    }

    /// A path with the number of its requests.
    pub struct PathCount {
        /// The path as the clients have written it, cut after 96 bytes.
        pub path: String,
        /// The number of requests.
        pub count: u64,
        /// The highest number that is possible. Absent if the count is exact.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub at_most: Option<u64>,
    }

    /// A cause of misses.
    pub struct MissCause {
        /// Its name, like `cookie`.
        pub cause: String,
        /// The number of these misses.
        pub count: u64,
        /// Their share and their cause, with what would make them hits.
        pub advice: String,
        /// The command for a rule that would make the most frequent of them hits.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub command: Option<String>,
        /// Whether the command is for another member, which holds the zone.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub remote: Option<bool>,
    }

    /// The latest lines of the log.
    pub struct LogLines {
        /// The lines, oldest first, in the format of the log.
        pub lines: Vec<String>,
        /// The cursor for the next call.
        pub next: u64,
        /// The number of lines after the given cursor that the node no longer keeps.
        pub skipped: u64,
    }

    /// The requests that have ended since the previous call.
    pub struct RequestLines {
        /// The requests that match, oldest first.
        pub requests: Vec<LoggedRequest>,
        /// The cursor for the next call.
        pub next: u64,
        /// The number of requests after the given cursor that the node no longer keeps, whether they match or not.
        pub skipped: u64,
    }

    /// A request that has ended.
    #[derive(Default)]
    pub struct LoggedRequest {
        /// When it began, as in RFC 3339.
        pub time: String,
        /// The address of the client.
        pub from: String,
        /// The method.
        pub method: String,
        /// The host, with the port that the client has named.
        pub host: String,
        /// The path with its query.
        pub path: String,
        /// The status, or 499 if the client has left before the response.
        pub status: u16,
        /// `hit`, `miss`, or `none` if the gateway has answered without content.
        pub cache: String,
        /// The bytes of the body that were sent.
        pub bytes: u64,
        /// The time until the end of the response.
        pub duration_s: f64,
        /// Why the response is incomplete.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub aborted: Option<String>,
        /// The ID of the request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub id: Option<String>,
        /// The `Cache-Status` that this node has added.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub cache_status: Option<String>,
        /// What has refused it: `access`, `budget` or `limit`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub refused: Option<String>,
    }
}

/// Implements the arithmetic of [`RequestCounts`] from the list of its fields.
macro_rules! counts {
    ($($field:ident $(. $get:ident $new:path)?),*) => {
        impl RequestCounts {
            /// Returns the counts as numbers, in the order in which they are stored.
            pub const fn to_numbers(&self) -> [u64; 22] {
                [$(self.$field$(.$get())?),*]
            }

            /// The reverse of [`Self::to_numbers`].
            pub const fn from_numbers([$($field),*]: [u64; 22]) -> Self {
                Self { $($field: $($new)?($field)),* }
            }

            /// Adds other counts to these.
            pub const fn add_counts(&mut self, other: &Self) {
                $( self.$field = self.$field.saturating_add(other.$field); )*
            }

            /// Returns by how much the counts have grown since `earlier`.
            #[must_use]
            pub const fn since(&self, earlier: &Self) -> Self {
                Self { $($field: self.$field.saturating_sub(earlier.$field)),* }
            }
        }
    };
}

counts!(
    requests, hits, misses, served.get ByteCount::new, saved.get ByteCount::new, status_2xx, status_3xx, status_4xx, status_5xx,
    from_members, member_hits, member_saved.get ByteCount::new, origin_requests, origin_errors, origin_time_us, fetched.get ByteCount::new,
    saved_pulls, access_refused, budget_refused, challenges_solved, difference_saved.get ByteCount::new, dictionaries_missed
);

impl RequestCounts {
    /// Returns the requests, the hits and the saved bytes.
    pub const fn cache(&self) -> CacheCounts {
        CacheCounts::new(self.requests, self.hits, self.saved)
    }

    /// Returns the part of the served bytes that were saved, to four places, or `None` without any.
    pub fn byte_hit_ratio(&self) -> Option<f64> {
        CacheCounts::new(self.served.get(), self.saved.get(), ByteCount::ZERO).hit_ratio()
    }

    /// Returns the mean time until a response of the origin began, or `None` without requests to it.
    pub fn origin_latency(&self) -> Option<std::time::Duration> {
        self.origin_time_us.checked_div(self.origin_requests).map(std::time::Duration::from_micros)
    }
}

impl WebsiteRow {
    /// Creates a value from its members.
    pub const fn new(start_s: u64, counts: RequestCounts) -> Self {
        Self { start_s, counts }
    }
}

impl WebsiteEntry {
    /// Creates a value without its optional members.
    pub const fn new(name: String, kind: String, counts: RequestCounts) -> Self {
        Self { name, kind, counts, problem: None, access: None, partial: None }
    }
}

impl PlaceCounts {
    /// Creates a value from its members.
    pub const fn new(place: String, counts: RequestCounts) -> Self {
        Self { place, counts }
    }
}

impl PathCount {
    /// Creates a value without its optional members.
    pub const fn new(path: String, count: u64) -> Self {
        Self { path, count, at_most: None }
    }
}

impl MissCause {
    /// Creates a value without its optional members.
    pub const fn new(cause: String, count: u64, advice: String) -> Self {
        Self { cause, count, advice, command: None, remote: None }
    }
}

impl LogLines {
    /// Creates a value from its members.
    pub const fn new(lines: Vec<String>, next: u64, skipped: u64) -> Self {
        Self { lines, next, skipped }
    }
}

impl RequestLines {
    /// Creates a value from its members.
    pub const fn new(requests: Vec<LoggedRequest>, next: u64, skipped: u64) -> Self {
        Self { requests, next, skipped }
    }
}
