//! The paths of deploys and purges, which every host has.

use http::Method;
use http::request::Parts;

/// A request for a deploy or a purge, with the name as the client wrote it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HostCommand<'a> {
    Deploy(&'a str),
    Purge(&'a str),
}

impl<'a> HostCommand<'a> {
    /// Returns the command of a request; `None` if it has another method or path. `PUT` is what `curl -T` sends.
    pub(crate) fn from_request(head: &'a Parts) -> Option<Self> {
        let path = head
            .uri
            .path()
            .strip_prefix("/.pop/")
            .filter(|_| matches!(head.method, Method::POST | Method::PUT))?;
        path.strip_prefix("deploy/")
            .map(Self::Deploy)
            .or_else(|| path.strip_prefix("purge/").map(Self::Purge))
    }
}
