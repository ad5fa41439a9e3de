//! Parsing of request heads: the visitor, the host, ranges and commands; redirects.
//!
//! Requests are untrusted. The host is only compared with configured names, and forwarding headers are used only if they come
//! from trusted proxies.

pub mod client;
pub(crate) mod facts;
pub mod host;
pub(crate) mod host_command;
pub mod range;
pub mod redirect;
pub(crate) mod visitor;
