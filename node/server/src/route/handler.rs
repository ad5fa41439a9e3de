//! The interface between the gateway and a target that the node answers itself, such as a zone.

use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use pop_dag::{Buf, Cid};

use crate::dictionary::StoredDictionary;
use crate::hosts::{StoredFileError, StoredRange};
use crate::request::visitor::Visitor;

/// A handler for the requests that the filters of its route have passed.
pub trait HostHandler: Send + Sync + 'static {
    /// Returns the response to a request. The future is dropped if the client disconnects.
    ///
    /// The request is never `CONNECT`, and the handler must take its host from the visitor. Only a client that stops reading is
    /// timed out, so the handler needs its own deadlines, also for reading the request's body.
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        context: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>>;

    /// Returns the handler's cache, which is asked first.
    fn hits(&self) -> Option<&dyn HitSource> {
        None
    }

    /// Returns whether its stored scripts and styles are offered as dictionaries.
    fn offers_dictionaries(&self) -> bool {
        false
    }

    /// Returns whether the owner has removed or denied a block.
    fn withholds(&self, _block: &Cid) -> bool {
        false
    }

    /// Returns the stored response for a `GET`, if it is for this client. Nothing is fetched.
    fn stored_dictionary(
        &self,
        _head: Parts,
        _context: HandlerContext,
    ) -> BoxFuture<'_, Option<StoredDictionary>> {
        Box::pin(std::future::ready(None))
    }

    /// Returns the filters that replace those of the route, if the handler stands for several zones. It may change the head.
    fn select_filters(&self, _host: &str, _head: &mut Parts) -> Option<crate::filters::FilterSettings> {
        None
    }

    /// Returns whether the handler also gets requests for WebSockets.
    fn forwards_web_sockets(&self) -> bool {
        false
    }

    /// Sets the headers that the owner wants in each response for a path, for the refusal of a filter.
    fn set_owner_headers(&self, _path: &str, _headers: &mut HeaderMap) {}

    /// Returns the refusal of a filter in the handler's own form, if its clients need that to show the message.
    fn refusal(
        &self,
        _host: &str,
        _head: &Parts,
        _status: StatusCode,
        _message: &str,
    ) -> Option<Response<Body>> {
        None
    }
}

/// A cache that answers without taking the request.
pub trait HitSource: Send + Sync {
    /// Looks for what [`HostHandler::respond`] would send. The request has no body, asks for no upgrade, and its connection has no
    /// login. Must not block.
    fn try_hit<'a>(&'a self, head: &'a Parts, visitor: &'a Visitor) -> HitAttempt<'a>;
}

/// The result of [`HitSource::try_hit`]. Without a hit, the handler gets the request.
pub enum HitAttempt<'a> {
    /// Memory and the page cache have decided.
    Now(Option<Hit>),
    /// The disk must be read.
    Later(BoxFuture<'a, Option<Hit>>),
}

impl HitAttempt<'_> {
    /// Waits for the result. Cancel safe.
    pub async fn finish(self) -> Option<Hit> {
        match self {
            Self::Now(hit) => hit,
            Self::Later(hit) => hit.await,
        }
    }
}

/// A fresh response of a cache.
pub struct Hit {
    /// Its status and headers.
    pub head: Response<()>,
    /// Its body.
    pub body: HitBody,
}

/// The body of a [`Hit`].
pub enum HitBody {
    /// Bytes in memory.
    Memory {
        /// The wanted ones.
        data: Buf,
        /// The CID of all, for the deny list.
        root: Option<Cid>,
    },
    /// A range of a stored file, and the key with which that is encrypted.
    File(StoredRange, Option<pop_web_rules::BodyKey>),
}

/// The visitor of a request, and the handler's access to stored files.
#[derive(Clone)]
pub struct HandlerContext {
    /// The sender of the request.
    pub visitor: Visitor,
    /// The source of bodies for cache hits.
    pub files: Arc<dyn FileSource>,
}

/// A source of response bodies from stored files, with the gateway's caches, deny list, eviction guard and memory limit.
pub trait FileSource: Send + Sync + 'static {
    /// Returns a body with the bytes of `parts`, one after the other, once its first bytes are read. Nothing is retrieved.
    /// Each part is protected from eviction while it is sent; if a later one is missing, the body fails. Cancel safe.
    ///
    /// # Errors
    /// The first bytes cannot be read, or a root is on the deny list.
    fn read(self: Arc<Self>, parts: Vec<StoredRange>) -> BoxFuture<'static, Result<Body, StoredFileError>>;

    /// Like [`Self::read`], for a body whose frames go to the client unread, so that `sendfile` can send them.
    fn read_for_client(
        self: Arc<Self>,
        parts: Vec<StoredRange>,
    ) -> BoxFuture<'static, Result<Body, StoredFileError>>;

    /// Checks a body that is not a stored file.
    ///
    /// # Errors
    /// It is on the deny list.
    fn check(&self, root: &Cid) -> Result<(), StoredFileError>;
}
