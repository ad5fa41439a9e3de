//! A request as one origin gets it.

use http::uri::{InvalidUri, PathAndQuery};
use http::{Request, Uri};

use crate::access::login::Login;
use crate::request::head::Head;
use crate::zone::server::OriginServer;

/// The head of a request with its destination.
#[derive(Clone, Copy)]
pub(super) struct OriginRequest<'a> {
    pub(super) head: &'a Head<'a>,
    pub(super) server: &'a OriginServer,
    /// The path with the query.
    pub(super) target: &'a str,
    /// The login whose connection it needs.
    pub(super) login: Option<&'a Login>,
    /// Whether its response goes to a client as it is, so that the head may be repaired. A mirror or a bucket stores files
    /// whatever their headers say, and follows redirects. Its responses have their `Reach` as an extension.
    pub(super) is_for_client: bool,
}

/// An extension of a request with a URL. See [`OriginRequest::is_for_client`].
#[derive(Clone, Copy)]
pub(super) struct LikeClient;

impl<'a> OriginRequest<'a> {
    /// Describes a request with a whole URL. `head` and `server` are its own.
    pub(super) fn of(request: &'a Request<()>, head: &'a Head<'a>, server: &'a OriginServer) -> Self {
        let target = request.uri().path_and_query().map_or("/", PathAndQuery::as_str);
        let is_for_client = request.extensions().get::<LikeClient>().is_some();
        Self { head, server, target, login: None, is_for_client }
    }

    /// Returns the whole URL.
    pub(super) fn url(&self) -> Result<Uri, InvalidUri> {
        self.server.url_of(self.target)
    }
}
