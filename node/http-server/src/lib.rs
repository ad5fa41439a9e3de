//! What the HTTP servers of a node share: the accept loop.
//!
//! This crate offers nothing to other programs.

mod server;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::server::{Listener, Server};
}
