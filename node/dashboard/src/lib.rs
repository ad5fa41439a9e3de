//! The dashboard: web pages that show what a node does, saves and earns.
//!
//! The pages are functions from results of the control API to HTML, so scripts can get every number that they show.
//! [`Dashboard`] serves them on a listener of its own, and only to browsers that have logged in.

mod binder;
mod calls;
mod handle;
mod login_file;
mod logins;
mod origin;
mod pages;
mod server;
mod source;
#[cfg(test)]
mod tests;
mod view;

pub use self::handle::Dashboard;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::binder::Binder;
    pub use crate::handle::open_with_binder;
}
