//! The response of a node that does not know its sites yet.

use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use pop_gateway::hosts::{Body, Hosted, ZoneContext, ZoneHandler};

use crate::node::NodeState;

/// The handler for a host that may be a site.
struct Unavailable;

/// Returns the handler that answers 503 if the node does not know its sites, unless the request is for the gateway.
pub(super) fn handler(node: &NodeState, host: &str, path: &str) -> Option<Hosted> {
    if !node.records.is_blank() {
        return None;
    }
    let is_for_gateway =
        is_gateway_host(node, host) || ["/ipfs/", "/ipns/"].iter().any(|prefix| path.starts_with(prefix));
    (!is_for_gateway).then(|| Hosted::Zone(Arc::new(Unavailable)))
}

/// Returns whether a host is an address, or a name of the gateway itself.
pub(super) fn is_gateway_host(node: &NodeState, host: &str) -> bool {
    let is_own = |name: &String| {
        let name = name.to_ascii_lowercase();
        host == name || [".ipfs.", ".ipns."].iter().any(|kind| host.ends_with(&format!("{kind}{name}")))
    };
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || node.config.gateway_hosts.iter().any(is_own)
}

impl ZoneHandler for Unavailable {
    fn respond(self: Arc<Self>, _: Request<Body>, _: ZoneContext) -> BoxFuture<'static, Response<Body>> {
        let mut response = Response::new(Body::from("this server has not loaded its sites yet\n"));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        let headers = [
            (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
            (header::CACHE_CONTROL, "no-store"),
            (header::RETRY_AFTER, "10"),
        ];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        std::future::ready(response).boxed()
    }
}
