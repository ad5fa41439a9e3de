//! The interface to the other members of a cluster.

use futures::future::BoxFuture;
use http::{Request, Response};
use pop_gateway::hosts::Body;

/// A trait for the transport between the members of a cluster.
pub trait Members: Send + Sync + 'static {
    /// Returns the other members that can be reached, in the order that all members compute for `key`. Must not block.
    fn order(&self, key: &[u8; 32]) -> MemberOrder;

    /// Passes a request to [`Zones::respond_to_member`](crate::Zones::respond_to_member) of a member, once that has all
    /// purges that this node knows, and returns the head of the response.
    ///
    /// The request has a path with its query, up to 64 KiB of headers, and no body. The body of the response must be read only
    /// as fast as it is polled, and must fail if it is incomplete. The caller has deadlines, and may drop the future or
    /// the body.
    fn send(&self, member: u32, request: Request<()>) -> BoxFuture<'static, std::io::Result<Response<Body>>>;
}

/// The numbers of the other members, in their order for a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberOrder {
    /// Those that come before this node. If there are none, this node owns the key.
    pub before: Vec<u32>,
    /// Those that come after this node.
    pub after: Vec<u32>,
}
