//! Limits on concurrent work, on the rate of events for each key, and on network traffic.
//!
//! No function reads a clock or spawns a task. [`KeyedLimiter`] and [`RateLimiter`] admit or reject. [`Pacer`] tells tasks how
//! long to wait. [`Shaper`] delays the streams and bodies that it wraps, so that all of them together stay within the configured
//! data rates.

mod client_network;
mod concurrency;
mod fair_queue;
mod guarded_body;
mod hours;
mod monthly_usage;
mod overload;
mod pacer;
mod public_address;
mod rate;
mod shaped_body;
mod shaped_stream;
mod shaper;
mod sharded_map;
mod token_bucket;

pub use crate::client_network::client_network;
pub use crate::concurrency::{KeyedLimiter, LimitReached, Permit};
pub use crate::hours::{HourRange, ParseHoursError};
pub use crate::monthly_usage::{Month, MonthlyUsage};
pub use crate::overload::{Overload, Overloaded};
pub use crate::pacer::Pacer;
pub use crate::public_address::is_public_address;
pub use crate::rate::RateLimiter;
pub use crate::shaped_body::ShapedBody;
pub use crate::shaped_stream::ShapedStream;
pub use crate::shaper::{Meter, RemoteEndpoint, Shaper, TrafficCapReached, TrafficCounts, TrafficLimits};

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::guarded_body::GuardedBody;
    pub use crate::public_address::is_loopback_host;
}
