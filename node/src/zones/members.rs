//! The transport between the zones of the members of a cluster.

use std::io;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use pop_gateway::hosts::Body;
use pop_trade::{MemberBody, MemberLinks};
use pop_zones::{MemberOrder, Members, Zones};

/// The name of the service for the requests of zones.
const SERVICE: &str = "zones";

/// The links to the members, as zones use them.
struct ZoneLinks(MemberLinks);

/// Lets the zones ask the other members, and answer their requests.
pub(super) fn connect(zones: &Zones, links: &MemberLinks) {
    zones.set_members(Arc::new(ZoneLinks(links.clone())));
    let zones = zones.clone();
    links.serve(SERVICE, move |request| {
        let (zones, request) = (zones.clone(), request.map(drop));
        async move { Ok(zones.respond_to_member(request).await.map(to_member_body)) }
    });
}

impl Members for ZoneLinks {
    fn order(&self, key: &[u8; 32]) -> MemberOrder {
        let mut order = self.0.order(key).into_iter();
        let before = order.by_ref().map_while(|member| member).collect();
        MemberOrder { before, after: order.flatten().collect() }
    }

    fn send(&self, member: u32, request: Request<()>) -> BoxFuture<'static, io::Result<Response<Body>>> {
        let (links, request) = (self.0.clone(), request.map(|()| to_member_body(Body::empty())));
        async move { Ok(links.send(member, SERVICE, request).await?.map(Body::new)) }.boxed()
    }
}

fn to_member_body(body: Body) -> MemberBody {
    body.map_err(io::Error::other).boxed_unsync()
}
