//! What the HTTP servers of a node share: the accept loop and bearer tokens.
//!
//! This crate offers nothing to other programs.

mod bearer;
mod server;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::bearer::{bearer_token, is_same_token};
    pub use crate::server::{Listener, Server};
}
