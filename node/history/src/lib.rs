//! What a node has done: its history, that of its sites and zones, its counters, its latest events, and its roots by use and revenue.
//!
//! All of it is made for callers that poll. The history is a state machine without I/O (`timeline`), which [`Recorder`] feeds
//! once a minute.

mod catalog;
mod events;
mod recorder;
mod timeline;
mod websites;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::recorder::{list_page_without, record_websites, website_report};
    pub use crate::websites::{Website, WebsiteReport};
}

pub use self::events::WarningLayer;
pub use self::recorder::{Books, Recorder, RecorderParts};
